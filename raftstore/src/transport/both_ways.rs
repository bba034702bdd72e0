//! Whether a new node and the members reach each other, looked at before a token is spent.
//!
//! A node that joins is called by the members from then on. A packet filter that lets out what it
//! sends and nothing in shows only afterwards, when the token is gone and no member can tell it
//! anything. So it listens for a moment where it will be reached, and asks a member to look.
//!
//! ```text
//! newcomer → member:   Opening::TryOut { secret, address, mark }
//! member → address:    connects, and reads the 16 bytes of the mark
//! member → newcomer:   OpeningReply::TriedOut { members }; the newcomer connects to each
//! ```

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::environment::net::{Listener, Network};
use crate::error::FindError;

/// Longest wait for a connection: kernels send what was lost again after one and three seconds.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Connections that a newcomer answers at most: each member makes one.
const GREETINGS_MAX: usize = 256;

/// A number that only the newcomer and those whom it asks know.
pub(crate) type Mark = [u8; 16];

/// Connects to where a newcomer says that it is, and looks whether it is there.
pub(crate) async fn finds(
    network: &dyn Network,
    address: &str,
    mark: Mark,
) -> Result<(), FindError> {
    let look = async {
        let mut stream = network.connect(address.to_owned()).await?;
        let mut shown = Mark::default();
        stream.read_exact(&mut shown).await?;
        io::Result::Ok(shown)
    };
    match tokio::time::timeout(CONNECT_MAX, look).await {
        Ok(Ok(shown)) if shown == mark => Ok(()),
        Ok(Ok(_)) => Err(FindError::AnotherProcess),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(FindError::AnotherProcess)
        }
        Ok(Err(error)) => Err(FindError::Connection(error)),
        Err(_) => Err(FindError::NoAnswer),
    }
}

/// Shows the mark to everybody who comes. Never returns.
pub(crate) async fn show(listener: Box<dyn Listener>, mark: Mark) -> Infallible {
    for _ in 0..GREETINGS_MAX {
        match listener.accept().await {
            Ok(mut stream) => {
                // A peer that does not take 16 bytes at once is no member.
                let shown = stream.write_all(&mark).await;
                drop(shown.and(stream.shutdown().await));
            }
            Err(error) => tracing::debug!(%error, "a member's connection cannot be accepted"),
        }
    }
    std::future::pending().await
}

/// Listens where a node will be reached; None when that cannot be tried, because another host
/// stands for it there.
pub(crate) async fn listen(network: &dyn Network, address: &str) -> Option<Box<dyn Listener>> {
    let address: SocketAddr = address.parse().ok()?;
    let is_final = address.port() != 0 && !address.ip().is_unspecified();
    if !is_final {
        return None;
    }
    network.listen(address).await.ok()
}

/// Connects to every member once. Names those that cannot be reached, each with the reason.
pub(crate) async fn unreached(
    network: &dyn Network,
    members: BTreeMap<u64, String>,
) -> Vec<String> {
    let tried = members.into_iter().map(|(id, address)| async move {
        let connected = tokio::time::timeout(CONNECT_MAX, network.connect(address.clone())).await;
        let because = match connected {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        Some(format!("node {id} at {address}: {because}"))
    });
    join_all(tried).await.into_iter().flatten().collect()
}
