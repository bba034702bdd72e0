//! SMB Direct at those of the node's SMB addresses that belong to an RDMA device.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use smb_server::{Server, transport::direct::Direct};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use verbs::{Listener, REGISTERED_BYTES};

use super::problems::Attempts;

/// The pause after a listener has failed.
const PAUSE: Duration = Duration::from_millis(100);
/// How often an address without an RDMA device is tried, at first and later.
const LOOK_MIN: Duration = Duration::from_millis(20);
const LOOK_MAX: Duration = Duration::from_secs(30);

/// Listens at an address whenever an RDMA device has it, until `stop`.
pub(super) async fn serve(
    direct: Direct,
    server: Arc<Server>,
    address: IpAddr,
    stop: CancellationToken,
) {
    let (tasks, announced) = (TaskTracker::new(), &server.config.listeners.rdma);
    let listening = async {
        loop {
            let mut listener = bind(&server, address).await;
            tracing::info!(address = %listener.address(), "listening for SMB Direct");
            announced.lock().insert(address);
            let error = loop {
                let request = match listener.accept().await {
                    Ok(request) => request,
                    Err(error) => break error,
                };
                let (ends, bytes) = (
                    (request.peer(), listener.address()),
                    REGISTERED_BYTES as u32,
                );
                let Some(reservation) = direct.reserve(&server, ends.0, bytes) else {
                    continue;
                };
                let (direct, server, ended) = (direct.clone(), server.clone(), stop.child_token());
                tasks.spawn(async move {
                    match request.accept() {
                        Ok(connection) => direct.serve(server, connection, ends, ended).await,
                        Err(error) => tracing::warn!(%error, peer = %ends.0, "an SMB Direct connection failed: check the memory lock limit with `holdfast doctor`"),
                    }
                    drop(reservation);
                });
            };
            announced.lock().remove(&address);
            tracing::warn!(%error, %address, "the SMB Direct listener failed, and is opened again");
            tokio::time::sleep(PAUSE).await;
        }
    };
    stop.run_until_cancelled(listening).await;
    announced.lock().remove(&address);
    tasks.close();
    tasks.wait().await;
}

/// An address on an ordinary interface is no problem while the machine has some RDMA device.
async fn bind(server: &Server, address: IpAddr) -> Listener {
    let (mut attempts, mut pause) = (Attempts::new(server, "SMB Direct", address), LOOK_MIN);
    loop {
        let bind = || match Listener::bind(address) {
            Ok(listener) => Ok(Some(listener)),
            Err(_) if devices().is_err() => devices().map(|_| None),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            Err(error) => Err(error),
        };
        if let Some(listener) = attempts.until_ok(bind).await {
            return listener;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LOOK_MAX);
    }
}

/// The RDMA devices of this machine.
///
/// # Errors
/// It has none, or lacks the libraries.
pub fn devices() -> io::Result<Vec<String>> {
    match verbs::devices() {
        Ok(devices) if !devices.is_empty() => Ok(devices),
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
            Err(io::Error::other("libibverbs is not installed"))
        }
        _ => Err(io::Error::other("no RDMA device is found")),
    }
}
