//! Tries to open a listener until that works, and reports meanwhile why it does not.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use smb_server::{Server, state::transport::Listeners};

/// The first and the longest pause between two tries.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Shorter waits are normal: a floating IP arrives, or an old socket closes.
const REPORTED_FROM: Duration = Duration::from_secs(1);

/// The tries for one transport at one address. Its problem is withdrawn when this is dropped.
pub(super) struct Attempts {
    listeners: Arc<Listeners>,
    key: (&'static str, IpAddr),
}

impl Attempts {
    pub(super) fn new(server: &Server, transport: &'static str, address: IpAddr) -> Self {
        Self {
            listeners: Arc::clone(&server.config.listeners),
            key: (transport, address),
        }
    }

    pub(super) async fn until_ok<T>(&mut self, mut open: impl FnMut() -> io::Result<T>) -> T {
        let (mut pause, (transport, address)) = (PAUSE_MIN, self.key);
        loop {
            let error = match open() {
                Ok(listener) => {
                    self.listeners.problems.lock().remove(&self.key);
                    return listener;
                }
                Err(error) => error,
            };
            let problem = format!("cannot listen for {transport} at {address}: {error}");
            let report = |problem| self.listeners.problems.lock().insert(self.key, problem);
            if pause >= REPORTED_FROM && report(problem).is_none() {
                tracing::warn!(transport, %address, %error, "cannot listen, retrying: run `holdfast doctor`");
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

impl Drop for Attempts {
    fn drop(&mut self) {
        self.listeners.problems.lock().remove(&self.key);
    }
}
