//! The cluster's `_smb._tcp` service and its name below `.local` (RFC 6762, 6763).

use std::net::IpAddr;

use mdns_sd::{IfKind, ServiceDaemon, ServiceInfo, TxtProperty};

use crate::interfaces::Interface;

const SERVICE: &str = "_smb._tcp.local.";
/// Time Machine looks for this service, under the same name. Its port is not used.
const DISKS: &str = "_adisk._tcp.local.";

/// The TXT record that offers shares for backups over SMB.
fn disks(shares: &[String]) -> Vec<(String, String)> {
    let disk = |(index, share)| (format!("dk{index}"), format!("adVN={share},adVF=0x82"));
    let system = ("sys".to_owned(), "adVF=0x100".to_owned());
    shares
        .iter()
        .enumerate()
        .map(disk)
        .chain([system])
        .collect()
}

/// Answers on a thread of its own, and says goodbye when it is dropped.
pub(super) struct Responder(ServiceDaemon);

impl Responder {
    pub(super) fn start(
        name: &str,
        addresses: &[IpAddr],
        port: u16,
        links: &[Interface],
        time_machine: &[String],
    ) -> mdns_sd::Result<Self> {
        let responder = Self(ServiceDaemon::new()?);
        let daemon = &responder.0;
        daemon.disable_interface(IfKind::All)?;
        for link in links {
            daemon.enable_interface(IfKind::Name(link.name.clone()))?;
        }
        let label = name.split('.').next().unwrap_or(name);
        let host = format!("{}.local.", label.to_lowercase());
        let no_text = Vec::<TxtProperty>::new();
        daemon.register(ServiceInfo::new(
            SERVICE, label, &host, addresses, port, no_text,
        )?)?;
        if !time_machine.is_empty() {
            daemon.register(ServiceInfo::new(
                DISKS,
                label,
                &host,
                addresses,
                9,
                &disks(time_machine)[..],
            )?)?;
        }
        Ok(responder)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // It fails when the thread has ended already.
        _ = self.0.shutdown();
    }
}
