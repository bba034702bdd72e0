//! Counts the requests for something that this server lacks, and logs the first of each.

use std::{collections::BTreeSet, fmt::Display, net::SocketAddr};

use dcerpc_rs::SyntaxId;
use parking_lot::Mutex;

use crate::metrics as names;

/// Clients choose the names, so only this many of a kind are logged.
const NAMES_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 80;

/// What a client has asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unsupported {
    Interface,
    Opnum,
    Pipe,
    Fsctl,
    InfoClass,
}

/// The names that this process has logged, by kind.
static LOGGED: [Mutex<BTreeSet<String>>; 5] = [const { Mutex::new(BTreeSet::new()) }; 5];

impl Unsupported {
    pub(crate) fn report(self, name: impl Display, peer: impl Into<Option<SocketAddr>>) {
        let kind = match self {
            Self::Interface => "interface",
            Self::Opnum => "opnum",
            Self::Pipe => "pipe",
            Self::Fsctl => "fsctl",
            Self::InfoClass => "info_class",
        };
        metrics::counter!(names::UNSUPPORTED, "kind" => kind).increment(1);
        let name: String = name.to_string().chars().take(NAME_CHARS_MAX).collect();
        if is_first(&mut LOGGED[self as usize].lock(), &name) {
            let address = peer.into().map(|it| tracing::field::display(it.ip()));
            tracing::info!(kind, name, address, "unsupported request");
        }
    }
}

fn is_first(logged: &mut BTreeSet<String>, name: &str) -> bool {
    logged.len() < NAMES_MAX && logged.insert(name.to_owned())
}

/// The observer for [`dcerpc_rs::unserved::observe`].
pub fn report_rpc(interface: SyntaxId, opnum: Option<u16>, peer: Option<SocketAddr>) {
    let SyntaxId { uuid, major, minor } = interface;
    match opnum {
        Some(opnum) => Unsupported::Opnum.report(format_args!("{uuid} opnum {opnum}"), peer),
        None => Unsupported::Interface.report(format_args!("{uuid} v{major}.{minor}"), peer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_logged_once_up_to_the_limit() {
        let mut logged = BTreeSet::new();
        let names = (0..4 * NAMES_MAX).map(|number| (number / 2).to_string());
        assert_eq!(
            names.filter(|name| is_first(&mut logged, name)).count(),
            NAMES_MAX
        );
    }
}
