//! Reparse points: kept, listed, and in the way of opens.
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_proto::fsctl::{
    ReparseData,
    code::{DELETE_REPARSE_POINT as DELETE, GET_REPARSE_POINT as GET, SET_REPARSE_POINT as SET},
};
use smb_proto::message::{create::CreateRequest, error_response::SymlinkError};
use smb_proto::{
    Command, HEADER_SIZE, info::FileRenameInformation, message::set_info::SetInfoRequest, utf16,
};
use smb_types::{AccessMask, CreateOptions, FileAttributes, NtStatus};

use crate::rig::{
    machine::{Machine, body, existing, folder, plain},
    requests::on_disk,
};

fn itself(request: CreateRequest) -> CreateRequest {
    let (create_options, desired_access) = (
        request.create_options | CreateOptions::OPEN_REPARSE_POINT,
        request.desired_access | AccessMask::WRITE_ATTRIBUTES,
    );
    CreateRequest {
        create_options,
        desired_access,
        ..request
    }
}

async fn administrator(directory: &std::path::Path) -> Machine {
    let rig = on_disk(directory);
    rig.add_alice_to("Administrators");
    Machine::new(&rig, 1, "plain").await
}

fn tagged(tag: u32, data: &[u8]) -> Vec<u8> {
    body(|out| {
        ReparseData::Other {
            tag,
            data: data.to_vec(),
        }
        .encode(out)
    })
}

// MS-FSCC 2.1.2.5
fn junction(target: &str) -> Vec<u8> {
    let name = utf16::to_bytes(target);
    let length = u8::try_from(name.len()).unwrap();
    tagged(
        0xA000_0003,
        &[&[0, 0, length, 0, length + 2, 0, 0, 0], &name[..], &[0; 4]].concat(),
    )
}

#[tokio::test]
async fn any_tag_is_kept_listed_and_deleted() {
    // NFS, a link of WSL, and one that no specification has.
    for tag in [0x8000_0014, 0xA000_001D, 0x8000_7777] {
        let dir = tempfile::tempdir().unwrap();
        let m = &mut Machine::new(&on_disk(dir.path()), 1, "plain").await;
        let (file, root, buffer) = (
            m.open(&plain("f")).await,
            m.open(&folder(existing(""))).await,
            tagged(tag, &[7; 16_376]),
        );
        assert_eq!(
            m.fsctl(file, SET, &tagged(tag, &[7; 16_377])).await,
            Err(NtStatus::IO_REPARSE_DATA_INVALID)
        );
        m.fsctl(file, SET, &buffer).await.unwrap();
        assert_eq!(
            m.create(&existing("f")).await,
            Err(NtStatus::IO_REPARSE_TAG_NOT_HANDLED)
        );
        let reader = m
            .open(&CreateRequest {
                desired_access: AccessMask::READ_DATA,
                ..itself(existing("f"))
            })
            .await;
        assert_eq!(m.fsctl(reader, GET, &[]).await, Ok(buffer));
        let entry = m.list(root).await.remove(0);
        assert_eq!(
            (
                entry.reparse_tag,
                entry.ea_size,
                entry
                    .file_attributes
                    .contains(FileAttributes::REPARSE_POINT)
            ),
            (tag, 0, true)
        );

        assert_eq!(
            m.fsctl(reader, DELETE, &tagged(tag, &[])).await,
            Err(NtStatus::ACCESS_DENIED)
        );
        assert_eq!(
            m.fsctl(file, DELETE, &tagged(tag + 1, &[])).await,
            Err(NtStatus::IO_REPARSE_TAG_MISMATCH)
        );
        m.fsctl(file, DELETE, &tagged(tag, &[])).await.unwrap();
        let ordinary = m.open(&existing("f")).await;
        assert_eq!(
            m.fsctl(ordinary, GET, &[]).await,
            Err(NtStatus::NOT_A_REPARSE_POINT)
        );
    }
}

// MS-SMB2 2.2.2.2.1
#[tokio::test]
async fn a_symbolic_link_stops_an_open_with_the_rest_of_its_path() {
    for kind in [folder, std::convert::identity] {
        let dir = tempfile::tempdir().unwrap();
        let m = &mut administrator(dir.path()).await;
        m.open(&folder(plain("d"))).await;
        let link = m.open(&itself(kind(plain(r"d\link")))).await;
        let data = ReparseData::Symlink {
            substitute_name: r"..\to".into(),
            print_name: "to".into(),
            relative: true,
        };
        m.fsctl(link, SET, &body(|out| data.encode(out)))
            .await
            .unwrap();
        for rest in ["", r"\new", r"\a\ü\c", ":s", r"\a:s:$DATA"] {
            let request = plain(&format!(r"D\Link{rest}"));
            let (header, message) = m
                .ask(Command::Create, body(|out| request.encode(out)))
                .await;
            assert_eq!(header.status(), NtStatus::STOPPED_ON_SYMLINK, "{rest}");
            let said = SymlinkError::decode(&message[HEADER_SIZE + 16..]).unwrap();
            assert_eq!(
                (
                    &*said.substitute_name,
                    said.relative,
                    said.unparsed_path_length.into()
                ),
                (r"..\to", true, 2 * rest.chars().count())
            );
        }
        let exclusive = CreateRequest {
            create_disposition: smb_types::CreateDisposition::Create,
            ..plain(r"d\link")
        };
        assert_eq!(
            m.create(&exclusive).await,
            Err(NtStatus::STOPPED_ON_SYMLINK)
        );
        assert_eq!(
            m.create(&plain(r"d\none\a")).await,
            Err(NtStatus::OBJECT_PATH_NOT_FOUND)
        );
    }
}

#[tokio::test]
async fn a_junction_is_followed_within_its_share() {
    let dir = tempfile::tempdir().unwrap();
    let rig = on_disk(dir.path());
    rig.add_alice_to("Administrators");
    rig.set_option("plain", persistence_model::ShareOption::FollowFolderLinks);
    let m = &mut Machine::new(&rig, 1, "plain").await;
    let (real, point) = (
        m.open(&itself(folder(plain("real")))).await,
        m.open(&itself(folder(plain("j")))).await,
    );
    for (target, expected) in [
        (r"\??\C:\Plain\real\", Ok(())),
        (r"\??\C:\plain\j", Err(NtStatus::REPARSE_POINT_NOT_RESOLVED)),
        (r"\??\C:\data\real", Err(NtStatus::ACCESS_DENIED)),
        (r"\??\C:\plain\..", Err(NtStatus::ACCESS_DENIED)),
    ] {
        m.fsctl(point, SET, &junction(target)).await.unwrap();
        assert_eq!(
            m.create(&plain(r"j\f")).await.map(drop),
            expected,
            "{target}"
        );
    }
    let file = m
        .open(&CreateRequest {
            desired_access: AccessMask::DELETE,
            ..existing(r"real\f")
        })
        .await;
    let to = FileRenameInformation {
        flags: Default::default(),
        file_name: r"j\g".to_owned(),
    };
    let rename = SetInfoRequest::file(10, file, body(|out| to.encode(out)));
    assert_eq!(m.set(&rename).await, Err(NtStatus::OBJECT_PATH_NOT_FOUND));
    m.fsctl(point, SET, &junction(r"\??\C:\plain\real"))
        .await
        .unwrap();
    m.set(&rename).await.unwrap();
    assert!(dir.path().join("real/g").exists());
    assert_eq!(
        m.fsctl(real, SET, &junction("x")).await,
        Err(NtStatus::DIRECTORY_NOT_EMPTY)
    );
}

// MS-FSA 2.1.5.10
#[tokio::test]
async fn links_are_made_with_a_privilege_that_a_group_can_give() {
    let dir = tempfile::tempdir().unwrap();
    let rig = on_disk(dir.path());
    rig.store.apply(&persistence_model::Command::GroupAdd {
        name: "Link-Creators".to_owned(),
        comment: String::new(),
        gid: None,
    });
    let link = ReparseData::Symlink {
        substitute_name: "to".into(),
        print_name: "to".into(),
        relative: true,
    };
    let buffers = [body(|out| link.encode(out)), junction(r"\??\C:\plain\to")];
    for (number, group, expected) in [
        (1, "Backup Operators", Err(NtStatus::ACCESS_DENIED)),
        (2, "link-creators", Ok(vec![])),
    ] {
        rig.add_alice_to(group);
        let mut m = Machine::new(&rig, number, "plain").await;
        for (name, buffer) in ["link", "junction"].into_iter().zip(&buffers) {
            let directory = m.open(&itself(folder(plain(name)))).await;
            assert_eq!(m.fsctl(directory, SET, buffer).await, expected);
        }
    }
}
