//! `holdfast acl`: what an operator grants and revokes holds for clients, and opens nothing else.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence_model::{Audited, Command as Record, Share, ShareOption, UnixUser};
use proptest::{
    prelude::Rng as _,
    test_runner::{RngAlgorithm, TestRng},
};
use smb_auth::ntlm::NtHash;
use smb_backend::{
    Backend, BackendError, CreateArgs, FileKind, MemoryBackend, NewPermissions, OpenHow,
    PosixBackend, RelPath, StoredDescriptor, UnixBasis, Want,
};
use smb_proto::security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor};
use smb_server::{
    ServerConfig, StoreExt as _,
    file_acl::{
        self, AclEdit, AclError, Action, Note, Obstacle, Operator, Progress, Report, Rule, Source,
        Subject, UnixClass,
    },
    file_audit::{FileAuditLog, FileEvent},
    principal::{name_of, sid_of},
};
use smb_types::{AccessMask, Dialect, LeaseState, NtStatus, Sid};

use crate::rig::{
    Rig,
    machine::{Machine, existing, folder, kept, plain},
};

const READ: AccessMask = AccessMask(0x0012_00A9);
const CHANGE: AccessMask = AccessMask(0x0013_01BF);
const BELOW: AceFlags = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);
/// With the uids 1001, 1002 and 1003. The group staff, gid 500, has alice and carol.
const USERS: [(&str, &str); 3] = [("alice", "secret"), ("bob", "hidden"), ("carol", "closed")];
const STAFF: u32 = 500;

#[derive(Debug, Default)]
struct Trail(Mutex<Vec<String>>);

impl FileAuditLog for Trail {
    fn is_accepting(&self) -> bool {
        true
    }

    fn problem(&self) -> Option<String> {
        None
    }

    fn record(&self, event: FileEvent) {
        let (user, operation) = (&event.user.name, event.operation.word());
        (self.0.lock()).push(format!("{user}: {operation} {}", event.path));
    }

    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()> {
        self.record(event);
        Box::pin(std::future::ready(()))
    }
}

struct World {
    rig: Rig,
    disk: Arc<dyn Backend>,
    trail: Arc<Trail>,
    clients: Vec<Machine>,
}

fn path(text: &str) -> RelPath {
    RelPath::parse_smb(text).unwrap()
}

impl World {
    async fn new() -> Self {
        Self::over(Arc::new(MemoryBackend::new())).await
    }

    async fn over(disk: Arc<dyn Backend>) -> Self {
        let (trail, below) = (Arc::new(Trail::default()), Arc::clone(&disk));
        let backends =
            move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> { Ok(Arc::clone(&below)) };
        let config = ServerConfig {
            file_audit: Some(trail.clone()),
            ..ServerConfig::default()
        };
        let mut world = Self {
            rig: Rig::over(config, Arc::new(backends)),
            disk,
            trail,
            clients: Vec::new(),
        };
        world.add_accounts();
        for (user, password) in USERS {
            let mut client = world.rig.connect();
            client.negotiate(&[Dialect::Smb311]).await;
            assert_eq!(client.log_on(user, password, 0).await, NtStatus::SUCCESS);
            assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
            world.clients.push(Machine::over(client));
        }
        world
    }

    fn add_accounts(&self) {
        let store = &self.rig.store;
        store.apply(&Record::UserAdd {
            name: "carol".to_owned(),
            nt_hash: *NtHash::of_password("closed").expose(),
            sid: None,
            unix: None,
        });
        for (uid, (name, _)) in (1001..).zip(USERS) {
            let (name, unix) = (name.to_owned(), Some(UnixUser { uid, gid: None }));
            store.apply(&Record::UserMap { name, unix });
        }
        store.apply(&Record::GroupAdd {
            name: "staff".to_owned(),
            comment: String::new(),
            gid: Some(STAFF),
        });
        for member in ["alice", "carol"].map(|name| self.sid(name)) {
            let (group, on) = ("staff".to_owned(), true);
            store.apply(&Record::GroupMember { group, member, on });
        }
    }

    fn sid(&self, name: &str) -> Sid {
        (self.rig.store).with_state(|state| sid_of(state, name).unwrap())
    }

    /// Creates a file on the server, or a folder if the name ends with a backslash.
    fn local(&self, name: &str, (uid, gid): (u32, u32), mode: u32) {
        let how = match name {
            "" => OpenHow::existing(Want::PATH_ONLY),
            _ if name.ends_with('\\') => OpenHow::create_new(FileKind::Directory),
            _ => OpenHow::create_new(FileKind::File),
        };
        let file = self.disk.open(&path(name), &how).unwrap().file;
        file.set_owner(Some(uid), Some(gid), Some(mode)).unwrap();
    }

    /// Creates a file or folder of alice with these entries.
    fn with_acl(&self, name: &str, control: SecurityControl, entries: &[(&str, AccessMask, u8)]) {
        let entry = |(who, rights, flags): &(&str, AccessMask, u8)| {
            Ace::allow(self.sid(who), *rights, AceFlags(*flags))
        };
        let descriptor = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT | control,
            owner: Some(self.sid("alice")),
            group: Some(self.sid("staff")),
            sacl: None,
            dacl: Some(Acl::new(entries.iter().map(entry).collect())),
        };
        let kind = match name.ends_with('\\') {
            true => FileKind::Directory,
            false => FileKind::File,
        };
        let how = OpenHow {
            create: CreateArgs {
                kind,
                security_descriptor: Some(descriptor.to_bytes()),
                ..CreateArgs::default()
            },
            ..OpenHow::create_new(kind)
        };
        self.disk.open(&path(name), &how).unwrap();
    }

    fn edit(&self, who: &str, grants: Option<AccessMask>) -> AclEdit {
        AclEdit {
            account: self.sid(who),
            grants,
            stops_inheriting: false,
            force: false,
        }
    }

    async fn grant(&self, at: &str, who: &str, rights: AccessMask) -> Report {
        let edit = self.edit(who, Some(rights));
        change(&self.rig, at, &edit).await.unwrap().0
    }

    /// The entries of an ACL as `who rights`, with `i` behind an inherited one.
    async fn entries(&self, at: &str) -> Vec<String> {
        let acl = file_acl::show(&self.rig.server, ("plain", at))
            .await
            .unwrap();
        let shown = |entry: &file_acl::AclEntry| {
            let account = entry.account.as_ref().unwrap();
            let who = self.rig.store.with_state(|state| name_of(state, account));
            let rights = smb_server::access::share_acl::ShareRights::of(entry.rights);
            format!(
                "{who} {rights}{}",
                if entry.is_inherited { " i" } else { "" }
            )
        };
        acl.entries.iter().map(shown).collect()
    }

    /// Tells whether a CREATE of the user with this number gets a right.
    async fn may(&mut self, user: usize, name: &str, right: AccessMask) -> bool {
        let mut request = existing(name.trim_end_matches('\\'));
        request.desired_access = right;
        match self.clients[user].create(&request).await {
            Ok(file) => self.clients[user].close(file).await,
            Err(status) => return (assert_eq!(status, NtStatus::ACCESS_DENIED), false).1,
        }
        true
    }

    async fn readers(&mut self, name: &str) -> Vec<&'static str> {
        let mut readers = Vec::new();
        for (number, (user, _)) in USERS.into_iter().enumerate() {
            let may = self.may(number, name, AccessMask::READ_DATA).await;
            readers.extend(may.then_some(user));
        }
        readers
    }

    async fn decision(&self, user: &str, at: &str, action: Action) -> (bool, Rule) {
        let subject = Subject::Account(self.sid(user));
        let checked = file_acl::check(&self.rig.server, ("plain", at), &subject).await;
        let mut all = checked.unwrap().decisions.into_iter();
        let (_, decision) = all.find(|(it, _)| *it == action).unwrap();
        (decision.is_allowed, decision.rule)
    }
}

/// The report, and how many ACLs were changed.
async fn change(rig: &Rig, at: &str, edit: &AclEdit) -> Result<(Report, u64), AclError> {
    let operator = Operator {
        name: "root".to_owned(),
        address: None,
    };
    let progress = Progress::default();
    let report = file_acl::change(&rig.server, ("plain", at), (edit, &operator), &progress).await?;
    Ok((report, progress.changed.into_inner()))
}

#[tokio::test]
async fn a_grant_propagates_as_explorer_does() {
    let world = World::new().await;
    let (auto, inherited) = (SecurityControl::DACL_AUTO_INHERITED, 0x10);
    let protected = auto | SecurityControl::DACL_PROTECTED;
    world.with_acl("top\\", protected, &[("alice", CHANGE, BELOW.0)]);
    world.with_acl(
        "top\\sub\\",
        auto,
        &[("alice", CHANGE, BELOW.0 | inherited)],
    );
    let stale = [
        ("carol", READ, 0),
        ("alice", CHANGE, inherited),
        ("staff", READ, inherited),
    ];
    world.with_acl("top\\sub\\stale", auto, &stale);
    world.with_acl("top\\moved in", auto, &[("carol", READ, inherited)]);
    world.with_acl("top\\own\\", protected, &[("carol", READ, BELOW.0)]);
    world.with_acl("top\\own\\file", auto, &[("carol", READ, inherited)]);

    let report = world.grant("TOP", "bob", CHANGE).await;
    assert!(matches!(&report.notes[..], [(at, Note::Protected)] if at.as_str() == "top/own"));
    assert_eq!(world.entries("top").await, ["alice change", "bob change"]);
    assert_eq!(
        world.entries("top/sub").await,
        ["alice change i", "bob change i"]
    );
    let replaced = ["carol read", "alice change i", "bob change i"];
    assert_eq!(world.entries("top/sub/stale").await, replaced);
    assert_eq!(
        world.entries("top/moved in").await,
        ["carol read i", "bob change i"]
    );
    assert_eq!(world.entries("top/own/file").await, ["carol read i"]);

    let lower = world.edit("bob", Some(READ));
    assert_eq!(change(&world.rig, "top", &lower).await.unwrap().1, 4);
    assert_eq!(change(&world.rig, "top", &lower).await.unwrap().1, 0);
    assert_eq!(
        world.entries("top/sub").await,
        ["alice change i", "bob read i"]
    );

    let mut revoke = world.edit("bob", None);
    let refused = change(&world.rig, "top/sub", &revoke).await;
    assert!(matches!(
        refused,
        Err(AclError::Obstacle(Obstacle::Inherited))
    ));
    revoke.stops_inheriting = true;
    change(&world.rig, "top/sub", &revoke).await.unwrap();
    world.grant("top", "bob", CHANGE).await;
    assert_eq!(world.entries("top/sub").await, ["alice change"]);
    assert_eq!(world.entries("top/sub/stale").await, replaced[..2]);
    assert_eq!(
        world.rig.store.with_state(|state| state.sessions().count()),
        3
    );
}

#[tokio::test]
async fn a_revocation_reaches_entries_that_were_inherited_without_a_mark() {
    let mut world = World::new().await;
    let both = [("alice", CHANGE, BELOW.0), ("bob", CHANGE, BELOW.0)];
    world.with_acl("top\\", SecurityControl::NONE, &both);
    for request in [folder(plain("top\\sub")), plain("top\\sub\\file")] {
        let file = world.clients[0].open(&request).await;
        world.clients[0].close(file).await;
    }
    world.grant("top", "bob", READ).await;
    assert!(!world.may(1, "top\\sub\\file", AccessMask::WRITE_DATA).await);
    world.grant("top/sub/file", "carol", READ).await;
    for who in ["bob", "carol"] {
        let (report, _) = change(&world.rig, "top", &world.edit(who, None))
            .await
            .unwrap();
        let keeps_own = matches!(report.notes[..], [(_, Note::OwnEntry)]);
        assert_eq!(keeps_own, who == "carol");
    }
    assert_eq!(world.readers("top\\sub\\file").await, ["alice", "carol"]);
}

#[tokio::test]
async fn a_grant_opens_a_closed_unix_folder_only_for_the_named_account() {
    let mut world = World::new().await;
    world.local("top\\", (1001, 0), 0o700);
    world.local("top\\sub\\", (1001, 0), 0o755);
    world.local("top\\sub\\file", (1001, 0), 0o644);
    let protected = SecurityControl::DACL_PROTECTED;
    world.with_acl("top\\sub\\with acl", protected, &[("Everyone", READ, 0)]);

    assert_eq!(world.grant("top", "bob", CHANGE).await.failed, 0);
    let file = world.clients[1].open(&plain("top\\sub\\new")).await;
    world.clients[1].close(file).await;
    assert_eq!(world.readers("top\\sub\\file").await, ["alice", "bob"]);
    assert_eq!(world.readers("top\\sub\\new").await, ["alice", "bob"]);
    assert_eq!(world.readers("top\\sub\\with acl").await, ["alice"]);
    assert!(world.may(1, "top\\sub\\file", AccessMask::WRITE_DATA).await);
}

#[tokio::test]
async fn a_file_that_no_acl_describes_is_skipped_unless_forced() {
    let mut world = World::new().await;
    world.local("top\\", (1002, 0), 0o700);
    world.local("top\\file", (1002, STAFF), 0o660);
    let mut edit = world.edit("carol", Some(READ));
    let (report, _) = change(&world.rig, "top", &edit).await.unwrap();
    assert!(matches!(
        report.notes[..],
        [(_, Note::Obstacle(Obstacle::ClosedWay))]
    ));
    let stored = world.disk.security(&path("top\\file")).unwrap().stored;
    assert_eq!((report.failed, stored), (1, StoredDescriptor::None));
    edit.force = true;
    assert_eq!(change(&world.rig, "top", &edit).await.unwrap().0.failed, 0);
    assert_eq!(world.readers("top\\file").await, ["bob", "carol"]);
}

#[tokio::test]
async fn a_file_that_was_closed_on_disk_stays_closed_unless_forced() {
    let mut world = World::new().await;
    world.with_acl(
        "top\\",
        SecurityControl::NONE,
        &[("Everyone", READ, BELOW.0)],
    );
    world.with_acl("top\\file", SecurityControl::NONE, &[("Everyone", READ, 0)]);
    let file = world
        .disk
        .open(&path("top\\file"), &OpenHow::existing(Want::PATH_ONLY));
    (file.unwrap().file.set_owner(Some(1001), None, Some(0o600))).unwrap();
    let report = world.grant("top", "bob", READ).await;
    assert!(matches!(
        report.notes[..],
        [(_, Note::Obstacle(Obstacle::ChangedOnDisk))]
    ));
    assert_eq!(world.readers("top\\file").await, ["alice"]);
    let (_, rule) = world.decision("bob", "top/file", Action::Read).await;
    assert_eq!(rule, Rule::Own(Source::ChangedOnDisk(0o600)));
    let mut edit = world.edit("bob", Some(READ));
    edit.force = true;
    change(&world.rig, "top/file", &edit).await.unwrap();
    assert_eq!(world.readers("top\\file").await, ["alice", "bob", "carol"]);
}

#[tokio::test]
async fn a_file_of_samba_changes_unless_its_unix_permissions_allow_less() {
    let mut world = World::new().await;
    world.with_acl(
        "top\\",
        SecurityControl::NONE,
        &[("Everyone", READ, BELOW.0)],
    );
    for (name, mode) in [("top\\equal", 0o755), ("top\\less", 0o705)] {
        world.with_acl(name, SecurityControl::NONE, &[("Everyone", READ, 0)]);
        let file = world
            .disk
            .open(&path(name), &OpenHow::existing(Want::PATH_ONLY));
        let file = file.unwrap().file;
        let StoredDescriptor::Bytes(stored) = file.security().unwrap().stored else {
            panic!("{name} has no ACL");
        };
        let of_samba = NewPermissions {
            uid: Some(1001),
            gid: Some(STAFF),
            mode: Some(mode),
            basis: UnixBasis::SameForSamba,
            ..NewPermissions::of(&stored)
        };
        file.set_permissions(&of_samba).unwrap();
    }
    let report = world.grant("top", "bob", CHANGE).await;
    let [(at, Note::Obstacle(Obstacle::LimitedBySamba))] = &report.notes[..] else {
        panic!("{report:?}");
    };
    assert_eq!(at.as_str(), "top/less");
    assert_eq!(world.readers("top\\less").await, ["alice", "bob"]);
    let (_, rule) = world.decision("carol", "top/less", Action::Read).await;
    assert_eq!(rule, Rule::Own(Source::PosixAclOfSamba));
}

#[tokio::test]
async fn a_change_passes_the_gate_and_no_rule_of_the_share() {
    let mut world = World::new().await;
    world.with_acl("file", SecurityControl::NONE, &[("alice", CHANGE, 0)]);
    world.clients[0].open(&kept("file", 1)).await;
    (world.rig).set_option("plain", ShareOption::Audit([Audited::Permissions].into()));
    let alice = world.sid("alice");
    world
        .rig
        .set_share("plain", |it| it.valid_users = vec![alice]);
    let (edit, client) = (world.edit("bob", Some(READ)), &mut world.clients[0]);
    let acknowledge = async {
        loop {
            let notice = client.next_break().await;
            client.acknowledge(&notice).await;
            if !notice.new_state.contains(LeaseState::HANDLE) {
                break;
            }
        }
    };
    let (changed, ()) = tokio::join!(change(&world.rig, "file", &edit), acknowledge);
    assert_eq!(changed.unwrap().1, 1);
    assert_eq!(
        *world.trail.0.lock(),
        ["root (holdfast acl): permissions file"]
    );
}

#[tokio::test]
async fn links_are_not_followed() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    for name in ["top", "other"] {
        std::fs::create_dir(root.join(name)).unwrap();
    }
    std::fs::write(root.join("other/file"), "text").unwrap();
    std::os::unix::fs::symlink("../other", root.join("top/folder")).unwrap();
    std::os::unix::fs::symlink("../other/file", root.join("top/file")).unwrap();
    let world = World::over(Arc::new(PosixBackend::open_root(root).unwrap())).await;
    let edit = world.edit("bob", Some(CHANGE));
    assert_eq!(change(&world.rig, "top", &edit).await.unwrap().1, 1);
    for through in ["top/folder", "top/folder/file", "top/file"] {
        let refused = change(&world.rig, through, &edit).await;
        assert!(matches!(refused, Err(AclError::Link(_))), "{refused:?}");
    }
    let refused = change(&world.rig, "top/../other", &edit).await;
    assert!(matches!(refused, Err(AclError::InvalidPath)), "{refused:?}");
    for name in ["other", "other\\file"] {
        assert_eq!(
            world.disk.security(&path(name)).unwrap().stored,
            StoredDescriptor::None
        );
    }
}

#[tokio::test]
async fn a_check_names_the_rule_that_decides() {
    let world = World::new().await;
    world.local("", (0, 0), 0o755);
    world.local("closed\\", (1001, STAFF), 0o750);
    world.local("closed\\file", (1001, STAFF), 0o644);
    world.local("tmp\\", (0, 0), 0o1777);
    world.local("tmp\\file", (1001, STAFF), 0o666);
    world.local("a.exe", (0, 0), 0o644);
    world.with_acl(
        "acl",
        SecurityControl::NONE,
        &[("alice", CHANGE, 0), ("staff", READ, 0)],
    );
    (world.rig).set_option("plain", ShareOption::VetoFiles(vec!["*.exe".to_owned()]));
    let second = Source::Entry(2, Ace::allow(world.sid("staff"), READ, AceFlags::NONE));
    let mode = |mode, class| Source::Mode(mode, class);
    #[rustfmt::skip]
    let cases = [
        ("bob", r"CLOSED\File", Action::Read, false, Rule::Way(path("closed"), mode(0o750, UnixClass::Others))),
        ("carol", "closed/file", Action::Read, true, Rule::Own(mode(0o644, UnixClass::Group))),
        ("carol", "closed/file", Action::Delete, false, Rule::Folder(path("closed"), mode(0o750, UnixClass::Group))),
        ("alice", "closed", Action::Write, true, Rule::Own(mode(0o750, UnixClass::Owner))),
        ("bob", "tmp/file", Action::Delete, false, Rule::Sticky(path("tmp"))),
        ("alice", "tmp/file", Action::Delete, true, Rule::Sticky(path("tmp"))),
        ("carol", "acl", Action::Read, true, Rule::Own(second)),
        ("carol", "acl", Action::Write, false, Rule::Own(Source::NoEntry)),
        ("bob", "a.exe", Action::Read, false, Rule::Veto),
        ("alice", "", Action::Delete, false, Rule::Root),
    ];
    for (user, at, action, is_allowed, rule) in cases {
        let found = world.decision(user, at, action).await;
        assert_eq!(found, (is_allowed, rule), "{user} {action:?} {at}");
    }
    let staff = world.sid("staff");
    world.rig.set_share("plain", |it| {
        (it.read_only, it.valid_users) = (true, vec![staff])
    });
    assert_eq!(
        world.decision("alice", "acl", Action::Write).await.1,
        Rule::ReadOnlyShare
    );
    assert_eq!(
        world.decision("bob", "acl", Action::Read).await.1,
        Rule::ValidUsers
    );
}

fn pick<T: Copy>(random: &mut TestRng, all: &[T]) -> T {
    all[random.next_u32() as usize % all.len()]
}

/// A tree of Unix permissions and Windows ACLs. Returns its paths.
fn random_tree(world: &World, random: &mut TestRng, is_plain: bool) -> Vec<String> {
    let mut names = Vec::new();
    for name in [
        "a\\",
        "a\\f",
        "a\\b\\",
        "a\\b\\f",
        "a\\b\\g",
        "a\\b\\c\\",
        "a\\b\\c\\f",
    ] {
        let is_folder = name.ends_with('\\');
        if pick(random, &[true, false, false]) {
            let flags = pick(random, &[0, 0x10]) | if is_folder { BELOW.0 } else { 0 };
            let mut entry = || {
                let who = pick(random, &["Everyone", "staff", "alice", "bob", "carol"]);
                (who, pick(random, &[READ, CHANGE]), flags)
            };
            let entries = [entry(), entry()];
            let control = pick(random, &[0, 0x400, 0x1400]);
            world.with_acl(name, SecurityControl(control), &entries);
        } else {
            let owner = (
                pick(random, &[0, 1001, 1002, 1003]),
                pick(random, &[0, STAFF]),
            );
            let modes: &[u32] = match is_folder {
                true => &[
                    0o755, 0o755, 0o700, 0o750, 0o770, 0o705, 0o711, 0o744, 0o1777,
                ],
                false => &[0o644, 0o644, 0o600, 0o660, 0o666, 0o604],
            };
            let bits = if is_plain { 0o777 } else { 0o7777 };
            world.local(name, owner, pick(random, modes) & bits);
        }
        if !is_plain && random.next_u32().is_multiple_of(8) {
            let file = world
                .disk
                .open(&path(name), &OpenHow::existing(Want::PATH_ONLY));
            (file.unwrap().file.set_owner(Some(1003), None, Some(0o700))).unwrap();
        }
        names.push(name.to_owned());
    }
    names
}

/// Each user's rights to each path, by real opens. `acl check` must agree with them.
async fn all_rights(world: &mut World, names: &[String]) -> Vec<(usize, String, Action, bool)> {
    let mut all = Vec::new();
    for (number, (user, _)) in USERS.into_iter().enumerate() {
        for name in names {
            let mut rights = vec![(Action::Read, AccessMask::READ_DATA)];
            rights
                .extend((!name.ends_with('\\')).then_some((Action::Write, AccessMask::WRITE_DATA)));
            rights.push((Action::Delete, AccessMask::DELETE));
            for (action, right) in rights {
                let may = world.may(number, name, right).await;
                let (is_allowed, rule) = world.decision(user, name, action).await;
                assert_eq!(is_allowed, may, "{user} {action:?} {name}: {rule:?}");
                assert!(
                    !matches!(rule, Rule::Other(_)),
                    "{user} {action:?} {name}: {rule:?}"
                );
                all.push((number, name.clone(), action, may));
            }
        }
    }
    all
}

#[tokio::test]
async fn no_change_gives_other_accounts_access_and_each_check_agrees_with_an_open() {
    for seed in (0..20u8).chain([123]) {
        println!("seed {seed}");
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let mut world = World::new().await;
        world.local("", (0, STAFF), pick(&mut random, &[0o755, 0o750]));
        // Forcing ends a sticky bit and a change on disk, so such trees have neither.
        let is_forced = seed % 2 == 0;
        let names = random_tree(&world, &mut random, is_forced);
        let mut before = all_rights(&mut world, &names).await;
        for _ in 0..2 {
            let (named, at) = (
                pick(&mut random, &[0, 1, 2]),
                pick(&mut random, &["", "a", "a/b"]),
            );
            let mut edit = world.edit(USERS[named].0, pick(&mut random, &[Some(CHANGE), None]));
            edit.stops_inheriting = pick(&mut random, &[true, false]);
            edit.force = is_forced;
            let report = match change(&world.rig, at, &edit).await {
                Err(AclError::Obstacle(_)) => continue,
                result => result.unwrap().0,
            };
            let after = all_rights(&mut world, &names).await;
            let holds = at.is_empty() && edit.grants.is_some() && report.notes.is_empty();
            for ((user, name, action, had), (.., has)) in before.iter().zip(&after) {
                let may_gain = *user == named && edit.grants.is_some();
                let about = format!("{edit:?} at {at:?}: user {user} {action:?} {name}");
                assert!(*had || !*has || may_gain, "gained by {about}");
                assert!(*has || !holds || *user != named, "not given by {about}");
            }
            before = after;
        }
    }
}
