//! Asynchronous transfers that take effect when a test says so.

use std::sync::Arc;

use bytes::Bytes;

use super::FaultyFile;
use crate::{AsyncIo, BackendFile as _, Completion, OnCompletion, PreparedTransfer, Transfer};

/// Gets each submitted transfer. The transfer happens and completes when it is called; it never
/// does if it is dropped.
pub(super) type Storage = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

#[derive(Debug)]
struct Prepared(FaultyFile, Transfer);

impl AsyncIo for FaultyFile {
    fn accepts(&self, transfer: Transfer) -> bool {
        transfer.is_unbuffered
    }

    fn prepare(&self, transfer: Transfer) -> Box<dyn PreparedTransfer + '_> {
        Box::new(Prepared(self.clone(), transfer))
    }
}

impl PreparedTransfer for Prepared {
    fn submit(self: Box<Self>, data: &[u8], done: OnCompletion) {
        let Some(storage) = self.0.script.storage.get().cloned() else {
            return done(Completion::Declined);
        };
        let data = data.to_vec();
        storage(Box::new(move || {
            let completion = self.perform(data).unwrap_or_else(Completion::Failed);
            done(completion);
        }));
    }
}

impl Prepared {
    fn perform(self, mut data: Vec<u8>) -> crate::Result<Completion> {
        let Self(file, Transfer { range, write, .. }) = self;
        if let Some(stability) = write {
            file.write_at(range.offset, &data, stability)?;
            return Ok(Completion::Written);
        }
        let length = usize::try_from(range.length).unwrap_or(usize::MAX);
        Ok(match file.read_onto(range.offset, length, &mut data)? {
            count if count == length => Completion::Read(Bytes::from(data)),
            _ => Completion::Declined,
        })
    }
}
