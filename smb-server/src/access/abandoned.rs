//! The owner and mode for a file or directory that was left unfinished (docs/design/files.md, Files
//! that are being made). The caller has made sure that its creator is gone.

use smb_backend::{CreateArgs, FileKind, Metadata, Security, StoredDescriptor, UnixOwner};
use smb_proto::security::SecurityDescriptor;
use smb_types::Sid;

use super::{Asker, MayCreate, Reached, inherit};

impl Asker {
    /// What an unfinished file or directory is to get; None: this client cannot finish it.
    ///
    /// `may`: this client could have created it. `is_unused`: it is empty, and no client has it open.
    pub(crate) fn for_abandoned(
        &self,
        at: &Reached,
        metadata: &Metadata,
        security: &Security,
        may: Option<&MayCreate>,
        is_unused: bool,
    ) -> Option<CreateArgs> {
        let kept = CreateArgs {
            kind: security.kind,
            attributes: metadata.attributes,
            creator: metadata.creator,
            ..CreateArgs::default()
        };
        match &security.stored {
            StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes)
                .ok()
                .map(|stored| self.described(at, &stored, Some(bytes.clone()), kept)),
            StoredDescriptor::Damaged => None,
            StoredDescriptor::None if has_its_owner(security) => Some(private(security, kept)),
            // Nothing tells who has created it, and nothing is disclosed.
            StoredDescriptor::None if is_unused => may.map(|may| may.args(&kept)),
            StoredDescriptor::None => self.inherited(at, kept),
        }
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
        let mode_limit = self.mode_limit(at, (descriptor, is_directory), owner);
        CreateArgs {
            security_descriptor: bytes,
            mode_limit: mode_limit.filter(|_| of_share.is_none()),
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
