//! The label of a file that is marked for deletion, which the file's owner can change on NFS. The
//! parent module provides the decoder.

use super::LabelText;

/// A label names only paths that a client could name, and survives being stored again.
pub(crate) fn recycle_label(data: &[u8]) {
    let Some(label) = LabelText::decode(data) else {
        return;
    };
    for path in label.place.iter().flat_map(|(home, path)| [home, path]) {
        assert!(path.components().all(smb_backend::name::is_speakable));
    }
    assert_eq!(LabelText::decode(label.encode().as_bytes()), Some(label));
}
