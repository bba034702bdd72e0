//! Finds and creates the directories of the bins, and puts files there. All calls block.

use std::sync::Arc;

use smb_backend::{
    Backend, BackendError, CreateArgs, DescriptorStore, FileKind, Label, OpenHow, RelPath,
    Stability, StoredDescriptor, Want,
};
use smb_proto::info::NotifyAction;
use smb_types::CreateDisposition;

use super::deletion_label::Deleter;
use crate::{
    access::{BIN, BinDirectory, Identity, is_in_main_bin, is_private_bin, is_servers},
    clock::random,
    state::{Server, Share, features::Features},
};

/// In the bin of SYSTEM in the share's root: one file for each directory with a bin that is neither
/// the root nor a home folder. The file holds the directory's path, for the expiry.
pub(super) const OTHER_BINS: &str = "other-bins";
/// The highest number that a name gets. Further files of that name get a random suffix.
const NUMBER_MAX: u32 = 20;
/// Bytes of a name's stem, and of its extension, that are kept beside a suffix.
const STEM_BYTES_MAX: usize = 200;
const EXTENSION_BYTES_MAX: usize = 32;
/// How often a move begins again because its directory was removed: users empty their bins.
const ATTEMPTS_MAX: usize = 4;

/// Where a deleted file was. Both paths begin at the share's root, and have no symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// Its home folder, or the share's root.
    pub(super) home: RelPath,
    pub(super) path: RelPath,
}

impl Place {
    /// For a file that was set aside without a label.
    pub(super) fn unknown(set_aside: &RelPath) -> Self {
        let name = set_aside.file_name().unwrap_or_default();
        Self {
            home: RelPath::root(),
            path: RelPath::root().join(name).unwrap_or_default(),
        }
    }

    /// The directories from its home to its parent.
    fn directories(&self) -> Vec<RelPath> {
        let above = std::iter::successors(self.path.parent(), RelPath::parent);
        let mut all: Vec<_> = above.filter(|path| path.starts_with(&self.home)).collect();
        all.reverse();
        if all.is_empty() {
            all.push(self.home.clone());
        }
        all
    }
}

/// How a file gets its name in the bin.
#[derive(Debug, Clone, Copy)]
pub(super) enum Transfer {
    Move,
    /// The old name stays, so that a replacement takes it in one step.
    LinkIfPossible,
}

fn join(directory: &RelPath, name: &str) -> Result<RelPath, BackendError> {
    (directory.join(name)).map_err(|error| BackendError::from_path(error, name))
}

/// A path with the links in its directories resolved.
pub(in crate::fs) fn real_path(
    backend: &dyn Backend,
    path: &RelPath,
) -> Result<RelPath, BackendError> {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => join(&backend.resolve_links(&parent)?, name),
        _ => Ok(path.clone()),
    }
}

/// `name`, then `name (2)` and so on; an extension stays last.
fn numbered(name: &str) -> impl Iterator<Item = String> {
    let is_extension = |at: &usize| *at > 0 && name.len() - at <= EXTENSION_BYTES_MAX;
    let (stem, extension) =
        name.split_at(name.rfind('.').filter(is_extension).unwrap_or(name.len()));
    let end = (0..=STEM_BYTES_MAX).rfind(|end| stem.is_char_boundary(*end));
    let stem = &stem[..end.unwrap_or_default()];
    let by_chance = std::iter::once_with(|| format!("{:016x}", u64::from_le_bytes(random())));
    let suffixes = (2..=NUMBER_MAX).map(|number| number.to_string());
    let others =
        (suffixes.chain(by_chance)).map(move |suffix| format!("{stem} ({suffix}){extension}"));
    std::iter::once(name.to_owned()).chain(others)
}

fn no_free_name(directory: &RelPath) -> BackendError {
    BackendError::Exists {
        path: directory.to_string(),
    }
}

/// The bins of a share. Watchers are notified of the new names when this is dropped.
pub(super) struct Bins<'a> {
    server: &'a Arc<Server>,
    share: &'a Share,
    pub(super) backend: &'a dyn Backend,
    features: Arc<Features>,
    stability: Stability,
    made: Vec<RelPath>,
}

impl Drop for Bins<'_> {
    fn drop(&mut self) {
        for path in &self.made {
            super::report(self.server, self.share, path, NotifyAction::Added);
        }
    }
}

impl<'a> Bins<'a> {
    /// None: the share has no recycle bin.
    pub(super) fn of(
        server: &'a Arc<Server>,
        share: &'a Share,
        stability: Stability,
    ) -> Option<Self> {
        let features = Some(share.features()).filter(|features| features.recycle.is_on)?;
        Some(Self {
            server,
            share,
            backend: &*share.names()?.backend,
            features,
            stability,
            made: Vec::new(),
        })
    }

    /// Where a file is. None: it is in a bin already, in a backup, or `recycle-exclude` names it.
    pub(super) fn place_of(&self, path: &RelPath) -> Result<Option<Place>, BackendError> {
        let (features, depth) = (&*self.features, self.features.home_folders.into());
        let invalid = |error| BackendError::from_path(error, path.as_str());
        // Without the way in which its client resolves names.
        let real = real_path(self.backend, path)?;
        let real = RelPath::from_components(real.components()).map_err(invalid)?;
        let is_excluded = |name| {
            features.recycle.exclude.matches(name) || (features.time_machine && is_backup(name))
        };
        if path.components().skip(depth).any(is_excluded)
            || is_in_main_bin(features, path)
            || is_in_main_bin(features, &real)
            || (self.backend.security_on_the_way(&real)?.iter()).any(is_private_bin)
        {
            return Ok(None);
        }
        let parent = path.parent().unwrap_or_default();
        let home = RelPath::from_components(parent.components().take(depth)).map_err(invalid)?;
        Ok(Some(Place {
            home: self.backend.resolve_links(&home)?,
            path: real,
        }))
    }

    /// The place that the label of a set-aside file names. On NFS a local user can write the label,
    /// and must not choose the directory in which the server creates a bin.
    pub(super) fn checked(&self, place: Place, set_aside: &RelPath) -> Place {
        let is_home = |home: &RelPath| {
            let opened = self.backend.open(home, &OpenHow::existing(Want::PATH_ONLY));
            let owner = opened.map(|it| it.file.extras()?.label(Label::HomeOwner).ok()?);
            home.components().count() == 1 || matches!(owner, Ok(Some(_)))
        };
        if place.home.is_root() || (self.features.home_folders && is_home(&place.home)) {
            return place;
        }
        Place::unknown(set_aside)
    }

    /// The directories whose `.recycle` may take the file that is now at `from`, outermost first.
    fn tops(
        &self,
        place: &Place,
        from: &RelPath,
    ) -> Result<impl Iterator<Item = RelPath> + use<'a>, BackendError> {
        let backend = self.backend;
        let volume = backend.key_at(&from.parent().unwrap_or_default())?.volume;
        let mut all = place.directories();
        // Its own directories may be gone.
        all.extend(from.is_set_aside().then(RelPath::root));
        let is_near =
            move |top: &RelPath| backend.key_at(top).is_ok_and(|key| key.volume == volume);
        Ok(all.into_iter().filter(is_near))
    }

    /// Creates the directory that will take a file, so that a full disk refuses the request for
    /// its deletion. Clients do not show the errors of a CLOSE.
    pub(super) fn prepare(
        &mut self,
        place: &Place,
        from: &RelPath,
        deleter: &Deleter,
    ) -> Result<(), BackendError> {
        let top = self.tops(place, from)?.next();
        let top = top.ok_or_else(|| BackendError::CrossDevice {
            path: from.to_string(),
        })?;
        let day = self.today(&top, deleter)?;
        match self.folder_of(&day, &top, (place, deleter)) {
            // `take` copes with both: the path is too long, or the user is emptying the bin.
            Err(
                BackendError::NameTooLong { .. }
                | BackendError::NotFound { .. }
                | BackendError::ParentNotFound { .. },
            ) => Ok(()),
            made => made.map(drop),
        }
    }

    /// Finds or creates today's directory in a deleter's private bin.
    fn today(&mut self, top: &RelPath, deleter: &Deleter) -> Result<RelPath, BackendError> {
        let bin = self.private_bin(top, &deleter.identity)?;
        self.inner(&bin, &super::day(self.server, 0), &deleter.users())
    }

    /// Finds or creates the directory below a day that stands for a file's folder.
    fn folder_of(
        &mut self,
        day: &RelPath,
        top: &RelPath,
        (place, deleter): (&Place, &Deleter),
    ) -> Result<RelPath, BackendError> {
        let rest = place.path.within(top).unwrap_or_else(|| place.path.clone());
        let (folders, users) = (rest.parent().unwrap_or_default(), deleter.users());
        (folders.components()).try_fold(day.clone(), |above, name| self.inner(&above, name, &users))
    }

    /// Gives a file a name in the bin, and returns that name.
    pub(super) fn take(
        &mut self,
        from: &RelPath,
        place: &Place,
        deleter: &Deleter,
        how: Transfer,
    ) -> Result<RelPath, BackendError> {
        for top in self.tops(place, from)? {
            let (before, mut attempts) = (self.made.len(), 1..ATTEMPTS_MAX);
            let taken = loop {
                match self.take_below(&top, from, (place, deleter), how) {
                    Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. })
                        if attempts.next().is_some() => {}
                    taken => break taken,
                }
            };
            // Bind mounts and directory quotas divide one file system.
            if !matches!(taken, Err(BackendError::CrossDevice { .. })) {
                return taken;
            }
            for unused in self.made.drain(before..).rev() {
                _ = self.backend.remove_dir(&unused, None, Stability::Cached);
            }
        }
        Err(BackendError::CrossDevice {
            path: from.to_string(),
        })
    }

    /// A name that [`Self::take`] gave is gone again.
    pub(super) fn forget(&mut self, path: &RelPath) {
        self.made.retain(|made| made != path);
    }

    fn take_below(
        &mut self,
        top: &RelPath,
        from: &RelPath,
        (place, deleter): (&Place, &Deleter),
        how: Transfer,
    ) -> Result<RelPath, BackendError> {
        let day = self.today(top, deleter)?;
        let name = place.path.file_name().unwrap_or_default();
        let directory = self.folder_of(&day, top, (place, deleter));
        let taken = match directory.and_then(|to| self.give_name(from, (&to, name), how)) {
            Err(BackendError::NameTooLong { .. }) => self.give_name(from, (&day, name), how)?,
            taken => taken?,
        };
        if top.components().count() > self.features.home_folders.into()
            && let Err(error) = self.register(top)
        {
            tracing::warn!(share = self.share.name, bin = %top, %error, "a recycle bin below another mount point does not expire: check the .recycle directory in the share's root");
        }
        Ok(taken)
    }

    fn give_name(
        &mut self,
        from: &RelPath,
        (directory, name): (&RelPath, &str),
        how: Transfer,
    ) -> Result<RelPath, BackendError> {
        let (backend, stability) = (self.backend, self.stability);
        for name in numbered(name) {
            let to = join(directory, &name)?;
            let given = match how {
                Transfer::Move => backend.rename(from, &to, false, stability),
                Transfer::LinkIfPossible => match backend.link(from, &to, false, stability) {
                    Err(BackendError::NotSupported { .. } | BackendError::AccessDenied { .. }) => {
                        backend.rename(from, &to, false, stability)
                    }
                    linked => linked,
                },
            };
            if !matches!(given, Err(BackendError::Exists { .. })) {
                given?;
                self.made.push(to.clone());
                return Ok(to);
            }
        }
        Err(no_free_name(directory))
    }

    /// Finds or creates the private bin of an account. A directory of that name with other
    /// permissions is passed over: it is that of an earlier account, or a user has created it.
    fn private_bin(&mut self, top: &RelPath, owner: &Identity) -> Result<RelPath, BackendError> {
        let holder = self.directory(&join(top, BIN)?, &self.args(BinDirectory::Top))?;
        let holder = holder.ok_or_else(|| BackendError::NotADirectory {
            path: format!("{top}/{BIN}"),
        })?;
        let holder = self.backend.resolve_links(&holder)?;
        let args = self.args(BinDirectory::Private(&owner.sid));
        for name in numbered(&owner.name) {
            let Some(path) = self.plain_directory(&holder, &name, &args)? else {
                continue;
            };
            let found = self.backend.security(&path)?;
            if is_private_bin(&found) && found.stored == stored(&args) {
                return Ok(path);
            }
        }
        Err(no_free_name(&holder))
    }

    /// Finds or creates a directory in a private bin.
    fn inner(
        &mut self,
        parent: &RelPath,
        name: &str,
        users: &[smb_types::Sid],
    ) -> Result<RelPath, BackendError> {
        let args = self.args(BinDirectory::Inner(users));
        for name in numbered(name) {
            if let Some(path) = self.plain_directory(parent, &name, &args)? {
                return Ok(path);
            }
        }
        Err(no_free_name(parent))
    }

    fn args(&self, directory: BinDirectory<'_>) -> CreateArgs {
        directory.args(self.backend.descriptor_store() != DescriptorStore::Unsupported)
    }

    /// Finds or creates a directory. None: a file or a symbolic link has the name.
    fn plain_directory(
        &mut self,
        parent: &RelPath,
        name: &str,
        args: &CreateArgs,
    ) -> Result<Option<RelPath>, BackendError> {
        let path = join(parent, name)?;
        if self.backend.has_symlink(&path) {
            return Ok(None);
        }
        let found = self.directory(&path, args)?;
        Ok(found.filter(|found| *found == path || !self.backend.has_symlink(found)))
    }

    /// Finds or creates a directory, and returns its spelling on disk. None: a file has the name.
    fn directory(
        &mut self,
        path: &RelPath,
        args: &CreateArgs,
    ) -> Result<Option<RelPath>, BackendError> {
        let how = OpenHow {
            create: args.clone(),
            // The file's new name is synced later, but not the names above it.
            stability: if self.share.is_ca {
                Stability::Stable
            } else {
                self.stability
            },
            ..OpenHow::create_new(FileKind::Directory)
        };
        let entry = match self.backend.lookup(path) {
            Err(BackendError::NotFound { .. }) => match self.backend.open(path, &how) {
                Err(BackendError::Exists { .. }) => self.backend.lookup(path)?,
                made => {
                    let path = made?.path;
                    self.made.push(path.clone());
                    return Ok(Some(path));
                }
            },
            found => found?,
        };
        if !entry.metadata.is_directory() {
            return Ok(None);
        }
        // Another deletion is creating it, or was when its node died.
        if entry.metadata.is_unfinished() {
            let found = self.backend.security(&entry.path)?;
            if is_servers(&found) && [StoredDescriptor::None, stored(args)].contains(&found.stored)
            {
                (self.backend).finish_creation(&entry.path, entry.metadata.key, args)?;
            }
        }
        Ok(Some(entry.path))
    }

    /// Enters a directory in [`OTHER_BINS`].
    fn register(&mut self, top: &RelPath) -> Result<(), BackendError> {
        let bin = self.private_bin(&RelPath::root(), &Identity::system())?;
        let list = self.inner(&bin, OTHER_BINS, &[])?;
        let text = top.as_str().as_bytes();
        let name = murmur3::murmur3_x64_128_of_slice(text, 0);
        let how = OpenHow {
            disposition: CreateDisposition::OpenIf,
            ..OpenHow::create_new(FileKind::File)
        };
        let path = join(&list, &format!("{name:032x}"))?;
        let entry = self.backend.open(&path, &how)?;
        if entry.metadata.size == 0 {
            entry.file.write_at(0, text, self.stability)?;
        }
        Ok(())
    }
}

fn stored(args: &CreateArgs) -> StoredDescriptor {
    let bytes = args.security_descriptor.clone();
    bytes.map_or(StoredDescriptor::None, StoredDescriptor::Bytes)
}

/// Time Machine deletes the bands of its bundle to make room. In the bin they would fill the disk.
fn is_backup(name: &str) -> bool {
    let (_, extension) = name.rsplit_once('.').unwrap_or_default();
    ["sparsebundle", "backupbundle"]
        .iter()
        .any(|it| extension.eq_ignore_ascii_case(it))
}
