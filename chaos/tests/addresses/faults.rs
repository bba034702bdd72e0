//! Each way in which a node loses its addresses, as an idle and a writing client see it.

use std::net::SocketAddr;

use chaos::client::{ClientIdentity, Session};
use chaos::cluster::{CA_SHARE, PASSWORD, USER};
use chaos::switch::Switch;

use super::{FOUR, Monitor, NODES, PATIENCE, SIX, Writer, answered, operator, smb, until};

/// The node that has both addresses whenever it can.
const HOLDER: usize = 1;
const OTHER: usize = 0;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Cable,
    Drain,
    Share,
}

impl Fault {
    fn set(self, switch: &mut Switch, on: bool) {
        let id = HOLDER + 1;
        match (self, on) {
            (Self::Kill, true) => switch.kill(HOLDER).unwrap(),
            (Self::Kill, false) => switch.serve(HOLDER).unwrap(),
            (Self::Cable, _) => switch.connect_port(HOLDER, !on).unwrap(),
            (Self::Drain, true) => {
                _ = operator(switch, OTHER, &format!("node drain {id} --wait 0"))
            }
            (Self::Drain, false) => _ = operator(switch, OTHER, &format!("node undrain {id}")),
            (Self::Share, _) => switch.hide_share(HOLDER, CA_SHARE, on).unwrap(),
        }
    }
}

/// Waits until both addresses answer at the holder, or at other nodes.
async fn both_are(switch: &Switch, at: usize, is_at_holder: bool) {
    let is_so = |entry: &serde_json::Value| {
        entry["answers"] == true && (entry["node"] == HOLDER + 1) == is_at_holder
    };
    until("the addresses move", || {
        let list = operator(switch, at, "ip list");
        list.as_array().unwrap().iter().all(is_so)
    })
    .await;
    for address in [FOUR, SIX] {
        answered(smb(address));
    }
}

/// A client that has logged on and sends nothing: only the cluster can end its connection.
pub(super) async fn idle(address: SocketAddr) -> Session {
    let identity = ClientIdentity::new(USER, PASSWORD);
    let connected = async {
        loop {
            // On a busy machine a node may lose its lease at any time.
            if let Ok((session, _)) = Session::connect(address, &identity, 0).await {
                return session;
            }
        }
    };
    tokio::time::timeout(PATIENCE, connected).await.unwrap()
}

/// An idle client of each address. While the holder lacks its lease, clients reach other nodes.
async fn idle_at_holder(switch: &Switch) -> [Session; 2] {
    let connected = async {
        loop {
            let [four, six] = [idle(smb(FOUR)).await, idle(smb(SIX)).await];
            both_are(switch, OTHER, true).await;
            if four.echo().await.is_ok() && six.echo().await.is_ok() {
                return [four, six];
            }
        }
    };
    tokio::time::timeout(PATIENCE, connected).await.unwrap()
}

pub(super) async fn no_client_is_left_waiting(switch: &mut Switch, monitor: &Monitor) {
    for address in [FOUR, SIX] {
        operator(switch, OTHER, &format!("ip move {address} {}", HOLDER + 1));
    }
    let writer = Writer::start(smb(SIX));
    writer.pause().await;
    for fault in [Fault::Drain, Fault::Share, Fault::Kill, Fault::Cable] {
        let sessions = idle_at_holder(switch).await;
        fault.set(switch, true);
        for session in sessions {
            let closed = tokio::time::timeout(PATIENCE, session.connection.closed()).await;
            let address = session.connection.peer();
            assert!(closed.is_ok(), "{fault:?}: a client of {address} waits");
        }
        both_are(switch, OTHER, false).await;
        let pause = writer.pause().await;
        fault.set(switch, false);
        switch.wait_up(HOLDER, NODES).await.unwrap();
        both_are(switch, HOLDER, true).await;
        let back = writer.pause().await;
        eprintln!("{fault:?}: pause of a client over IPv6 {pause:?}, on the way back {back:?}");
    }
    let session = idle(smb(FOUR)).await;
    the_keeper_is_replaced(switch, monitor).await;
    let (pause, stays) = (writer.pause().await, session.echo().await.is_ok());
    eprintln!("keeper killed: pause of the client {pause:?}, an idle one stays: {stays}");
    writer.finish(switch).await;
}

/// The next keeper removes the addresses, and the node adds them again by the same grant.
async fn the_keeper_is_replaced(switch: &Switch, monitor: &Monitor) {
    let history = async || {
        let events = switch.admin_get(HOLDER, "/api/v1/events/recent").await;
        let moves = events.unwrap().to_string();
        let incarnation = switch.status(HOLDER).await.unwrap()["incarnation"].clone();
        (incarnation, moves.matches("public_address").count())
    };
    let (before, changes) = (history().await, monitor.changes());
    switch.kill_keeper(HOLDER).unwrap();
    until("both addresses are removed and added", || {
        monitor.changes() >= changes + 4
    })
    .await;
    both_are(switch, HOLDER, true).await;
    let after = history().await;
    assert!(before.1 > 0, "no event tells of addresses");
    assert!(
        after.0 != before.0 || after.1 <= before.1,
        "they have moved"
    );
}
