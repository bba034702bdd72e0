//! Changes an ACL, and propagates the change to everything below it.
//!
//! Each file is opened and changed through the gate, as by a client's CREATE and SET_INFO. A folder
//! changes before its contents, so that files which clients create meanwhile inherit the new
//! entries. Only a closed folder that gets its first Windows ACL changes last.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use smb_backend::{BackendError, BackendFile, DescriptorStore, OpenHow, RelPath, Security, Want};
use smb_proto::message::create::CreateRequest;
use smb_types::{AccessMask, CreateDisposition, CreateOptions, NtStatus, ShareAccess};

use super::{
    AclEdit, AclError, Obstacle,
    operator::{Operator, OperatorSession},
    path::{Named, in_turn, shown},
};
use crate::{
    access::{Above, Members, Plan, Planner},
    blocking::blocking,
    error::Refusal,
    fs::{
        Caller, FileOp, apple_double,
        change::{Change, Step},
        close,
        create::{self, CreateParams},
        security,
    },
    state::{Open, Server},
    store::StoreExt as _,
};

/// The most paths that a report lists of each kind.
pub const NOTES_MAX: usize = 50;

const REPLACED: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "it was renamed or changed during the command",
);

/// How far a change has come.
#[derive(Debug, Default)]
pub struct Progress {
    /// The files and folders that were checked.
    pub checked: AtomicU64,
    /// The files and folders whose ACLs were changed.
    pub changed: AtomicU64,
}

/// Why a change has not taken effect at a path.
#[derive(Debug, thiserror::Error)]
pub enum Note {
    /// It does not inherit.
    #[error("its ACL is protected, so it inherits nothing")]
    Protected,
    /// It has an explicit entry for the account.
    #[error("it keeps its own entry for the account")]
    OwnEntry,
    /// An entry denies what was granted.
    #[error("an entry denies the account, or one of its groups, some of these rights")]
    Denied,
    /// The named file or folder has an inherited entry for the account.
    #[error("it also inherits an entry for the account")]
    InheritedEntry,
    /// It is the directory of another share.
    #[error("it is the root of the share {0}")]
    OtherShare(String),
    /// No client sees it.
    #[error("veto-files hides it")]
    Vetoed,
    /// Changing it could open or close it for other accounts.
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    /// Its Unix mode protects a file that could not be changed.
    #[error("its Unix mode protects a file in it that was not changed")]
    Incomplete,
    /// The file system or the server has refused.
    #[error(transparent)]
    Failed(#[from] AclError),
}

impl Note {
    /// Tells whether the change should have taken effect there.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Obstacle(_) | Self::Incomplete | Self::Failed(_))
    }

    /// Tells whether the file was deleted or moved. A moved file keeps its ACL, as on Windows.
    fn is_gone(&self) -> bool {
        match self {
            Self::Failed(AclError::Storage(error)) => matches!(
                error,
                BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }
            ),
            Self::Failed(AclError::Refused(refusal)) => matches!(
                refusal.status,
                NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::DELETE_PENDING
            ),
            _ => false,
        }
    }
}

/// The result of a change that has reached every file.
#[derive(Debug, Default)]
pub struct Report {
    /// How many files and folders should have changed, and have not.
    pub failed: u64,
    /// How many keep permissions of their own.
    pub kept: u64,
    /// The first [`NOTES_MAX`] of each kind.
    pub notes: Vec<(RelPath, Note)>,
}

/// A folder whose contents are being changed.
struct Folder {
    path: RelPath,
    file: Arc<dyn BackendFile>,
    names: Vec<String>,
    below: Above,
    /// Its own change, if that comes last; with the count of exposed files when it was listed.
    last: Option<(Place, u64)>,
}

/// A file or folder to change.
struct Place {
    path: RelPath,
    security: Security,
    above: Above,
    /// None for the one that the operator has named.
    folder: Option<Security>,
}

struct Walk<'a> {
    server: &'a Arc<Server>,
    named: &'a Named,
    caller: &'a mut OperatorSession,
    planner: Planner<'a>,
    progress: &'a Progress,
    report: Report,
    /// Counts the failures that a closed folder's first Windows ACL could turn into a leak.
    exposed: u64,
}

/// Changes the ACL at a path of a share, and the ACLs that inherit from it. It can be repeated.
///
/// # Errors
/// See [`AclError`]. A file below the path that cannot be changed is in the report.
pub async fn change(
    server: &Arc<Server>,
    at: (&str, &str),
    (edit, operator): (&AclEdit, &Operator),
    progress: &Progress,
) -> Result<Report, AclError> {
    let named = Named::find(server, at).await?;
    let path = &named.entry.path;
    if path.snapshot().is_some() {
        return Err(AclError::Snapshot);
    } else if !path.eq_ignore_case(&named.typed) {
        return Err(AclError::Link(shown(path)));
    } else if named.share.features().vetoes(path) {
        return Err(AclError::Vetoed);
    } else if named.names.descriptor_store() == DescriptorStore::Unsupported {
        return Err(AclError::Unsupported);
    }
    let mut caller = OperatorSession::begin(server, &named, operator).await?;
    let result = async {
        let (asker, store, accounts) = (caller.asker()?, &*server.store, server.accounts());
        let planner = Planner {
            asker: &asker,
            members: Members { store, accounts },
            edit,
        };
        let walk = Walk {
            server,
            named: &named,
            caller: &mut caller,
            planner,
            progress,
            report: Report::default(),
            exposed: 0,
        };
        walk.run().await
    }
    .await;
    caller.end().await;
    result
}

impl Walk<'_> {
    async fn run(mut self) -> Result<Report, AclError> {
        let (server, share) = (self.server, &self.named.share);
        let mut open: Vec<Folder> = Vec::from_iter(in_turn(server, share, self.begin()).await??);
        while let Some(folder) = open.last_mut() {
            if self.caller.is_over() {
                return Err(AclError::Interrupted);
            }
            let turn = match folder.names.pop() {
                Some(name) => in_turn(server, share, self.visit(folder, &name)).await,
                None => in_turn(server, share, self.finish(open.pop())).await,
            };
            open.extend(turn.map_err(|_| AclError::Interrupted)?);
            tokio::task::yield_now().await;
        }
        Ok(self.report)
    }

    /// Changes what the operator has named.
    async fn begin(&mut self) -> Result<Option<Folder>, AclError> {
        let (backend, path) = (&self.named.names.backend, &self.named.entry.path);
        let path = path.clone().no_follow(true);
        let on_the_way = blocking(|| backend.security_on_the_way(&path))?;
        let place = Place {
            security: blocking(|| backend.security(&path))?,
            above: self.planner.above_named(&on_the_way),
            folder: None,
            path,
        };
        self.progress.checked.fetch_add(1, Ordering::Relaxed);
        let plan = self.apply(&place, false).await.map_err(|note| match note {
            Note::Obstacle(obstacle) => obstacle.into(),
            Note::Failed(error) => error,
            _ => AclError::Interrupted,
        })?;
        if plan.is_denied {
            self.note(&place.path, Note::Denied);
        } else if plan.has_inherited_entry {
            self.note(&place.path, Note::InheritedEntry);
        }
        Ok(self.enter(place, plan.below, plan.is_last))
    }

    /// Changes an entry of a folder. Returns the entry if its contents must change, too.
    async fn visit(&mut self, folder: &Folder, name: &str) -> Option<Folder> {
        let path = folder.path.join(name);
        let look = |path: &RelPath| blocking(|| self.look(folder, path, name));
        let looked = (path.as_ref()).map_or(Err(AclError::InvalidPath.into()), look);
        let place = match looked {
            Ok(place) => place?,
            Err(note) => {
                self.exposed += u64::from(note.is_failure() && !note.is_gone());
                self.note(path.as_ref().unwrap_or(&folder.path), note);
                return None;
            }
        };
        self.progress.checked.fetch_add(1, Ordering::Relaxed);
        match self.apply(&place, false).await {
            Ok(plan) => {
                if plan.is_protected && folder.below.propagates() {
                    self.note(&place.path, Note::Protected);
                } else if plan.is_denied {
                    self.note(&place.path, Note::Denied);
                } else if plan.has_own_entry && self.planner.edit.grants.is_none() {
                    self.note(&place.path, Note::OwnEntry);
                }
                self.enter(place, plan.below, plan.is_last)
            }
            Err(note) => {
                let is_guarded = self.planner.is_judged_by_way(&place.security, &place.above);
                self.exposed += u64::from(!is_guarded && !note.is_gone());
                self.note(&place.path, note);
                let below = self.planner.unchanged(&place.above, &place.security);
                self.enter(place, below, false)
            }
        }
    }

    /// Reads the permissions of an entry. None: it is a symbolic link, or gone. Blocks.
    fn look(&self, folder: &Folder, path: &RelPath, name: &str) -> Result<Option<Place>, Note> {
        let (share, backend) = (&self.named.share, &self.named.names.backend);
        let entry = (folder.file.entry_no_follow(name, false)).map_err(AclError::from)?;
        let Some(entry) = entry.filter(|it| !it.metadata.is_symlink()) else {
            return Ok(None);
        };
        if share.features().vetoes(path) {
            return Err(Note::Vetoed);
        }
        let other = self.server.store.with_state(|state| {
            let path = entry.metadata.is_directory().then(|| path.to_smb())?;
            let mut all = state.paths_of(share.share_id, &path);
            let (other, _) = all.find(|(_, there)| there.is_empty())?;
            Some(state.share(other)?.name.clone())
        });
        if let Some(other) = other {
            return Err(Note::OtherShare(other));
        }
        // A folder on the way that was renamed is a failure: its other entries would be missed.
        let security = match backend.security(path) {
            Ok(security) if security.key == entry.metadata.key => security,
            Ok(_) | Err(BackendError::ParentNotFound { .. }) => {
                return Err(AclError::from(REPLACED).into());
            }
            Err(error) => return Err(AclError::from(error).into()),
        };
        Ok(Some(Place {
            path: path.clone(),
            security,
            above: folder.below.clone(),
            folder: Some(folder.file.security().map_err(AclError::from)?),
        }))
    }

    /// Lists a folder whose contents must change.
    fn enter(&mut self, place: Place, below: Above, is_last: bool) -> Option<Folder> {
        if !below.has_effect() {
            return None;
        }
        let listed = blocking(|| {
            let how = OpenHow::existing(Want::READ);
            let file = self.named.names.backend.open(&place.path, &how)?.file;
            if file.key() != place.security.key {
                return Err(AclError::from(REPLACED));
            }
            Ok((file.names()?, file))
        });
        let (mut names, file) = listed
            .map_err(|error| {
                self.exposed += 1;
                self.note(&place.path, error.into());
            })
            .ok()?;
        names.sort_unstable_by(|one, other| other.cmp(one));
        Some(Folder {
            path: place.path.clone(),
            file,
            names,
            below,
            last: is_last.then_some((place, self.exposed)),
        })
    }

    /// Changes a folder that has waited for its contents.
    async fn finish(&mut self, folder: Option<Folder>) -> Option<Folder> {
        let (place, exposed) = folder?.last?;
        if exposed != self.exposed {
            self.note(&place.path, Note::Incomplete);
        } else if let Err(note) = self.apply(&place, true).await {
            self.note(&place.path, note);
        }
        None
    }

    /// Changes one ACL if it must change. `is_finished`: the contents of the folder are done.
    async fn apply(&mut self, place: &Place, is_finished: bool) -> Result<Plan, Note> {
        let plan = (self.planner).plan(&place.security, &place.above, place.folder.as_ref())?;
        if plan.new.is_none() || (plan.is_last && !is_finished) {
            return Ok(plan);
        }
        let open = self.open(&place.path).await.map_err(AclError::from)?;
        let stored = self.store(&open, place, &plan).await;
        let mut closed = Ok(());
        if open.begin_close() {
            closed = Box::pin(close::close(self.caller, &open)).await;
        }
        stored.and(closed).map_err(AclError::from)?;
        self.progress.changed.fetch_add(1, Ordering::Relaxed);
        Ok(plan)
    }

    /// Opens a file with the privilege to restore, which no ACL refuses.
    async fn open(&mut self, path: &RelPath) -> Result<Arc<Open>, Refusal> {
        let request = CreateRequest {
            desired_access: AccessMask::WRITE_DAC,
            share_access: ShareAccess::ALL,
            create_disposition: CreateDisposition::Open,
            create_options: CreateOptions::OPEN_FOR_BACKUP_INTENT
                | CreateOptions::OPEN_REPARSE_POINT
                | CreateOptions::WRITE_THROUGH,
            ..CreateRequest::default()
        };
        let negotiated = &self.caller.session()?.negotiated;
        let mut params = CreateParams::read(&request, negotiated, &self.caller.tree, None)?;
        params.target.path = path.clone();
        let opened = Box::pin(create::create(self.caller, "", &mut params)).await?;
        Ok(opened.open)
    }

    /// Stores the planned ACL, unless the permissions have changed since they were read.
    async fn store(&mut self, open: &Arc<Open>, place: &Place, plan: &Plan) -> Result<(), Refusal> {
        let (caller, asker) = (&mut *self.caller, self.planner.asker);
        let mut change = Change::begin(caller, open, FileOp::SetSecurity)?;
        let result = async {
            _ = Box::pin(apple_double::detach(caller, open)).await;
            change.enter(caller, Step::default()).await?;
            change.apply(caller, |file| {
                let _held = file.hold()?;
                let before = file.security()?;
                let new = plan.new.as_ref().filter(|_| before == place.security);
                security::store(asker, &**file, &before, new.ok_or(REPLACED)?, true)?;
                asker.names().rights_changed();
                Ok(())
            })
        }
        .await;
        change.finish(caller, result).await
    }

    fn note(&mut self, path: &RelPath, note: Note) {
        if note.is_gone() {
            return;
        }
        let count = match note.is_failure() {
            true => &mut self.report.failed,
            false => &mut self.report.kept,
        };
        *count += 1;
        if *count <= NOTES_MAX as u64 {
            self.report.notes.push((path.clone(), note));
        }
    }
}
