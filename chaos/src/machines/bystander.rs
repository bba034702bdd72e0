//! A client of a node that no fault hits: it connects, works on a file of its own, and leaves,
//! again and again.

use std::time::{Duration, Instant};

use bytes::Bytes;
use smb_types::{CreateOptions, NtStatus};
use tokio_util::sync::CancellationToken;

use super::lab;
use crate::client::{ClientError, ClientIdentity, Endpoint, OpenPlan, Remedy, Session, Tree, Try};
use crate::cluster::CA_SHARE;

/// What a bystander has seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Rounds that went well.
    pub(super) rounds: usize,
    pub(super) longest: Duration,
    /// What an application would have been told, and refusals of the share.
    pub(super) errors: Vec<String>,
}

/// Works until told to stop. `is_spared`: its node has no reason to refuse the share.
pub(super) async fn run(
    (node, identity): (Endpoint, ClientIdentity),
    name: String,
    is_spared: bool,
    pause: Duration,
    stop: CancellationToken,
) -> Seen {
    let mut seen = Seen::default();
    for number in 0.. {
        let (began, path) = (Instant::now(), format!("{name}-{number}"));
        let done = tokio::time::timeout(lab::PATIENCE, round(node, &identity, &path)).await;
        seen.longest = seen.longest.max(began.elapsed());
        match done.unwrap_or(Err(ClientError::Protocol("no answer"))) {
            Ok(()) => seen.rounds += 1,
            Err(error) => {
                let is_refused = error.status() == Some(NtStatus::SHARE_UNAVAILABLE);
                if error.remedy() == Remedy::GiveUp || (is_refused && is_spared) {
                    seen.errors
                        .push(format!("bystander at node {}: {error}", node.id));
                }
            }
        }
        if stop
            .run_until_cancelled(tokio::time::sleep(pause))
            .await
            .is_none()
        {
            break;
        }
    }
    seen.errors.dedup();
    seen
}

async fn round(node: Endpoint, identity: &ClientIdentity, path: &str) -> Result<(), ClientError> {
    let (session, _breaks) = Session::connect(node.smb, identity, 0).await?;
    let work = async {
        let tree = Tree::connect(&session, &node.smb.ip().to_string(), CA_SHARE).await?;
        let once = Try::default;
        let file = tree
            .create(&OpenPlan::read_write(path).request(), once())
            .await?
            .file_id;
        let data = Bytes::copy_from_slice(path.as_bytes());
        tree.write(file, 0, data.clone(), once()).await?;
        if tree.read(file, 0, 4096, once()).await? != data {
            return Err(ClientError::Protocol("other data than was written"));
        }
        tree.close(file, once()).await?;
        let doomed = tree
            .create(&OpenPlan::deleting(path).request(), once())
            .await?;
        tree.close(doomed.file_id, once()).await.map(drop)
    };
    let done = work.await;
    session.connection.sever();
    done
}

/// Asks again and again for a file that another client does not share. While the storage blocks
/// that file, these requests must not hold up the bystanders in its directory.
pub(super) async fn ask_for(
    (node, identity): (Endpoint, ClientIdentity),
    path: String,
    pause: Duration,
    stop: CancellationToken,
) {
    let plan = OpenPlan {
        options: CreateOptions::empty(),
        ..OpenPlan::deleting(&path)
    };
    let ask = async || {
        let (session, _breaks) = Session::connect(node.smb, &identity, 0).await?;
        let tree = Tree::connect(&session, &node.smb.ip().to_string(), CA_SHARE).await?;
        let answer = tree.create(&plan.request(), Try::default()).await;
        session.connection.sever();
        answer
    };
    // A request that was dropped could open the file later.
    while stop
        .run_until_cancelled(tokio::time::sleep(pause))
        .await
        .is_some()
    {
        _ = ask().await;
    }
}
