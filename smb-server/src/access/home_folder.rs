//! The folder that each user of a share with `home-folders` sees as its root.

use smb_backend::{BackendError, CreateArgs, FileKind, OpenHow, RelPath, Stability, Want};
use smb_proto::security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor};
use smb_types::{AccessMask, FileAttributes, Sid};

use super::Asker;

impl Asker {
    /// Finds a user's folder as it is spelled on disk, or makes it for that user alone. The user
    /// needs no right to add to the share's directory. Blocks.
    pub(crate) fn home_folder(&self, name: &str) -> Result<RelPath, BackendError> {
        let backend = &self.names.backend;
        let path = RelPath::root()
            .join(name)
            .map_err(|error| BackendError::from_path(error, name))?;
        let how = OpenHow {
            create: self.home_folder_args(),
            stability: Stability::Stable,
            ..OpenHow::create_new(FileKind::Directory)
        };
        let entry = match backend.lookup(&path) {
            Err(BackendError::NotFound { .. }) => match backend.open(&path, &how) {
                Err(BackendError::Exists { .. }) => backend.lookup(&path)?,
                made => return Ok(made?.path),
            },
            found => found?,
        };
        if !entry.metadata.is_directory() {
            return Err(BackendError::NotADirectory {
                path: name.to_owned(),
            });
        }
        // Its node died while it was being made, or is still at it.
        if entry.metadata.is_unfinished() {
            backend.finish_creation(&entry.path, entry.metadata.key, &how.create)?;
        }
        Ok(entry.path)
    }

    /// Tells whether the user owns a folder in the share's directory. Blocks.
    pub(crate) fn owns_folder(&self, name: &str) -> bool {
        let how = OpenHow::existing(Want::PATH_ONLY);
        let open = |path| self.names.backend.open(&path, &how).ok();
        let folder = RelPath::root().join(name).ok().and_then(open);
        let security = folder.and_then(|folder| folder.file.security().ok());
        let owner = security.and_then(|security| self.descriptor(&security).owner);
        owner.as_ref() == Some(self.token.user())
    }

    fn home_folder_args(&self) -> CreateArgs {
        let user = self.token.user();
        let inherited = AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT;
        let allowed = [user.clone(), Sid::administrators(), Sid::system()];
        let entries = allowed.map(|sid| Ace::allow(sid, AccessMask::FILE_ALL, inherited));
        let descriptor = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT | SecurityControl::DACL_PROTECTED,
            owner: Some(user.clone()),
            group: Some(self.token.primary_group().clone()),
            sacl: None,
            dacl: Some(Acl::new(entries.into())),
        };
        CreateArgs {
            kind: FileKind::Directory,
            attributes: FileAttributes::NONE,
            security_descriptor: self.keeps_descriptors().then(|| descriptor.to_bytes()),
            owner: self.on_disk(&descriptor, true).0,
            mode: Some(0o700),
            ..CreateArgs::default()
        }
    }
}
