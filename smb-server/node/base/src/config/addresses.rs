//! Parses the addresses of services.

use std::net::{IpAddr, SocketAddr};

/// Reads the address of a service, without blanks around it.
///
/// # Errors
/// It is no address with a port; the message has an example with this one.
pub fn service_address(text: &str, port: u16) -> Result<SocketAddr, InvalidAddress> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let example = format!("like 192.0.2.11:{port} or [2001:db8::11]:{port}");
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    Err(InvalidAddress(match text.parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => format!("{text:?} has no port: write {ip}:{port}"),
        Ok(IpAddr::V6(_)) => {
            format!("{text:?}: put an IPv6 address in brackets before its port, {example}")
        }
        Err(_) if host.parse::<IpAddr>().is_ok() => {
            format!("{text:?} has an invalid port: write a number from 1 to 65535, {example}")
        }
        Err(_) if host.contains(char::is_alphabetic) && !host.contains(['/', ':', ' ']) => format!(
            "{text:?} is a host name: write its IP address, {example}; `getent ahosts {host}` \
             shows it"
        ),
        Err(_) => format!("{text:?} is not an address with a port: write one {example}"),
    }))
}

/// `--add ADDRESS:PORT` of SMB.
///
/// # Errors
/// As [`service_address`].
pub fn smb_address(text: &str) -> Result<SocketAddr, InvalidAddress> {
    service_address(text, 445)
}

/// A node's `listen.raft`.
///
/// # Errors
/// As [`service_address`].
pub fn raft_address(text: &str) -> Result<SocketAddr, InvalidAddress> {
    service_address(text, 7450)
}

/// A text is no address with a port. The message has an example.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAddress(String);
