//! The limits on handshakes in progress, which cost memory and a signature before any address is
//! proved.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// With so many in progress, a client first has to prove its address (RFC 9000 8.1.2).
const UNPROVED_MAX: usize = 32;
/// Of one proved IPv4 address or IPv6 /64.
const PER_SOURCE_MAX: usize = 128;
pub(super) const ALL_MAX: usize = 1024;

#[derive(Default)]
struct InProgress {
    next: u64,
    /// By age. An address that is not proved may be another client's, and is left out.
    all: BTreeMap<u64, (Option<IpAddr>, CancellationToken)>,
}

/// The handshakes of one listener.
#[derive(Default)]
pub(super) struct Handshakes(Arc<Mutex<InProgress>>);

/// One of them, until it is dropped.
pub(super) struct Place {
    of: Arc<Mutex<InProgress>>,
    number: u64,
    /// Fires when the handshake has to make room for a newer one.
    pub(super) displaced: CancellationToken,
}

impl Handshakes {
    /// None: the client has to prove its address first. At a limit the oldest handshake is ended,
    /// so that stalled ones keep nobody out.
    pub(super) fn begin(&self, address: IpAddr, is_proved: bool) -> Option<Place> {
        let source = is_proved.then_some(match address.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
            v4 @ IpAddr::V4(_) => v4,
        });
        let InProgress { next, all } = &mut *self.0.lock();
        if !is_proved && all.len() >= UNPROVED_MAX {
            return None;
        }
        let own = || all.iter().filter(|(_, (other, _))| *other == source);
        let oldest = if own().count() >= PER_SOURCE_MAX {
            own().next()
        } else {
            all.first_key_value().filter(|_| all.len() >= ALL_MAX)
        };
        let oldest = oldest.map(|(number, _)| *number);
        if let Some((_, displaced)) = oldest.and_then(|number| all.remove(&number)) {
            displaced.cancel();
        }
        let displaced = CancellationToken::new();
        *next += 1;
        all.insert(*next, (source, displaced.clone()));
        Some(Place {
            of: Arc::clone(&self.0),
            number: *next,
            displaced,
        })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.of.lock().all.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_forged_addresses_nor_stalled_handshakes_keep_others_out() {
        let handshakes = Handshakes::default();
        let begin = |address: &str, is_proved, count| {
            let one = |_| handshakes.begin(address.parse().unwrap(), is_proved);
            (0..count).filter_map(one).collect::<Vec<_>>()
        };
        let alive = |places: &[Place]| {
            let alive = places.iter().filter(|p| !p.displaced.is_cancelled());
            alive.count()
        };
        let forged = begin("192.0.2.1", false, 100);
        let first = begin("2001:db8::1", true, 200);
        assert_eq!((forged.len(), alive(&forged), alive(&first)), (32, 32, 128));
        let same_network = begin("2001:db8::2", true, 28);
        assert_eq!((alive(&first), alive(&same_network)), (100, 28));
        let many = (1..=8).flat_map(|last| begin(&format!("192.0.2.{last}"), true, 128));
        let many: Vec<_> = many.collect();
        assert_eq!((alive(&forged), alive(&first), alive(&many)), (0, 0, 1024));
        drop((forged, first, same_network, many));
        assert!(handshakes.0.lock().all.is_empty());
    }
}
