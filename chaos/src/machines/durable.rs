//! A durable handle on a share without `ca`, with writes that nobody has flushed: after a fault its
//! client gets the data, or an error.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use smb_proto::context::CreateContextRequest;
use smb_types::{FileId, Guid, LeaseState, NtStatus};

use super::lab::{Lab, NODES, PATIENCE};
use super::{Fault, Row, word};
use crate::checker::blocks::{self, BLOCK_BYTES, BlockId};
use crate::client::tree::durable_grant;
use crate::client::{ClientError, Mount, MountOptions, OpenPlan, Remedy, Try, random};
use crate::cluster::PLAIN_SHARE;

const WRITES: u64 = 50;

const fn id(number: u64) -> BlockId {
    BlockId {
        seed: 0,
        writer: 0,
        number,
    }
}

pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let (victim, path) = (number % NODES, format!("{}-{number}", word(&row.fault)));
    let machine = (victim + 1).to_string();
    lab.run(&["add-plain-share", PLAIN_SHARE]).await?;
    let options = MountOptions {
        share: PLAIN_SHARE.to_owned(),
        ..lab.mount_options()
    };
    let mount = Mount::connect_at(options, victim).await?;
    let caching = LeaseState::READ | LeaseState::WRITE | LeaseState::HANDLE;
    let plan = OpenPlan {
        lease: Some((Guid(random()), caching)),
        ..OpenPlan::read_write(&path)
    };
    let first = mount.channel().await?;
    let created = first
        .tree
        .create(&plan.durable_request(false), Try::default())
        .await?;
    ensure!(
        durable_grant(&created).is_some(),
        "the handle is not durable"
    );
    for block in 0..WRITES {
        let (at, data) = (
            block * BLOCK_BYTES as u64,
            Bytes::from(blocks::build(id(block))),
        );
        first
            .tree
            .write(created.file_id, at, data, Try::default())
            .await?;
    }
    let is_crash = row.fault == Fault::DurableCrash;
    let began = Instant::now();
    lab.run(&[if is_crash { "crash" } else { "power-off" }, &machine])
        .await?;
    first.tree.session.connection.sever();

    let reclaimed = reclaim(&mount, &plan, created.file_id).await;
    row.first_write_s.push(began.elapsed().as_secs_f64());
    match reclaimed {
        Ok(file) => compare(&mount, file, row).await?,
        Err(error) if !is_crash && error.status() == Some(NtStatus::FILE_INVALID) => {
            let other = ((victim + 1) % NODES + 1).to_string();
            let events = lab
                .run(&["at", &other, "holdfast events --kind writes_lost"])
                .await?;
            ensure!(events.contains(&path), "no event names the file: {events}");
            row.notes
                .push("the reclaim was refused, and an event names the file".to_owned());
        }
        Err(error) => row.failures.push(format!("reclaim: {error}")),
    }
    lab.run(&["recover", &machine]).await.map(drop)
}

/// Asks until the answer is final.
async fn reclaim(mount: &Mount, plan: &OpenPlan, file: FileId) -> Result<FileId, ClientError> {
    let mut request = plan.reclaim_request(file, None);
    for context in &mut request.contexts {
        if let CreateContextRequest::DurableReconnectV2(reconnect) = context {
            reconnect.flags = 0;
        }
    }
    let deadline = Instant::now() + PATIENCE;
    for round in 1.. {
        match mount
            .channel()
            .await?
            .tree
            .create(&request, Try::default())
            .await
        {
            Err(error) if error.remedy() != Remedy::GiveUp && Instant::now() < deadline => {
                tokio::time::sleep(mount.options.retry.wait(round)).await;
            }
            answer => return answer.map(|created| created.file_id),
        }
    }
    Err(ClientError::Lost)
}

async fn compare(mount: &Mount, file: FileId, row: &mut Row) -> anyhow::Result<()> {
    let tree = &mount.channel().await?.tree;
    tree.flush(file, Try::default()).await.context("FLUSH")?;
    for block in 0..WRITES {
        let (at, length) = (block * BLOCK_BYTES as u64, u32::try_from(BLOCK_BYTES)?);
        let data = tree.read(file, at, length, Try::default()).await;
        if let Err(fault) = blocks::check(id(block), &data.unwrap_or_default()) {
            row.failures
                .push(format!("reclaimed, but block {block} is {fault}"));
            break;
        }
        row.blocks += 1;
    }
    tree.close(file, Try::default()).await.context("CLOSE")?;
    Ok(())
}
