//! Tells the program of the interfaces and operations that clients ask for in vain.

use std::net::SocketAddr;
use std::sync::OnceLock;

use crate::syntax::SyntaxId;

/// Gets the interface, the opnum if the interface is served, and the client's address.
pub type Observer = fn(SyntaxId, Option<u16>, Option<SocketAddr>);

static OBSERVER: OnceLock<Observer> = OnceLock::new();

/// Sets the observer of all servers in this process. The first one stays.
pub fn observe(observer: Observer) {
    _ = OBSERVER.set(observer);
}

pub(crate) fn report(interface: SyntaxId, opnum: Option<u16>, peer: Option<SocketAddr>) {
    if let Some(observer) = OBSERVER.get() {
        observer(interface, opnum, peer);
    }
}
