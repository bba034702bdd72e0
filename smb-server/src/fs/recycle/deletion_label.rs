//! The label of a file that is marked for deletion (docs/formats/records.md).

use smb_backend::{BackendError, BackendFile, Label, RelPath};
use smb_types::Sid;

use super::bins::Place;
use crate::access::{Asker, Identity};

/// Who deletes a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deleter {
    pub(super) identity: Identity,
    /// The user whose permissions the client has: another one with `force-identity`.
    pub(super) acting_as: Sid,
}

impl Deleter {
    pub(super) fn of(asker: &Asker) -> Self {
        Self {
            identity: asker.identity(),
            acting_as: asker.token().user().clone(),
        }
    }

    pub(super) fn system() -> Self {
        Self {
            identity: Identity::system(),
            acting_as: Sid::system(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeletionLabel {
    pub(super) deleter: Deleter,
    /// Where the file was, in case it loses its name while it is open. None: it is not kept then.
    pub(super) place: Option<Place>,
}

impl DeletionLabel {
    pub(super) fn read(file: &dyn BackendFile) -> Result<Option<Self>, BackendError> {
        let Some(extras) = file.extras() else {
            return Ok(None);
        };
        let bytes = extras.label(Label::Deletion)?;
        Ok(bytes.and_then(|bytes| Self::decode(&bytes)))
    }

    /// Without space for it the file has no label, and not that of an earlier deletion.
    pub(super) fn write(&self, file: &dyn BackendFile) {
        let Some(extras) = file.extras() else { return };
        if let Err(error) = extras.set_label(Label::Deletion, Some(self.encode().as_bytes())) {
            tracing::debug!(%error, "a deleted file gets no label, and goes to the bin of SYSTEM");
            Self::remove(file);
        }
    }

    pub(super) fn remove(file: &dyn BackendFile) {
        if let Some(extras) = file.extras() {
            _ = extras.set_label(Label::Deletion, None);
        }
    }

    fn encode(&self) -> String {
        let Deleter {
            identity,
            acting_as,
        } = &self.deleter;
        let mut text = format!("{}\n{}\n{acting_as}", identity.sid, identity.name);
        if let Some(Place { home, path }) = &self.place {
            text.extend(["\n", home.as_str(), "\n", path.as_str()]);
        }
        text
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.split('\n');
        let deleter = Deleter {
            identity: Identity::new(lines.next()?.parse().ok()?, lines.next()?.to_owned()),
            acting_as: lines.next()?.parse().ok()?,
        };
        let path = |text: &str| RelPath::parse_smb(&text.replace('/', "\\")).ok();
        let place = match lines.next() {
            None => None,
            Some(home) => Some(Place {
                home: path(home)?,
                path: path(lines.next()?)?,
            }),
        };
        Some(Self { deleter, place })
    }
}
