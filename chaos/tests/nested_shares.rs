//! A share within a share, used at two nodes: directory leases, watchers and open files of one
//! count for the other.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use chaos::client::{DirectoryWatch, Notice, OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions};
use chaos::workload::real::{prepare_command, shares};
use chaos::workload::{INNER_SHARE, SHARE};
use smb_proto::info::{FileClass, FileRenameInformation, NotifyAction, RenameFlags};
use smb_proto::message::oplock_break::OplockBreakResponse;
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, Guid, LeaseState, NtStatus};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn two_shares_over_one_folder_see_each_other() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let root = cluster.directory().join("shares").display().to_string();
    let prepare = format!("{} && mkdir {INNER_SHARE}/vm", prepare_command(&root));
    assert!(
        std::process::Command::new("sh")
            .args(["-c", &prepare])
            .status()
            .unwrap()
            .success()
    );
    for share in shares(&root) {
        assert_eq!(
            cluster
                .command(0, &["share", "add", &share])
                .await
                .unwrap()
                .0,
            Some(0)
        );
    }
    let connect = async |node: usize, share| {
        let (session, breaks) = Session::connect(cluster.nodes[node].smb, &cluster.identity(), 0)
            .await
            .unwrap();
        (
            Tree::connect(&session, "HOLDFAST", share).await.unwrap(),
            breaks,
        )
    };
    let ((outer, mut breaks), (inner, _)) =
        (connect(0, SHARE).await, connect(1, INNER_SHARE).await);
    let once = Try::default();
    let plan = OpenPlan {
        desired_access: AccessMask::READ_DATA | AccessMask::DELETE,
        lease: Some((Guid([1; 16]), LeaseState::READ)),
        ..DirectoryWatch::plan("dept\\vm")
    };
    let folder = outer.create(&plan.request(), once).await.unwrap().file_id;
    let mut watch = DirectoryWatch::of(&outer, folder, false);

    // The watch reaches the other node a moment after it has begun.
    let noticed = async {
        for number in 0.. {
            let name = format!("disk{number}");
            inner
                .create(
                    &OpenPlan::read_write(&format!("vm\\{name}")).request(),
                    once,
                )
                .await
                .unwrap();
            if let Ok(Some(Notice::Named(NotifyAction::Added, added))) =
                timeout(Duration::from_secs(1), watch.next()).await
            {
                return added;
            }
        }
        unreachable!()
    };
    assert!(
        timeout(PATIENCE, noticed)
            .await
            .unwrap()
            .starts_with("disk")
    );
    let broken = timeout(PATIENCE, breaks.recv()).await.unwrap();
    assert!(
        matches!(broken, Some(OplockBreakResponse::LeaseNotification(_))),
        "{broken:?}"
    );

    let mut info = Vec::new();
    FileRenameInformation {
        flags: RenameFlags::NONE,
        file_name: "moved".to_owned(),
    }
    .encode(&mut info);
    let renamed = outer
        .set_info(
            &SetInfoRequest::file(FileClass::Rename.to_wire(), folder, info),
            once,
        )
        .await;
    assert_eq!(renamed.unwrap_err().status(), Some(NtStatus::ACCESS_DENIED));
    cluster.stop().await.unwrap();
}
