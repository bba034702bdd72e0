//! A client that appends to a file through a durable handle, on a share without continuous
//! availability. A reclaim may fail; one that succeeds must have every acknowledged write.

use bytes::Bytes;
use smb_proto::context::CreateContextRequest;
use smb_types::{FileId, Guid, NtStatus, OplockLevel};

use super::super::cache::{FILE, SHARE};
use super::{Client, HANDLE_TIMEOUT};
use crate::client::error::Remedy;
use crate::client::tree::durable_grant;
use crate::client::{ClientError, OpenPlan, Tree, Try};

const BLOCK: &[u8] = b"8 bytes.";

/// A durable handle, and the end of what was written through it.
struct Handle {
    plan: OpenPlan,
    file_id: FileId,
    acknowledged: u64,
}

impl Client {
    pub(super) async fn append(mut self) {
        let (mut previous, mut handle) = (0, None);
        loop {
            let session = self.log_on(&mut previous).await;
            let result = match Tree::connect(&session, "HOLDFAST", SHARE).await {
                Ok(tree) => self.use_journal(&tree, &mut handle).await,
                Err(error) => Err(error),
            };
            session.connection.sever();
            if matches!(result, Ok(true)) {
                return;
            }
        }
    }

    /// Uses one connection. True: the client has closed everything, and ends.
    async fn use_journal(
        &mut self,
        tree: &Tree,
        handle: &mut Option<Handle>,
    ) -> Result<bool, ClientError> {
        if let Some(known) = handle
            && !self.reclaim(tree, known).await?
        {
            *handle = None;
        }
        let handle = match handle {
            Some(handle) => handle,
            None => handle.insert(self.open_journal(tree).await?),
        };
        while self.goes_on() {
            let (id, block) = (handle.file_id, Bytes::from_static(BLOCK));
            match self.random.below(40) {
                0 => return Ok(false),
                1..4 => {
                    tree.flush(id, Try::default()).await?;
                    // Long enough, at times, for the handle to be recorded as synced.
                    self.pause(1000).await;
                }
                _ => {
                    (tree.write(id, handle.acknowledged, block, Try::default())).await?;
                    handle.acknowledged += BLOCK.len() as u64;
                    self.pause(50).await;
                }
            }
        }
        tree.close(handle.file_id, Try::default()).await?;
        Ok(true)
    }

    /// Also closes the former handle, if the server still has it.
    async fn open_journal(&mut self, tree: &Tree) -> Result<Handle, ClientError> {
        let mut create_guid = Guid([2; 16]);
        create_guid.0[..8].copy_from_slice(&self.random.below(u64::MAX).to_le_bytes());
        let plan = OpenPlan {
            create_guid,
            timeout: HANDLE_TIMEOUT,
            ..OpenPlan::read_write(FILE)
        };
        let mut request = plan.durable_request(false);
        request.requested_oplock_level = OplockLevel::Batch.to_wire();
        let opened = tree.create(&request, Try::default()).await?;
        if durable_grant(&opened).is_none() {
            return Err(ClientError::Protocol("the handle is not durable"));
        }
        let content = tree
            .read(opened.file_id, 0, 1 << 16, Try::default())
            .await?;
        Ok(Handle {
            plan,
            file_id: opened.file_id,
            acknowledged: content.len() as u64,
        })
    }

    /// False: the handle is lost, and the client was told so.
    async fn reclaim(&self, tree: &Tree, handle: &mut Handle) -> Result<bool, ClientError> {
        let mut request = handle.plan.reclaim_request(handle.file_id, None);
        for context in &mut request.contexts {
            if let CreateContextRequest::DurableReconnectV2(reconnect) = context {
                reconnect.flags = 0;
            }
        }
        handle.file_id = match tree.create(&request, Try::default()).await {
            Ok(reclaimed) => reclaimed.file_id,
            Err(error) if error.remedy() == Remedy::GiveUp => {
                if error.status() == Some(NtStatus::FILE_INVALID) {
                    self.check_power_was_lost(&error);
                }
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        let content = tree
            .read(handle.file_id, 0, 1 << 16, Try::default())
            .await?;
        if (content.len() as u64) < handle.acknowledged {
            let lost = ClientError::Protocol("a reclaimed handle lacks acknowledged writes");
            self.broke(FILE, &lost);
            return Ok(false);
        }
        Ok(true)
    }

    /// Writes survive every other fault.
    fn check_power_was_lost(&self, refusal: &ClientError) {
        let shared = &self.service.shared;
        if shared.with(|world| world.hosts.values().all(|host| host.boots == 1)) {
            self.broke("reclaim without a power loss", refusal);
        }
    }
}
