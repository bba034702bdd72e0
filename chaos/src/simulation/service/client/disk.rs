//! Clients of disks that get failover journals. Each writer compares its disk with what was
//! acknowledged, and a reader at any node must never see a disk without its journal.

use std::sync::Arc;

use smb_proto::fsctl::code;
use smb_types::{AccessMask, CreateDisposition, Guid};

use super::super::{WORKERS, blocked::name_of};
use super::{Client, HANDLE_TIMEOUT, SHARE};
use crate::client::{
    ClientError, Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try,
};

/// The disk begins with a number that only grows.
const NUMBER_BYTES: usize = 8;
const RANGE_BYTES_MAX: u64 = 40;
const READ_BYTES: u32 = 1 << 16;

impl Client {
    pub(super) async fn write_disk(mut self) {
        if let Err(error) = self.use_disk().await {
            self.broke(&name_of(self.number), &error);
        }
    }

    async fn use_disk(&mut self) -> Result<(), ClientError> {
        let options = MountOptions {
            witness: false,
            ..MountOptions::new(self.nodes.clone(), "HOLDFAST", SHARE, self.identity.clone())
        };
        let first = self.number as usize % self.nodes.len();
        let mount = Mount::connect(options, first, Timeline::default()).await?;
        let mut expected = Vec::new();
        loop {
            let file = self.open_disk(&mount).await?;
            compare(&file, &expected).await?;
            let is_last = !self.goes_on();
            while self.goes_on() && !self.random.one_in(300) {
                self.change_disk(&file, &mut expected).await?;
                let line = format!("client {} has {} bytes", self.number, expected.len());
                self.service.shared.with(|world| {
                    world.say(line);
                    world.acknowledged += 1;
                });
                self.pause(15).await;
            }
            file.close().await?;
            if is_last {
                // A lost answer changes nothing: nothing is open.
                _ = mount.unmount().await;
                return Ok(());
            }
        }
    }

    async fn open_disk(&mut self, mount: &Arc<Mount>) -> Result<PersistentFile, ClientError> {
        let mut create_guid = Guid([4; 16]);
        create_guid.0[..8].copy_from_slice(&self.random.number().to_le_bytes());
        // Only unbuffered writes can stall in the simulated storage.
        let plan = OpenPlan {
            create_guid,
            timeout: HANDLE_TIMEOUT,
            ..OpenPlan::virtual_disk(&name_of(self.number))
        };
        PersistentFile::open(mount, plan).await
    }

    async fn change_disk(
        &mut self,
        file: &PersistentFile,
        expected: &mut Vec<u8>,
    ) -> Result<(), ClientError> {
        let (size, length) = (expected.len(), 1 + self.random.below(RANGE_BYTES_MAX));
        let start = NUMBER_BYTES as u64 + self.random.below(size as u64 + 1);
        let range = start as usize..(start + length) as usize;
        match self.random.below(50) {
            0 => file
                .mount()
                .channel()
                .await?
                .tree
                .session
                .connection
                .sever(),
            1..=2 => file.flush().await?,
            3..=6 => {
                file.set_len(size as u64 + length).await?;
                expected.resize(size + length as usize, 0);
            }
            7..=11 => {
                let ends = [start, start + length].map(u64::to_le_bytes);
                file.fsctl(code::SET_ZERO_DATA, ends.as_flattened()).await?;
                expected[range.start.min(size)..range.end.min(size)].fill(0);
            }
            12..=19 => compare(file, expected).await?,
            20..=27 => {
                let number = number_in(expected) + 1;
                write(file, expected, 0, &number.to_le_bytes()).await?;
                (self.service).with(|state| state.disks.acknowledged.insert(self.number, number));
            }
            _ => {
                let data = vec![self.random.number().to_le_bytes()[0]; range.len()];
                write(file, expected, range.start, &data).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn read_disks(mut self) {
        let mut previous = 0;
        while self.goes_on() {
            let session = self.log_on(&mut previous).await;
            // A refusal shows no data.
            _ = self.read_disk(&session).await;
            session.connection.sever();
            self.pause(200).await;
        }
    }

    async fn read_disk(&mut self, session: &Session) -> Result<(), ClientError> {
        let (writer, once) = (1 + self.random.below(WORKERS), Try::default());
        let plan = OpenPlan {
            desired_access: AccessMask::READ_DATA,
            disposition: CreateDisposition::Open,
            ..OpenPlan::read_write(&name_of(writer))
        };
        let tree = Tree::connect(session, "HOLDFAST", SHARE).await?;
        let file = tree.create(&plan.request(), once).await?.file_id;
        for _ in 0..3 {
            let known =
                |state: &mut super::super::State| state.disks.acknowledged.get(&writer).copied();
            let least = self.service.with(known).unwrap_or(0);
            if number_in(&tree.read(file, 0, READ_BYTES, once).await?) < least {
                let stale = ClientError::Protocol("another client has read stale data");
                self.broke(&plan.path, &stale);
            }
            self.pause(50).await;
        }
        tree.close(file, once).await.map(drop)
    }
}

fn number_in(data: &[u8]) -> u64 {
    data.first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

async fn write(
    file: &PersistentFile,
    expected: &mut Vec<u8>,
    offset: usize,
    data: &[u8],
) -> Result<(), ClientError> {
    file.write(offset as u64, data.to_vec().into()).await?;
    expected.resize(expected.len().max(offset + data.len()), 0);
    expected[offset..][..data.len()].copy_from_slice(data);
    Ok(())
}

async fn compare(file: &PersistentFile, expected: &[u8]) -> Result<(), ClientError> {
    let is_same = file.read(0, READ_BYTES).await? == expected;
    is_same.then_some(()).ok_or(ClientError::Protocol(
        "the disk differs from what was acknowledged",
    ))
}
