//! The value of `user.DOSATTRIB`: DOS attributes and creation time in Samba's NDR layout, so that
//! both servers agree about a file.
//!
//! Version 4 is written: an empty string padded to 2 bytes, version u16, version u16 and 2 bytes of
//! padding (the union's switch), valid flags u32, attributes u32, itime u64, creation time u64.
//! Versions 3, 4, 5 and the bare `0x…` string of old days are read.
//! A ChangeTime that a client has set follows these, where Samba does not look. Nor does it read the
//! itime without its flag: that field has the file's creator, or else the creation time again.

use smb_types::{FileAttributes, FileTime};

/// The name of the extended attribute.
pub(crate) const XATTR_NAME: &str = "user.DOSATTRIB";

const VALID_ATTRIBUTES: u32 = 0x1;
const VALID_CREATION: u32 = 0x10;
const VALID_ITIME: u32 = 0x40;
const VERSION: u16 = 4;
/// Begins a [`SetChangeTime`], behind the 32 bytes of version 4.
const CHANGE_TAG: &[u8; 4] = b"HFCT";
const CHANGE_AT: usize = 32;

/// A ChangeTime that a client has set, and how to tell that the file has not changed since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SetChangeTime {
    pub(crate) time: FileTime,
    /// The latest ctime that storing it may have caused.
    pub(crate) until: FileTime,
    /// The file's mtime then.
    pub(crate) last_write: FileTime,
}

impl SetChangeTime {
    fn decode(value: &[u8]) -> Option<Self> {
        let times = value.get(CHANGE_AT..)?.strip_prefix(CHANGE_TAG)?;
        let time = |at| bytes(times, at).map(|time| FileTime(u64::from_le_bytes(time)));
        Some(Self {
            time: time(0)?,
            until: time(8)?,
            last_write: time(16)?,
        })
    }
}

/// What the attribute says; None is for what it does not say.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DosAttrib {
    pub(crate) attributes: Option<FileAttributes>,
    pub(crate) creation: Option<FileTime>,
    pub(crate) change: Option<SetChangeTime>,
    /// See [`crate::Metadata::creator`].
    pub(crate) creator: u64,
}

impl DosAttrib {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut flags = 0;
        if self.attributes.is_some() {
            flags |= VALID_ATTRIBUTES;
        }
        if self.creation.is_some() {
            flags |= VALID_CREATION;
        }
        let creation = self.creation.unwrap_or_default().0;
        let mut out = Vec::with_capacity(32);
        out.extend_from_slice(&[0, 0]);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&u32::from(VERSION).to_le_bytes());
        out.extend_from_slice(&flags.to_le_bytes());
        out.extend_from_slice(&self.attributes.unwrap_or_default().0.to_le_bytes());
        let itime = if self.creator == 0 {
            creation
        } else {
            self.creator
        };
        out.extend_from_slice(&itime.to_le_bytes());
        out.extend_from_slice(&creation.to_le_bytes());
        if let Some(set) = self.change {
            out.extend_from_slice(CHANGE_TAG);
            out.extend(
                [set.time, set.until, set.last_write]
                    .iter()
                    .flat_map(|time| time.0.to_le_bytes()),
            );
        }
        out
    }

    /// Reads a value; what makes no sense is as good as absent, because the file must stay
    /// reachable.
    pub(crate) fn decode(value: &[u8]) -> Self {
        Self::decode_binary(value)
            .or_else(|| Self::decode_text(value))
            .unwrap_or_default()
    }

    fn decode_binary(value: &[u8]) -> Option<Self> {
        let text_end = value.iter().take(12).position(|b| *b == 0)? + 1;
        let version_at = text_end.next_multiple_of(2);
        let version = u16::from_le_bytes(bytes(value, version_at)?);
        let body = (version_at + 4).next_multiple_of(4);
        let flags = u32::from_le_bytes(bytes(value, body)?);
        let attributes = u32::from_le_bytes(bytes(value, body + 4)?);
        let creation_at = match version {
            3 => body + 28,
            4 => body + 16,
            5 => body + 8,
            _ => return None,
        };
        let creation = u64::from_le_bytes(bytes(value, creation_at)?);
        let itime = u64::from_le_bytes(bytes(value, body + 8)?);
        let has_creator = version == VERSION && flags & VALID_ITIME == 0 && itime != creation;
        Some(Self {
            attributes: (flags & VALID_ATTRIBUTES != 0).then_some(FileAttributes(attributes)),
            creation: (flags & VALID_CREATION != 0 && creation != 0).then_some(FileTime(creation)),
            change: SetChangeTime::decode(value),
            creator: if has_creator { itime } else { 0 },
        })
    }

    fn decode_text(value: &[u8]) -> Option<Self> {
        let end = value.iter().position(|b| *b == 0).unwrap_or(value.len());
        let text = std::str::from_utf8(value.get(..end)?).ok()?;
        let attributes = u32::from_str_radix(text.strip_prefix("0x")?, 16).ok()?;
        Some(Self {
            attributes: Some(FileAttributes(attributes)),
            ..Self::default()
        })
    }
}

fn bytes<const N: usize>(value: &[u8], at: usize) -> Option<[u8; N]> {
    value.get(at..at.checked_add(N)?)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back_with_golden_bytes() {
        let a = DosAttrib {
            attributes: Some(FileAttributes(0x22)),
            creation: Some(FileTime(0x01d0_0203_0405_0607)),
            ..DosAttrib::default()
        };
        let golden = [
            0, 0, 4, 0, 4, 0, 0, 0, 0x11, 0, 0, 0, 0x22, 0, 0, 0, 7, 6, 5, 4, 3, 2, 0xd0, 1, 7, 6,
            5, 4, 3, 2, 0xd0, 1,
        ];
        assert_eq!(a.encode(), golden);
        assert_eq!(DosAttrib::decode(&golden), a);
        let with_creator = [&golden[..16], &[9, 0, 0, 0, 0, 0, 0, 8], &golden[24..]].concat();
        let creator = 0x0800_0000_0000_0009;
        assert_eq!(DosAttrib { creator, ..a }.encode(), with_creator);
        assert_eq!(DosAttrib::decode(&with_creator), DosAttrib { creator, ..a });
        let [time, until, last_write] = [1, 2, 3].map(FileTime);
        let change = Some(SetChangeTime {
            time,
            until,
            last_write,
        });
        let tail = b"HFCT\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
        let (a, golden) = (DosAttrib { change, ..a }, [&golden[..], tail].concat());
        assert_eq!((a.encode(), DosAttrib::decode(&golden)), (golden, a));
    }

    #[test]
    fn reads_other_versions_and_survives_rubbish() {
        let mut v3 = b"0x20\0\0\x03\0\x03\0\0\0".to_vec();
        v3.extend_from_slice(&0x11u32.to_le_bytes());
        v3.extend_from_slice(&0x20u32.to_le_bytes());
        v3.extend_from_slice(&[0; 20]);
        v3.extend_from_slice(&77u64.to_le_bytes());
        v3.extend_from_slice(&[0; 8]);
        assert_eq!(
            DosAttrib::decode(&v3),
            DosAttrib {
                attributes: Some(FileAttributes(0x20)),
                creation: Some(FileTime(77)),
                ..DosAttrib::default()
            }
        );
        let mut v5 = vec![0, 0, 5, 0, 5, 0, 0, 0, 0x11, 0, 0, 0, 0x06, 0, 0, 0];
        v5.extend_from_slice(&78u64.to_le_bytes());
        assert_eq!(
            DosAttrib::decode(&v5),
            DosAttrib {
                attributes: Some(FileAttributes(6)),
                creation: Some(FileTime(78)),
                ..DosAttrib::default()
            }
        );
        assert_eq!(
            DosAttrib::decode(b"0x23").attributes,
            Some(FileAttributes(0x23))
        );
        for n in 0..v5.len() {
            let _ = DosAttrib::decode(&v5[..n]);
        }
        assert_eq!(DosAttrib::decode(&[0xff; 40]), DosAttrib::default());
    }
}
