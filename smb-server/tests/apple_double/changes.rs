//! Writes, renames and deletes of files that have a `._` file.

use smb_proto::{
    info::{FileRenameInformation, RenameFlags},
    message::set_info::SetInfoRequest,
    security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor, SecurityInformation},
};
use smb_types::{CreateDisposition, CreateOptions, FileId, Sid};

use super::*;
use crate::rig::requests::Outcome;

const RENAME: u8 = 10;
const LINK: u8 = 11;
const DISPOSITION: u8 = 13;
const END_OF_FILE: u8 = 20;
const DISPOSITION_EX: u8 = 64;

async fn set(client: &mut Machine, file_id: FileId, class: u8, buffer: &[u8]) -> Outcome<()> {
    let request = SetInfoRequest {
        info_type: InfoType::File,
        information_class: class,
        additional_information: 0,
        file_id,
        buffer: buffer.to_vec(),
    };
    client.set(&request).await
}

async fn change(client: &mut Machine, name: &str, class: u8, buffer: &[u8]) -> Outcome<()> {
    let request = CreateRequest {
        desired_access: AccessMask::DELETE,
        ..existing(name)
    };
    let file_id = client.open(&request).await;
    let result = set(client, file_id, class, buffer).await;
    client.close(file_id).await;
    result
}

fn to(name: &str) -> Vec<u8> {
    let info = FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS,
        file_name: name.to_owned(),
    };
    body(|out| info.encode(out))
}

async fn save(client: &mut Machine, name: &str) {
    let request = CreateRequest {
        create_disposition: CreateDisposition::OverwriteIf,
        ..plain(name)
    };
    let file_id = client.open(&request).await;
    client.write(file_id, 0, b"new").await.unwrap();
    client.close(file_id).await;
}

#[tokio::test]
async fn the_first_write_converts_and_open_handles_follow() {
    let share = Share::new();
    let mut client = share.client().await;
    let reader = client.open(&reading(FORK)).await;
    let writer = client.open(&plain(FORK)).await;
    let other = client.open(&reading("._f")).await;
    let refused = client.write(writer, 0, b"p").await;
    assert_eq!(refused, Err(NtStatus::SHARING_VIOLATION));
    assert_eq!(share.state("f"), UNTOUCHED);
    client.close(other).await;
    client.write(writer, 0, b"p").await.unwrap();
    assert_eq!(share.state("f"), CONVERTED);
    assert_eq!(client.read(reader).await, b"pork");
}

#[tokio::test]
async fn a_stream_that_is_truncated_overwritten_or_deleted_does_not_come_back() {
    let share = Share::new();
    let mut client = share.client().await;
    let fork = client.open(&plain(FORK)).await;
    set(&mut client, fork, END_OF_FILE, &[0; 8]).await.unwrap();
    client.close(fork).await;
    assert_eq!(streams(&mut client, "f").await, [":AFP_AfpInfo:$DATA 60"]);

    let share = Share::new();
    let mut client = share.client().await;
    save(&mut client, FORK).await;
    assert_eq!(contents(&mut client, FORK).await.unwrap(), b"new");
    assert_eq!(share.state("f"), CONVERTED);

    for is_on_close in [false, true] {
        let share = Share::new();
        share.put_netatalk("f");
        let mut client = share.client().await;
        if is_on_close {
            let request = CreateRequest {
                desired_access: AccessMask::DELETE,
                create_options: CreateOptions::DELETE_ON_CLOSE,
                ..existing(INFO)
            };
            let info = client.open(&request).await;
            client.close(info).await;
        } else {
            change(&mut client, INFO, DISPOSITION, &[1]).await.unwrap();
        }
        assert_eq!(streams(&mut client, "f").await, [":AFP_Resource:$DATA 4"]);
    }
}

#[tokio::test]
async fn finder_info_in_the_attribute_can_be_changed() {
    let share = Share::new();
    share.put("g", b"data");
    share.put_netatalk("g");
    let mut client = share.client().await;
    let info = client.open(&plain("g:AFP_AfpInfo")).await;
    let mut data = client.read(info).await;
    data[16..20].copy_from_slice(b"APPL");
    client.write(info, 0, &data).await.unwrap();
    assert_eq!(listed(&mut client, "g").await.1, b"APPLttxt");
    assert_eq!(share.on_disk("g").file.eas().unwrap(), []);
}

#[tokio::test]
async fn a_renamed_stream_leaves_nothing_behind() {
    let share = Share::new();
    let mut client = share.client().await;
    change(&mut client, FORK, RENAME, &to(":moved"))
        .await
        .unwrap();
    assert_eq!(contents(&mut client, "f:moved").await.unwrap(), b"fork");
    assert_eq!(contents(&mut client, FORK).await, None);
}

#[tokio::test]
async fn streams_follow_a_rename_and_a_link() {
    for class in [RENAME, LINK] {
        let share = Share::new();
        let mut client = share.client().await;
        change(&mut client, "f", class, &to("g")).await.unwrap();
        if class == LINK {
            change(&mut client, "f", DISPOSITION, &[1]).await.unwrap();
        }
        assert_eq!(
            contents(&mut client, "g:AFP_Resource").await.unwrap(),
            b"fork"
        );
        assert!(!share.at("._f").exists());
    }
}

#[tokio::test]
async fn a_rename_neither_reveals_nor_strands_a_fork() {
    let share = Share::new();
    let mut client = share.client().await;
    let other = client.open(&reading("._f")).await;
    let refused = change(&mut client, "f", RENAME, &to("g")).await;
    assert_eq!(refused, Err(NtStatus::SHARING_VIOLATION));
    client.close(other).await;
    share.chmod("._f", 0o600);
    let refused = change(&mut client, "f", RENAME, &to("g")).await;
    assert_eq!(refused, Err(NtStatus::ACCESS_DENIED));
    assert_eq!(share.state("f"), UNTOUCHED);
}

#[tokio::test]
async fn a_source_that_no_stream_can_take_is_stored_whole() {
    let commented = apple_double(&[(RESOURCE_FORK, "new"), (COMMENT, "a")]);
    for newer in [with_fork("newer"), commented] {
        let share = Share::new();
        let mut client = share.client().await;
        save(&mut client, FORK).await;
        share.put("._f", &newer);
        assert_eq!(contents(&mut client, FORK).await.unwrap(), b"new");
        assert_eq!(share.state("f"), (true, 2));
        change(&mut client, "f", RENAME, &to("g")).await.unwrap();
        assert_eq!(
            contents(&mut client, "g:AFP_Resource").await.unwrap(),
            b"new"
        );
        assert_eq!(
            contents(&mut client, "g:AppleDouble.original").await,
            Some(newer)
        );
        assert!(!share.at("._f").exists());
    }
}

#[tokio::test]
async fn the_next_file_of_the_name_inherits_nothing() {
    for way in ["delete", "POSIX delete", "overwrite", "rename", "link"] {
        let share = Share::new();
        let mut client = share.client().await;
        share.put("other", b"other");
        match way {
            "delete" => change(&mut client, "f", DISPOSITION, &[1]).await.unwrap(),
            "POSIX delete" => {
                client.open(&reading("f")).await;
                (change(&mut client, "f", DISPOSITION_EX, &[3, 0, 0, 0]).await).unwrap();
            }
            "rename" => change(&mut client, "other", RENAME, &to("f"))
                .await
                .unwrap(),
            "link" => change(&mut client, "other", LINK, &to("f")).await.unwrap(),
            _ => save(&mut client, "f").await,
        }
        share.put("f", b"next");
        assert_eq!(share.state("f"), (false, 0), "{way}");
    }
}

#[tokio::test]
async fn a_newer_apple_double_file_survives_the_replacement_of_its_file() {
    for is_renamed in [false, true] {
        let share = Share::new();
        share.put("other", b"other");
        share.put("._f", &with_fork("newer"));
        while share.change_time("._f") <= share.change_time("f") {
            share.chmod("._f", 0o666);
        }
        let mut client = share.client().await;
        if is_renamed {
            change(&mut client, "other", RENAME, &to("f"))
                .await
                .unwrap();
        } else {
            save(&mut client, "f").await;
        }
        assert_eq!(contents(&mut client, FORK).await.unwrap(), b"newer");
    }
}

#[tokio::test]
async fn a_file_in_the_recycle_bin_keeps_its_fork() {
    let share = Share::new();
    share.rig.set_option("plain", ShareOption::Recycle);
    let mut client = share.client().await;
    change(&mut client, "f", DISPOSITION, &[1]).await.unwrap();
    let mut path = ".recycle".to_owned();
    while share.at(&path).is_dir() {
        let entry = std::fs::read_dir(share.at(&path)).unwrap().next().unwrap();
        path = format!("{path}/{}", entry.unwrap().file_name().display());
    }
    assert_eq!(share.state(&path), CONVERTED);
    assert!(!share.at("._f").exists());
}

#[tokio::test]
async fn new_permissions_do_not_hide_the_streams() {
    let share = Share::new();
    let mut client = share.client().await;
    let request = CreateRequest {
        desired_access: AccessMask::WRITE_DAC,
        ..plain("g")
    };
    let file_id = client.open(&request).await;
    let own = client.open(&plain("._g")).await;
    client.write(own, 0, &with_fork("mine")).await.unwrap();
    client.close(own).await;
    let read_only = Ace::allow(Sid::everyone(), AccessMask::READ_DATA, AceFlags::NONE);
    let descriptor = SecurityDescriptor {
        control: SecurityControl::DACL_PRESENT,
        dacl: Some(Acl::new(vec![read_only])),
        ..SecurityDescriptor::default()
    };
    let request = SetInfoRequest {
        info_type: InfoType::Security,
        additional_information: SecurityInformation::DACL.0,
        ..SetInfoRequest::file(0, file_id, descriptor.to_bytes())
    };
    client.set(&request).await.unwrap();
    assert_eq!(
        contents(&mut client, "g:AFP_Resource").await.unwrap(),
        b"mine"
    );
    assert_eq!(share.state("g"), CONVERTED);
}

#[tokio::test]
async fn deleting_a_symbolic_link_leaves_the_fork_of_its_target() {
    let share = Share::new();
    std::os::unix::fs::symlink("f", share.at("link")).unwrap();
    let mut client = share.client().await;
    change(&mut client, "link", DISPOSITION, &[1])
        .await
        .unwrap();
    assert_eq!(share.state("f"), UNTOUCHED);
}
