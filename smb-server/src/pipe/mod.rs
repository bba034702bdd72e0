//! The pipes of IPC$ over the RPC runtime: `lsarpc`, `samr`, `srvsvc`, `winreg`, `wkssvc`,
//! `FssagentRpc` and `epmapper`, fed by WRITE, READ and FSCTL_PIPE_TRANSCEIVE.
//!
//! Knows nothing of NDR; the services are the runtime's, the shares come from the records.

mod accounts;
mod in_use;
mod opener;
mod provider;
mod shadow_copies;
mod share_changes;

use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use dcerpc_rs::{
    EndpointMap, InterfaceSet, PipeAssociation, PipeRead, SyntaxId,
    epm::{Endpoint, EndpointMapper, ServedAt},
    interface::{
        dssetup::{self, DSSETUP},
        fsrvp::{FSRVP, FsrvpStub},
        lsarpc::{self, LSARPC},
        mgmt::managed_as,
        samr::{self, SAMR},
        srvsvc::{self, SRVSVC},
        winreg::{Registry, WINREG},
        wkssvc::{self, WKSSVC},
    },
    pipe::PipeConfig,
};
use smb_types::NtStatus;

use crate::{
    error::Refusal,
    fs::Caller,
    logon_policy::rpc_principal,
    state::{Pipe, Server},
    store::StoreExt as _,
};
use accounts::Accounts;
use in_use::InUse;
use opener::Opener;
use provider::Provider;

/// A read that finds nothing for this long becomes asynchronous.
// MS-SMB2 3.3.4.2
const PATIENCE: Duration = Duration::from_millis(20);

/// The services behind pipes: pipe, interface, and what the endpoint mapper says about it.
const SERVICES: [(&str, SyntaxId, &str); 7] = [
    ("FssagentRpc", FSRVP, "file server VSS agent"),
    ("lsarpc", LSARPC, "local security authority"),
    ("lsarpc", DSSETUP, "directory services setup"),
    ("samr", SAMR, "security account manager"),
    ("srvsvc", SRVSVC, "server service"),
    ("winreg", WINREG, "remote registry"),
    ("wkssvc", WKSSVC, "workstation service"),
];
/// The pipe of the endpoint mapper.
const MAPPER: &str = "epmapper";

/// Tells whether a pipe of this name can be opened.
pub(crate) fn is_served(server: &Server, name: &str) -> bool {
    let is = |served: &str| served.eq_ignore_ascii_case(name);
    SERVICES.iter().any(|(pipe, ..)| is(pipe)) || (is(MAPPER) && server.endpoints.get().is_some())
}

impl Server {
    /// Serves an endpoint mapper over a pipe, and tells it of the services behind the other pipes.
    /// Counts once.
    pub fn map_endpoints(&self, map: Arc<EndpointMap>) {
        announce(self, &map);
        // Set before: the first one stays.
        let _ = self.endpoints.set(map);
    }
}

/// Tells the endpoint mapper of the services behind this server's pipes.
fn announce(server: &Server, map: &EndpointMap) {
    let host = format!(r"\\{}", server.config.server_name);
    for (pipe, interface, annotation) in SERVICES {
        let place = ServedAt::Pipe {
            pipe: format!(r"\pipe\{pipe}"),
            host: host.clone(),
        };
        map.insert(Endpoint {
            interface,
            place,
            annotation: annotation.to_owned(),
        });
    }
}

/// What is behind the pipe; made at its first use.
pub(crate) fn association<'a>(caller: &dyn Caller, pipe: &'a Pipe) -> &'a PipeAssociation {
    pipe.association.get_or_init(|| {
        let opener = Arc::new(Opener::new(caller));
        let provider = Arc::new(Provider::new(caller.server(), Arc::clone(&opener)));
        let services = match (pipe.name.as_str(), caller.server().endpoints.get()) {
            (MAPPER, Some(map)) => EndpointMapper::new(Arc::clone(map)).into(),
            ("lsarpc", _) => {
                let accounts = Arc::new(Accounts::new(caller.server(), opener.clone()));
                InterfaceSet::from(lsarpc::interface(accounts.clone()))
                    .with(Arc::new(dssetup::interface(accounts)))
            }
            ("winreg", _) => Registry.into(),
            ("samr", _) => InterfaceSet::new().with(Arc::new(samr::interface(Arc::new(
                Accounts::new(caller.server(), opener.clone()),
            )))),
            ("fssagentrpc", _) => {
                let agent = shadow_copies::Agent::new(caller.server(), opener.clone(), pipe);
                InterfaceSet::new().with(Arc::new(FsrvpStub(Arc::new(agent))))
            }
            ("wkssvc", _) => InterfaceSet::new().with(Arc::new(wkssvc::interface(provider))),
            _ => InterfaceSet::new().with(Arc::new(srvsvc::interface_with_uses(
                provider,
                Arc::new(InUse::new(caller.server(), Arc::clone(&opener))),
            ))),
        };
        let name = &caller.server().config.server_name;
        let principal = (caller.server().store).with_state(|state| rpc_principal(state, name));
        let config = PipeConfig {
            identity: opener.identity().cloned(),
            peer: Some(caller.connection().peer),
            local: Some(caller.connection().local),
            security: caller.server().pipe_security.get().cloned(),
            groups: Arc::clone(&caller.server().pipe_groups),
            ..PipeConfig::new(&pipe.name, managed_as(services, principal))
        };
        PipeAssociation::of_machine(config, &opener.machine)
    })
}

/// Gives the service what a client has written.
///
/// # Errors
/// PIPE_DISCONNECTED after a violation of the RPC protocol, or when the client reads nothing.
pub(crate) fn write(caller: &dyn Caller, pipe: &Pipe, bytes: &[u8]) -> Result<(), Refusal> {
    if !caller.is_signed() && !caller.is_encrypted() {
        pipe.has_unsigned_input.store(true, Ordering::Release);
    }
    association(caller, pipe).write(bytes).map_err(|_| closed())
}

/// Takes what the service has answered; waits for it if need be.
///
/// # Errors
/// PIPE_DISCONNECTED, CANCELLED, FILE_CLOSED.
pub(crate) async fn read(
    caller: &mut dyn Caller,
    open: &crate::state::Open,
    pipe: &Pipe,
    count_max: usize,
) -> Result<PipeRead, Refusal> {
    let association = association(caller, pipe);
    if tokio::time::timeout(PATIENCE, association.readable())
        .await
        .is_err()
    {
        caller.begin_wait().await?;
    }
    let cancelled = caller.cancelled();
    tokio::select! {
        biased;
        () = cancelled.cancelled() => Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
        () = open.ended.cancelled() => Err(Refusal::new(NtStatus::FILE_CLOSED, "the pipe was closed")),
        read = association.read_when_ready(count_max) => read.map_err(|_| closed()),
    }
}

fn closed() -> Refusal {
    Refusal::new(
        NtStatus::PIPE_DISCONNECTED,
        "the service has ended the conversation",
    )
}
