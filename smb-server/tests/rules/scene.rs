//! A share on this machine's file system with a directory of files, and its audit log.

use std::{
    collections::BTreeMap,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence_model::{Audited, Share, ShareOption};
use smb_backend::{Backend, BackendError, FaultyBackend, PosixBackend};
use smb_proto::{
    context::{CreateContextRequest, UnknownContext},
    fsctl::code,
    message::{create::CreateRequest, query_info::InfoType, set_info::SetInfoRequest},
    security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor, SecurityInformation},
};
use smb_server::{
    ServerConfig,
    file_audit::{FileAuditLog, FileEvent},
};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, Dialect, FileId, Guid, NtStatus, Sid,
};

use crate::rig::{
    Rig,
    machine::{Machine, existing, folder, plain},
    open_to_all,
};

pub(super) const SHARE: &str = "plain";
/// The size of each file.
pub(super) const SIZE: u32 = 64 << 10;
/// A reparse point that no server or client interprets.
pub(super) const POINT: [u8; 12] = [0x23, 0, 0, 0x80, 4, 0, 0, 0, 1, 2, 3, 4];

/// The events as `operation name`, with `denied ` in front of refusals.
#[derive(Debug, Default)]
pub(super) struct Trail {
    lines: Mutex<Vec<String>>,
    pub(super) is_broken: AtomicBool,
}

impl Trail {
    /// The events since the last call, sorted.
    pub(super) fn take(&self) -> Vec<String> {
        let mut lines = std::mem::take(&mut *self.lines.lock());
        lines.sort();
        lines
    }
}

impl FileAuditLog for Trail {
    fn is_accepting(&self) -> bool {
        !self.is_broken.load(Ordering::Relaxed)
    }

    fn problem(&self) -> Option<String> {
        None
    }

    fn record(&self, event: FileEvent) {
        let name = event.path.split_once('\\').map_or("", |(_, name)| name);
        let result = if event.status.is_error() {
            "denied "
        } else {
            ""
        };
        let line = format!("{result}{} {name}", event.operation.word());
        self.lines.lock().push(line);
    }

    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()> {
        self.record(event);
        Box::pin(std::future::ready(()))
    }
}

pub(super) struct Scene {
    pub(super) rig: Rig,
    pub(super) disk: FaultyBackend,
    pub(super) trail: Arc<Trail>,
    root: tempfile::TempDir,
}

/// The contents of a file of the scene.
pub(super) fn contents(name: &str) -> Vec<u8> {
    name.bytes().cycle().take(SIZE as usize).collect()
}

impl Scene {
    /// Each directory has the files `f`, `g`, `source` and `point`. `f` and `source` have the
    /// stream `s`. Bob owns them, and everyone may do everything.
    pub(super) async fn new(directories: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let posix = open_to_all(PosixBackend::open_root(root.path()).unwrap());
        let disk = FaultyBackend::new(Arc::new(posix)).sharing_blocks();
        let disk = disk.with_async_io(|transfer| transfer());
        let (trail, backend) = (Arc::new(Trail::default()), disk.clone());
        let config = ServerConfig {
            file_audit: Some(trail.clone()),
            ..ServerConfig::default()
        };
        let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
            Ok(Arc::new(backend.clone()))
        };
        let rig = Rig::over(config, Arc::new(backends));
        rig.set_option(SHARE, ShareOption::Apple);
        rig.set_option(SHARE, ShareOption::TrimAll);
        let scene = Self {
            rig,
            disk,
            trail,
            root,
        };
        let mut bob = scene.client("bob").await;
        for directory in directories {
            let path = scene.path(directory);
            std::fs::create_dir_all(&path).unwrap();
            for path in path
                .ancestors()
                .take_while(|path| *path != scene.root.path())
            {
                std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).unwrap();
            }
            fill(&mut bob, directory).await;
        }
        scene
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name.replace('\\', "/"))
    }

    pub(super) async fn client(&self, user: &str) -> Machine {
        let mut client = self.rig.connect();
        client.client_guid = Guid([user.as_bytes()[0]; 16]);
        client.more_contexts = vec![smb_proto::message::negotiate::NegotiateContext::Posix(
            smb_proto::posix::TAG.to_vec(),
        )];
        client.negotiate(&[Dialect::Smb311]).await;
        let password = if user == "bob" { "hidden" } else { "secret" };
        assert_eq!(client.log_on(user, password, 0).await, NtStatus::SUCCESS);
        assert_eq!(client.tree(SHARE).await.0, NtStatus::SUCCESS);
        Machine::over(client)
    }

    /// Alice, on a Mac.
    pub(super) async fn alice(&self) -> Machine {
        let mut alice = self.client("alice").await;
        let query = UnknownContext {
            name: b"AAPL".to_vec(),
            data: [1_u64, 7, 7].map(u64::to_le_bytes).concat(),
        };
        let root = CreateRequest {
            desired_access: AccessMask::READ_ATTRIBUTES,
            contexts: vec![CreateContextRequest::Unknown(query)],
            ..existing("")
        };
        let root = alice.open(&root).await;
        alice.close(root).await;
        alice
    }

    pub(super) fn audit_all(&self) {
        use Audited::{Delete, Denied, Open, Permissions, Read, Rename, Write};
        let kinds = [Open, Read, Write, Rename, Delete, Permissions, Denied];
        self.rig.set_option(SHARE, ShareOption::Audit(kinds.into()));
    }

    /// Each path on disk with its data. Any change of an inode changes its ctime, though perhaps
    /// not within one clock tick.
    pub(super) fn on_disk(&self) -> BTreeMap<PathBuf, (Vec<u8>, [i64; 2])> {
        let (mut found, mut stack) = (BTreeMap::new(), vec![self.root.path().to_owned()]);
        while let Some(path) = stack.pop() {
            let metadata = path.symlink_metadata().unwrap();
            if metadata.is_dir() {
                stack.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            }
            let data = metadata.is_file().then(|| std::fs::read(&path).unwrap());
            let time = [metadata.ctime(), metadata.ctime_nsec()];
            found.insert(path, (data.unwrap_or_default(), time));
        }
        found
    }

    /// Tells whether a recycle bin holds a file with these data.
    pub(super) fn has_in_bin(&self, data: &[u8]) -> bool {
        let is_in_bin = |path: &Path| path.iter().any(|name| name == ".recycle");
        (self.on_disk().iter()).any(|(path, (found, _))| is_in_bin(path) && found == data)
    }
}

async fn fill(bob: &mut Machine, directory: &str) {
    for name in ["f", "f:s", "g", "source", "source:s", "point"] {
        let request = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            ..plain(&format!("{directory}\\{name}"))
        };
        let file = bob.open(&request).await;
        let length = if name.contains(':') {
            100
        } else {
            SIZE as usize
        };
        bob.write(file, 0, &contents(name)[..length]).await.unwrap();
        bob.set(&allow(file, Sid::everyone())).await.unwrap();
        if name == "point" {
            bob.fsctl(file, code::SET_REPARSE_POINT, &POINT)
                .await
                .unwrap();
        }
        bob.close(file).await;
    }
}

/// Replaces the ACL by one that gives a user or group full control.
pub(super) fn allow(file: FileId, sid: Sid) -> SetInfoRequest {
    let entry = Ace::allow(sid, AccessMask::FILE_ALL, AceFlags::NONE);
    let descriptor = SecurityDescriptor {
        control: SecurityControl::DACL_PRESENT,
        dacl: Some(Acl::new(vec![entry])),
        ..SecurityDescriptor::default()
    };
    SetInfoRequest {
        info_type: InfoType::Security,
        additional_information: SecurityInformation::DACL.0,
        ..SetInfoRequest::file(0, file, descriptor.to_bytes())
    }
}

/// An open of an entry of a directory, or of the directory itself.
pub(super) fn entry(directory: &str, name: &str, access: AccessMask) -> CreateRequest {
    let request = match name {
        "" => folder(existing(directory)),
        name => CreateRequest {
            create_options: CreateOptions::OPEN_REPARSE_POINT,
            ..existing(&format!("{directory}\\{name}"))
        },
    };
    CreateRequest {
        desired_access: access,
        create_disposition: CreateDisposition::Open,
        ..request
    }
}
