//! Home folders belong to accounts, not to names. Each folder has a label with the SID of its owner,
//! which it gets when it is created, or adopted by its first user.

mod assign;

use std::{sync::Arc, time::Duration};

use persistence_model::{ShareOption, State};
use smb_backend::{
    Backend, BackendError, BackendFile, FileKind, Label, OpenHow, Opened, RelPath, Stability, Want,
    name::eq_ignore_case,
};
use smb_types::{NtStatus, Sid};
use tokio_util::sync::CancellationToken;

use crate::{
    access::{Asker, Evidence, HomeJudge, HomeName, home_names},
    blocking::blocking,
    error::Refusal,
    state::{Server, Share, User},
    store::StoreExt as _,
};
pub use assign::{AssignError, assign};

/// The time from a node's start to its first adoption of folders, and between two adoptions.
const FIRST_ADOPTION: Duration = Duration::from_secs(10);
const ADOPTION_PAUSE: Duration = Duration::from_secs(3600);

/// What has one of an account's names.
enum Folder {
    Missing,
    /// Its label names the account.
    Own(RelPath),
    /// It has no label, and may be adopted. True: its owner or its ACL names the account.
    Free(Opened, bool),
    Taken,
}

/// The home folders of a share. All calls block.
struct Homes<'a> {
    backend: &'a dyn Backend,
    judge: HomeJudge<'a>,
}

fn recorded_owner(folder: &dyn BackendFile) -> Result<Option<Vec<u8>>, BackendError> {
    (folder.extras()).map_or(Ok(None), |extras| extras.label(Label::HomeOwner))
}

fn record_owner(folder: &dyn BackendFile, owner: &Sid) -> Result<(), BackendError> {
    let extras = folder.extras().ok_or(BackendError::NotSupported {
        op: "a label",
        path: String::new(),
    })?;
    extras.set_label(Label::HomeOwner, Some(owner.to_string().as_bytes()))?;
    folder.flush()
}

fn path_of(name: &str) -> Result<RelPath, BackendError> {
    (RelPath::root().join(name)).map_err(|error| BackendError::from_path(error, name))
}

impl<'a> Homes<'a> {
    fn of(server: &'a Server, share: &'a Share) -> Option<Self> {
        Some(Self {
            backend: &*share.names()?.backend,
            judge: HomeJudge {
                store: &*server.store,
                accounts: server.accounts(),
                rules: share.rules()?,
            },
        })
    }

    fn open(&self, name: &str) -> Result<Opened, BackendError> {
        let how = OpenHow::existing(Want::READ);
        let opened = self.backend.open(&path_of(name)?, &how)?;
        if opened.metadata.is_directory() {
            return Ok(opened);
        }
        Err(BackendError::NotADirectory {
            path: name.to_owned(),
        })
    }

    /// An operator's link to a folder of another name may be one of several to that folder.
    fn is_shared_link(&self, path: &RelPath) -> Result<bool, BackendError> {
        let target = self.backend.resolve_links(path)?;
        let names = target.file_name().zip(path.file_name());
        Ok(!names.is_some_and(|(target, link)| eq_ignore_case(target, link)))
    }

    fn look(&self, account: &Sid, name: &HomeName) -> Result<Folder, BackendError> {
        let folder = match self.open(&name.name) {
            Err(BackendError::NotFound { .. }) if name.is_entitled => return Ok(Folder::Missing),
            Err(error) if !name.is_entitled && !error.is_failure_of_storage() => {
                return Ok(Folder::Taken);
            }
            opened => opened?,
        };
        if self.is_shared_link(&folder.path)? && name.is_entitled {
            return Ok(Folder::Own(folder.path));
        }
        Ok(match recorded_owner(&*folder.file)? {
            Some(owner) if owner == account.to_string().as_bytes() => Folder::Own(folder.path),
            Some(_) => Folder::Taken,
            None => match self.judge.evidence(account, name, &folder.file.security()?) {
                Evidence::Own => Folder::Free(folder, true),
                Evidence::None if name.is_entitled => Folder::Free(folder, false),
                Evidence::None | Evidence::Other(_) => Folder::Taken,
            },
        })
    }

    /// Records the owner of a folder. False: another account was faster.
    fn adopt(&self, folder: &Opened, account: &Sid) -> Result<bool, BackendError> {
        let _held = folder.file.hold()?;
        if let Some(owner) = recorded_owner(&*folder.file)? {
            return Ok(owner == account.to_string().as_bytes());
        }
        match record_owner(&*folder.file, account) {
            Ok(()) | Err(BackendError::NotSupported { .. } | BackendError::ReadOnly { .. }) => {}
            // Its user must be able to connect, and to delete files.
            Err(error @ (BackendError::NoSpace { .. } | BackendError::OverQuota { .. })) => {
                tracing::warn!(folder = %folder.path, %error, "the owner of a home folder is not recorded: free disk space");
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Finds, adopts or creates an account's folder. None: another request was faster.
    fn try_find(
        &self,
        asker: &Asker,
        account: &Sid,
        names: &[HomeName],
    ) -> Result<Option<RelPath>, BackendError> {
        let mut usable = Vec::new();
        for name in names {
            match self.look(account, name)? {
                Folder::Own(path) => return Ok(Some(path)),
                Folder::Taken => {}
                Folder::Missing => usable.push((name, None, false)),
                Folder::Free(folder, is_named) => usable.push((name, Some(folder), is_named)),
            }
        }
        usable.sort_by_key(|(.., is_named)| !is_named);
        let Some((name, folder, _)) = usable.into_iter().next() else {
            let path = names.last().map(|last| last.name.clone());
            let path = path.unwrap_or_default();
            return Err(BackendError::Exists { path });
        };
        let how = OpenHow {
            create: asker.home_folder_args(),
            stability: Stability::Stable,
            ..OpenHow::create_new(FileKind::Directory)
        };
        let folder = match folder {
            Some(folder) => folder,
            None => match self.backend.open(&path_of(&name.name)?, &how) {
                Err(BackendError::Exists { .. }) => return Ok(None),
                made => made.inspect(|_| note_if_displaced(names, name))?,
            },
        };
        // Its node died while it was being created, or is still creating it.
        if folder.metadata.is_unfinished() {
            (self.backend).finish_creation(&folder.path, folder.metadata.key, &how.create)?;
        }
        Ok(self.adopt(&folder, account)?.then_some(folder.path))
    }
}

fn note_if_displaced(names: &[HomeName], created: &HomeName) {
    let usual = names.iter().find(|name| name.is_entitled);
    if let Some(usual) = usual.filter(|usual| usual.name != created.name) {
        tracing::warn!(
            folder = usual.name,
            instead = created.name,
            "a home folder belongs to another account, so its namesake gets a new folder: to hand \
             it over, run `holdfast share assign-home`"
        );
    }
}

/// Tells whether a folder is a user's home folder, or can become that. Changes nothing. Blocks.
pub(super) fn is_own(
    server: &Server,
    share: &Share,
    user: &User,
    folder: &str,
) -> Result<bool, BackendError> {
    let names = server.store.with_state(|state| home_names(state, user));
    let name = names.iter().find(|it| eq_ignore_case(&it.name, folder));
    let Some((homes, name)) = Homes::of(server, share).zip(name.filter(|_| !user.is_anonymous))
    else {
        return Ok(false);
    };
    let found = homes.look(&user.sid, name)?;
    Ok(matches!(found, Folder::Own(_) | Folder::Free(..)))
}

/// The folder of a user, as it is spelled on disk. The user needs no permission to create it.
/// Blocks.
///
/// # Errors
/// BAD_NETWORK_NAME.
pub(crate) fn find(
    server: &Server,
    share: &Share,
    asker: &Asker,
    user: &User,
) -> Result<RelPath, Refusal> {
    const NO_HOME: Refusal =
        Refusal::new(NtStatus::BAD_NETWORK_NAME, "the user has no home folder");
    let homes = Homes::of(server, share).ok_or(NO_HOME)?;
    let names = server.store.with_state(|state| home_names(state, user));
    // Each name can be lost twice: at its creation, and at its adoption.
    let mut attempts = (0..=2 * names.len()).map(|_| homes.try_find(asker, &user.sid, &names));
    let found = attempts.find_map(Result::transpose).ok_or(NO_HOME)?;
    found.map_err(|error| {
        tracing::warn!(share = share.name, user = user.name, %error, "home folder not found and not created: check the share's directory");
        NO_HOME
    })
}

/// Adopts existing folders every hour, until `stop`.
pub async fn run(server: Arc<Server>, stop: CancellationToken) {
    let adoptions = async {
        tokio::time::sleep(FIRST_ADOPTION).await;
        loop {
            adopt_existing(&server).await;
            tokio::time::sleep(ADOPTION_PAUSE).await;
        }
    };
    stop.run_until_cancelled(adoptions).await;
}

/// Records the owners of the folders of local users. A user who is removed before their next
/// connection would else leave a folder that the next account of that name adopts.
pub async fn adopt_existing(server: &Arc<Server>) {
    let shares = |state: &State| -> Vec<String> {
        let ids = state.shares_with(&ShareOption::HomeFolders);
        ids.filter_map(|id| Some(state.share(id)?.name.clone()))
            .collect()
    };
    for name in server.store.with_state(shares) {
        if let Ok(share) = server.share(&name).await {
            adopt_in(server, &share).await;
        }
    }
}

async fn adopt_in(server: &Server, share: &Share) {
    let (Some(homes), Some(io)) = (Homes::of(server, share), &share.io) else {
        return;
    };
    let users: Vec<_> = server.store.with_state(|state| {
        let users = state.users();
        (users.map(|user| (user.sid.clone(), user.name.to_lowercase()))).collect()
    });
    for (account, name) in users {
        let _slot = io.slot().await;
        if !server.store.lease_valid() {
            return;
        }
        let is_entitled = true;
        let name = HomeName { name, is_entitled };
        let adopted = blocking(|| match homes.look(&account, &name)? {
            Folder::Free(folder, _) if !folder.metadata.is_unfinished() => {
                homes.adopt(&folder, &account)
            }
            _ => Ok(false),
        });
        if let Err(error) = adopted {
            tracing::debug!(%error, "a home folder is not adopted before its user connects");
        }
        tokio::task::yield_now().await;
    }
}
