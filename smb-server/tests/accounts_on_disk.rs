//! Home folders and Unix ids belong to accounts, not to names.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
    sync::{Arc, Weak, atomic::AtomicU64},
};

use futures::future::BoxFuture;
use lab::Need;
use persistence_model::{ClusterOption, Command as Record, Share, ShareOption, UnixUser};
use smb_auth::NtHash;
use smb_backend::{Backend, BackendError, PosixBackend};
use smb_server::{
    ServerConfig, StoreExt as _,
    access::{DomainIds, IdDirectory},
    home_folders,
};
use smb_types::{Dialect, Guid, NtStatus, Sid};

use crate::rig::{
    Rig,
    domain::{TestDomain, in_domain},
    machine::{Machine, existing, plain},
    open_to_all,
};

const NOBODY: u32 = 65_534;

/// Shares in `root`. The domain has one user, `lee`, whose password is `domain`.
fn member(root: &Path, domain_ids: Arc<DomainIds>) -> Rig {
    let root = root.to_owned();
    let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(open_to_all(PosixBackend::open_root(&root)?)))
    };
    let domain = TestDomain::default().user(("lee", "domain"), 1104, &[513]);
    let config = ServerConfig {
        domain_controllers: domain.controllers(),
        domain_ids,
        ..ServerConfig::default()
    };
    Rig::over(config, Arc::new(backends))
}

/// A client of this user on the share `plain`.
pub(crate) async fn connect(rig: &Rig, user: &str, password: &str) -> Machine {
    let mut client = rig.connect();
    client.client_guid = Guid(smb_server::clock::random());
    client.negotiate(&[Dialect::Smb311]).await;
    assert_eq!(client.log_on(user, password, 0).await, NtStatus::SUCCESS);
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
    Machine::over(client)
}

/// Adds a local user with the password `local`, in the place of any user of that name.
pub(crate) fn recreate(rig: &Rig, name: &str) -> Sid {
    let name = name.to_owned();
    rig.store.apply(&Record::UserRemove { name: name.clone() });
    rig.store.apply(&Record::UserAdd {
        name: name.clone(),
        nt_hash: *NtHash::of_password("local").expose(),
        sid: None,
        unix: None,
    });
    (rig.store).with_state(|state| state.user_by_name(&name).unwrap().sid.clone())
}

/// Makes all users of `plain` work as the user who runs the test.
pub(crate) fn force_identity(rig: &Rig) {
    let uid = rustix::process::geteuid().as_raw();
    rig.set_share("plain", |share| {
        share.force_user = Some(UnixUser { uid, gid: None });
    });
    rig.set_option("plain", ShareOption::ForceIdentity);
}

async fn save(client: &mut Machine, name: &str) {
    let file_id = client.open(&plain(name)).await;
    client.write(file_id, 0, b"text").await.unwrap();
    client.close(file_id).await;
}

async fn can_open(client: &mut Machine, name: &str) -> bool {
    let Ok(file_id) = client.create(&existing(name)).await else {
        return false;
    };
    client.close(file_id).await;
    true
}

#[tokio::test]
async fn a_domain_user_does_not_get_the_home_of_a_local_namesake() {
    let root = tempfile::tempdir().unwrap();
    let rig = member(root.path(), Arc::default());
    rig.set_option("plain", ShareOption::HomeFolders);
    force_identity(&rig);
    recreate(&rig, "lee");
    // The test's domain does not know this spelling.
    save(&mut connect(&rig, "LEE", "local").await, "diary").await;
    let mut of_domain = connect(&rig, "lee", "domain").await;
    assert!(!can_open(&mut of_domain, "diary").await);
    save(&mut of_domain, "own").await;
    assert!(root.path().join("lee@CORP/own").exists());
}

#[tokio::test]
async fn a_domain_user_keeps_the_home_when_a_local_namesake_is_added() {
    let root = tempfile::tempdir().unwrap();
    let rig = member(root.path(), Arc::default());
    rig.set_option("plain", ShareOption::HomeFolders);
    force_identity(&rig);
    save(&mut connect(&rig, "lee", "domain").await, "diary").await;
    recreate(&rig, "lee");
    assert!(!can_open(&mut connect(&rig, "LEE", "local").await, "diary").await);
    assert!(can_open(&mut connect(&rig, "lee", "domain").await, "diary").await);
}

#[tokio::test]
async fn a_recreated_user_gets_the_old_home_only_from_the_operator() {
    for is_forced in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let rig = member(root.path(), Arc::default());
        rig.set_option("plain", ShareOption::HomeFolders);
        if is_forced {
            force_identity(&rig);
        }
        let first = recreate(&rig, "ann");
        save(&mut connect(&rig, "ann", "local").await, "diary").await;
        let second = recreate(&rig, "ann");
        let mut ann = connect(&rig, "ann", "local").await;
        assert!(!can_open(&mut ann, "diary").await);
        save(&mut ann, "own").await;
        assert!(!root.path().join("ann/own").exists());

        let checked = AtomicU64::default();
        let assigned = home_folders::assign(&rig.server, ("plain", "ann"), &second, &checked);
        assert_eq!(assigned.await.unwrap(), Some(first));
        assert_eq!(checked.into_inner(), 2);
        assert!(can_open(&mut connect(&rig, "ann", "local").await, "diary").await);
    }
}

#[tokio::test]
async fn existing_folders_are_adopted_with_and_without_a_connection() {
    let root = tempfile::tempdir().unwrap();
    let rig = member(root.path(), Arc::default());
    rig.set_option("plain", ShareOption::HomeFolders);
    force_identity(&rig);
    for name in ["ann", "eve"] {
        std::fs::create_dir(root.path().join(name)).unwrap();
        std::fs::write(root.path().join(name).join("diary"), "text").unwrap();
        recreate(&rig, name);
    }
    assert!(can_open(&mut connect(&rig, "ann", "local").await, "diary").await);
    home_folders::adopt_existing(&rig.server).await;
    for name in ["ann", "eve"] {
        recreate(&rig, name);
        assert!(!can_open(&mut connect(&rig, name, "local").await, "diary").await);
    }
}

/// A member whose share `plain` has `map=on`, with ids from the directory. None without root.
fn mapping(root: &Path, ids: &Arc<DomainIds>) -> Option<Rig> {
    lab::has_all(&[Need::Root]).then_some(())?;
    let rig = member(root, Arc::clone(ids));
    (rig.store).apply(&Record::ClusterOptionSet(ClusterOption::DirectoryIds, true));
    rig.set_share("plain", |share| share.map = true);
    Some(rig)
}

fn owner(path: &Path) -> (u32, u32) {
    let metadata = path.metadata().unwrap();
    (metadata.uid(), metadata.gid())
}

/// Has ids for every account that it is asked about.
#[derive(Debug)]
struct Directory(Weak<DomainIds>);

impl IdDirectory for Directory {
    fn look_up(&self, sids: Vec<Sid>) -> BoxFuture<'static, ()> {
        assert!(sids.contains(&in_domain(1104)) && sids.contains(&in_domain(513)));
        let ids = self.0.upgrade().unwrap();
        Box::pin(async move {
            tokio::task::yield_now().await;
            let (user, group) = ((in_domain(1104), 5001), (in_domain(513), 5000));
            ids.set([user].into(), [group].into());
        })
    }
}

#[tokio::test]
async fn a_logon_asks_the_directory_for_a_new_user() {
    let (root, ids) = (tempfile::tempdir().unwrap(), Arc::<DomainIds>::default());
    ids.use_directory(Arc::new(Directory(Arc::downgrade(&ids))));
    let Some(rig) = mapping(root.path(), &ids) else {
        return;
    };
    save(&mut connect(&rig, "lee", "domain").await, "first").await;
    assert_eq!(owner(&root.path().join("first")), (5001, 5000));
    assert_eq!(ids.unmapped(), [""; 0]);
}

#[tokio::test]
async fn a_user_without_ids_is_reported_and_never_root() {
    let (root, ids) = (tempfile::tempdir().unwrap(), Arc::<DomainIds>::default());
    let Some(rig) = mapping(root.path(), &ids) else {
        return;
    };
    let at = |name| root.path().join(name);
    let mut lee = connect(&rig, "lee", "domain").await;
    save(&mut lee, "inherited").await;
    rig.set_option("plain", ShareOption::FileMode(0o660));
    save(&mut lee, "by-mode").await;
    for name in ["inherited", "by-mode"] {
        assert_eq!(owner(&at(name)), (NOBODY, NOBODY), "{name}");
        assert!(can_open(&mut lee, name).await, "{name}");
    }
    assert_eq!(ids.unmapped(), [r"CORP\lee (no uidNumber)"]);

    ids.set([(in_domain(1104), 5001)].into(), [].into());
    rig.server.accounts_changed();
    std::fs::create_dir(at("team")).unwrap();
    std::os::unix::fs::chown(at("team"), None, Some(7000)).unwrap();
    std::fs::set_permissions(at("team"), std::fs::Permissions::from_mode(0o2777)).unwrap();
    save(&mut lee, "no-gid").await;
    save(&mut lee, r"team\file").await;
    assert_eq!(owner(&at("no-gid")), (5001, NOBODY));
    assert_eq!(at("no-gid").metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(owner(&at("team/file")), (5001, 7000));
    let expected = r"CORP\lee (primary group without gidNumber)";
    assert_eq!(ids.unmapped(), [expected]);
}

#[tokio::test]
async fn a_local_user_without_a_uid_is_never_root() {
    let root = tempfile::tempdir().unwrap();
    let Some(rig) = mapping(root.path(), &Arc::default()) else {
        return;
    };
    recreate(&rig, "ann");
    let mut ann = connect(&rig, "ann", "local").await;
    save(&mut ann, "f").await;
    assert_eq!(owner(&root.path().join("f")), (NOBODY, NOBODY));
    assert!(can_open(&mut ann, "f").await);
}

#[tokio::test]
async fn an_assigned_home_changes_its_owner_on_disk_but_not_behind_a_link() {
    let (root, ids) = (tempfile::tempdir().unwrap(), Arc::<DomainIds>::default());
    let Some(rig) = mapping(root.path(), &ids) else {
        return;
    };
    rig.set_option("plain", ShareOption::HomeFolders);
    ids.set([(in_domain(1104), 5001)].into(), [].into());
    let script = "mkdir -p old/d other; touch old/d/f old/foreign other/f; ln -s ../other old/link
        chown -R 4000 old other; chown 4001 old/foreign";
    let mut shell = std::process::Command::new("sh");
    let made = shell.args(["-ec", script]).current_dir(&root).status();
    assert!(made.unwrap().success());

    let (lee, checked) = (in_domain(1104), AtomicU64::default());
    let assigned = home_folders::assign(&rig.server, ("plain", "old"), &lee, &checked);
    assigned.await.unwrap();
    let paths = ["old", "old/d", "old/d/f", "old/foreign", "other", "other/f"];
    let uids = paths.map(|path| owner(&root.path().join(path)).0);
    assert_eq!(uids, [5001, 5001, 5001, 4001, 4000, 4000]);
}
