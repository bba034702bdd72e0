//! When announcements and resets are sent: several times, because one frame can be lost, and a port
//! of a switch may forward late. Pure: time is an argument.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use super::card::Card;

/// Pauses between the rounds, two seconds in all. Linux answers one stray segment in 500 ms.
const PAUSES: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(550),
    Duration::from_millis(600),
    Duration::from_millis(750),
];

/// Frames that say that an address is here.
#[derive(Debug, Clone)]
pub(super) enum Burst {
    /// To all neighbours of this card.
    Announcement(Card),
    /// To clients of the former holder, from this port.
    Resets(u16, Vec<SocketAddr>),
}

struct Pending<T> {
    address: IpAddr,
    burst: T,
    due: Instant,
    rounds_done: usize,
}

/// The bursts that have rounds left; two for each address at most.
pub(super) struct Repeats<T>(Vec<Pending<T>>);

impl<T: Clone> Repeats<T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Schedules the further rounds of a burst that was sent just now.
    pub(super) fn begin(&mut self, address: IpAddr, burst: T, now: Instant) {
        self.0.push(Pending {
            address,
            burst,
            due: now + PAUSES[0],
            rounds_done: 1,
        });
    }

    /// Drops the bursts of an address: they would lead clients away from its next holder.
    pub(super) fn cancel(&mut self, address: IpAddr) {
        self.0.retain(|pending| pending.address != address);
    }

    /// When the next round is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.iter().map(|pending| pending.due).min()
    }

    /// Takes one round that is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<(IpAddr, T)> {
        let index = self.0.iter().position(|pending| pending.due <= now)?;
        let pending = &mut self.0[index];
        let round = (pending.address, pending.burst.clone());
        if let Some(pause) = PAUSES.get(pending.rounds_done) {
            pending.due = now + *pause;
            pending.rounds_done += 1;
        } else {
            self.0.remove(index);
        }
        Some(round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_repeated_for_two_seconds_while_its_address_is_there() {
        let [kept, removed] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let (mut repeats, began) = (Repeats::new(), Instant::now());
        repeats.begin(kept, (), began);
        repeats.begin(removed, (), began);
        assert_eq!(repeats.take_due(began), None);
        repeats.cancel(removed);
        let mut rounds_ms = Vec::new();
        while let Some(due) = repeats.next_due() {
            assert_eq!(repeats.take_due(due), Some((kept, ())));
            rounds_ms.push((due - began).as_millis());
        }
        assert_eq!(rounds_ms, [100, 650, 1250, 2000]);
    }
}
