//! What the operator decides about a node's SMB service. The limits with their names are in
//! `limits`.
//!
//! Shares, users, and whether sessions sign or encrypt are records, not configuration: every node
//! is the same in them.

use std::{sync::Arc, time::Duration};

use persistence_model::{Share as ShareRecord, ShareId, WriteCache};
use smb_auth::{domain::DomainControllers, kerberos::KerberosProvider};
use smb_backend::{Backend, BackendError};

use crate::failed_logons::FailedLogons;
use crate::limits::Limits;
use crate::state::ShareIos;
use crate::store::BoxFuture;

/// Options of one node's SMB service. `Default` is what a cluster node wants.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// NetBIOS-style name of the cluster, as told in NTLM and to srvsvc.
    pub server_name: String,
    /// Domain or workgroup name told in NTLM.
    pub domain_name: String,
    /// CA shares announce CLUSTER, so that clients look for a witness.
    pub announce_cluster: bool,
    /// Largest READ, WRITE and transaction (LARGE_MTU dialects).
    pub transfer_bytes_max: u32,
    /// Most credits a client holds on one connection.
    pub credits_max: u32,
    /// How many of everything there may be.
    pub limits: Limits,
    // MS-SMB2 3.3.2.3
    /// A connection without an authenticated session is closed after this time.
    pub unauthenticated_timeout: Duration,
    /// How long a request waits for the node to regain its right to answer before the connection is
    /// closed.
    pub lease_hold: Duration,
    /// How long one command may take in the store before the client is told to try again.
    pub propose_timeout: Duration,
    /// How long a request waits for its share's file system to take another call before the client
    /// is told to try again.
    pub share_wait: Duration,
    /// Any request has an interim response after this time, even if its thread is blocked.
    pub overdue_after: Duration,
    /// The calls into the file systems of shares: the same for all incarnations of a process.
    pub share_ios: Arc<ShareIos>,
    /// A lease or oplock break that a channel has not acknowledged for so long goes out on others.
    pub break_silence: Duration,
    /// File descriptors that connections and opens may have together.
    pub descriptors: usize,
    /// The keys for tickets of a domain; None: its accounts cannot log on.
    pub kerberos: Option<Arc<dyn KerberosProvider>>,
    /// Asked about the domain's users; None: there is no domain to ask.
    pub domain_controllers: Option<Arc<dyn DomainControllers>>,
    /// Who has failed to log on at this machine lately, over SMB or elsewhere.
    pub failed_logons: Arc<FailedLogons>,
    /// The machine's interfaces; None: each address counts as one of 10 Gbit/s.
    pub links: Option<Arc<dyn crate::links::Links>>,
    /// Clients may watch directories.
    pub change_notify: bool,
    /// The uids and gids that the directory has for domain accounts.
    pub domain_ids: Arc<crate::access::DomainIds>,
    /// Where audited access is recorded; None: nowhere.
    pub file_audit: Option<Arc<dyn crate::file_audit::FileAuditLog>>,
    /// The state of the listeners for QUIC and SMB Direct.
    pub listeners: Arc<crate::state::transport::Listeners>,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            server_name: "HOLDFAST".to_owned(),
            domain_name: "WORKGROUP".to_owned(),
            announce_cluster: true,
            transfer_bytes_max: 8 << 20,
            credits_max: 8192,
            limits: Limits::default(),
            share_wait: Duration::from_secs(10),
            overdue_after: Duration::from_secs(30),
            share_ios: Arc::default(),
            unauthenticated_timeout: Duration::from_secs(45),
            lease_hold: Duration::from_secs(3),
            propose_timeout: Duration::from_secs(20),
            break_silence: Duration::from_secs(3),
            descriptors: usize::MAX,
            kerberos: None,
            domain_controllers: None,
            failed_logons: Arc::default(),
            links: None,
            change_notify: true,
            domain_ids: Arc::default(),
            file_audit: None,
            listeners: Arc::default(),
        }
    }
}

/// Makes the file system under a share.
pub trait BackendFactory: Send + Sync + 'static {
    /// Opens the backend that a share's record names. Called once for each change of the record.
    fn backend(&self, share: &ShareRecord) -> Result<Arc<dyn Backend>, BackendError>;

    /// Tells whether the mount that a node had under a share when its process ended is still
    /// alive, and was never evicted. The answer must describe a moment after the call. False
    /// where nothing shows that; None when it cannot be found out now.
    fn is_cache_alive<'a>(
        &'a self,
        _share: ShareId,
        _cache: &'a WriteCache,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { Some(false) })
    }

    /// Tells whether the failover storage of a share has failed at this node, so that its clients
    /// must continue at the next owner. Writes to the storage.
    fn has_lost_device(&self, _share: ShareId) -> bool {
        false
    }

    /// None: the share's storage blocks no files. Does not block.
    fn recovery(&self, _share: ShareId) -> Option<Arc<dyn crate::recovery::StorageRecovery>> {
        None
    }

    /// Tells whether a share is searched for failover journals, which a restore can bring to any
    /// file system.
    fn may_have_journals(&self, share: ShareId) -> bool {
        self.recovery(share).is_some()
    }

    /// Tells whether new failover journals can begin on a share's storage. Costs no system call.
    fn takes_journals(&self, _share: ShareId) -> bool {
        false
    }

    /// Tells whether a share's storage blocks the files of a failed writer, and
    /// [`Self::recovery`] knows which. Costs no system call.
    fn blocks_files(&self, share: ShareId) -> bool {
        self.takes_journals(share)
    }

    /// For a simulation on one thread: the time after which the next call of a failover journal
    /// runs in place. None: it gets a thread.
    fn simulated_call_time(&self) -> Option<Duration> {
        None
    }
}

impl<F> BackendFactory for F
where
    F: Fn(&ShareRecord) -> Result<Arc<dyn Backend>, BackendError> + Send + Sync + 'static,
{
    fn backend(&self, share: &ShareRecord) -> Result<Arc<dyn Backend>, BackendError> {
        self(share)
    }
}
