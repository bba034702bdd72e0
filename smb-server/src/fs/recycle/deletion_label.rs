//! The label of a file that is marked for deletion (docs/formats/records.md).

use smb_backend::{BackendError, BackendFile, Label};
use smb_types::Sid;

use super::{bins::Place, label_text::LabelText};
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

    /// The users who may work in the directories of its bin.
    pub(super) fn users(&self) -> Vec<Sid> {
        let mut users = vec![self.identity.sid.clone(), self.acting_as.clone()];
        users.dedup();
        users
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
        let (deleter, place) = (self.deleter.clone(), self.place.clone());
        let text = LabelText {
            deleter: deleter.identity.sid,
            bin: deleter.identity.name,
            acting_as: deleter.acting_as,
            place: place.map(|place| (place.home, place.path)),
        };
        text.encode()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = LabelText::decode(bytes)?;
        let deleter = Deleter {
            identity: Identity::new(text.deleter, text.bin),
            acting_as: text.acting_as,
        };
        let place = text.place.map(|(home, path)| Place { home, path });
        Some(Self { deleter, place })
    }
}
