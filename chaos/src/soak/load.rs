//! The loads of the soak: each operation leaves nothing behind, so a node has no reason to keep
//! anything.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use smb_proto::message::change_notify::{ChangeNotifyRequest, CompletionFilter};
use smb_proto::message::echo::EchoRequest;
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_proto::{Command, HEADER_SIZE, Header, frame};
use smb_types::{AccessMask, CreateOptions, NtStatus};
use tokio::task::JoinSet;

use super::Part;
use crate::client::connection::Call;
use crate::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use crate::cluster::{Cluster, PLAIN_SHARE};
use crate::garbage::wire::Wire;

/// Workers that each do one operation after the other.
const WORKERS: u64 = 16;
/// Connections that send requests, and requests of one message.
const PIPES: u64 = 4;
const COMPOUND: u64 = frame::COMPOUND_ELEMENTS_MAX as u64;
/// Messages of one such connection, which is closed as one without a user after 45 s.
const MESSAGES_OF_PIPE: u64 = 500;
/// A lock's place in its worker's part of the file.
const LOCK_SPACING: u64 = 1 << 20;

/// One kind of load on one node.
#[derive(Clone, Debug)]
pub(super) struct Load {
    part: Part,
    smb: SocketAddr,
    witness: SocketAddr,
    net_name: String,
    identity: ClientIdentity,
}

impl Load {
    pub(super) fn new(cluster: &Cluster, part: Part) -> anyhow::Result<Self> {
        let node = cluster.nodes.first().context("a cluster without nodes")?;
        let (smb, witness, net_name) = (node.smb, node.witness, cluster.net_name.clone());
        Ok(Self {
            part,
            smb,
            witness,
            net_name,
            identity: cluster.identity(),
        })
    }

    /// Does so many operations, counting them in `done`.
    pub(super) async fn run(self, total: u64, done: Arc<AtomicU64>) -> anyhow::Result<()> {
        let workers = if self.part == Part::Requests {
            PIPES
        } else {
            WORKERS
        };
        let mut tasks = JoinSet::new();
        for worker in 0..workers {
            tasks.spawn(self.clone().work(worker, total, Arc::clone(&done)));
        }
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        Ok(())
    }

    async fn work(self, worker: u64, total: u64, done: Arc<AtomicU64>) -> anyhow::Result<()> {
        match self.part {
            Part::Requests => self.requests(total, &done).await,
            Part::Sessions => {
                while done.fetch_add(1, Ordering::Relaxed) < total {
                    let (session, _breaks) = Session::connect(self.smb, &self.identity, 0).await?;
                    session.log_off().await?;
                    session.connection.sever();
                }
                Ok(())
            }
            Part::Registrations => self.registrations(worker, total, &done).await,
            Part::Opens | Part::Locks | Part::Notifies => {
                let (session, _breaks) = Session::connect(self.smb, &self.identity, 0).await?;
                let tree = Tree::connect(&session, &self.net_name, PLAIN_SHARE).await?;
                let plan = OpenPlan::read_write(&format!("soak-{worker}"));
                match self.part {
                    Part::Locks => locks(&tree, &plan, total, &done).await,
                    Part::Notifies => notifies(&tree, &plan, total, &done).await,
                    _ => {
                        while done.fetch_add(1, Ordering::Relaxed) < total {
                            let open = tree.create(&plan.request(), Try::default()).await?;
                            tree.close(open.file_id, Try::default()).await?;
                        }
                        Ok(())
                    }
                }?;
                session.connection.sever();
                Ok(())
            }
        }
    }

    /// ECHOs, as many in one message as there may be.
    async fn requests(&self, total: u64, done: &AtomicU64) -> anyhow::Result<()> {
        while done.load(Ordering::Relaxed) < total {
            let mut wire = Wire::connect(None, self.smb).await?;
            anyhow::ensure!(wire.negotiate().await, "no answer to NEGOTIATE");
            for _ in 0..MESSAGES_OF_PIPE {
                if done.fetch_add(COMPOUND, Ordering::Relaxed) >= total {
                    return Ok(());
                }
                let first = wire.take_ids(COMPOUND);
                wire.send(&echoes(first)).await?;
                wire.receive()
                    .await
                    .context("no answer to a message of ECHOs")?;
            }
        }
        Ok(())
    }

    async fn registrations(&self, worker: u64, total: u64, done: &AtomicU64) -> anyhow::Result<()> {
        use crate::client::{Listener, Listens};
        let octet = u8::try_from(worker + 1)?;
        let what = Listens {
            witness: self.witness,
            from: Some(Ipv4Addr::new(127, 9, 0, octet)),
            net_name: self.net_name.clone(),
            client: format!("SOAK-{worker}"),
            about: self.smb.ip(),
            share: None,
            is_first_version: false,
            identity: self.identity.clone(),
            pause: Duration::ZERO,
        };
        while done.fetch_add(1, Ordering::Relaxed) < total {
            // Its end closes the connection, which takes the registration with it.
            drop(Listener::register(&what).await?);
        }
        Ok(())
    }
}

async fn locks(tree: &Tree, plan: &OpenPlan, total: u64, done: &AtomicU64) -> anyhow::Result<()> {
    let file_id = tree.create(&plan.request(), Try::default()).await?.file_id;
    loop {
        let number = done.fetch_add(1, Ordering::Relaxed);
        if number >= total {
            tree.close(file_id, Try::default()).await?;
            return Ok(());
        }
        for flags in [
            LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
            LockFlags::UNLOCK,
        ] {
            let lock = LockElement {
                offset: number * LOCK_SPACING,
                length: 1,
                flags,
            };
            tree.lock(file_id, &[lock], (0, 0), Try::default()).await?;
        }
    }
}

async fn notifies(
    tree: &Tree,
    plan: &OpenPlan,
    total: u64,
    done: &AtomicU64,
) -> anyhow::Result<()> {
    let plan = OpenPlan {
        path: format!("{}-directory", plan.path),
        options: CreateOptions::DIRECTORY_FILE,
        desired_access: AccessMask::READ_DATA | AccessMask::READ_ATTRIBUTES,
        ..plan.clone()
    };
    while done.fetch_add(1, Ordering::Relaxed) < total {
        let file_id = tree.create(&plan.request(), Try::default()).await?.file_id;
        let watch = ChangeNotifyRequest {
            output_buffer_length: 1024,
            file_id,
            completion_filter: CompletionFilter::FILE_NAME,
            flags: 0,
        };
        let call = Call {
            tree_id: tree.tree_id,
            ..Call::default()
        };
        // The server takes the messages of a connection in their order, and ends the watch with the
        // directory.
        let watching = tree
            .session
            .connection
            .call(Command::ChangeNotify, call, |out| watch.encode(out));
        let (watched, closed) = tokio::join!(watching, tree.close(file_id, Try::default()));
        closed?;
        let status = watched?.status();
        anyhow::ensure!(
            matches!(status, NtStatus::NOTIFY_CLEANUP | NtStatus::FILE_CLOSED),
            "a watch ended with {status}"
        );
    }
    Ok(())
}

/// A message of ECHOs.
fn echoes(first: u64) -> Vec<u8> {
    let mut message = Vec::new();
    for number in 0..COMPOUND {
        let begin = message.len();
        let mut header = Header::request(Command::Echo, first + number);
        header.credits = 2;
        // An ECHO has four bytes, and the next element begins at a multiple of eight.
        header.next_command = if number + 1 < COMPOUND {
            u32::try_from(HEADER_SIZE).unwrap_or(0) + 8
        } else {
            0
        };
        header.encode(&mut message);
        EchoRequest.encode(&mut message);
        if header.next_command != 0 {
            message.resize(begin + HEADER_SIZE + 8, 0);
        }
    }
    message
}
