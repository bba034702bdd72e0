//! The order and the length of DFS referrals.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;

use persistence_model::ShareOption;
use smb_proto::{
    Command,
    fsctl::{DfsReferralRequest, code},
    message::ioctl::{IOCTL_FLAG_IS_FSCTL, IoctlRequest, IoctlResponse},
};
use smb_types::{FileId, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body},
};

async fn referral(machine: &mut Machine, bytes_max: usize) -> (NtStatus, Vec<u8>) {
    let asked = DfsReferralRequest {
        max_referral_level: 4,
        file_name: r"\fs\data\link".to_owned(),
        site_name: None,
    };
    let request = IoctlRequest {
        ctl_code: code::DFS_GET_REFERRALS,
        file_id: FileId {
            persistent: u64::MAX,
            volatile: u64::MAX,
        },
        input: body(|out| asked.encode(out)),
        max_output_response: bytes_max.try_into().unwrap(),
        flags: IOCTL_FLAG_IS_FSCTL,
        ..IoctlRequest::default()
    };
    let (header, message) = machine
        .ask(Command::Ioctl, body(|out| request.encode(out)))
        .await;
    (
        header.status(),
        IoctlResponse::decode(&message).unwrap().output,
    )
}

// MS-DFSC 3.2.5.1, 3.2.5.5
#[tokio::test]
async fn targets_come_whole_and_in_a_random_order() {
    let rig = Rig::new();
    let targets = (10..26).map(|number| format!(r"fs{number}\data")).collect();
    rig.set_option("data", ShareOption::DfsRoot);
    rig.set_option(
        "data",
        ShareOption::DfsLinks([("link".to_owned(), targets)].into()),
    );
    let machine = &mut Machine::new(&rig, 1, "IPC$").await;
    let mut answers = BTreeSet::new();
    for _ in 0..3 {
        answers.insert(referral(machine, 4096).await.1);
    }
    assert_eq!(answers.len(), 3);
    let whole = answers.first().unwrap();
    let (status, shorter) = referral(machine, whole.len() - 1).await;
    assert_eq!((status, whole[2], shorter[2]), (NtStatus::SUCCESS, 16, 15));
    assert_eq!(
        referral(machine, 50).await,
        (NtStatus::BUFFER_OVERFLOW, Vec::new())
    );
}
