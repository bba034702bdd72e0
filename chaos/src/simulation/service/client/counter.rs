//! A client that counts in a file which the nodes rewrite whenever it is closed. Every open must
//! find the last acknowledged number.

use std::sync::Arc;

use bytes::Bytes;
use smb_types::Guid;

use super::super::rewrite::FILE;
use super::{Client, HANDLE_TIMEOUT, Output, VALUE_BYTES, is_refused, value_of};
use crate::client::{ClientError, Mount, OpenPlan, PersistentFile};

impl Client {
    pub(super) async fn count(mut self) {
        let Some(mount) = self.mount().await else {
            return;
        };
        let mut count = 0;
        while self.goes_on() {
            match self.count_up(&mount, count).await {
                Ok(()) => count += 1,
                Err(error) if is_refused(&error) => {}
                Err(error) => return self.broke(FILE, &error),
            }
            self.pause(100).await;
        }
        // A lost answer changes nothing: nothing is open.
        let _ = mount.unmount().await;
    }

    async fn count_up(&mut self, mount: &Arc<Mount>, count: u64) -> Result<(), ClientError> {
        let mut create_guid = Guid([3; 16]);
        create_guid.0[..8].copy_from_slice(&self.random.below(u64::MAX).to_le_bytes());
        let plan = OpenPlan {
            create_guid,
            timeout: HANDLE_TIMEOUT,
            ..OpenPlan::read_write(FILE)
        };
        let file = PersistentFile::open(mount, plan).await?;
        if value_of(file.read(0, VALUE_BYTES).await?) != Output::Value(count) {
            return Err(ClientError::Protocol("a rewrite has lost a write"));
        }
        self.pause(10).await;
        let next = Bytes::copy_from_slice(&(count + 1).to_le_bytes());
        file.write(0, next).await?;
        file.close().await
    }
}
