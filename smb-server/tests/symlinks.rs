//! Symbolic links on the server's disk: POSIX opens see them as links, and for other opens the rules
//! judge the file behind them.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use persistence_model::ShareOption;
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, UnknownContext, dh2q},
    fsctl::{
        code,
        reparse_point::{ReparseBuffer, ReparseData, TAG_MOUNT_POINT, TAG_SYMLINK},
    },
    info::{FileRenameInformation, RenameFlags},
    message::{
        change_notify::{ChangeNotifyRequest, CompletionFilter},
        create::CreateRequest,
        negotiate::NegotiateContext,
        query_info::{InfoType, QueryInfoRequest},
        set_info::SetInfoRequest,
    },
    posix,
    security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor, SecurityInformation},
};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, Dialect, FileAttributes, FileId, Guid, NtStatus,
    Sid,
};
use tempfile::TempDir;

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, folder, kept, plain},
    requests::{Outcome, on_disk, on_disk_without_kernel_handles},
};

const RENAME: u8 = 10;
const LINK: u8 = 11;

/// A continuously available share with the files that a script makes, open to all.
struct Share {
    directory: TempDir,
    rig: Rig,
}

impl Share {
    fn new(script: &str, options: impl IntoIterator<Item = ShareOption>) -> Self {
        Self::on(on_disk, script, options)
    }

    fn on(
        rig: fn(&Path) -> Rig,
        script: &str,
        options: impl IntoIterator<Item = ShareOption>,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rig = rig(directory.path());
        for option in options.into_iter().chain([ShareOption::Posix]) {
            rig.set_option("data", option);
        }
        let share = Self { directory, rig };
        share.sh(&format!("umask 0; {script}"));
        share
    }

    fn sh(&self, script: &str) {
        let mut shell = std::process::Command::new("sh");
        let status = shell.args(["-ec", script]).current_dir(&self.directory);
        assert!(status.status().unwrap().success(), "{script}");
    }

    async fn windows(&self) -> Machine {
        Machine::new(&self.rig, 1, "data").await
    }

    async fn linux(&self) -> Machine {
        let mut client = self.rig.connect();
        client.more_contexts = vec![NegotiateContext::Posix(posix::TAG.to_vec())];
        client.negotiate(&[Dialect::Smb311]).await;
        client.log_on("alice", "secret", 0).await;
        client.tree("data").await;
        Machine::over(client)
    }

    /// Ends the connection of a client, and waits until the server has seen that.
    async fn lose(&self, machine: Machine) -> Machine {
        let (mut old, mut client) = (machine.client, self.rig.connect());
        old.hang_up();
        (client.client_guid, client.more_contexts) = (old.client_guid, old.more_contexts.clone());
        client.negotiate(&[Dialect::Smb311]).await;
        client.log_on("alice", "secret", old.session_id).await;
        client.tree("data").await;
        Machine::over(client)
    }
}

fn with_mode(mode: u32, mut request: CreateRequest) -> CreateRequest {
    request
        .contexts
        .push(CreateContextRequest::Unknown(UnknownContext {
            name: posix::TAG.to_vec(),
            data: mode.to_le_bytes().to_vec(),
        }));
    request
}

fn of_posix(request: CreateRequest) -> CreateRequest {
    with_mode(0o644, request)
}

fn for_access(name: &str, desired_access: AccessMask) -> CreateRequest {
    CreateRequest {
        desired_access,
        ..existing(name)
    }
}

/// As Linux opens a name that it knows to be a link.
fn itself(name: &str) -> CreateRequest {
    of_posix(CreateRequest {
        create_options: CreateOptions::OPEN_REPARSE_POINT,
        ..for_access(name, AccessMask::DELETE | AccessMask::READ_ATTRIBUTES)
    })
}

async fn delete(machine: &mut Machine, request: &CreateRequest) -> Outcome<()> {
    let file_id = machine.create(request).await?;
    let marked = machine
        .set(&SetInfoRequest::file(13, file_id, vec![1]))
        .await;
    machine.close(file_id).await;
    marked
}

async fn give_name(
    machine: &mut Machine,
    class: u8,
    from: &CreateRequest,
    to: &str,
) -> Outcome<()> {
    let file_id = machine.open(from).await;
    let info = FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS,
        file_name: to.to_owned(),
    };
    let request = SetInfoRequest::file(class, file_id, body(|out| info.encode(out)));
    let done = machine.set(&request).await;
    machine.close(file_id).await;
    done
}

/// The names in a directory with their reparse tags, sorted.
async fn list(machine: &mut Machine, request: CreateRequest) -> Vec<(String, u32)> {
    let file_id = machine.open(&folder(request)).await;
    let entries = machine.list(file_id).await.into_iter();
    let mut names: Vec<_> = entries.map(|it| (it.file_name, it.reparse_tag)).collect();
    machine.close(file_id).await;
    names.sort();
    names
}

async fn names(machine: &mut Machine, directory: &str) -> Vec<String> {
    let entries = list(machine, existing(directory)).await;
    entries.into_iter().map(|(name, _)| name).collect()
}

#[tokio::test]
async fn a_posix_client_removes_a_tree_and_nothing_behind_its_links() {
    let script = "mkdir old uploads; echo x >uploads/f; ln -s ../uploads old/uploads
        ln -s ../uploads/f old/file; ln -s /no/where old/broken";
    for options in [vec![], vec![ShareOption::Recycle]] {
        let share = Share::new(script, options);
        let mut linux = share.linux().await;
        let links = list(&mut linux, of_posix(existing("old"))).await;
        let expected = ["broken", "file", "uploads"].map(|name| (name.to_owned(), TAG_SYMLINK));
        assert_eq!(links, expected);
        for (name, _) in links.iter().rev() {
            let refused = delete(&mut linux, &itself("old")).await;
            assert_eq!(refused, Err(NtStatus::DIRECTORY_NOT_EMPTY));
            delete(&mut linux, &itself(&format!(r"old\{name}")))
                .await
                .unwrap();
        }
        delete(&mut linux, &itself("old")).await.unwrap();
        share.sh("test ! -e old; test -f uploads/f");
    }
}

// MS-SMB2 2.2.2.2.1
#[tokio::test]
async fn a_posix_open_stops_at_a_link_and_reads_its_target() {
    let share = Share::new("mkdir d; echo x >d/f; ln -s ./d in; ln -s /etc out", []);
    let mut linux = share.linux().await;
    for name in ["in", r"in\f", r"in\new", r"in\a\b", "out", r"out\passwd"] {
        let stopped = linux.create(&of_posix(plain(name))).await;
        assert_eq!(stopped, Err(NtStatus::STOPPED_ON_SYMLINK), "{name}");
    }
    let through = linux.create(&itself(r"in\f")).await;
    assert_eq!(through, Err(NtStatus::STOPPED_ON_SYMLINK));
    for (name, target, relative) in [("in", "./d", true), ("out", "/etc", false)] {
        let link = linux.open(&itself(name)).await;
        let buffer = linux.fsctl(link, code::GET_REPARSE_POINT, &[]).await;
        let expected = ReparseData::Symlink {
            substitute_name: target.to_owned(),
            print_name: target.to_owned(),
            relative,
        };
        assert_eq!(ReparseData::decode(&buffer.unwrap()).unwrap(), expected);
    }
    let moved = give_name(&mut linux, RENAME, &itself(r"d\f"), r"in\g").await;
    assert_eq!(moved, Err(NtStatus::OBJECT_PATH_NOT_FOUND));
}

#[tokio::test]
async fn a_posix_client_renames_and_replaces_links() {
    let script = "mkdir d; echo x >f; echo y >g; ln -s d a; ln -s no b; ln -s f c; ln -s d e";
    let share = Share::new(script, []);
    let mut linux = share.linux().await;
    // An open link is set aside, as any other file.
    let held = [
        linux.open(&itself("a")).await,
        linux.open(&itself("e")).await,
    ];
    for (from, to) in [("b", r"d\b"), ("g", "a"), ("f", "c")] {
        give_name(&mut linux, RENAME, &itself(from), to)
            .await
            .unwrap();
    }
    give_name(&mut linux, LINK, &itself(r"d\b"), "second")
        .await
        .unwrap();
    delete(&mut linux, &itself("e")).await.unwrap();
    share.sh("test $(cat a c | xargs | tr -d ' ') = yx; test ! -L c; test ! -L e");
    share.sh("test $(readlink d/b) = no; test $(readlink second) = no");
    for file_id in held {
        linux.close(file_id).await;
    }
    share.sh("rmdir .holdfast-volume.deleted");
}

#[tokio::test]
async fn no_link_leaves_a_home_folder() {
    let files = "mkdir -p bob alice/d; echo x | tee bob/f alice/f >alice/d/g; ln -s d alice/in";
    let links = "ln -s $PWD/bob alice/far; ln -s $up/bob alice/l; ln -s $up/bob/f alice/lf";
    for home in ["up=..", "up=../..; mkdir disk disk/a; ln -s disk/a alice"] {
        let share = Share::new(
            &format!("{home}; {files}; {links}"),
            [ShareOption::HomeFolders],
        );
        let mut client = share.windows().await;
        assert_eq!(names(&mut client, "").await, ["d", "f", "in"]);
        assert_eq!(names(&mut client, "d").await, ["g"]);
        assert_eq!(names(&mut client, "in").await, [""; 0]);
        share.rig.set_option("data", ShareOption::FollowFolderLinks);
        assert_eq!(names(&mut client, "in").await, ["g"]);
        for name in [
            "l",
            "lf",
            "LF",
            "lf:s",
            r"l\f",
            r"L\F",
            r"l\new",
            r"far\f",
            r"in\..\l\f",
        ] {
            for request in [plain(name), for_access(name, AccessMask::MAXIMUM_ALLOWED)] {
                let refused = client.create(&request).await;
                assert_eq!(refused, Err(NtStatus::ACCESS_DENIED), "{name}");
            }
        }
        let own = for_access("f", AccessMask::DELETE);
        for class in [RENAME, LINK] {
            let refused = give_name(&mut client, class, &own, r"l\new").await;
            assert_eq!(refused, Err(NtStatus::ACCESS_DENIED));
        }
        give_name(&mut client, RENAME, &own, r"in\f").await.unwrap();
        share.sh("test $(ls bob) = f; test -f alice/d/f");
    }
}

#[tokio::test]
async fn a_folder_with_an_entry_that_is_not_listed_is_not_deleted() {
    let veto = ShareOption::VetoFiles(vec![".DS_Store".to_owned(), "._*".to_owned()]);
    for entries in [
        "ln -s ../../bob l",
        "mkfifo pipe",
        "mkfifo pipe; touch .DS_Store",
        "ln -s none ._link; touch .DS_Store",
    ] {
        let script = format!("mkdir -p bob alice/d; cd alice/d; {entries}; ls -A >../../before");
        let share = Share::new(&script, [ShareOption::HomeFolders, veto.clone()]);
        let (mut client, mut request) =
            (share.windows().await, for_access("d", AccessMask::DELETE));
        assert_eq!(names(&mut client, "d").await, [""; 0]);
        let refused = delete(&mut client, &request).await;
        assert_eq!(refused, Err(NtStatus::DIRECTORY_NOT_EMPTY), "{entries}");
        request.create_options |= CreateOptions::DELETE_ON_CLOSE;
        let file_id = client.open(&request).await;
        client.close(file_id).await;
        share.sh("ls -A alice/d | cmp before");
    }
}

#[tokio::test]
async fn a_veto_judges_the_name_behind_a_link() {
    let script = "mkdir secret; touch secret/f f; ln -s secret d; ln -s secret/f g; ln -s f h";
    let veto = ShareOption::VetoFiles(vec!["secret".to_owned()]);
    let share = Share::new(script, [veto, ShareOption::FollowFolderLinks]);
    let mut client = share.windows().await;
    assert_eq!(names(&mut client, "").await, ["f", "h"]);
    for (name, status) in [
        ("d", NtStatus::OBJECT_NAME_NOT_FOUND),
        ("g", NtStatus::OBJECT_PATH_NOT_FOUND),
        (r"d\f", NtStatus::OBJECT_PATH_NOT_FOUND),
        (r"d\new", NtStatus::OBJECT_PATH_NOT_FOUND),
    ] {
        for request in [plain(name), for_access(name, AccessMask::DELETE)] {
            assert_eq!(client.create(&request).await, Err(status), "{name}");
        }
    }
    let own = for_access("f", AccessMask::DELETE);
    let refused = give_name(&mut client, RENAME, &own, r"d\new").await;
    assert_eq!(refused, Err(NtStatus::OBJECT_PATH_NOT_FOUND));
}

#[tokio::test]
async fn a_windows_client_uses_the_target_and_renames_or_deletes_the_link() {
    let share = Share::new(
        "mkdir d; echo x >d/f; ln -s d/f file; ln -s d in; ln -s no broken",
        [ShareOption::FollowFolderLinks],
    );
    let mut client = share.windows().await;
    for name in ["file", "FILE", r"in\f", r"IN\F"] {
        let file_id = client.open(&existing(name)).await;
        assert_eq!(client.read(file_id).await, b"x\n");
        client.close(file_id).await;
    }
    let broken = client.create(&existing("broken")).await;
    assert_eq!(broken, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
    let deleting = |name| for_access(name, AccessMask::DELETE);
    give_name(&mut client, RENAME, &deleting("file"), "other")
        .await
        .unwrap();
    share.sh("test -L other");
    delete(&mut client, &deleting("other")).await.unwrap();
    share.sh("test ! -L other; test -f d/f");
    delete(&mut client, &deleting(r"in\F")).await.unwrap();
    share.sh("test ! -e d/f");
}

/// As `RemoveDirectory` and `GetFileAttributes` open a name.
fn unfollowed(name: &str, access: AccessMask) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::OPEN_REPARSE_POINT,
        ..for_access(name, access | AccessMask::READ_ATTRIBUTES)
    }
}

/// As `rmdir /s`, which does not enter a reparse point.
async fn remove_tree(client: &mut Machine, directory: &str) {
    let file_id = client.open(&folder(existing(directory))).await;
    let entries = client.list(file_id).await;
    client.close(file_id).await;
    for entry in entries {
        let path = format!(r"{directory}\{}", entry.file_name);
        let kind = FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT;
        if entry.file_attributes & kind == FileAttributes::DIRECTORY {
            Box::pin(remove_tree(client, &path)).await;
        } else {
            let request = unfollowed(&path, AccessMask::DELETE);
            delete(client, &request).await.unwrap();
        }
    }
    let request = unfollowed(directory, AccessMask::DELETE);
    delete(client, &request).await.unwrap();
}

#[tokio::test]
async fn a_windows_client_removes_a_tree_and_nothing_behind_its_links() {
    let share = Share::new(
        "mkdir -p data/sub tree/d; touch data/f data/sub/g tree/d/own
         ln -s ../data tree/in; ln -s ../../data/f tree/d/file; ln -s ../.. tree/d/root",
        [],
    );
    remove_tree(&mut share.windows().await, "tree").await;
    share.sh("test ! -e tree; test -f data/f; test -f data/sub/g");
}

/// As smbclient's `deltree`, which enters whatever is listed as a directory.
async fn remove_tree_blindly(client: &mut Machine, directory: &str) {
    let file_id = client.open(&folder(existing(directory))).await;
    let entries = client.list(file_id).await;
    client.close(file_id).await;
    for entry in entries {
        let path = format!(r"{directory}\{}", entry.file_name);
        if entry.file_attributes.contains(FileAttributes::DIRECTORY) {
            Box::pin(remove_tree_blindly(client, &path)).await;
        } else {
            let request = for_access(&path, AccessMask::DELETE);
            delete(client, &request).await.unwrap();
        }
    }
    let mut request = for_access(directory, AccessMask::DELETE);
    request.create_options |= CreateOptions::DIRECTORY_FILE;
    delete(client, &request).await.unwrap();
}

#[tokio::test]
async fn a_client_that_knows_no_links_removes_a_tree_and_nothing_behind_them() {
    let share = Share::new(
        "mkdir -p data/sub tree/d tree/junction; touch data/f data/sub/g tree/d/own
         ln -s ../data tree/in; ln -s ../../data/f tree/d/file; ln -s ../also tree/second
         ln -s data/sub also",
        [],
    );
    share.rig.add_alice_to("Administrators");
    let mut client = share.windows().await;
    let point = unfollowed(r"tree\junction", AccessMask::WRITE_ATTRIBUTES);
    let point = client.open(&point).await;
    let buffer = body(|out| ReparseData::junction(r"C:\data\data").encode(out));
    let set = client.fsctl(point, code::SET_REPARSE_POINT, &buffer).await;
    set.unwrap();
    client.close(point).await;

    let own = for_access(r"tree\d\own", AccessMask::DELETE);
    for link in ["in", "IN", "junction"] {
        for name in ["f", "new", r"sub\g"] {
            let below = format!(r"tree\{link}\{name}");
            let refused = client.create(&plain(&below)).await;
            assert_eq!(refused, Err(NtStatus::ACCESS_DENIED), "{below}");
            for class in [RENAME, LINK] {
                let refused = give_name(&mut client, class, &own, &below).await;
                assert_eq!(refused, Err(NtStatus::ACCESS_DENIED), "{below}");
            }
        }
    }
    remove_tree_blindly(&mut client, "tree").await;
    share.sh("test ! -e tree; test -f data/f; test -f data/sub/g; test ! -e data/new");
}

#[tokio::test]
async fn the_handle_of_a_link_that_is_not_followed_is_reclaimed() {
    let share = with_junction();
    let (mut client, request) = (share.windows().await, folder(existing("in")));
    let first = client.open(&persistent(request.clone(), 1)).await;
    let mut client = share.lose(client).await;
    let link = client.open(&reclaiming(request, 1, first)).await;
    assert!(client.list(link).await.is_empty());
}

/// The attributes and the tag in FileAttributeTagInformation (MS-FSCC 2.4.6).
async fn attributes_and_tag(client: &mut Machine, file_id: FileId) -> [u32; 2] {
    let request = QueryInfoRequest::new(InfoType::File, 35, 8, file_id);
    let answer = client.query(&request).await.unwrap();
    [0, 4].map(|at| u32::from_le_bytes(answer[at..at + 4].try_into().unwrap()))
}

#[tokio::test]
async fn a_link_to_a_directory_is_a_junction_for_windows() {
    let share = Share::new(
        "mkdir -p a/d; touch a/d/f; ln -s a/d in; ln -s a/d/f file",
        [ShareOption::FollowFolderLinks],
    );
    let mut client = share.windows().await;
    let listed = [("a", 0), ("file", 0), ("in", TAG_MOUNT_POINT)];
    let listed = listed.map(|(name, tag)| (name.to_owned(), tag));
    assert_eq!(list(&mut client, existing("")).await, listed);
    let root = client.open(&folder(existing(""))).await;
    let found = client.find(root, "IN").await.remove(0);
    assert_eq!((found.file_name, found.reparse_tag), listed[2]);
    assert_eq!(names(&mut client, "in").await, ["f"]);
    let followed = client.open(&existing("in")).await;
    assert_eq!(attributes_and_tag(&mut client, followed).await, [0x10, 0]);

    let request = unfollowed("in", AccessMask::NONE);
    let first = client.open(&persistent(request.clone(), 1)).await;
    let before = attributes_and_tag(&mut client, first).await;
    let mut client = share.lose(client).await;
    let link = client.open(&reclaiming(request, 1, first)).await;
    let after = attributes_and_tag(&mut client, link).await;
    assert_eq!([before, after], [[0x410, TAG_MOUNT_POINT]; 2]);
    let buffer = client.fsctl(link, code::GET_REPARSE_POINT, &[]).await;
    let target = ReparseBuffer::decode(&buffer.unwrap()).unwrap().junction();
    assert_eq!(target.as_deref(), Some(r"\??\C:\data\a\d"));
}

/// A share with the folder `d`, its link `in`, and a copy of what is known about `d`.
fn with_junction() -> Share {
    let share = Share::new("mkdir d e; touch d/f; ln -s d in", []);
    share.sh(&format!("{STATE_OF_TARGET} >before"));
    share
}

/// The change time shows any change of attributes, streams or permissions.
const STATE_OF_TARGET: &str = "stat -c '%n %a %u %g %y %z' d d/*";

// MS-FSA 2.1.5.1
// FILE_OPEN_REPARSE_POINT opens the reparse point itself, which is an empty directory.
#[tokio::test]
async fn the_handle_of_a_junction_reaches_nothing_of_its_target() {
    let share = with_junction();
    share.rig.add_alice_to("Administrators");
    let mut client = share.windows().await;
    for (number, access) in (1..).zip([AccessMask::MAXIMUM_ALLOWED, AccessMask::FILE_ALL]) {
        let mut request = unfollowed("IN", access);
        request.create_options |= CreateOptions::DIRECTORY_FILE;
        let link = client.open(&request).await;
        assert!(client.list(link).await.is_empty());
        client.close(link).await;
        let first = client.open(&persistent(request.clone(), number)).await;
        client = share.lose(client).await;
        let link = client.open(&reclaiming(request, number, first)).await;
        assert!(client.list(link).await.is_empty());

        // Only where ACLs are protected attributes does a link store one.
        let everyone = Ace::allow(Sid::everyone(), AccessMask::FILE_ALL, AceFlags::NONE);
        let stored = client.set(&with_dacl(link, everyone)).await;
        let is_protected = lab::Need::SecurityAttributes.is_met();
        assert_eq!(
            stored,
            is_protected.then_some(()).ok_or(NtStatus::ACCESS_DENIED)
        );
        // FileBasicInformation (MS-FSCC 2.4.7): four times, and the attributes.
        let basic = |time: u64, attributes: u64| {
            let fields = [0, 0, time, 0, attributes].map(u64::to_le_bytes);
            SetInfoRequest::file(4, link, fields.concat())
        };
        client.set(&basic(130 << 50, 0x80)).await.unwrap();
        assert_eq!(client.set(&basic(0, 2)).await, Err(NtStatus::ACCESS_DENIED));
        let header = [TAG_MOUNT_POINT.to_le_bytes(), [0; 4]].concat();
        let removed = client.fsctl(link, code::DELETE_REPARSE_POINT, &header);
        assert_eq!(removed.await, Err(NtStatus::ACCESS_DENIED));
        client.close(link).await;
    }
    let stream = CreateRequest {
        create_disposition: CreateDisposition::OpenIf,
        ..unfollowed("in:s", AccessMask::WRITE_DATA)
    };
    assert_eq!(client.create(&stream).await, Err(NtStatus::ACCESS_DENIED));
    share.sh(&format!("{STATE_OF_TARGET} | cmp before"));
}

#[tokio::test]
async fn a_junction_is_renamed_and_deleted_without_its_target() {
    let share = with_junction();
    let mut client = share.windows().await;
    // Whoever has the target open is not in the way, and neither is a POSIX open of the link.
    let unshared = CreateRequest {
        share_access: smb_types::ShareAccess::NONE,
        ..existing("d")
    };
    client.open(&unshared).await;
    let mut linux = share.linux().await;
    let of_linux = linux.open(&itself("in")).await;
    for (from, to) in [("in", "IN"), ("in", r"e\in")] {
        let request = unfollowed(from, AccessMask::DELETE);
        give_name(&mut client, RENAME, &request, to).await.unwrap();
        share.sh(&format!("test -L {}", to.replace('\\', "/")));
    }
    linux.close(of_linux).await;
    share.sh("mv e/in in; ln -s d second; ln -s d third");
    delete(&mut client, &unfollowed("in", AccessMask::DELETE))
        .await
        .unwrap();
    let mut on_close = unfollowed("second", AccessMask::DELETE);
    on_close.create_options |= CreateOptions::DELETE_ON_CLOSE;
    let link = client.open(&on_close).await;
    client.close(link).await;
    // FileDispositionInformationEx with POSIX semantics frees the name of an open link.
    let third = unfollowed("third", AccessMask::DELETE);
    let [link, held] = [client.open(&third).await, client.open(&third).await];
    let posix_delete = SetInfoRequest::file(64, link, 3_u32.to_le_bytes().to_vec());
    client.set(&posix_delete).await.unwrap();
    client.close(link).await;
    share.sh("test ! -L in; test ! -L second; test ! -L third");
    client.close(held).await;
    share.sh("test -z \"$(find . -type l)\"");
    share.sh(&format!("{STATE_OF_TARGET} | cmp before"));
}

#[tokio::test]
async fn a_watcher_of_a_junction_gets_no_changes_of_its_target() {
    let share = with_junction();
    let mut client = share.windows().await;
    let link = client.open(&unfollowed("in", AccessMask::READ_DATA)).await;
    let id = watch(&mut client, link).await;
    client.open(&plain(r"d\new")).await;
    client.close(link).await;
    let status = client.answer(id).await.1.0.status();
    assert_eq!(status, NtStatus::NOTIFY_CLEANUP);
}

/// Sends a CHANGE_NOTIFY for names, and gives its message id once it is pending.
async fn watch(client: &mut Machine, file_id: FileId) -> u64 {
    let request = ChangeNotifyRequest {
        file_id,
        output_buffer_length: 4096,
        completion_filter: CompletionFilter::FILE_NAME,
        ..ChangeNotifyRequest::default()
    };
    let watch = (Command::ChangeNotify, body(|out| request.encode(out)));
    let id = client.send(vec![watch]).await[0];
    while !client.pending.contains(&id) {
        client.listen().await;
    }
    id
}

#[tokio::test]
async fn a_watcher_gets_changes_whichever_link_leads_to_its_folder() {
    let share = Share::new(
        "mkdir -p a/d; ln -s a/d link; ln -s a above",
        [ShareOption::FollowFolderLinks],
    );
    let mut client = share.windows().await;
    let paths = [r"a\d", "link", r"above\d"];
    let accesses = [AccessMask::READ_DATA, AccessMask::MAXIMUM_ALLOWED];
    let watchers = paths
        .iter()
        .flat_map(|path| accesses.map(|access| for_access(path, access)));
    for (number, watcher) in watchers.enumerate() {
        for (way, path) in paths.iter().enumerate() {
            let file_id = client.open(&watcher).await;
            let id = watch(&mut client, file_id).await;
            client
                .open(&plain(&format!(r"{path}\{number}-{way}")))
                .await;
            // Without a change, the CLOSE ends the request with NOTIFY_CLEANUP.
            client.close(file_id).await;
            let status = client.answer(id).await.1.0.status();
            assert_eq!(status, NtStatus::SUCCESS, "{} and {path}", watcher.name);
        }
    }
}

fn persistent(mut request: CreateRequest, number: u8) -> CreateRequest {
    request
        .contexts
        .push(CreateContextRequest::DurableRequestV2(DurableRequestV2 {
            timeout_ms: 60_000,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid: Guid([number; 16]),
        }));
    request
}

fn reclaiming(mut request: CreateRequest, number: u8, file_id: FileId) -> CreateRequest {
    request
        .contexts
        .push(CreateContextRequest::DurableReconnectV2(
            DurableReconnectV2 {
                file_id,
                flags: dh2q::FLAG_PERSISTENT,
                create_guid: Guid([number; 16]),
            },
        ));
    request
}

#[tokio::test]
async fn handles_through_links_and_of_links_are_reclaimed() {
    let share = Share::new(
        "mkdir d; touch d/f d/g d/h; ln -s d in; ln -s g d/lg; ln -s h d/lh",
        [ShareOption::FollowFolderLinks],
    );
    let mut client = share.linux().await;
    let of_name = CreateRequest {
        desired_access: AccessMask::DELETE | AccessMask::READ_DATA,
        ..kept(r"in\lh", 3)
    };
    let requests = [kept(r"in\f", 1), kept(r"in\lg", 2), of_name, itself("in")];
    let mut reclaims = Vec::new();
    for (number, request) in (1..).zip(requests) {
        let file_id = client.open(&persistent(request.clone(), number)).await;
        reclaims.push(reclaiming(request, number, file_id));
    }
    let mut client = share.lose(client).await;
    for request in reclaims {
        client.open(&request).await;
    }
}

#[tokio::test]
async fn a_reclaim_follows_no_path_out_of_its_home_folder() {
    let share = Share::on(
        on_disk_without_kernel_handles,
        "mkdir -p bob alice/d; touch alice/d/f",
        [ShareOption::HomeFolders],
    );
    let (mut client, request) = (share.windows().await, existing(r"d\f"));
    let file_id = client.open(&persistent(request.clone(), 1)).await;
    let mut client = share.lose(client).await;
    share.sh("mv alice/d bob; ln -s ../bob/d alice/d");
    let refused = client.create(&reclaiming(request, 1, file_id)).await;
    assert_eq!(refused, Err(NtStatus::FILE_INVALID));
}

async fn chmod(linux: &mut Machine, name: &str, mode: u32) {
    let entry = Ace::allow(
        Sid::new(5, &[88, 3, mode]),
        AccessMask::NONE,
        AceFlags::NONE,
    );
    let file_id = linux
        .open(&of_posix(for_access(name, AccessMask::WRITE_DAC)))
        .await;
    linux.set(&with_dacl(file_id, entry)).await.unwrap();
    linux.close(file_id).await;
}

fn with_dacl(file_id: FileId, entry: Ace) -> SetInfoRequest {
    let descriptor = SecurityDescriptor {
        control: SecurityControl::DACL_PRESENT,
        dacl: Some(Acl::new(vec![entry])),
        ..SecurityDescriptor::default()
    };
    SetInfoRequest {
        info_type: InfoType::Security,
        additional_information: SecurityInformation::DACL.0,
        ..SetInfoRequest::file(0, file_id, descriptor.to_bytes())
    }
}

// linux: a CREATE with a mode without write bits also has the attribute READONLY.
#[tokio::test]
async fn chmod_makes_a_read_only_file_writable() {
    let share = Share::new("true", []);
    let mut linux = share.linux().await;
    let read_only = |name| CreateRequest {
        create_disposition: CreateDisposition::Create,
        file_attributes: FileAttributes::READONLY,
        ..plain(name)
    };
    for request in [with_mode(0o444, read_only("posix")), read_only("windows")] {
        let file_id = linux.open(&request).await;
        linux.close(file_id).await;
        let writing = of_posix(existing(&request.name));
        assert_eq!(linux.create(&writing).await, Err(NtStatus::ACCESS_DENIED));
        chmod(&mut linux, &request.name, 0o644).await;
        linux.open(&writing).await;
    }
}
