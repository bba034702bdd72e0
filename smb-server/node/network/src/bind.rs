//! Listening, with an error that names the address and what to do.
//!
//! Every TCP port that clients and operators reach is opened here, so that a peer that vanishes is
//! found out on each of them.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use holdfast_base::exit::{CONFIG, Failure, NO_PERMISSION, UNAVAILABLE};
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket};

/// Connections that wait to be accepted, as with other listeners.
const BACKLOG: u32 = 1024;

/// Binds a listener. A connection that it accepts ends when its peer's kernel has acknowledged
/// nothing for the time of `silence`, whether anything is sent or not.
///
/// # Errors
/// The address is taken, not this machine's, or privileged.
pub async fn bind(
    service: &str,
    address: SocketAddr,
    silence: Duration,
) -> Result<TcpListener, Failure> {
    let bound = TcpListener::bind(address).await.and_then(|listener| {
        notice_silence(&listener, silence)?;
        Ok(listener)
    });
    bound.map_err(|error| not_bound(service, address, &error))
}

/// The same at an address that no interface has yet.
///
/// # Errors
/// As [`bind`].
pub fn bind_ahead(
    service: &str,
    address: SocketAddr,
    silence: Duration,
) -> Result<TcpListener, Failure> {
    let bound = || {
        let socket = socket_for(address)?;
        if address.is_ipv4() {
            sockopt::set_ip_freebind(&socket, true)?;
        } else {
            sockopt::set_ipv6_freebind(&socket, true)?;
        }
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        notice_silence(&listener, silence)?;
        Ok(listener)
    };
    bound().map_err(|error| not_bound(service, address, &error))
}

/// Tells whether an address could be bound, without accepting a connection there.
///
/// # Errors
/// As [`bind`].
pub fn try_address(service: &str, address: SocketAddr) -> Result<(), Failure> {
    let bound = socket_for(address).and_then(|socket| socket.bind(address));
    bound.map_err(|error| not_bound(service, address, &error))
}

fn socket_for(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

fn not_bound(service: &str, address: SocketAddr, error: &std::io::Error) -> Failure {
    let (code, hint) = match error.kind() {
        ErrorKind::AddrInUse => (
            UNAVAILABLE,
            "; stop the process that listens there or configure another port",
        ),
        ErrorKind::AddrNotAvailable => (
            CONFIG,
            "; it is not an address of this machine: bring it up, or configure one that is",
        ),
        ErrorKind::PermissionDenied => (
            NO_PERMISSION,
            "; ports below 1024 need root or CAP_NET_BIND_SERVICE",
        ),
        _ => (UNAVAILABLE, ""),
    };
    Failure::new(
        code,
        format!("cannot listen on {address} for {service}: {error}{hint}"),
    )
}

/// Has the kernel probe idle connections and give up silent ones. Accepted sockets inherit it.
///
/// With TCP_USER_TIMEOUT the kernel ends a connection at the first probe that is due after that
/// time while earlier ones are unanswered, and counts no probes. So the first one goes out after
/// half of the time, and several must be lost in a row.
fn notice_silence(listener: &TcpListener, silence: Duration) -> rustix::io::Result<()> {
    // The kernel takes whole seconds here, at least one.
    let seconds = |time: Duration| Duration::from_secs(time.as_secs().max(1));
    sockopt::set_socket_keepalive(listener, true)?;
    sockopt::set_tcp_keepidle(listener, seconds(silence / 2))?;
    sockopt::set_tcp_keepintvl(listener, seconds(silence / 8))?;
    // Counts only where TCP_USER_TIMEOUT does not.
    sockopt::set_tcp_keepcnt(listener, 4)?;
    sockopt::set_tcp_user_timeout(
        listener,
        u32::try_from(silence.as_millis()).unwrap_or(u32::MAX),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn a_taken_port_is_named() {
        let first = bind("SMB", SocketAddr::from(([127, 0, 0, 1], 0)), SILENCE)
            .await
            .unwrap();
        let address = first.local_addr().unwrap();
        let failure = bind("SMB", address, SILENCE).await.unwrap_err();
        assert_eq!(failure.code, UNAVAILABLE);
        assert!(failure.message.contains(&address.to_string()), "{failure}");
    }

    #[tokio::test]
    async fn an_accepted_connection_finds_out_that_its_peer_is_gone() {
        let listener = bind("SMB", SocketAddr::from(([127, 0, 0, 1], 0)), SILENCE)
            .await
            .unwrap();
        let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert!(sockopt::socket_keepalive(&accepted).unwrap());
        assert_eq!(sockopt::tcp_user_timeout(&accepted).unwrap(), 20_000);
        let (idle, interval) = (
            sockopt::tcp_keepidle(&accepted).unwrap(),
            sockopt::tcp_keepintvl(&accepted).unwrap(),
        );
        // Idle, it is found out at the first probe after SILENCE, and by then four are unanswered.
        assert_eq!((idle.as_secs(), interval.as_secs()), (10, 2));
        assert!(idle + 4 * interval < SILENCE && SILENCE + interval < Duration::from_secs(45));
    }
}
