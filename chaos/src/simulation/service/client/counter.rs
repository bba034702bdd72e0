//! A client that counts in a file which the nodes rewrite whenever it is closed. Every open must
//! find the last acknowledged number.

use std::sync::Arc;

use bytes::Bytes;
use smb_types::{Guid, NtStatus};

use super::super::rewrite::FILE;
use super::{Client, HANDLE_TIMEOUT, SHARE};
use crate::client::{ClientError, Mount, MountOptions, OpenPlan, PersistentFile, Timeline};

impl Client {
    pub(super) async fn count(mut self) {
        let options = MountOptions {
            witness: false,
            ..MountOptions::new(self.nodes.clone(), "HOLDFAST", SHARE, self.identity.clone())
        };
        let mount = match Mount::connect(options, 1 % self.nodes.len(), Timeline::default()).await {
            Ok(mount) => mount,
            Err(error) => return self.broke("mount", &error),
        };
        let mut count = 0;
        while self.goes_on() {
            match self.count_up(&mount, count).await {
                Ok(()) => count += 1,
                Err(error) if error.status() == Some(NtStatus::SHARING_VIOLATION) => {}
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
        let data = file.read(0, 8).await?;
        if <[u8; 8]>::try_from(&*data).map_or(0, u64::from_le_bytes) != count {
            return Err(ClientError::Protocol("a rewrite has lost a write"));
        }
        self.pause(10).await;
        let next = Bytes::copy_from_slice(&(count + 1).to_le_bytes());
        file.write(0, next).await?;
        file.close().await
    }
}
