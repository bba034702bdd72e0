//! What a node's RPC services share, and who checks their logons.

use std::sync::Arc;

use dcerpc_rs::{EndpointMap, SecurityProvider};
use holdfast_admin::shares::RemoteShares;
use holdfast_base::config::Config;
use holdfast_domain::{
    DomainLink,
    kerberos::{self, ServiceKeys},
    rpc_logons::RpcLogons,
};
use holdfast_monitor::audit::AuditLog;
use persistence::Store;
use persistence_model::State;
use smb_auth::{
    AcceptorConfig, Account, NtHash, ServerNames, domain::DomainControllers,
    kerberos::KerberosProvider,
};
use smb_server::{failed_logons::FailedLogons, state::ShareIos};
use witness::NtlmSecurity;

/// What the RPC services of the witness's port and of the pipes share, and what outlives an
/// incarnation.
pub struct Rpc {
    /// What the endpoint mapper tells.
    pub endpoints: Arc<EndpointMap>,
    /// Who has failed to log on lately, to them or over SMB.
    pub failed_logons: Arc<FailedLogons>,
    /// Where changes over RPC are noted.
    pub audit: AuditLog,
    /// The calls into the file systems of shares.
    pub share_ios: Arc<ShareIos>,
    /// Adds shares that are asked for over RPC.
    pub shares: RemoteShares,
    /// What the domain's controllers are asked through.
    pub domain: Arc<DomainLink>,
    pub(super) keys: Option<ServiceKeys>,
}

impl Rpc {
    /// Who checks the security of binds: the users of the records, and Kerberos before them.
    #[must_use]
    pub fn security(&self, config: &Config, store: &Store) -> Arc<dyn SecurityProvider> {
        kerberos::before(self.keys.as_ref(), self.ntlm(config, store))
    }

    /// Who checks the tickets of SMB clients; None in a build without Kerberos.
    #[must_use]
    pub fn smb_kerberos(&self) -> Option<Arc<dyn KerberosProvider>> {
        kerberos::for_smb(self.keys.as_ref())
    }

    fn ntlm(&self, config: &Config, store: &Store) -> Arc<NtlmSecurity> {
        let net_name = store
            .with_state(|state| state.cluster().map(|c| c.net_name.clone()))
            .unwrap_or_else(|| config.name.clone());
        let names = ServerNames {
            nb_computer: net_name.to_uppercase(),
            nb_domain: config.smb.workgroup.to_uppercase(),
            dns_computer: net_name.to_lowercase(),
            dns_domain: config.smb.workgroup.to_lowercase(),
        };
        let acceptor = Arc::new(AcceptorConfig {
            names,
            in_domain: false,
            anonymous_allowed: false,
            guest_allowed: false,
        });
        let watch = Arc::new(RpcLogons::new(
            store.clone(),
            Arc::clone(&self.failed_logons),
        ));
        let store = store.clone();
        let accounts = Arc::new(move |user: &str, _domain: &str| {
            store.with_state(|state| account(state, user))
        });
        let security = NtlmSecurity::new(acceptor, accounts)
            .watched(watch)
            .in_domain(Arc::clone(&self.domain) as Arc<dyn DomainControllers>);
        Arc::new(security)
    }
}

fn account(state: &State, user: &str) -> Option<Account> {
    state.user_by_name(user).map(|user| Account {
        nt_hash: NtHash::from_bytes(user.nt_hash),
        disabled: user.disabled || user.is_locked_out(),
    })
}
