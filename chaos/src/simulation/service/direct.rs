//! SMB Direct on the simulated network: the real state machine and driver over an emulated device.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use smb_server::{
    Server,
    transport::direct::{Direct, emulated::Emulated},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::Service;
use crate::client::connection::{Incoming, Outgoing};

/// Keepalives are sent several times in a run.
const SILENCE: Duration = Duration::from_secs(6);

impl Service {
    /// In every fourth seed, the clients with odd numbers use SMB Direct.
    pub(super) fn uses_direct(&self, client: u64) -> bool {
        self.bug.is_none() && self.shared.seed % 4 == 3 && client % 2 == 1
    }

    /// Tells whether a connection comes from such a client.
    pub(super) fn is_direct(&self, client: SocketAddr) -> bool {
        let is_at = |number: &u64| turmoil::lookup(format!("client{number}")) == client.ip();
        (1..=self.clients())
            .find(is_at)
            .is_some_and(|number| self.uses_direct(number))
    }
}

/// The server's end of a connection.
pub(super) fn serve(
    server: Arc<Server>,
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    ends: (SocketAddr, SocketAddr),
    ended: CancellationToken,
) -> impl Future<Output = ()> {
    let (direct, device) = (
        Direct::new(0, SILENCE, None),
        Emulated::new(stream, Arc::default()),
    );
    async move { direct.serve(server, device, ends, ended).await }
}

/// The client's end.
pub(super) async fn connect(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> io::Result<(Incoming, Outgoing)> {
    let device = Emulated::new(stream, Arc::default());
    let (incoming, outgoing) = tokio::io::split(device.connect(SILENCE).await?);
    Ok((Box::new(incoming), Box::new(outgoing)))
}
