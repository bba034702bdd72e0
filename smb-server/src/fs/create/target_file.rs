//! What a CREATE finds and does in the file system: one name, looked at by one user (MS-FSA
//! 2.1.5.1).
//!
//! The name may change between any two calls. Knows nothing of the records.

use std::sync::Arc;

use persistence_model::{
    LeaseId, NameClaim, Open as OpenRecord, RequestedDurability, RequestedOplock,
};
use smb_backend::{
    BackendError, BackendFile as _, CreateArgs, FileKind, Metadata, Overwrite, Security, Stability,
    Want,
};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileAttributes};

use super::{backend_handle::BackendHandle, params::CreateParams, plan, reparse, version};
use crate::{
    access::{Asker, Intent, MayCreate, Met, New, Reached, Unproven},
    blocking::blocking,
    error::Refusal,
    fs::{
        Caller,
        apple_double::{self, InPlace, InPlaceStream},
        target::{self, Found},
    },
    local_programs::{self, Watch},
    state::{TreeConnect, junction::show_as_junction},
};

/// The name that a CREATE is about, and who asks.
pub(super) struct TargetFile<'a> {
    params: &'a CreateParams,
    pub(super) tree: Arc<TreeConnect>,
    asker: Asker,
    at: Reached,
    /// The name is missing because it lies behind a reparse point.
    is_behind_reparse_point: bool,
}

impl<'a> TargetFile<'a> {
    /// Follows the path to the name's directory.
    ///
    /// # Errors
    /// OBJECT_PATH_NOT_FOUND, ACCESS_DENIED; what the session and the tree can end with.
    pub(super) fn reach(caller: &dyn Caller, params: &'a CreateParams) -> Result<Self, Refusal> {
        let asker = caller.asker()?;
        let at = asker.reach(&params.target.path)?;
        Self::new(caller, params, asker, at)
    }

    /// The same, and looks the name up. Comes with the file, where that was opened to look at it.
    ///
    /// # Errors
    /// The same, and what the file system says.
    pub(super) fn reach_and_find(
        caller: &dyn Caller,
        params: &'a CreateParams,
    ) -> Result<(Self, Option<Found>, Option<Unproven>), Refusal> {
        let asker = caller.asker()?;
        let path = &params.target.path;
        let (at, met, passed) = match params.link_target {
            Some(_) => (asker.reach(path)?, None, Default::default()),
            None => asker.reach_and_meet(path)?,
        };
        let mut target = Self::new(caller, params, asker, at)?;
        let file_of_stream = match met {
            Some(Met { mut entry, file }) if target.stream().is_none() => {
                target.show_link(&mut entry.metadata);
                return Ok((target, Some(Found::of_file(entry)), Some(file)));
            }
            met => met.map(|met| met.entry.metadata),
        };
        let found = if passed.is_missing {
            None
        } else {
            target.find()?
        };
        target.is_behind_reparse_point = found.is_none()
            && match file_of_stream {
                Some(metadata) => target.stops_at(Some(&metadata)),
                None => {
                    (target.stream().is_some() && target.stops_at(None))
                        || blocking(|| {
                            target
                                .asker
                                .names()
                                .is_below_reparse_point(&target.at, &passed)
                        })
                }
            };
        Ok((target, found, None))
    }

    fn new(
        caller: &dyn Caller,
        params: &'a CreateParams,
        asker: Asker,
        at: Reached,
    ) -> Result<Self, Refusal> {
        Ok(Self {
            params,
            tree: Arc::clone(caller.tree()?),
            asker,
            at,
            is_behind_reparse_point: false,
        })
    }

    fn stream(&self) -> Option<&str> {
        self.params.target.stream.as_deref()
    }

    /// Looks the name up; None when it, or its stream, is missing.
    pub(super) fn find(&self) -> Result<Option<Found>, BackendError> {
        blocking(|| {
            let in_place = self.in_place()?;
            match (
                target::find(self.asker.names(), &self.at, self.stream())?,
                in_place,
            ) {
                (None, Some(stream)) => Ok(Some(Found {
                    metadata: stream.metadata()?,
                    path: stream.path().clone(),
                    base: stream.key().base(),
                    stream: Some(stream.name().to_owned()),
                })),
                (Some(mut found), _) => {
                    self.show_link(&mut found.metadata);
                    Ok(Some(found))
                }
                (None, None) => Ok(None),
            }
        })
    }

    /// Makes a junction of a symbolic link that is not followed, unless the open is a POSIX one.
    fn show_link(&self, found: &mut Metadata) {
        if found.is_symlink() && self.params.posix_mode.is_none() && self.stream().is_none() {
            show_as_junction(found);
        }
    }

    /// The named stream as Samba's `fruit` module has stored it. Blocks.
    fn in_place(&self) -> Result<Option<InPlaceStream>, BackendError> {
        let Some(stream) = self.stream() else {
            return Ok(None);
        };
        Ok(InPlace::of(&self.asker, self.at.path())?.open(self.asker.names(), stream))
    }

    /// Converts such a stream if the CREATE overwrites or deletes it.
    pub(super) async fn convert_stream(
        &self,
        caller: &dyn Caller,
        found: &Found,
    ) -> Result<(), Refusal> {
        let deletes = self.params.options.contains(CreateOptions::DELETE_ON_CLOSE);
        let Some(stream) = self
            .stream()
            .filter(|_| deletes || self.params.overwrites())
        else {
            return Ok(());
        };
        let file = (&found.path, found.base);
        Box::pin(apple_double::before_stream_change(caller, file, &[stream])).await
    }

    /// Removes the `._` file of a file that the CREATE overwrites.
    pub(super) async fn discard_apple_double(&self, caller: &dyn Caller, found: &Found) {
        if self.stream().is_none() && self.asker.features().apple {
            let (file, how) = ((&found.path, found.base), apple_double::Removal::Overwrite);
            apple_double::before_removal(caller.server(), &self.tree.share, file, how).await;
        }
    }

    /// Stops at a reparse point that the client does not want to open itself.
    ///
    /// # Errors
    /// [`reparse::IN_THE_WAY`].
    pub(super) fn check_reparse_points(&self, found: Option<&Found>) -> Result<(), Refusal> {
        let stops = match found {
            Some(found) => self.stops_at(Some(&found.metadata)),
            None => self.is_behind_reparse_point,
        };
        if stops {
            Err(reparse::IN_THE_WAY)
        } else {
            Ok(())
        }
    }

    /// Tells whether the file is such a reparse point. Its metadata, if known, mostly tell.
    fn stops_at(&self, known: Option<&Metadata>) -> bool {
        let (options, names) = (self.params.options, self.asker.names());
        !options.contains(CreateOptions::OPEN_REPARSE_POINT)
            && !self.params.opens_reparse_point
            && known.is_none_or(|file| file.attributes.contains(FileAttributes::REPARSE_POINT))
            && matches!(blocking(|| names.reparse_point(&self.at)), Ok(Some(_)))
    }

    /// The new name in its directory, for the records.
    pub(super) fn claim(&self) -> Option<NameClaim> {
        self.tree.share.claim(&self.at)
    }

    /// The name of a file that was found, also by its short name.
    pub(super) fn claim_of(&self, found: &Found) -> Option<NameClaim> {
        Some(NameClaim::new(self.folder()?, found.path.file_name()?))
    }

    pub(super) fn folder(&self) -> Option<persistence_model::FileKey> {
        self.tree.share.folder(&self.at)
    }

    /// None for a file with hard links.
    pub(super) fn only_folder_of(&self, found: &Found) -> Option<persistence_model::FileKey> {
        (self.folder()).filter(|_| found.metadata.links <= 1 || found.metadata.is_directory())
    }

    /// The key that the named stream will have; None: no stream is named, or its file is missing.
    pub(super) fn key_of_new_stream(&self) -> Option<persistence_model::FileKey> {
        let stream = self.stream()?;
        let file = blocking(|| self.asker.names().key_at(self.at.path())).ok()?;
        Some(self.tree.share.file_key(file.with_stream(stream)))
    }

    /// The key of the directory that holds the name, or of the file that holds the stream.
    pub(super) fn key_of_parent(&self) -> Option<persistence_model::FileKey> {
        match self.stream() {
            Some(_) => self.key_of_new_stream().map(|key| key.unnamed()),
            None => self.folder(),
        }
    }

    /// Finishes a file or directory whose creator is gone, and tells whether it has.
    pub(super) fn finish_abandoned(
        &self,
        found: &Found,
        is_in_use: bool,
    ) -> Result<bool, BackendError> {
        let kind = if found.metadata.is_directory() {
            FileKind::Directory
        } else {
            FileKind::File
        };
        // What this CREATE sends is meant for another file.
        let new = New {
            kind,
            stream: None,
            descriptor: None,
            mode: None,
        };
        let intent = Intent {
            asked: AccessMask::READ_ATTRIBUTES,
            ..intent(self.params, false)
        };
        let may = self.asker.may_create(&self.at, &new, intent).ok();
        let (at, metadata) = (&self.at, &found.metadata);
        let decide = |security: &Security, is_empty: bool| {
            (self.asker).for_abandoned(at, metadata, security, may.as_ref(), is_empty && !is_in_use)
        };
        blocking(|| self.asker.names().finish_abandoned(at, metadata, decide))
    }

    /// The client's file, from the one that was opened to look at it. None: it takes [`Self::open`].
    pub(super) fn open_met(
        &self,
        met: Unproven,
        found: &Found,
        overwrites: bool,
    ) -> Option<Unproven> {
        let (access, is_directory) = (self.params.access, found.metadata.is_directory());
        if access.contains(AccessMask::MAXIMUM_ALLOWED) {
            return None;
        }
        if plan::want(access, is_directory, overwrites) == Want::PATH_ONLY {
            return Some(met);
        }
        blocking(|| {
            met.reopen(self.want(found, overwrites))?
                .unless_striped()
                .ok()
        })
        .filter(|file| file.key() == found.metadata.key)
    }

    /// What the descriptor must be good for.
    fn want(&self, found: &Found, overwrites: bool) -> Want {
        plan::readable_if(
            plan::want(
                self.params.access,
                found.metadata.is_directory(),
                overwrites,
            ),
            self.asker.features().shared_use || self.params.posix_mode.is_some(),
        )
    }

    /// On a share with `shared-use`: the kernel lease that another open with the same lease key has.
    /// A handle that may outlive its session needs a descriptor of its own, which ends with it.
    pub(super) fn watch_of_own_lease(
        &self,
        caller: &dyn Caller,
        found: &Found,
        overwrites: bool,
    ) -> Option<Arc<Watch>> {
        let params = self.params;
        let RequestedOplock::Lease(lease) = params.oplock else {
            return None;
        };
        if !self.asker.features().shared_use || params.durability != RequestedDurability::None {
            return None;
        }
        let lease = LeaseId {
            client_guid: caller.connection().client_guid(),
            key: lease.key,
        };
        let wants_most = params.access.contains(AccessMask::MAXIMUM_ALLOWED);
        let want = plan::want(params.access, false, overwrites || wants_most);
        let file = self.tree.share.file_key(found.metadata.key);
        local_programs::watch_of_lease(caller.server(), (file, lease), want)
    }

    /// Opens what was found; None when the name is another file's by now.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn open(
        &self,
        found: &Found,
        overwrites: bool,
    ) -> Result<Option<Unproven>, BackendError> {
        let is_directory = found.metadata.is_directory();
        let access = self.params.access;
        let want = self.want(found, overwrites);
        let most = [Want::READ_WRITE, Want { read: true, ..want }];
        let names = self.asker.names();
        let opened = blocking(|| {
            // MAXIMUM_ALLOWED: as much as the file system gives.
            if access.contains(AccessMask::MAXIMUM_ALLOWED) {
                for more in most.into_iter().skip(usize::from(is_directory)) {
                    match (names.open(&self.at, self.stream(), more))
                        .and_then(Unproven::unless_striped)
                    {
                        Err(BackendError::AccessDenied { .. } | BackendError::ReadOnly { .. }) => {}
                        other => return other,
                    }
                }
            }
            let opened = names.open(&self.at, self.stream(), want)?;
            opened.unless_striped().inspect_err(|error| {
                tracing::warn!(%error, share = self.tree.share.name, "a file with a stripe_count \
                    above 1 is not opened for writing, because Ceph could append zeros to it: \
                    rewrite it with `holdfast share restripe`");
            })
        });
        let opened = opened.or_else(|error| {
            let is_missing = matches!(error, BackendError::NotFound { .. });
            let stream = is_missing
                .then(|| blocking(|| self.in_place()))
                .transpose()?;
            let stream = stream.flatten().ok_or(error)?;
            let path = stream.path().clone();
            Ok(Unproven::new(Arc::new(stream), path))
        });
        match opened {
            Ok(unproven) if unproven.key() == found.metadata.key => Ok(Some(unproven)),
            Ok(_) | Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Gives the opened file the rights of its descriptor.
    ///
    /// # Errors
    /// ACCESS_DENIED.
    pub(super) fn prove(
        &self,
        unproven: Unproven,
        found: &Found,
        overwrites: bool,
    ) -> Result<BackendHandle, Refusal> {
        let intent = intent(self.params, overwrites);
        let allowed = self
            .asker
            .prove(&self.at, unproven, &found.metadata, intent)?;
        Ok(BackendHandle::new(allowed, found.stream.clone()))
    }

    /// Opens what a CREATE that is taken up has left. A file that it had begun to make, and that
    /// lets no user in yet, gets first what it would have been given: its directory's descriptor
    /// among it. None when the name is another file's by now.
    ///
    /// # Errors
    /// ACCESS_DENIED; what the file system says.
    pub(super) fn open_left(
        &self,
        found: &Found,
        record: &OpenRecord,
        overwrites: bool,
    ) -> Result<Option<BackendHandle>, Refusal> {
        let Some(unproven) = self.open(found, overwrites)? else {
            return Ok(None);
        };
        if overwrites {
            return self.prove(unproven, found, overwrites).map(Some);
        }
        let names = self.asker.names();
        if found.stream.is_none() && blocking(|| names.is_unfinished(&self.at))? {
            let kind = if found.metadata.is_directory() {
                FileKind::Directory
            } else {
                FileKind::File
            };
            let may = self.may_create(kind)?;
            blocking(|| names.finish_creation(&may, &unproven, &self.create_args(kind)))?;
        }
        let intent = intent(self.params, false);
        let allowed = self
            .asker
            .prove_made(&self.at, unproven, &found.metadata, record, intent)?;
        if self.stability() == Stability::Stable {
            blocking(|| names.sync_new(&allowed))?;
        }
        Ok(Some(BackendHandle::new(allowed, found.stream.clone())))
    }

    /// Checks whether the file, directory or stream may be made.
    ///
    /// # Errors
    /// ACCESS_DENIED, and what else the rights say.
    pub(super) fn may_create(&self, kind: FileKind) -> Result<MayCreate, Refusal> {
        if self.at.path().snapshot().is_some() {
            return Err(version::WRITE_PROTECTED);
        }
        let new = New {
            kind,
            stream: self.stream(),
            descriptor: self.params.security_descriptor.as_deref(),
            mode: self.params.posix_mode.filter(|_| self.stream().is_none()),
        };
        self.asker
            .may_create(&self.at, &new, intent(self.params, false))
    }

    /// Makes the file, directory or stream.
    pub(super) fn make(&self, may: &MayCreate) -> Result<BackendHandle, BackendError> {
        let args = self.create_args(may.kind());
        let names = self.asker.names();
        let allowed = blocking(|| names.create(may, &args, self.stability()))?;
        Ok(BackendHandle::new(
            allowed,
            self.params.target.stream.clone(),
        ))
    }

    /// Throws the file's data away.
    pub(super) fn overwrite(&self, handle: &BackendHandle) -> Result<(), BackendError> {
        let with = Overwrite {
            attributes: self.params.attributes | FileAttributes::ARCHIVE,
            eas: self.params.eas.clone(),
            allocation: self.params.allocation,
        };
        blocking(|| handle.file.overwrite(&with, self.stability()))
    }

    /// Looks again: the metadata of the open file, or None when its name is another file's by now.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn look_again(
        &self,
        found: &Found,
        handle: &BackendHandle,
    ) -> Result<Option<Metadata>, Refusal> {
        let names = self.asker.names();
        if handle.stream.is_none() {
            return Ok(blocking(|| {
                names.look_again(&self.at, handle.file.as_ref())
            })?);
        }
        let entry = match blocking(|| names.lookup(&self.at)) {
            Ok(entry) => entry,
            Err(
                BackendError::NotFound { .. }
                | BackendError::ParentNotFound { .. }
                | BackendError::NotADirectory { .. },
            ) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if entry.metadata.key != found.base {
            return Ok(None);
        }
        let metadata = match blocking(|| handle.file.metadata()) {
            Err(BackendError::NotFound { .. }) => return Ok(None),
            metadata => metadata?,
        };
        Ok(Some(Metadata {
            attributes: found.metadata.attributes,
            ..metadata
        }))
    }

    /// Whether the name leads to an open file no more. Some file systems count no links.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn is_gone(&self, handle: &BackendHandle) -> Result<bool, BackendError> {
        if handle.stream.is_some() {
            let key = self.tree.share.file_key(handle.file.key());
            return Ok(self.key_of_new_stream() != Some(key));
        }
        let names = self.asker.names();
        Ok(blocking(|| names.look_again(&self.at, handle.file.as_ref()))?.is_none())
    }

    /// Metadata of a file that was made or overwritten.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn metadata(&self, handle: &BackendHandle) -> Result<Metadata, BackendError> {
        let metadata = blocking(|| handle.file.metadata())?;
        if handle.stream.is_none() {
            return Ok(metadata);
        }
        // A stream has the attributes of its file; the file system tells them of files only.
        match blocking(|| self.asker.names().lookup(&self.at)) {
            Ok(entry) if !entry.metadata.is_directory() => Ok(Metadata {
                attributes: entry.metadata.attributes,
                ..metadata
            }),
            Ok(_) | Err(_) => Ok(metadata),
        }
    }

    /// Tells whether another CREATE is still making the file.
    pub(super) fn is_unfinished(&self) -> Result<bool, BackendError> {
        blocking(|| self.asker.names().is_unfinished(&self.at))
    }

    /// What the client wants a new file to have.
    fn create_args(&self, kind: FileKind) -> CreateArgs {
        let mut asked = self.params.attributes;
        if self.params.posix_mode.is_some() {
            // linux: it adds this to a mode without write bits, and no chmod takes it back.
            asked = asked.without(FileAttributes::READONLY);
        }
        let attributes = match kind {
            FileKind::File => {
                asked.without(FileAttributes::DIRECTORY | FileAttributes::NORMAL)
                    | FileAttributes::ARCHIVE
            }
            FileKind::Directory => asked.without(FileAttributes::NORMAL),
        };
        CreateArgs {
            attributes,
            eas: self.params.eas.clone(),
            allocation: self.params.allocation,
            creator: self.params.creator(),
            ..CreateArgs::default()
        }
    }

    fn stability(&self) -> Stability {
        if self.tree.share.is_ca || self.params.options.contains(CreateOptions::WRITE_THROUGH) {
            Stability::Stable
        } else {
            Stability::Cached
        }
    }
}

/// The rights that a CREATE asks for, and those that it needs besides.
fn intent(params: &CreateParams, overwrites: bool) -> Intent {
    let mut needed = AccessMask::NONE;
    if overwrites {
        // MS-FSA 2.1.5.1.2
        // Throwing data away is writing; replacing the file is deleting it, too.
        needed |= AccessMask::WRITE_DATA;
        if params.disposition == CreateDisposition::Supersede {
            needed |= AccessMask::DELETE;
        }
    }
    if params.options.contains(CreateOptions::DELETE_ON_CLOSE) {
        needed |= AccessMask::DELETE;
    }
    Intent {
        asked: params.access,
        needed,
        for_backup: params
            .options
            .contains(CreateOptions::OPEN_FOR_BACKUP_INTENT),
    }
}
