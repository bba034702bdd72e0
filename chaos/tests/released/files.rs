//! What a user read from the files of a released cluster, read again.

use std::net::SocketAddr;

use aws_lc_rs::digest::{SHA256, digest};
use chaos::client::{ClientIdentity, OpenPlan, Tree, Try};
use serde_json::{Value, json};
use smb_proto::fsctl::code;
use smb_proto::info::{DirectoryClass, FileClass};
use smb_proto::message::query_info::InfoType;
use smb_types::{AccessMask, CreateDisposition, CreateOptions, NtStatus, ShareAccess};

use crate::volume_ids::connect;

/// Compares each entry of `expected.files.json` with what its user, or ann, reads at this node.
pub(super) async fn compare(node: SocketAddr, expected: &Value) {
    for entry in expected.as_array().unwrap() {
        assert_eq!(read_at(node, entry).await, entry["is"], "{entry}");
    }
}

/// Reads what an entry names.
pub(super) async fn read_at(node: SocketAddr, entry: &Value) -> Value {
    let user = ClientIdentity::new(entry["user"].as_str().unwrap_or("ann"), "Passw0rd!");
    read(
        &connect(node, &user, entry["share"].as_str().unwrap()).await,
        entry,
    )
    .await
}

async fn read(tree: &Tree, entry: &Value) -> Value {
    let path = entry["path"].as_str().unwrap();
    let in_version = entry["version"]
        .as_str()
        .map(|token| format!("{token}\\{path}"));
    let plan = OpenPlan {
        desired_access: AccessMask::READ_DATA | AccessMask::READ_EA | AccessMask::READ_CONTROL,
        share_access: ShareAccess::ALL,
        disposition: CreateDisposition::Open,
        options: CreateOptions::OPEN_REPARSE_POINT,
        ..OpenPlan::read_write(in_version.as_deref().unwrap_or(path))
    };
    let once = Try::default;
    let opened = tree.create(&plan.request(), once()).await;
    if matches!(&opened, Err(error) if error.status() == Some(NtStatus::ACCESS_DENIED)) {
        return json!("ACCESS_DENIED");
    }
    let file = opened
        .unwrap_or_else(|error| panic!("{entry}: {error}"))
        .file_id;
    let bytes = match entry["what"].as_str().unwrap() {
        "names" => {
            let listed = tree.list(file, DirectoryClass::Names, "*").await.unwrap();
            let mut names: Vec<String> = listed.into_iter().map(|entry| entry.file_name).collect();
            names.retain(|name| name != "." && name != "..");
            names.sort();
            return json!(names);
        }
        "data" => tree.read(file, 0, 1 << 20, once()).await.unwrap().to_vec(),
        "descriptor" => {
            let owner_group_list = smb_proto::security::SecurityInformation(0x7);
            tree.query_security(file, owner_group_list)
                .await
                .unwrap()
                .to_bytes()
        }
        "attributes" => {
            let class = FileClass::FullEa as u8;
            tree.query_info(file, InfoType::File, class, 1 << 16, once())
                .await
                .unwrap()
        }
        _ => tree
            .fsctl(file, code::GET_REPARSE_POINT, &[], once())
            .await
            .unwrap(),
    };
    let sum = digest(&SHA256, &bytes);
    let sum: String = sum
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    json!(format!("{} {sum}", bytes.len()))
}
