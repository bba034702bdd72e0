//! Quotas: SMB2_QUERY_QUOTA_INFO (MS-SMB2 2.2.37.1) and FileQuotaInformation (MS-FSCC 2.4).

use smb_types::Sid;

use crate::error::DecodeError;
use crate::wire::{Put, Reader, len_u32, part};

/// Most entries of a list in a request.
const ENTRIES_MAX: usize = 4096;

/// The input of a query.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaQuery {
    /// ReturnSingle.
    pub return_single: bool,
    /// RestartScan.
    pub restart_scan: bool,
    /// The users that are asked about; empty: all.
    pub sids: Vec<Sid>,
    /// The user behind which the list of all begins.
    pub start: Option<Sid>,
}

impl QuotaQuery {
    /// Decodes it.
    pub fn decode(buf: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(buf);
        let (return_single, restart_scan) = (r.get()?, r.get()?);
        r.skip(2)?;
        let (list, start_length, start_offset) = (r.len32()?, r.len32()?, r.len32()?);
        let start = part(r.rest(), start_offset, start_length, "StartSid")?;
        Ok(Self {
            return_single,
            restart_scan,
            sids: entries(r.bytes(list)?, |r, length| sid(r.bytes(length)?))?,
            start: (!start.is_empty()).then(|| sid(start)).transpose()?,
        })
    }
}

/// FILE_QUOTA_INFORMATION. Negative limits are none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaEntry {
    /// QuotaUsed.
    pub used: u64,
    /// QuotaThreshold.
    pub threshold: i64,
    /// QuotaLimit; −2 removes the entry.
    pub limit: i64,
    /// The user.
    pub sid: Sid,
}

impl QuotaEntry {
    /// Decodes a list.
    pub fn decode_list(buf: &[u8]) -> Result<Vec<Self>, DecodeError> {
        entries(buf, |r, length| {
            r.skip(8)?;
            Ok(Self {
                used: r.u64()?,
                threshold: r.get()?,
                limit: r.get()?,
                sid: sid(r.bytes(length)?)?,
            })
        })
    }

    /// As the last one of a list.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let (mut out, sid) = (vec![0; 4], self.sid.to_bytes());
        out.put_u32(len_u32(sid.len()));
        out.put_u64(0);
        out.put_u64(self.used);
        out.put(&self.threshold);
        out.put(&self.limit);
        out.put_bytes(&sid);
        out
    }
}

fn sid(bytes: &[u8]) -> Result<Sid, DecodeError> {
    Sid::from_bytes(bytes)
        .map(|(sid, _)| sid)
        .ok_or(DecodeError::malformed("Sid"))
}

/// Entries that begin with NextEntryOffset and SidLength.
fn entries<T>(
    mut buf: &[u8],
    rest: impl Fn(&mut Reader<'_>, usize) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut all = Vec::new();
    while !buf.is_empty() {
        let mut r = Reader::new(buf);
        let (next, sid_length) = (r.len32()?, r.len32()?);
        all.push(rest(&mut r, sid_length)?);
        if next == 0 {
            break;
        }
        let behind = buf
            .get(next..)
            .filter(|_| next >= r.position() && all.len() < ENTRIES_MAX);
        buf = behind.ok_or(DecodeError::malformed("NextEntryOffset"))?;
    }
    Ok(all)
}
