//! The owner and mode for a file or directory that was left unfinished (docs/design/files.md, Files
//! that are being made). The caller has made sure that its creator is gone.

use smb_backend::{
    BackendError, CreateArgs, FileKind, Metadata, OpenHow, Security, SetBasic, StoredDescriptor,
    UnixOwner, Want,
};
use smb_proto::security::SecurityDescriptor;
use smb_types::Sid;

use super::{Asker, MayCreate, Reached, inherit};

impl Asker {
    /// Finishes a file or directory, and tells whether it has. Blocks.
    ///
    /// `may`: this client could have created it. `is_in_use`: another client may have it open.
    pub(crate) fn finish_abandoned(
        &self,
        at: &Reached,
        metadata: &Metadata,
        may: Option<&MayCreate>,
        is_in_use: bool,
    ) -> Result<bool, BackendError> {
        let backend = &self.names.backend;
        let opened = backend.open(&at.path, &OpenHow::existing(Want::PATH_ONLY))?;
        let security = opened.file.security()?;
        let kept = CreateArgs {
            kind: security.kind,
            attributes: metadata.attributes,
            ..CreateArgs::default()
        };
        let is_empty = match security.kind {
            FileKind::File => metadata.size == 0,
            FileKind::Directory => backend.is_dir_empty(&opened.path)?,
        };
        let args = match &security.stored {
            StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes)
                .ok()
                .map(|stored| self.described(at, &stored, Some(bytes.clone()), kept)),
            StoredDescriptor::Damaged => None,
            StoredDescriptor::None if has_its_owner(&security) => Some(private(&security, kept)),
            // Nothing tells who has created it, and nothing is disclosed.
            StoredDescriptor::None if is_empty && !is_in_use => may.map(|may| may.args(&kept)),
            StoredDescriptor::None => self.inherited(at, kept),
        };
        let Some(args) = args else { return Ok(false) };
        backend.finish_creation(&opened.path, metadata.key, &args)?;
        self.names.rights_changed();
        if opened.file.metadata()?.creation != metadata.creation {
            opened.file.set_basic(&SetBasic {
                creation: Some(metadata.creation),
                ..SetBasic::default()
            })?;
        }
        Ok(true)
    }

    /// What a new file with this security descriptor gets on this share.
    fn described(
        &self,
        at: &Reached,
        descriptor: &SecurityDescriptor,
        bytes: Option<Vec<u8>>,
        kept: CreateArgs,
    ) -> CreateArgs {
        let is_directory = kept.kind == FileKind::Directory;
        let (owner, mode) = self.on_disk(descriptor, is_directory);
        let of_share = if is_directory {
            self.rules.directory_mode
        } else {
            self.rules.file_mode
        };
        let on_disk = (owner, mode.or(of_share));
        let (owner, mode) =
            self.never_root((descriptor, is_directory), on_disk, at.inherits_group());
        CreateArgs {
            security_descriptor: bytes,
            owner,
            mode,
            ..kept
        }
    }

    /// What the file would have got if the owner of its directory had created it.
    fn inherited(&self, at: &Reached, kept: CreateArgs) -> Option<CreateArgs> {
        let parent = &at.parent.as_ref()?.descriptor;
        let known = |sid: &Option<Sid>| sid.clone().unwrap_or_else(Sid::administrators);
        let made = inherit::of_new_for(
            (known(&parent.owner), known(&parent.group)),
            SecurityDescriptor::default(),
            parent,
            false,
            kept.kind == FileKind::Directory,
        )
        .ok()?;
        let bytes = self.keeps_descriptors().then(|| made.to_bytes());
        Some(self.described(at, &made, bytes, kept))
    }
}

/// A new file belongs to the server's user, or to root, until it gets its owner.
fn has_its_owner(security: &Security) -> bool {
    security.uid != 0 && security.uid != rustix::process::geteuid().as_raw()
}

/// Keeps the owner, and admits no other user.
fn private(security: &Security, kept: CreateArgs) -> CreateArgs {
    CreateArgs {
        owner: Some(UnixOwner {
            uid: security.uid,
            gid: Some(security.gid),
        }),
        mode: Some(match security.kind {
            FileKind::File => 0o600,
            FileKind::Directory => 0o700,
        }),
        ..kept
    }
}
