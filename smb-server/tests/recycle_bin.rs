//! The recycle bin loses nothing and exposes nothing. Also the deletion of vetoed files.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use lab::Namespaces;
use persistence_model::{Share, ShareOption};
use smb_backend::{Backend, BackendError, Fault, FaultyBackend, Op, PosixBackend};
use smb_proto::{
    info::{FileLinkInformation, FileRenameInformation, RenameFlags},
    message::{create::CreateRequest, set_info::SetInfoRequest},
};
use smb_server::ServerConfig;
use smb_types::{AccessMask, CreateOptions, FileId, NtStatus};

use crate::{
    accounts_on_disk::{connect, force_identity, recreate},
    rig::{
        Rig,
        machine::{Machine, body, close, existing, folder, plain},
        open_to_all,
        requests::{Outcome, on_disk},
    },
};

/// The flags of FileDispositionInformationEx.
const DELETE: u32 = 1;
const POSIX_DELETE: u32 = 3;

/// A share with a recycle bin, and with these files in directories that everyone may change.
fn share(root: &Path, files: &[&str]) -> Rig {
    fill(root, files);
    with_bin(on_disk(root))
}

fn fill(root: &Path, files: &[&str]) {
    for file in files.iter().map(|file| root.join(file)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "text").unwrap();
        for path in file.ancestors().take_while(|path| *path != root) {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).unwrap();
        }
    }
}

fn with_bin(rig: Rig) -> Rig {
    rig.set_option("plain", ShareOption::Recycle);
    rig.set_option("plain", ShareOption::RecycleDays(30));
    rig
}

fn asking(name: &str, desired_access: AccessMask) -> CreateRequest {
    CreateRequest {
        desired_access,
        ..existing(name)
    }
}

fn deleting_on_close(name: &str) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..asking(name, AccessMask::DELETE)
    }
}

/// Deletes files as alice.
async fn delete(rig: &Rig, names: &[&str]) {
    let mut client = Machine::new(rig, 1, "plain").await;
    for name in names {
        let file_id = client.open(&deleting_on_close(name)).await;
        client.close(file_id).await;
    }
}

/// Opens a file, sets one information class, and closes the file.
async fn change(client: &mut Machine, name: &str, class: u8, info: Vec<u8>) -> Outcome<()> {
    let file_id = client.open(&asking(name, AccessMask::DELETE)).await;
    let result = client
        .set(&SetInfoRequest::file(class, file_id, info))
        .await;
    client.close(file_id).await;
    result
}

async fn mark(client: &mut Machine, name: &str, flags: u32) -> Outcome<()> {
    change(client, name, 64, flags.to_le_bytes().to_vec()).await
}

async fn rename(client: &mut Machine, from: &str, to: &str, flags: RenameFlags) -> Outcome<()> {
    let info = FileRenameInformation {
        flags: flags | RenameFlags::REPLACE_IF_EXISTS,
        file_name: to.to_owned(),
    };
    change(client, from, 65, body(|out| info.encode_ex(out))).await
}

async fn read_open(client: &mut Machine, name: &str) -> Outcome<FileId> {
    client.create(&asking(name, AccessMask::READ_DATA)).await
}

/// All files below a directory.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let (mut found, mut stack) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(path) = stack.pop() {
        if let Ok(entries) = path.read_dir() {
            stack.extend(entries.map(|entry| entry.unwrap().path()));
        } else if path.exists() {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The paths of the files in a `.recycle`, without their day.
fn kept(bin: &Path) -> Vec<String> {
    let without_day = |file: &PathBuf| {
        let names = file.strip_prefix(bin).unwrap().iter();
        let path: PathBuf = names
            .filter(|name| !name.to_str().unwrap().starts_with("20"))
            .collect();
        path.display().to_string()
    };
    let mut found: Vec<_> = files_in(bin).iter().map(without_day).collect();
    found.sort();
    found
}

/// The name by which clients know the only file in the bin.
fn only_kept(root: &Path) -> String {
    let [file] = &files_in(&root.join(".recycle"))[..] else {
        panic!("{:?}", kept(&root.join(".recycle")))
    };
    let path = file.strip_prefix(root).unwrap();
    path.to_str().unwrap().replace('/', "\\")
}

/// Makes today a day long ago, in a private bin.
fn age(bin: &Path) {
    let today = bin.read_dir().unwrap().next().unwrap().unwrap().path();
    std::fs::rename(today, bin.join("2001-01-01")).unwrap();
}

#[tokio::test]
async fn expiry_removes_links_and_not_their_targets() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path| directory.path().join(path);
    let rig = share(directory.path(), &["bob/d/f", ".recycle/2001-01-02/old"]);
    for (target, link) in [
        ("../bob", ".recycle/2001-01-01"),
        ("../../bob/d", ".recycle/2001-01-02/folder"),
        ("../../bob/d/f", ".recycle/2001-01-02/file"),
        ("nowhere", ".recycle/2001-01-02/broken"),
    ] {
        symlink(target, at(link)).unwrap();
    }
    smb_server::recycle::expire(&rig.server).await;
    assert!(at("bob/d/f").exists());
    assert_eq!(at(".recycle").read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_bin_that_is_a_link_keeps_files_and_never_expires() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &["photos/2001-01-01/old", "a", "b"]);
    symlink("photos", directory.path().join(".recycle")).unwrap();
    delete(&rig, &["a", "b"]).await;
    smb_server::recycle::expire(&rig.server).await;
    assert_eq!(
        kept(&directory.path().join("photos")),
        ["alice/a", "alice/b", "old"]
    );
}

#[tokio::test]
async fn a_file_below_a_linked_folder_is_kept_under_its_real_path() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path| directory.path().join(path);
    let rig = share(directory.path(), &["a/b/one", "a/b/two", "a/b/stays"]);
    rig.set_option("plain", ShareOption::FollowFolderLinks);
    symlink("a/b", at("folder")).unwrap();
    symlink("a/b/stays", at("link")).unwrap();
    delete(&rig, &[r"folder\one", r"folder\two", "link"]).await;
    assert_eq!(kept(&at(".recycle")), ["alice/a/b/one", "alice/a/b/two"]);
    assert!(at("a/b/stays").exists() && !at("link").is_symlink());
}

/// A default POSIX ACL that gives everybody everything, as the kernel stores it.
fn open_default_acl() -> Vec<u8> {
    let entry =
        |(tag, id): (u16, u32)| [&tag.to_le_bytes()[..], &[7, 0], &id.to_le_bytes()].concat();
    let entries = [
        (1, u32::MAX),
        (2, 4242),
        (4, u32::MAX),
        (16, u32::MAX),
        (32, u32::MAX),
    ];
    [vec![2, 0, 0, 0], entries.map(entry).concat()].concat()
}

#[tokio::test]
async fn only_its_deleter_reaches_a_file_in_the_bin_through_any_share() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let rig = share(root, &["team/plan"]);
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(root, "system.posix_acl_default", &open_default_acl(), flags).unwrap();
    delete(&rig, &[r"team\plan"]).await;
    let name = only_kept(root);
    let mut bob = connect(&rig, "bob", "hidden").await;
    for share in ["plain", "data"] {
        bob.client.tree(share).await;
        assert_eq!(
            read_open(&mut bob, &name).await,
            Err(NtStatus::ACCESS_DENIED)
        );
    }
    let all = bob.create(&asking(".recycle", AccessMask::DELETE)).await;
    assert_eq!(all, Err(NtStatus::ACCESS_DENIED));
    let on_disk = root.join(".recycle/alice").metadata().unwrap();
    let server = rustix::process::geteuid().as_raw();
    assert_eq!((on_disk.uid(), on_disk.mode() & 0o777), (server, 0o700));

    let mut alice = Machine::new(&rig, 1, "plain").await;
    let own = asking(r".recycle\alice", AccessMask::WRITE_DAC);
    assert_eq!(alice.create(&own).await, Err(NtStatus::ACCESS_DENIED));
    let added = alice.create(&plain(&format!("{name}2"))).await;
    assert_eq!(added, Err(NtStatus::ACCESS_DENIED));
    rename(&mut alice, &name, "back", RenameFlags::NONE)
        .await
        .unwrap();
    assert_eq!(std::fs::read(root.join("back")).unwrap(), b"text");
}

#[tokio::test]
async fn a_bin_belongs_to_an_account_also_with_force_identity() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let rig = share(root, &["one", "two"]);
    force_identity(&rig);
    delete(&rig, &["one"]).await;
    let name = only_kept(root);
    read_open(&mut Machine::new(&rig, 1, "plain").await, &name)
        .await
        .unwrap();
    recreate(&rig, "alice");
    let mut successor = connect(&rig, "alice", "local").await;
    assert_eq!(
        read_open(&mut successor, &name).await,
        Err(NtStatus::ACCESS_DENIED)
    );
    mark(&mut successor, "two", DELETE).await.unwrap();
    assert_eq!(kept(&root.join(".recycle")), ["alice (2)/two", "alice/one"]);
}

#[tokio::test]
async fn a_prepared_directory_is_not_taken_for_a_private_bin() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &[".recycle/alice/bait", "a"]);
    delete(&rig, &["a"]).await;
    assert_eq!(
        kept(&directory.path().join(".recycle")),
        ["alice (2)/a", "alice/bait"]
    );
}

/// Lets a local program change alice's bin between two deletions, and returns what is kept.
async fn kept_after(change: impl FnOnce(&Path)) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &["a", "b", "c"]);
    let bins = directory.path().join(".recycle");
    delete(&rig, &["a"]).await;
    let mut bob = connect(&rig, "bob", "hidden").await;
    mark(&mut bob, "c", DELETE).await.unwrap();
    change(&bins);
    delete(&rig, &["b"]).await;
    let mut found = kept(&bins);
    found.retain(|path| !path.ends_with("/c"));
    found
}

#[tokio::test]
async fn a_restored_bin_takes_files_only_if_it_is_private_and_the_deleters() {
    for (script, expected) in [
        (
            "cp -a alice x; rm -r alice; mv x alice",
            ["alice/a", "alice/b"],
        ),
        // As from a cluster in which the name is another account's.
        ("mv alice x; mv bob alice", ["alice (2)/b", "x/a"]),
        ("chmod 777 alice", ["alice (2)/b", "alice/a"]),
    ] {
        let kept = kept_after(|bins| run(script, bins)).await;
        assert_eq!(kept, expected, "{script}");
    }
    let damage = |bins: &Path| replace_attribute(&bins.join("alice"), "NTACL", "damaged");
    assert_eq!(kept_after(damage).await, ["alice (2)/b", "alice/a"]);
}

/// In the namespace that the server uses.
fn replace_attribute(path: &Path, name: &str, value: &str) {
    let flags = rustix::fs::XattrFlags::REPLACE;
    let set =
        |space| rustix::fs::setxattr(path, format!("{space}.{name}"), value.as_bytes(), flags);
    set("security").or_else(|_| set("user")).unwrap();
}

#[tokio::test]
async fn a_bin_of_another_owner_takes_no_files() {
    lab::require!(lab::Need::Root);
    let kept = kept_after(|bins| run("chown -R 4321 alice", bins)).await;
    assert_eq!(kept, ["alice (2)/b", "alice/a"]);
}

#[tokio::test]
async fn a_file_with_any_label_is_kept_in_the_bin_of_its_share() {
    for (label, bin) in [
        // Stale, or from another cluster: the account is unknown, and the directory is gone.
        (
            "S-1-5-21-1-2-3-4\ncarl\nS-1-5-21-1-2-3-4\n\ngone/f",
            "carl/gone/f",
        ),
        ("damaged", "SYSTEM/"),
        // A local user wants a bin in a directory of his choice.
        ("S-1-5-18\nSYSTEM\nS-1-5-18\nd\nd/f", "SYSTEM/"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let rig = share(directory.path(), &["d/f"]);
        let mut bob = connect(&rig, "bob", "hidden").await;
        let reading = read_open(&mut bob, r"d\f").await.unwrap();
        let mut alice = Machine::new(&rig, 1, "plain").await;
        mark(&mut alice, r"d\f", POSIX_DELETE).await.unwrap();
        let aside = &files_in(&directory.path().join(smb_backend::name::SET_ASIDE))[0];
        replace_attribute(aside, "holdfast.deletion", label);
        bob.close(reading).await;
        let kept = kept(&directory.path().join(".recycle"));
        assert!(kept.len() == 1 && kept[0].starts_with(bin), "{kept:?}");
        assert_eq!(directory.path().join("d").read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_file_that_another_user_closes_last_goes_to_its_deleter() {
    for flags in [DELETE, POSIX_DELETE] {
        let directory = tempfile::tempdir().unwrap();
        let rig = share(directory.path(), &["d/f"]);
        let mut bob = connect(&rig, "bob", "hidden").await;
        let reading = read_open(&mut bob, r"d\f").await.unwrap();
        let mut alice = Machine::new(&rig, 1, "plain").await;
        mark(&mut alice, r"d\f", flags).await.unwrap();
        if flags == POSIX_DELETE {
            std::fs::remove_dir(directory.path().join("d")).unwrap();
        }
        bob.close(reading).await;
        assert_eq!(kept(&directory.path().join(".recycle")), ["alice/d/f"]);
    }
}

#[tokio::test]
async fn a_replaced_file_is_kept_once() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let rig = share(root, &["closed", "open", "linked", "new1", "new2", "new3"]);
    let mut bob = connect(&rig, "bob", "hidden").await;
    let reading = read_open(&mut bob, "open").await.unwrap();
    let mut alice = Machine::new(&rig, 1, "plain").await;
    rename(&mut alice, "new1", "closed", RenameFlags::NONE)
        .await
        .unwrap();
    rename(&mut alice, "new2", "open", RenameFlags::POSIX_SEMANTICS)
        .await
        .unwrap();
    let link = FileLinkInformation {
        replace_if_exists: true,
        file_name: "linked".to_owned(),
    };
    change(&mut alice, "new3", 11, body(|out| link.encode(out)))
        .await
        .unwrap();
    bob.close(reading).await;
    assert_eq!(
        kept(&root.join(".recycle")),
        ["alice/closed", "alice/linked", "alice/open"]
    );
}

#[tokio::test]
async fn one_name_is_deleted_many_times_a_day() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &[]);
    let name = "n".repeat(255);
    for _ in 0..25 {
        fill(directory.path(), &[&name]);
        delete(&rig, &[&name]).await;
    }
    assert_eq!(kept(&directory.path().join(".recycle")).len(), 25);
}

#[tokio::test]
async fn a_delete_is_refused_while_the_bin_cannot_be_created() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &[".recycle", "a", "b"]);
    let mut alice = Machine::new(&rig, 1, "plain").await;
    let refused = Err(NtStatus::CANNOT_DELETE);
    assert_eq!(
        alice.create(&deleting_on_close("a")).await.map(drop),
        refused
    );
    assert_eq!(mark(&mut alice, "a", DELETE).await, refused);
    assert_eq!(
        rename(&mut alice, "b", "a", RenameFlags::NONE).await,
        refused
    );
    assert!(directory.path().join("a").exists() && directory.path().join("b").exists());
}

fn faulty(root: &Path, files: &[&str]) -> (Rig, Arc<FaultyBackend>) {
    fill(root, files);
    let posix = open_to_all(PosixBackend::open_root(root).unwrap());
    let faulty = Arc::new(FaultyBackend::new(Arc::new(posix)));
    let backend: Arc<dyn Backend> = faulty.clone();
    let backends = move |_: &Share| Ok::<_, BackendError>(Arc::clone(&backend));
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    (with_bin(rig), faulty)
}

fn denied(op: Op) -> Fault {
    Fault::error(op, |path| BackendError::AccessDenied {
        path: path.to_owned(),
    })
}

#[tokio::test]
async fn a_failed_move_keeps_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let (rig, backend) = faulty(directory.path(), &["a"]);
    let mut alice = Machine::new(&rig, 1, "plain").await;
    for fault in [denied(Op::Rename), Fault::no_space(Op::Rename)] {
        let file_id = alice.open(&deleting_on_close("a")).await;
        backend.inject(fault.times(u32::MAX));
        let (header, _) = alice.ask(smb_proto::Command::Close, close(file_id)).await;
        assert_eq!(header.status(), NtStatus::CANNOT_DELETE);
        assert!(directory.path().join("a").exists());
        backend.heal();
    }
}

#[tokio::test]
async fn a_full_disk_refuses_the_request_for_a_deletion() {
    if lab::isolated(Namespaces::Mounts, "").is_none() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let mount = format!("mount -t tmpfs -o nr_inodes=200 none {}", root.display());
    run(&mount, root);
    let rig = share(root, &["first", "d/a", "d/b"]);
    delete(&rig, &["first"]).await;
    run(
        "n=0; while touch fill$n 2>/dev/null; do n=$((n+1)); done",
        root,
    );
    let mut alice = Machine::new(&rig, 2, "plain").await;
    let full = Err(NtStatus::DISK_FULL);
    let on_close = alice.create(&deleting_on_close(r"d\a")).await;
    assert_eq!(on_close.map(drop), full);
    for flags in [DELETE, POSIX_DELETE] {
        assert_eq!(mark(&mut alice, r"d\a", flags).await, full);
    }
    let replaced = rename(&mut alice, r"d\b", r"d\a", RenameFlags::NONE).await;
    assert_eq!(replaced, full);
    assert!(root.join("d/a").exists() && root.join("d/b").exists());

    // A deletion in the bin frees space.
    let in_bin = files_in(&root.join(".recycle")).remove(0);
    let in_bin = in_bin.strip_prefix(root).unwrap().to_str().unwrap();
    let in_bin = in_bin.replace('/', "\\");
    mark(&mut alice, &in_bin, DELETE).await.unwrap();
    assert_eq!(kept(&root.join(".recycle")), [""; 0]);
    run(&format!("umount --lazy {}", root.display()), root);
}

#[tokio::test]
async fn a_failed_replacement_leaves_nothing_in_the_bin() {
    let directory = tempfile::tempdir().unwrap();
    let (rig, backend) = faulty(directory.path(), &["a", "b"]);
    let mut alice = Machine::new(&rig, 1, "plain").await;
    backend.inject(denied(Op::Rename));
    let renamed = rename(&mut alice, "b", "a", RenameFlags::NONE).await;
    assert_eq!(renamed, Err(NtStatus::ACCESS_DENIED));
    assert_eq!(directory.path().join("a").metadata().unwrap().nlink(), 1);
    assert_eq!(kept(&directory.path().join(".recycle")), [""; 0]);
}

#[tokio::test]
async fn old_and_new_bins_of_a_home_folder_expire() {
    let directory = tempfile::tempdir().unwrap();
    let bin = directory.path().join("alice/.recycle");
    let rig = share(
        directory.path(),
        &["alice/.recycle/2001-01-02/old", "alice/a"],
    );
    rig.set_option("plain", ShareOption::HomeFolders);
    delete(&rig, &["a"]).await;
    let mut alice = Machine::new(&rig, 1, "plain").await;
    let old = read_open(&mut alice, r".recycle\2001-01-02\old").await;
    alice.close(old.unwrap()).await;
    smb_server::recycle::expire(&rig.server).await;
    assert_eq!(kept(&bin), ["alice/a"]);
    age(&bin.join("alice"));
    smb_server::recycle::expire(&rig.server).await;
    assert_eq!(kept(&bin), [""; 0]);
}

fn run(line: &str, directory: &Path) {
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", line]).current_dir(directory).status();
    assert!(status.unwrap().success(), "{line}");
}

#[tokio::test]
async fn each_mount_has_a_bin_that_expires() {
    if lab::isolated(Namespaces::Mounts, "").is_none() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let mounts =
        "mkdir -p a/other a/bound; mount -t tmpfs none a/other; mount --bind a/bound a/bound";
    run(mounts, root);
    let rig = share(root, &["a/other/d/f", "a/bound/d/f"]);
    delete(&rig, &[r"a\other\d\f", r"a\bound\d\f"]).await;
    let bins = ["a/other/.recycle", "a/bound/.recycle"].map(|bin| root.join(bin));
    for bin in &bins {
        assert_eq!(kept(bin), ["alice/d/f"]);
        age(&bin.join("alice"));
    }
    assert!(!root.join("a/.recycle").exists());
    smb_server::recycle::expire(&rig.server).await;
    assert!(bins.iter().all(|bin| kept(bin).is_empty()));
    run("umount --lazy a/other a/bound", root);
}

#[tokio::test]
async fn vetoed_folder_settings_go_with_their_folder_and_other_vetoed_files_keep_it() {
    let files = [
        "marked/.DS_Store",
        "marked/._gone",
        "on-close/.DS_Store",
        "valuable/.DS_Store",
        "valuable/server.key",
        "nested/.DS_Store/data",
        "visible/Thumbs.db",
    ];
    for has_bin in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fill(root, &files);
        let rig = if has_bin {
            share(root, &[])
        } else {
            on_disk(root)
        };
        let patterns = [".DS_Store", "._*", "*.key"].map(str::to_owned);
        rig.set_option("plain", ShareOption::VetoFiles(patterns.into()));
        let mut alice = Machine::new(&rig, 1, "plain").await;
        let listed = alice.open(&folder(existing("marked"))).await;
        assert_eq!(alice.list(listed).await, []);
        alice.close(listed).await;
        mark(&mut alice, "marked", DELETE).await.unwrap();
        let staying = ["valuable", "nested", "visible"];
        for name in staying {
            let marked = mark(&mut alice, name, DELETE).await;
            assert_eq!(marked, Err(NtStatus::DIRECTORY_NOT_EMPTY), "{name}");
        }
        delete(&rig, &staying).await;
        delete(&rig, &["on-close"]).await;
        assert!(!root.join("marked").exists() && !root.join("on-close").exists());
        assert!(files[3..].iter().all(|file| root.join(file).exists()));
        let in_bin = kept(&root.join(".recycle"));
        assert_eq!(in_bin.len(), if has_bin { 3 } else { 0 }, "{in_bin:?}");
    }
}

#[tokio::test]
async fn the_bands_of_a_time_machine_backup_are_not_kept() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &["Mac.sparsebundle/bands/0", "notes"]);
    rig.set_option("plain", ShareOption::TimeMachine);
    delete(&rig, &["Mac.sparsebundle\\bands\\0", "notes"]).await;
    assert_eq!(kept(&directory.path().join(".recycle")), ["alice/notes"]);
}

#[tokio::test]
async fn a_directory_that_the_configuration_names_is_neither_renamed_nor_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut client = Machine::new(&rig, 1, "plain").await;
    let named = ["above", "above\\root", "links"];
    for name in named.iter().chain(&["other"]) {
        let file_id = client.open(&folder(plain(name))).await;
        client.close(file_id).await;
    }
    rig.set_share("data", |share| share.path = "plain/above/root".into());
    let links = [("links\\far".to_owned(), vec!["fs\\data".to_owned()])];
    rig.set_option("plain", ShareOption::DfsRoot);
    rig.set_option("plain", ShareOption::DfsLinks(links.into()));
    let denied = Err(NtStatus::ACCESS_DENIED);
    for name in named {
        let renamed = rename(&mut client, name, "new", RenameFlags::NONE).await;
        assert_eq!(renamed, denied, "{name}");
    }
    for name in &named[1..] {
        assert_eq!(mark(&mut client, name, DELETE).await, denied, "{name}");
        let opened = client.create(&deleting_on_close(name)).await;
        assert_eq!(opened.map(drop), denied, "{name}");
    }
    (rename(&mut client, "other", "new", RenameFlags::NONE).await).unwrap();
}
