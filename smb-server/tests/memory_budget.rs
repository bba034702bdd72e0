//! Clients that ask for more memory than the node's budget are slowed down, and others are served.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use persistence_model::ShareOption;
use smb_proto::{
    Command, HEADER_SIZE,
    message::{
        create::CreateRequest,
        echo::EchoRequest,
        read::{ReadRequest, ReadResponse},
        write::WriteRequest,
    },
};
use smb_types::{AccessMask, CreateDisposition, Dialect, FileId, NtStatus, ShareAccess};

use tokio::time::Instant;

use crate::rig::{
    Rig,
    machine::{Machine, plain},
};

const MIB: usize = 1 << 20;
const ALICE: (&str, &str) = ("alice", "secret");
const BOB: (&str, &str) = ("bob", "hidden");

/// A connection with 8,192 credits and a file of 8 MiB.
struct Reader(Machine, FileId);

impl Reader {
    async fn new(rig: &Rig, (user, password): (&str, &str)) -> Self {
        let mut client = rig.connect();
        client.negotiate(&[Dialect::Smb311]).await;
        assert_eq!(client.log_on(user, password, 0).await, NtStatus::SUCCESS);
        client.encrypts = true;
        client.tree("plain").await;
        let mut echo = client.header(Command::Echo);
        echo.credits = 8192;
        client
            .send_raw(&client.encode(echo, |out| EchoRequest.encode(out)))
            .await;
        client.receive().await.unwrap();
        let create = CreateRequest {
            desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
            share_access: ShareAccess::ALL,
            create_disposition: CreateDisposition::OpenIf,
            name: user.to_owned(),
            ..CreateRequest::default()
        };
        let mut machine = Machine::over(client);
        let file = machine.create(&create).await.unwrap();
        machine.write(file, 8 << 20, b"end").await.unwrap();
        Self(machine, file)
    }

    /// Sends one message with so many READs, and returns their ids.
    async fn ask(&mut self, count: usize, bytes: usize) -> Vec<u64> {
        let read = ReadRequest {
            file_id: self.1,
            length: bytes.try_into().unwrap(),
            ..ReadRequest::default()
        };
        let (client, length) = (&mut self.0.client, HEADER_SIZE + 56);
        let (mut message, mut ids) = (Vec::new(), Vec::new());
        for number in 1..=count {
            let mut header = client.header(Command::Read);
            header.credit_charge = (bytes >> 16).try_into().unwrap();
            client.next_id += u64::from(header.credit_charge) - 1;
            if number < count {
                header.next_command = length.try_into().unwrap();
            }
            ids.push(header.message_id);
            message.extend(client.encode(header, |out| read.encode(out)));
            message.resize(number * length, 0);
        }
        client.send_raw(&message).await;
        ids
    }

    async fn fetch(&mut self, ids: Vec<u64>, bytes: usize) {
        for id in ids {
            let (_, (header, message)) = self.0.answer(id).await;
            assert_eq!(header.status(), NtStatus::SUCCESS);
            assert_eq!(ReadResponse::decode(&message).unwrap().data.len(), bytes);
        }
    }
}

fn rig_with(budget_mib: u16) -> Rig {
    let rig = Rig::new();
    rig.server.memory.set_limit_mib(budget_mib);
    rig
}

/// The paused clock advances only when the server has nothing more to do.
async fn used_when_idle(rig: &Rig) -> usize {
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.server.memory.used_bytes()
}

// MS-SMB2 3.3.1.2
#[tokio::test(start_paused = true)]
async fn unfetched_reads_stay_within_the_budget_and_cost_their_client_credits() {
    let (rig, mut greedy) = (rig_with(128), Vec::new());
    for _ in 0..8 {
        let (mut reader, mut ids) = (Reader::new(&rig, ALICE).await, Vec::new());
        for _ in 0..32 {
            ids.extend(reader.ask(1, MIB).await);
        }
        greedy.push((reader, ids));
    }
    let used = used_when_idle(&rig).await;
    assert!((8 * MIB..32 * MIB).contains(&used), "{used}");
    let waiting: usize = rig
        .server
        .connections()
        .iter()
        .map(|it| it.requests().len())
        .sum();
    assert!(waiting > 7 * 32, "{waiting} READs have no buffer");
    for user in [BOB, ALICE] {
        let mut other = Reader::new(&rig, user).await;
        let ids = other.ask(1, MIB).await;
        other.fetch(ids, MIB).await;
        assert_eq!((other.0.without_credits, other.0.pending.len()), (0, 0));
    }
    let (mut reader, ids) = greedy.remove(0);
    reader.fetch(ids, MIB).await;
    assert!(reader.0.without_credits > 0);
    drop(greedy);
    assert_eq!(used_when_idle(&rig).await, 0);
}

// MS-SMB2 3.3.4.1.3
#[tokio::test(start_paused = true)]
async fn a_compound_beyond_its_share_or_the_longest_frame_is_answered_in_parts() {
    for budget_mib in [128, 1024] {
        let rig = rig_with(budget_mib);
        let mut reader = Reader::new(&rig, ALICE).await;
        let ids = reader.ask(3, 8 * MIB).await;
        reader.fetch(ids, 8 * MIB).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unfinished_writes_stay_within_their_users_share() {
    let (rig, mut stalled) = (rig_with(128), Vec::new());
    for _ in 0..8 {
        let mut client = rig.ready("plain").await;
        let prefix = smb_proto::frame::prefix(8 * MIB).unwrap();
        client.send_bytes(&prefix).await.unwrap();
        stalled.push(client);
    }
    assert_eq!(used_when_idle(&rig).await / (8 * MIB), 2);
    let Reader(mut other, file) = Reader::new(&rig, BOB).await;
    other.write(file, 0, &[1; 64 << 10]).await.unwrap();
    assert!(
        stalled[7].receive_raw().await.is_none(),
        "the wait has a limit"
    );
    drop(stalled);
    assert_eq!(used_when_idle(&rig).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_quick_client_reads_at_once_beside_users_who_hold_all_other_memory() {
    let (rig, mut slow) = (rig_with(128), Vec::new());
    for user in [ALICE, BOB].repeat(12) {
        let mut reader = Reader::new(&rig, user).await;
        // The first responses take long, which tells the node that this client is slow.
        let ids = reader.ask(1, 2 * MIB).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        reader.fetch(ids, 2 * MIB).await;
        slow.push(reader);
    }
    for reader in &mut slow {
        for _ in 0..4 {
            reader.ask(1, 2 * MIB).await;
        }
    }
    assert!(used_when_idle(&rig).await >= 16 * MIB);
    let (mut disk, began) = (Reader::new(&rig, BOB).await, Instant::now());
    for _ in 0..8 {
        let ids = disk.ask(1, MIB).await;
        disk.fetch(ids, MIB).await;
    }
    assert!(began.elapsed() < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn writes_that_wait_for_a_rate_limit_hold_up_no_other_share_of_their_connection() {
    let rig = rig_with(128);
    rig.set_option("plain", ShareOption::BytesPerSecond(MIB as u64));
    let Reader(mut machine, limited) = Reader::new(&rig, ALICE).await;
    let limited_tree = machine.client.tree_id;
    machine.client.tree("data").await;
    let other = machine.create(&plain("other")).await.unwrap();
    let other_tree = std::mem::replace(&mut machine.client.tree_id, limited_tree);
    let (began, mut ids) = (Instant::now(), Vec::new());
    for _ in 0..32 {
        let write = WriteRequest {
            file_id: limited,
            data: vec![7; MIB].into(),
            ..WriteRequest::default()
        };
        let client = &mut machine.client;
        let mut header = client.header(Command::Write);
        header.credit_charge = 16;
        client.next_id += 15;
        ids.push(header.message_id);
        let message = client.encode(header, |out| write.encode(out));
        client.send_raw(&message).await;
    }
    machine.client.tree_id = other_tree;
    machine.write(other, 0, &[1; 64 << 10]).await.unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
    for id in ids {
        assert_eq!(machine.answer(id).await.1.0.status(), NtStatus::SUCCESS);
    }
    assert!(began.elapsed() > Duration::from_secs(29), "the limit holds");
}
