//! The options of a share that act on every request, as its record has them now. Tree connects and
//! handles follow a change at once.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, RwLock};
use persistence_model::{Audited, OfflineCaching, ShareId, ShareOption, State, UnixUser};
use smb_backend::{Metadata, RelPath};
use smb_proto::wildcard::Pattern;
use smb_types::FileAttributes;

use super::{loose_patterns::LoosePatterns, throttle::Throttle};
use crate::access::ShareRules;

/// Wildcard patterns for names, compared without case.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Patterns(Vec<Pattern>);

impl Patterns {
    fn of(texts: &[String]) -> Self {
        Self(texts.iter().map(|text| Pattern::new(text)).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        name != "." && name != ".." && self.0.iter().any(|pattern| pattern.matches(name))
    }
}

/// The recycle bin of a share.
#[derive(Debug, Default)]
pub(crate) struct Recycle {
    pub(crate) is_on: bool,
    /// 0: files never expire.
    pub(crate) days: u32,
    pub(crate) exclude: Patterns,
}

/// See [`ShareOption`].
#[derive(Debug, Default)]
pub(crate) struct Features {
    /// Read from the records together with the options, so that both are of one moment.
    pub(crate) rules: Arc<ShareRules>,
    pub(crate) encrypts: bool,
    pub(crate) guest: bool,
    pub(crate) home_folders: bool,
    pub(crate) hide: Patterns,
    pub(crate) veto: Patterns,
    /// The same patterns, for storage that folds names.
    pub(crate) loose_veto: LoosePatterns,
    pub(crate) follows_folder_links: bool,
    pub(crate) has_advisory_locks: bool,
    pub(crate) recycle: Recycle,
    pub(crate) offline_caching: Option<OfflineCaching>,
    /// 0: no limit.
    pub(crate) bytes_per_second: u64,
    /// 0: no limit.
    pub(crate) operations_per_second: u32,
    pub(crate) is_dfs_root: bool,
    /// Each link with its targets.
    pub(crate) dfs_links: Vec<(RelPath, Vec<String>)>,
    pub(crate) audit: BTreeSet<Audited>,
    pub(crate) apple: bool,
    pub(crate) time_machine: bool,
    pub(crate) time_machine_size: Option<u64>,
    pub(crate) posix: bool,
    pub(crate) shared_use: bool,
    pub(crate) compress: bool,
    pub(crate) is_thick: bool,
}

impl Features {
    /// The share of a shadow copy has those of its origin.
    pub(crate) fn of(state: &State, share: ShareId) -> Self {
        let origin = state.origin_of(share);
        let options = || state.options_of(origin.map_or(share, |origin| origin.id));
        let mut features = Self::default();
        if let Some(own) = state.share(share).map(|share| &share.settings) {
            let origin = origin.map(|origin| &origin.settings);
            features.rules = Arc::new(ShareRules::of(own).with(options()).within(origin));
            features.encrypts = own.encrypt || origin.is_some_and(|origin| origin.encrypt);
        }
        options().for_each(|option| features.add(option));
        features.recycle.is_on &= origin.is_none();
        features.apple |= features.time_machine;
        features
    }

    fn add(&mut self, option: &ShareOption) {
        match option {
            ShareOption::Guest => self.guest = true,
            ShareOption::HomeFolders => self.home_folders = true,
            ShareOption::HideFiles(patterns) => self.hide = Patterns::of(patterns),
            ShareOption::VetoFiles(patterns) => {
                (self.veto, self.loose_veto) =
                    (Patterns::of(patterns), LoosePatterns::of(patterns));
            }
            ShareOption::FollowFolderLinks => self.follows_folder_links = true,
            ShareOption::AdvisoryLocks => self.has_advisory_locks = true,
            ShareOption::Recycle => self.recycle.is_on = true,
            ShareOption::RecycleDays(days) => self.recycle.days = *days,
            ShareOption::RecycleExclude(patterns) => self.recycle.exclude = Patterns::of(patterns),
            ShareOption::OfflineCaching(mode) => self.offline_caching = Some(*mode),
            ShareOption::BytesPerSecond(limit) => self.bytes_per_second = *limit,
            ShareOption::OperationsPerSecond(limit) => self.operations_per_second = *limit,
            ShareOption::DfsRoot => self.is_dfs_root = true,
            ShareOption::DfsLinks(links) => {
                let parse = |(path, targets): (&String, &Vec<String>)| {
                    Some((RelPath::parse_smb(path).ok()?, targets.clone()))
                };
                self.dfs_links = links.iter().filter_map(parse).collect();
            }
            ShareOption::Audit(kinds) => self.audit.clone_from(kinds),
            ShareOption::Apple => self.apple = true,
            ShareOption::TimeMachine => self.time_machine = true,
            ShareOption::TimeMachineSize(bytes) => self.time_machine_size = Some(*bytes),
            ShareOption::Posix => self.posix = true,
            ShareOption::SharedUse => self.shared_use = true,
            ShareOption::Compress => self.compress = true,
            ShareOption::ThickProvisioning => self.is_thick = true,
            ShareOption::TrimAll
            | ShareOption::NoFailoverJournal
            | ShareOption::FileMode(_)
            | ShareOption::DirectoryMode(_)
            | ShareOption::ForceIdentity
            | ShareOption::Hidden => {}
        }
    }

    /// Tells whether the path of an open file has a vetoed name in it.
    pub(crate) fn vetoes(&self, path: &RelPath) -> bool {
        if self.veto.is_empty() || path.is_set_aside() {
            return false;
        }
        let path = path.clone().without_snapshot();
        let mut names = path.components().skip(self.home_folders.into());
        names.any(|name| self.veto.matches(name))
    }

    /// Tells whether both admit the same clients to the same names.
    pub(super) fn admits_as(&self, other: &Self) -> bool {
        let switches = |all: &Self| (all.guest, all.encrypts, all.home_folders);
        switches(self) == switches(other) && self.rules == other.rules && self.veto == other.veto
    }

    /// Tells whether the share admits clients without a password, which cannot encrypt.
    pub(super) const fn admits_guests(&self) -> bool {
        self.guest && !self.encrypts
    }

    /// Whether clients get home folders, and the user as whom they all work.
    pub(super) fn root_and_identity(&self) -> (bool, Option<UnixUser>) {
        let forced = self.rules.force_user.filter(|_| self.rules.forces_identity);
        (self.home_folders, forced)
    }

    pub(crate) const fn has_limits(&self) -> bool {
        self.bytes_per_second > 0 || self.operations_per_second > 0
    }

    /// The DFS link that a path is, or lies below.
    pub(crate) fn link_over(&self, path: &RelPath) -> Option<&(RelPath, Vec<String>)> {
        let mut links = self.dfs_links.iter().filter(|_| self.is_dfs_root);
        links.find(|(link, _)| path.starts_with(link))
    }

    /// Adds the HIDDEN attribute where the name asks for it.
    pub(crate) fn mark_hidden(&self, name: Option<&str>, metadata: &mut Metadata) {
        if name.is_some_and(|name| self.hide.matches(name)) {
            metadata.attributes =
                metadata.attributes.without(FileAttributes::NORMAL) | FileAttributes::HIDDEN;
        }
    }
}

/// What all tree connects of one share at this node have in common.
#[derive(Debug, Default)]
pub(crate) struct LiveShare {
    /// Share.EncryptData.
    pub(super) encrypts: AtomicBool,
    is_observed: AtomicBool,
    features: RwLock<Arc<Features>>,
    /// The options that the open handles were last checked against.
    pub(super) reviewed: Mutex<Option<Arc<Features>>>,
    /// Counts the changes of the clients' root or identity. Each outdates all tree connects.
    pub(super) generation: AtomicU64,
    audit_changes: AtomicU64,
    pub(crate) throttle: Throttle,
    /// The last new file got no kernel lease: the file system seems to have none.
    pub(crate) lacks_kernel_leases: AtomicBool,
}

impl LiveShare {
    pub(crate) fn features(&self) -> Arc<Features> {
        Arc::clone(&self.features.read())
    }

    /// Tells whether requests are audited or limited: all that other shares pay for either.
    pub(crate) fn is_observed(&self) -> bool {
        self.is_observed.load(Ordering::Acquire)
    }

    /// Changes with the share's audit setting. Never 0.
    pub(crate) fn audit_version(&self) -> u64 {
        self.audit_changes.load(Ordering::Acquire) + 1
    }

    pub(super) fn set(&self, features: Features) {
        let is_observed = features.has_limits() || !features.audit.is_empty();
        self.throttle
            .set_limits(features.bytes_per_second, features.operations_per_second);
        let features = Arc::new(features);
        (self.reviewed.lock()).get_or_insert_with(|| Arc::clone(&features));
        let mut present = self.features.write();
        if present.root_and_identity() != features.root_and_identity() {
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
        if present.audit != features.audit {
            self.audit_changes.fetch_add(1, Ordering::AcqRel);
        }
        *present = features;
        self.is_observed.store(is_observed, Ordering::Release);
    }
}
