//! Converts the ACLs of a share, and of all shares that are nested with it, to the other attribute.
//!
//! The nodes stop serving the shares, every ACL is copied, the record names the new place, and only
//! then are the old attributes removed. So the recorded place has every ACL whenever the work ends.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use admin_api::acl_conversion::{AclConversionView, AclPhase, UntrustedAcls};
use holdfast_base::{
    jobs::{Job, Jobs},
    may_hang,
};
use parking_lot::Mutex;
use persistence::{Store, StoreError};
use persistence_model::{
    AclCommand, AclPlace, AclStep, Command, Incarnation, Node, NodeId, Outcome, Share, ShareId,
    ShareTrouble, State, VolumeCommand, VolumeRefusal,
};
use smb_backend::{AclPass, AclSupport, AclTally, BackendError, UserAcls, convert_acls};
use tokio::time::Instant;

use crate::{admission::acl_store::store_of, backends};

/// Timeout for the nodes to stop serving the shares, and to serve them again.
const NODES_MAX: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(100);

/// The conversions of this process, by the first of their shares.
static JOBS: Jobs<ShareId, Conversion> = Jobs::empty();

/// A running or finished conversion.
pub type Conversion = Job<Progress, Result<(), ConversionError>>;

/// The order and the state of a conversion.
#[derive(Debug)]
pub struct Progress {
    /// The new place.
    pub to: AclPlace,
    /// What becomes of untrusted ACLs. None: they stop a conversion that changes the place.
    pub untrusted: Option<UntrustedAcls>,
    /// How far it is.
    pub view: Mutex<AclConversionView>,
    /// The operator has asked it to stop.
    pub is_cancelled: AtomicBool,
}

/// Why a conversion has not finished.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// A share has a problem at this node that is not about its ACLs.
    #[error("share {0} is not served at this node: fix that first, see `holdfast status`")]
    NotServed(String),
    /// This node cannot write the new attribute.
    #[error(
        "this node cannot write security.NTACL in {0}: run the command on a node with CAP_SYS_ADMIN, and on a file system with that attribute"
    )]
    NotPrivileged(String),
    /// The file system lacks the new attribute.
    #[error("the file system of {0} has no user.NTACL: mount it with extended attributes")]
    Unsupported(String),
    /// Another node has begun first.
    #[error("another node converts these ACLs: run the command there to follow it")]
    Elsewhere,
    /// This node has not confirmed that it has stopped.
    #[error("node {0} has not stopped serving the share: check it with `holdfast status`")]
    StillServed(NodeId),
    /// The operator has stopped it, or the node has left the cluster.
    #[error("the conversion was stopped, and every ACL still applies: run the command again")]
    Stopped,
    /// A file cannot be converted.
    #[error("{0}; every ACL still applies: remove the cause, and run the command again")]
    Storage(#[from] BackendError),
    /// A step was not recorded.
    #[error(transparent)]
    Records(#[from] StoreError),
    /// The work was not started.
    #[error(transparent)]
    NotStarted(#[from] may_hang::NoResult),
}

/// The latest conversion of a share in this process.
pub fn last(store: &Store, share: ShareId) -> Option<Arc<Conversion>> {
    JOBS.last(store.with_state(|state| nest_of(state, share)).first()?)
}

/// Begins a conversion, or gives the one that is in progress.
pub fn begin(
    store: &Store,
    share: ShareId,
    to: AclPlace,
    untrusted: Option<UntrustedAcls>,
) -> Arc<Conversion> {
    let (ids, shares, places) = store.with_state(|state| {
        let ids = nest_of(state, share);
        let shares = ids.iter().filter_map(|id| state.share(*id).cloned());
        let shares: Vec<Share> = shares.collect();
        let places = ids.iter().map(|id| state.acl_place(*id)).collect();
        (ids, shares, places)
    });
    let view = AclConversionView {
        shares: shares.iter().map(|share| share.name.clone()).collect(),
        ..AclConversionView::default()
    };
    let progress = Progress {
        to,
        untrusted,
        view: Mutex::new(view),
        is_cancelled: AtomicBool::new(false),
    };
    let store = store.clone();
    JOBS.start(*ids.first().unwrap_or(&share), progress, |job| async move {
        let by = store.incarnation().ok_or(ConversionError::Stopped)?;
        let work = Arc::new(Work { store, by, shares, places, job });
        let result = work.run().await;
        tracing::info!(view = ?work.job.progress.view.lock(), ?to, ?result, "conversion of ACLs ended");
        result
    })
}

/// All shares that have files or a marker in common with a share, directly or through others.
fn nest_of(state: &State, share: ShareId) -> BTreeSet<ShareId> {
    let marker_of = |id| state.share(id).map(|it| it.settings.volume.marker);
    let (mut nest, mut waiting) = (BTreeSet::new(), vec![share]);
    while let Some(next) = waiting.pop() {
        if nest.insert(next) {
            let all = state.shares().map(|it| it.id);
            waiting.extend(all.filter(|id| marker_of(*id) == marker_of(next)));
            waiting.extend(state.nested_with(next));
        }
    }
    nest
}

struct Work {
    store: Store,
    by: Incarnation,
    shares: Vec<Share>,
    /// The recorded places at the start.
    places: Vec<Option<AclPlace>>,
    job: Arc<Conversion>,
}

impl Work {
    async fn run(self: &Arc<Self>) -> Result<(), ConversionError> {
        self.check().await?;
        let (to, user) = (self.job.progress.to, self.user_acls());
        let stays = self.places.iter().all(|place| *place == Some(to));
        let found = self.pass(AclPhase::Counting, AclPass::Count, user).await?;
        self.job.progress.view.lock().total = found.files;
        if (found.untrusted > 0 && !stays) || (found.changed == 0 && stays) {
            self.job.progress.view.lock().converted = stays;
            return Ok(());
        }
        self.job.progress.view.lock().phase = AclPhase::Stopping;
        let converted = match self.propose(AclStep::Begin).await {
            Ok(()) => self.convert(user, stays).await,
            Err(error @ ConversionError::Elsewhere) => return Err(error),
            // The command may have been applied.
            Err(error) => Err(error),
        };
        self.job.progress.view.lock().phase = AclPhase::Resuming;
        self.end().await;
        converted
    }

    async fn check(&self) -> Result<(), ConversionError> {
        let own = self.store.node();
        for share in &self.shares {
            let is_usable = self.store.with_state(|state| {
                let refusal = state.volume_refusal(own, share.id);
                state.node(own).is_some_and(|node| node.serves(share.id))
                    || refusal.is_some_and(VolumeRefusal::is_about_acls)
            });
            if !is_usable {
                return Err(ConversionError::NotServed(share.name.clone()));
            }
            let (path, to) = (share.settings.path.clone(), self.job.progress.to);
            let check = move || match (to, AclSupport::of(Path::new(&path))?) {
                (AclPlace::Protected, it) if !it.may_protect => {
                    Err(ConversionError::NotPrivileged(path))
                }
                (AclPlace::Unprotected, it) if !it.has_unprotected => {
                    Err(ConversionError::Unsupported(path))
                }
                _ => Ok(()),
            };
            may_hang::run(check).await?;
        }
        Ok(())
    }

    /// Only the records or the operator can vouch for the attributes in `user.`.
    fn user_acls(&self) -> UserAcls {
        let are_all =
            |wanted: &[Option<AclPlace>]| self.places.iter().all(|it| wanted.contains(it));
        match self.job.progress.untrusted {
            _ if are_all(&[Some(AclPlace::Unprotected)]) => UserAcls::InUse,
            Some(UntrustedAcls::Adopt) if are_all(&[Some(AclPlace::Unprotected), None]) => {
                UserAcls::InUse
            }
            Some(UntrustedAcls::Adopt) => UserAcls::Adopted,
            Some(UntrustedAcls::Discard) => UserAcls::Discarded,
            None if are_all(&[Some(AclPlace::Protected)]) => UserAcls::Untrusted,
            None => UserAcls::Undecided,
        }
    }

    /// The work while no node serves the shares. `stays`: the place is the new one already.
    async fn convert(self: &Arc<Self>, user: UserAcls, stays: bool) -> Result<(), ConversionError> {
        let has_stopped = |state: &State, node: &Node, share| match node.troubles.get(&share) {
            Some(ShareTrouble::OtherVolume) => state.volume_refusal(node.id, share).is_some(),
            // A node keeps the clients of a share that hangs.
            None | Some(ShareTrouble::Hung) => false,
            Some(trouble) => !trouble.is_served(),
        };
        if let Some(node) = self.wait_for_nodes(has_stopped).await {
            return Err(ConversionError::StillServed(node));
        }
        let to = self.job.progress.to;
        if !stays {
            let copied = self.pass(AclPhase::Copying, AclPass::Copy, user).await?;
            if copied.untrusted > 0 {
                return Ok(());
            }
            let from = match user {
                UserAcls::InUse => AclPlace::Unprotected,
                _ => AclPlace::Protected,
            };
            self.propose(AclStep::Switch { from, to }).await?;
        }
        // The copies in `user.` count from now on.
        let user = match to {
            AclPlace::Unprotected => UserAcls::InUse,
            AclPlace::Protected => user,
        };
        self.pass(AclPhase::Removing, AclPass::Move, user).await?;
        self.job.progress.view.lock().converted = true;
        Ok(())
    }

    /// Lets the nodes serve the shares again, and waits for that.
    async fn end(&self) {
        // The end of this incarnation ends the conversion too.
        while let Err(ConversionError::Records(_)) = self.propose(AclStep::End).await
            && self.store.incarnation() == Some(self.by)
        {
            tokio::time::sleep(POLL).await;
        }
        let (to, is_converted) = (
            self.job.progress.to,
            self.job.progress.view.lock().converted,
        );
        let has_resumed =
            |state: &State, node: &Node, share| match state.volume_refusal(node.id, share) {
                Some(VolumeRefusal::AclsConverting) => false,
                Some(VolumeRefusal::AclsUntrusted | VolumeRefusal::AclsDiffer(_)) => !is_converted,
                Some(VolumeRefusal::AclsNotWritable) => !is_converted || to == AclPlace::Protected,
                _ => true,
            };
        // Health names a node that is late.
        self.wait_for_nodes(has_resumed).await;
    }

    /// Gives a node for which a condition does not hold in time.
    async fn wait_for_nodes(
        &self,
        holds: impl Fn(&State, &Node, ShareId) -> bool + Sync,
    ) -> Option<NodeId> {
        let deadline = Instant::now() + NODES_MAX;
        loop {
            let late = self.store.with_state(|state| {
                let shares = || self.shares.iter().filter(|it| state.share(it.id).is_some());
                let mut nodes = state
                    .nodes()
                    .filter(|it| it.is_live() && !it.is_voter_only());
                let late = nodes.find(|node| !shares().all(|it| holds(state, node, it.id)));
                late.map(|node| node.id)
            });
            if late.is_none() || Instant::now() >= deadline {
                return late;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn propose(&self, step: AclStep) -> Result<(), ConversionError> {
        let first = self.shares.first().ok_or(ConversionError::Stopped)?;
        let convert = AclCommand::Convert {
            markers: (self.shares.iter().map(|it| it.settings.volume.marker)).collect(),
            node: self.store.node(),
            by: self.by,
            step,
        };
        let command = Command::Volume(first.id, VolumeCommand::Acls(convert));
        match self.store.propose(command).await? {
            Outcome::Rejected(persistence_model::Rejection::Changed) => {
                Err(ConversionError::Elsewhere)
            }
            Outcome::Rejected(_) => Err(ConversionError::Stopped),
            _ => Ok(()),
        }
    }

    /// Walks the outermost shares, which have the files of the others.
    async fn pass(
        self: &Arc<Self>,
        phase: AclPhase,
        pass: AclPass,
        user: UserAcls,
    ) -> Result<AclTally, ConversionError> {
        let own = Arc::clone(self);
        may_hang::run(move || {
            let progress = &own.job.progress;
            let report = |tally: &AclTally| {
                let mut view = progress.view.lock();
                (view.phase, view.files) = (phase, tally.files);
                drop(view);
                !progress.is_cancelled.load(Relaxed) && own.store.incarnation() == Some(own.by)
            };
            let (mut tally, mut walked) = (AclTally::default(), Vec::<&Path>::new());
            let mut shares: Vec<&Share> = own.shares.iter().collect();
            shares.sort_by_key(|share| Path::new(&share.settings.path));
            for share in shares {
                let path = share.settings.path.as_str();
                if !walked
                    .iter()
                    .any(|outer| Path::new(path).starts_with(outer))
                {
                    walked.push(Path::new(path));
                    let (tree, how) = (backends::open(share)?, (pass, store_of(progress.to), user));
                    let done = convert_acls((&tree, path), how, &mut tally, &report);
                    if !report(&tally) {
                        return Err(ConversionError::Stopped);
                    }
                    done?;
                }
            }
            let mut view = progress.view.lock();
            view.changed = view.changed.max(tally.changed);
            (view.untrusted, view.read_only) = (tally.untrusted, tally.read_only);
            view.untrusted_paths.clone_from(&tally.untrusted_paths);
            drop(view);
            Ok(tally)
        })
        .await
    }
}
