//! Reads the frames of a journal's file.

use std::io;

use super::format::{self, HEADER_BYTES};
use crate::{BackendError, BackendFile, Result};

const READ_AHEAD_BYTES: usize = 4 << 20;

/// Reads a journal forwards, in large pieces.
pub(super) struct Reader<'a> {
    file: &'a dyn BackendFile,
    size: u64,
    start: u64,
    buffer: Vec<u8>,
}

impl<'a> Reader<'a> {
    /// Reads the first `size` bytes of a journal.
    pub(super) const fn new(file: &'a dyn BackendFile, size: u64) -> Self {
        Self {
            file,
            size,
            start: 0,
            buffer: Vec::new(),
        }
    }

    /// None: the journal ends earlier.
    fn bytes(&mut self, position: u64, length: usize) -> Result<Option<&[u8]>> {
        let left = usize::try_from(self.size.saturating_sub(position)).unwrap_or(usize::MAX);
        if length > left {
            return Ok(None);
        }
        if position + length as u64 > self.start + self.buffer.len() as u64 {
            (self.start, self.buffer) = (position, vec![0; length.max(READ_AHEAD_BYTES).min(left)]);
            read_exact(self.file, position, &mut self.buffer)?;
        }
        let at = usize::try_from(position - self.start).expect("within the buffer");
        Ok(Some(&self.buffer[at..at + length]))
    }

    pub(super) fn length(&mut self, id: u64, position: u64) -> Result<Option<usize>> {
        Ok(self
            .bytes(position, HEADER_BYTES)?
            .and_then(|header| format::length(header, id, position)))
    }

    pub(super) fn frame(&mut self, id: u64, position: u64) -> Result<Option<&[u8]>> {
        let Some(length) = self.length(id, position)? else {
            return Ok(None);
        };
        Ok(self
            .bytes(position, length)?
            .filter(|frame| format::is_intact(frame)))
    }
}

pub(super) fn read_exact(file: &dyn BackendFile, position: u64, buffer: &mut [u8]) -> Result<()> {
    let is_whole = file.read_at(position, buffer)? == buffer.len();
    is_whole
        .then_some(())
        .ok_or_else(|| invalid("it was truncated".to_owned()))
}

pub(super) fn invalid(because: String) -> BackendError {
    BackendError::Io {
        op: "reading",
        path: "the failover journal".to_owned(),
        source: io::Error::new(io::ErrorKind::InvalidData, because),
    }
}
