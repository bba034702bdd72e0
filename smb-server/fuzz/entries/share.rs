//! What the server reads from a share, where local users and restores can put any bytes. Each entry
//! stores its input in a temporary directory, and reads it through the real backend.
#![allow(dead_code, reason = "each target calls one of them")]

use std::{path::PathBuf, sync::atomic::AtomicU64};

use rustix::fs::{self, Mode, XattrFlags};
use smb_backend::journal::{Journal, JournalName, Warrant};
use smb_backend::{
    Backend as _, BackendError, DescriptorStore, OpenHow, OwnFile, PosixBackend, RelPath, SetBasic,
    Stability, StoredDescriptor, VolumeOwner, Want, check_large_values, inspect_volume,
};
use smb_proto::security::SecurityDescriptor;
use smb_types::{FileAttributes, FileTime};

const FILE: &str = "file";

/// A share that serves one input after the other.
pub(crate) struct Share {
    directory: tempfile::TempDir,
    backend: PosixBackend,
}

impl Share {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let backend = PosixBackend::open_root(directory.path()).expect("an empty share");
        Self { directory, backend }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Makes a new file with an attribute. None: the file system refuses the value.
    fn file_with(&self, attribute: &str, value: &[u8]) -> Option<RelPath> {
        _ = std::fs::remove_file(self.at(FILE));
        std::fs::write(self.at(FILE), "data").expect("a new file");
        fs::setxattr(self.at(FILE), attribute, value, XattrFlags::empty()).ok()?;
        RelPath::parse_smb(FILE).ok()
    }

    /// Makes an empty directory of the server's.
    fn own_directory(&self, kind: OwnFile) -> PathBuf {
        let path = self.at(kind.name());
        _ = std::fs::remove_dir_all(&path);
        fs::mkdir(&path, Mode::RWXU).expect("a new directory");
        path
    }

    fn descriptor_attribute(&self) -> &'static str {
        match self.backend.descriptor_store() {
            DescriptorStore::Protected => "security.NTACL",
            _ => "user.NTACL",
        }
    }
}

/// The attribute with a security descriptor. A value that makes no sense is never taken for none,
/// and a descriptor survives being stored again.
pub(crate) fn acl(share: &Share, data: &[u8]) {
    let Some(path) = share.file_with(share.descriptor_attribute(), data) else {
        return;
    };
    let stored = || share.backend.security(&path).expect("readable").stored;
    let bytes = match stored() {
        StoredDescriptor::Bytes(bytes) => bytes,
        other => return assert_eq!(other, StoredDescriptor::Damaged),
    };
    let Ok(descriptor) = SecurityDescriptor::decode(&bytes) else {
        return;
    };
    let written = descriptor.to_bytes();
    let again = SecurityDescriptor::decode(&written).expect("what was written can be read");
    assert_eq!(again.to_bytes(), written);
    let opened = share.backend.open(&path, &OpenHow::existing(Want::READ));
    let set = opened.and_then(|opened| opened.file.set_security_descriptor(&written));
    set.expect("what was read can be stored");
    assert_eq!(stored(), StoredDescriptor::Bytes(written));
}

/// The attribute with DOS attributes and times. The file stays a file that clients can list, open
/// and change.
pub(crate) fn dos_attributes(share: &Share, data: &[u8]) {
    let Some(path) = share.file_with("user.DOSATTRIB", data) else {
        return;
    };
    let open = |path: &RelPath| share.backend.open(path, &OpenHow::existing(Want::READ));
    let root = open(&RelPath::root()).expect("the root").file;
    assert!(root.entry(FILE).expect("it is listed").is_some());
    let opened = open(&path).expect("it is opened");
    assert!(
        !opened
            .metadata
            .attributes
            .contains(FileAttributes::DIRECTORY)
    );
    let set = SetBasic {
        attributes: Some(FileAttributes::HIDDEN),
        creation: Some(FileTime(1 << 57)),
        ..SetBasic::default()
    };
    opened.file.set_basic(&set).expect("it is changed");
    let now = opened.file.metadata().expect("its attributes");
    assert!(now.attributes.contains(FileAttributes::HIDDEN));
    assert_eq!(Some(now.creation), set.creation);
}

/// The marker. Its owner is fit for a message, and naming an owner keeps its UUID.
pub(crate) fn marker(share: &Share, data: &[u8]) {
    let root = share.directory.path();
    std::fs::write(share.at(OwnFile::Marker.name()), data).expect("a marker");
    let read = || inspect_volume(root).expect("any marker is read").marker;
    let Some(before) = read() else { return };
    if let Some(owner) = &before.owner {
        assert!(!owner.to_string().contains(char::is_control));
    }
    if before.uuid.is_zero() {
        return;
    }
    let own = VolumeOwner {
        id: "1234".to_owned(),
        name: "OWN".to_owned(),
    };
    own.mark(root, before.uuid).expect("it is marked");
    let after = read().expect("it is still a marker");
    assert_eq!(after.uuid, before.uuid);
    // A marker without an owner would be served by any cluster.
    assert!(after.owner.is_some());
    assert!(before.owner.is_none() || after.owner == before.owner);
}

/// Lines: a file's pointer, the name of a value in that annex, a descriptor's attribute, a former
/// share, and the value. A check and a deletion of the file leave all other files alone.
pub(crate) fn large_values(share: &Share, data: &[u8]) {
    let mut parts = data.splitn(5, |byte| *byte == b'\n');
    let [pointer, name, descriptor, former, value] = [(); 5].map(|()| parts.next().unwrap_or(b""));
    // The entry's own writes stay in its directory.
    let component = |bytes| Some(String::from_utf8_lossy(bytes).replace(['/', '\0'], "_"));
    let component = |bytes| component(bytes).filter(|name| !name.starts_with(".."));
    let store = share.own_directory(OwnFile::LargeValues);
    if let (Some(annex), Some(name)) = (component(pointer), component(name)) {
        let annex = store.join("files").join(annex);
        _ = std::fs::create_dir_all(&annex).and_then(|()| std::fs::write(annex.join(name), value));
    }
    let references = share.own_directory(OwnFile::FormerShares);
    std::fs::write(references.join("1"), component(former).unwrap_or_default()).expect("a file");
    std::fs::write(share.at("other"), "other").expect("a file");
    let Some(path) = share.file_with("user.holdfast.large", pointer) else {
        return;
    };
    let attribute = share.descriptor_attribute();
    _ = fs::setxattr(share.at(FILE), attribute, descriptor, XattrFlags::empty());
    let (backend, how) = (&share.backend, OpenHow::existing(Want::READ));
    let file = backend.open(&path, &how).expect("its data are there").file;
    _ = (file.security(), file.eas());
    for stream in backend.streams(&path).expect("its streams are listed") {
        let mut read = Vec::new();
        let opened = backend.open_stream(&path, &stream.name, &how);
        match opened.and_then(|it| it.file.read_onto(0, data.len(), &mut read)) {
            Err(BackendError::NotFound { .. }) => {}
            done => assert!(done.is_ok() && read == value, "{:?}", stream.name),
        }
    }
    check_large_values(std::slice::from_ref(backend), true, &AtomicU64::new(0)).expect("checked");
    (backend.unlink(&path, None, Stability::Cached)).expect("it is deleted");
    assert_eq!(std::fs::read(share.at("other")).expect("kept"), b"other");
}

/// A failover journal that the records do not know. An odd first byte makes the rest the entries of
/// an intact frame. No input proves that it continues the file, so the file never changes.
pub(crate) fn journal(share: &Share, data: &[u8]) {
    let Some((form, rest)) = data.split_first() else {
        return;
    };
    let Some(path) = share.file_with("user.unused", b"") else {
        return;
    };
    let opened = share
        .backend
        .open(&path, &OpenHow::existing(Want::READ_WRITE));
    let target = opened.expect("the file is there").file;
    let name = JournalName {
        inode: target.key().inode,
        generation: target.key().generation,
        id: 7,
    };
    let mut bytes = rest.to_vec();
    if form % 2 == 1 {
        let fields = [name.id, 0, 32 + rest.len() as u64].map(u64::to_le_bytes);
        let checked = [fields.as_flattened(), rest].concat();
        bytes = [
            b"HFJ1",
            &crc32fast::hash(&checked).to_le_bytes(),
            &checked[..],
        ]
        .concat();
        bytes.resize(bytes.len().next_multiple_of(4096), 0);
    }
    share.own_directory(OwnFile::Journals);
    let file = name.create(&share.backend).expect("a new journal");
    std::fs::write(share.at(name.path().as_str()), bytes).expect("the journal is written");
    _ = name.inspect(&share.backend);
    if let Ok(journal) = Journal::load(file, name.id) {
        _ = (journal.progress(), journal.target(), journal.provenance());
        _ = journal.admit(&*target, Warrant::Found);
        for _ in 0..4 {
            _ = journal.merge_step(&*target);
        }
    }
    assert_eq!(
        std::fs::read(share.at(FILE)).expect("the file stays"),
        b"data"
    );
}
