//! A directory that a real smbd has served: rights, attributes, times and streams are as they were
//! when Holdfast serves it.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::bench::Target;
use chaos::bench::opens::tree;
use chaos::bench::smbd::Smbd;
use chaos::client::{OpenPlan, Try};
use chaos::cluster::{Cluster, ClusterOptions};
use lab::Need;
use smb_proto::message::query_info::InfoType;
use smb_proto::message::set_info::SetInfoRequest;
use smb_proto::security::{Ace, AceFlags, SecurityDescriptor, SecurityInformation};
use smb_types::{AccessMask, Sid};
use tokio::process::Command;

/// What Samba's documentation has a server for Windows clients set.
const SETTINGS: &str = " vfs objects = acl_xattr streams_xattr\n store dos attributes = yes\n map archive = no\n map hidden = no\n \
    map system = no\n map readonly = no\n";

/// What smbclient prints.
async fn smbclient(server: &Target, commands: &str) -> String {
    let Target {
        address, identity, ..
    } = server;
    let output = Command::new("smbclient")
        .arg(format!("//{}/{}", address.ip(), server.share))
        .args(["-p", &address.port().to_string()])
        .args(["-U", &format!("{}%{}", identity.user, identity.password)])
        .args(["-c", commands])
        .output()
        .await
        .expect("smbclient is installed");
    let said = [&output.stdout[..], &output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    assert!(output.status.success(), "{commands}: {said}");
    said
}

/// Times, attributes and streams of the file.
async fn facts(server: &Target) -> Vec<String> {
    let said = smbclient(server, "allinfo report.txt").await;
    let is_kept = |line: &&str| {
        let kept = ["create_time", "write_time", "attributes", "stream"];
        kept.iter().any(|kept| line.starts_with(kept))
    };
    let mut kept: Vec<String> = said.lines().filter(is_kept).map(str::to_owned).collect();
    // Streams come in no order.
    kept.sort();
    kept
}

async fn rights(server: &Target, add: Option<Ace>) -> SecurityDescriptor {
    let tree = tree(server).await.unwrap();
    let plan = OpenPlan {
        desired_access: AccessMask::READ_CONTROL | AccessMask::WRITE_DAC,
        ..OpenPlan::read_write("report.txt")
    };
    let opened = tree.create(&plan.request(), Try::default()).await.unwrap();
    let parts = SecurityInformation::OWNER | SecurityInformation::GROUP | SecurityInformation::DACL;
    let mut found = tree.query_security(opened.file_id, parts).await.unwrap();
    if let Some(entry) = add {
        found.dacl.as_mut().unwrap().entries.push(entry);
        let request = SetInfoRequest {
            info_type: InfoType::Security,
            information_class: 0,
            additional_information: SecurityInformation::DACL.0,
            file_id: opened.file_id,
            buffer: found.to_bytes(),
        };
        tree.set_info(&request, Try::default()).await.unwrap();
        found = tree.query_security(opened.file_id, parts).await.unwrap();
    }
    tree.session.log_off().await.unwrap();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn what_smbd_has_written_is_served_as_it_was() {
    lab::require!(Need::Root, Need::Program("smbd"));
    let dir = tempfile::tempdir().unwrap();
    let smbd = Smbd::start(dir.path(), "old", SETTINGS).await.unwrap();
    let old = &smbd.target;
    let (file, notes) = (dir.path().join("file"), dir.path().join("notes"));
    std::fs::write(&file, "the report").unwrap();
    std::fs::write(&notes, "a note about it").unwrap();
    let (from, about) = (file.display(), notes.display());
    let put = format!("put {from} report.txt; put {about} report.txt:notes");
    smbclient(old, &format!("{put}; setmode report.txt +hsa")).await;
    let everyone = Ace::allow(Sid::everyone(), AccessMask::FILE_ALL, AceFlags::default());
    let (described, known) = (rights(old, Some(everyone)).await, facts(old).await);
    assert!(known.iter().any(|line| line.contains("notes")), "{known:?}");

    let options = ClusterOptions {
        nodes: 1,
        loopback: Some("127.0.126".to_owned()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let share = format!("old={}", smbd.shared.display());
    let (code, said) = cluster.command(0, &["share", "add", &share]).await.unwrap();
    assert_eq!(code, Some(0), "{said}");
    let new = Target {
        name: "Holdfast".to_owned(),
        address: cluster.nodes[0].smb,
        share: "old".to_owned(),
        identity: cluster.identity(),
    };
    assert_eq!(facts(&new).await, known);
    assert_eq!(rights(&new, None).await, described);
    let (file, notes) = (dir.path().join("file2"), dir.path().join("notes2"));
    let (to, about) = (file.display(), notes.display());
    let get = format!("get report.txt {to}; get report.txt:notes {about}");
    smbclient(&new, &get).await;
    assert_eq!(std::fs::read_to_string(file).unwrap(), "the report");
    assert_eq!(std::fs::read_to_string(notes).unwrap(), "a note about it");
    cluster.stop().await.unwrap();
}
