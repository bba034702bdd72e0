//! The value of `security.NTACL`: a security descriptor in Samba's NDR layout, so that both servers
//! agree about a file's rights.
//!
//! Version 1 is written: version u16, the union's switch u16, a pointer's referent u32, the
//! descriptor, and then a record of the file's Unix permissions, which Samba ignores. Versions 1 to
//! 4 are read. Offsets inside the descriptor count from the value's first byte.

use crate::{
    PosixEntry, UnixBasis,
    unix_record::{UnixRecord, samba_hash},
};

/// The name of the extended attribute: only a process with CAP_SYS_ADMIN can change it.
pub(crate) const XATTR_NAME: &str = "security.NTACL";
/// Where descriptors are kept by a process without that capability.
pub(crate) const XATTR_NAME_UNPRIVILEGED: &str = "user.NTACL";

const VERSION: u16 = 1;
const REFERENT: u32 = 0x0002_0000;
/// Length of the descriptor's own header: revision, control, four offsets.
const DESCRIPTOR_HEADER: usize = 20;
/// Where the four offsets stand in it.
const OFFSETS: [usize; 4] = [4, 8, 12, 16];
/// Where version 1 has its descriptor.
const DESCRIPTOR_AT: usize = 8;

/// Ends a value that has records, after their number.
const RECORDS_MARK: &[u8; 4] = b"HFUX";
const HASH_BYTES: usize = 32;

/// What a value says of the Unix permissions with which it was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recorded<'a> {
    /// Nothing.
    Nothing,
    /// They were one of these.
    Records(&'a [[u8; UnixRecord::BYTES]]),
    /// Samba's hash of them.
    SambaHash(&'a [u8]),
    /// Samba stored it with no hash, or with one of its own view of the file's permissions.
    SambaWithoutHash,
}

/// The Unix permissions that a file has now.
pub(crate) struct UnixPermissions<'a> {
    /// Owner, group, and the mode with the file's type.
    pub(crate) ids: (u32, u32, u32),
    pub(crate) acl: &'a [PosixEntry],
    /// None for a file.
    pub(crate) default_acl: Option<&'a [PosixEntry]>,
    /// False where all files belong to the server's user.
    pub(crate) owner_counts: bool,
}

impl Recorded<'_> {
    pub(crate) const fn covers_default_acl(self) -> bool {
        matches!(self, Self::SambaHash(_))
    }

    pub(crate) fn compare(self, now: &UnixPermissions<'_>) -> UnixBasis {
        let (uid, gid, mode) = now.ids;
        let is_same = match self {
            Self::Nothing => return UnixBasis::Unrecorded,
            Self::Records(records) => {
                let present = UnixRecord::new(uid, gid, mode, now.acl);
                (records.iter()).any(|it| UnixRecord::decode(it).holds(present, now.owner_counts))
            }
            Self::SambaHash(hash) if hash == samba_hash(now.ids, now.acl, now.default_acl) => {
                return UnixBasis::SameForSamba;
            }
            Self::SambaHash(_) => false,
            // The kernel applies them to smbd in any case, so they count unless they refuse nobody.
            Self::SambaWithoutHash => {
                let open = now.default_acl.map_or(0o666, |_| 0o777);
                mode & open == open && now.acl.is_empty()
            }
        };
        match is_same {
            true => UnixBasis::Same,
            false => UnixBasis::Changed,
        }
    }
}

/// Wraps a self-relative descriptor; None when it has no header.
pub(crate) fn encode(descriptor: &[u8], records: Option<&[UnixRecord]>) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(DESCRIPTOR_AT + descriptor.len() + 3 * UnixRecord::BYTES);
    out.extend_from_slice(&VERSION.to_le_bytes());
    out.extend_from_slice(&VERSION.to_le_bytes());
    out.extend_from_slice(&REFERENT.to_le_bytes());
    out.extend_from_slice(&shifted(descriptor, |offset| {
        offset.checked_add(u32::try_from(DESCRIPTOR_AT).ok()?)
    })?);
    if let Some(records) = records {
        records.iter().for_each(|record| record.encode(&mut out));
        out.extend_from_slice(&u32::try_from(records.len()).ok()?.to_le_bytes());
        out.extend_from_slice(RECORDS_MARK);
    }
    Some(out)
}

/// Splits a value of version 1 into Samba's part and the records.
fn split_records(value: &[u8]) -> Option<(&[u8], Recorded<'_>)> {
    let Some(rest) = value.strip_suffix(RECORDS_MARK) else {
        return Some((value, Recorded::Nothing));
    };
    let (rest, count) = rest.split_last_chunk()?;
    let count = usize::try_from(u32::from_le_bytes(*count)).ok()?;
    let (rest, records) = rest.split_at(
        rest.len()
            .checked_sub(count.checked_mul(UnixRecord::BYTES)?)?,
    );
    Some((rest, Recorded::Records(records.as_chunks().0)))
}

/// Gives the self-relative descriptor of a value; None when the value makes no sense.
pub(crate) fn decode(value: &[u8]) -> Option<(Vec<u8>, Recorded<'_>)> {
    let version = u16::from_le_bytes(bytes(value, 0)?);
    if u16::from_le_bytes(bytes(value, 2)?) != version || u32::from_le_bytes(bytes(value, 4)?) == 0
    {
        return None;
    }
    // Behind the outer pointer: the descriptor, or a structure whose first member points to it and
    // that comes first.
    let (at, (value, recorded)) = match version {
        1 => (DESCRIPTOR_AT, split_records(value)?),
        2 => (DESCRIPTOR_AT + 4 + 16, (value, Recorded::SambaWithoutHash)),
        3 => (
            DESCRIPTOR_AT + 4 + 2 + 64,
            (value, Recorded::SambaWithoutHash),
        ),
        4 => {
            let description = DESCRIPTOR_AT + 4 + 2 + 64;
            let length = value
                .get(description..)?
                .iter()
                .position(|byte| *byte == 0)?;
            let hash = (description + length + 1).next_multiple_of(4) + 8;
            let recorded = Recorded::SambaHash(value.get(hash..hash + HASH_BYTES)?);
            (hash + 64, (value, recorded))
        }
        _ => return None,
    };
    let at = at.next_multiple_of(4);
    let shift = u32::try_from(at).ok()?;
    let descriptor = shifted(value.get(at..)?, |offset| offset.checked_sub(shift))?;
    Some((descriptor, recorded))
}

/// The descriptor with other offsets; 0 stays 0, for it means that there is no such part.
fn shifted(descriptor: &[u8], shift: impl Fn(u32) -> Option<u32>) -> Option<Vec<u8>> {
    if descriptor.len() < DESCRIPTOR_HEADER {
        return None;
    }
    let mut out = descriptor.to_vec();
    for field in OFFSETS {
        let offset = u32::from_le_bytes(bytes(descriptor, field)?);
        if offset != 0 {
            out[field..field + 4].copy_from_slice(&shift(offset)?.to_le_bytes());
        }
    }
    Some(out)
}

fn bytes<const N: usize>(value: &[u8], at: usize) -> Option<[u8; N]> {
    value.get(at..at.checked_add(N)?)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    // Written by Samba 4.25 (samba.ndr.ndr_pack of xattr.NTACL), all of the same descriptor.
    const DESCRIPTOR: &str = include_str!("ntacl/descriptor.hex");
    const VERSIONS: [&str; 4] = [
        include_str!("ntacl/v1.hex"),
        include_str!("ntacl/v2.hex"),
        include_str!("ntacl/v3.hex"),
        include_str!("ntacl/v4.hex"),
    ];

    fn unhex(text: &str) -> Vec<u8> {
        hex::decode(text.trim()).unwrap()
    }

    #[test]
    fn what_samba_writes_is_read_and_version_1_is_written_as_samba_does() {
        let descriptor = unhex(DESCRIPTOR);
        for version in VERSIONS {
            assert_eq!(decode(&unhex(version)).unwrap().0, descriptor);
        }
        assert_eq!(encode(&descriptor, None).unwrap(), unhex(VERSIONS[0]));
    }

    fn basis(value: &[u8], uid: u32, mode: u32, owner_counts: bool) -> UnixBasis {
        decode(value).unwrap().1.compare(&UnixPermissions {
            ids: (uid, 100, mode),
            acl: &[],
            default_acl: None,
            owner_counts,
        })
    }

    #[test]
    fn the_record_follows_the_descriptor_and_shows_a_change() {
        use UnixBasis::{Changed, Same, Unrecorded};
        let (descriptor, record) = (unhex(DESCRIPTOR), UnixRecord::new(1000, 100, 0o640, &[]));
        let value = encode(&descriptor, Some(&[record])).unwrap();
        let golden = "e803000064000000a0010000000000000100000048465558";
        assert_eq!(value, [unhex(VERSIONS[0]), unhex(golden)].concat());
        assert_eq!(decode(&value).unwrap().0, descriptor);
        let without = encode(&descriptor, Some(&[])).unwrap();
        for (value, uid, mode, owner_counts, expected) in [
            (&value, 1000, 0o100_640, true, Same),
            (&value, 1000, 0o100_600, true, Changed),
            (&value, 1001, 0o100_640, true, Changed),
            (&value, 999, 0o100_640, false, Same),
            (&value, 999, 0o100_600, false, Changed),
            (&without, 1000, 0o100_640, true, Changed),
            (&unhex(VERSIONS[0]), 1000, 0o100_640, true, Unrecorded),
            (&unhex(VERSIONS[2]), 1000, 0o100_666, true, Same),
            (&unhex(VERSIONS[2]), 1000, 0o100_660, true, Changed),
            (&unhex(VERSIONS[3]), 1000, 0o100_666, true, Changed),
        ] {
            let found = basis(value, uid, mode, owner_counts);
            assert_eq!(found, expected, "{uid} {mode:o}");
        }
    }

    #[test]
    fn what_makes_no_sense_is_refused_and_nothing_panics() {
        for version in VERSIONS {
            let good = unhex(version);
            for cut in 0..good.len() {
                let _ = decode(&good[..cut]);
            }
            for at in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 0xff;
                let _ = decode(&bad);
            }
        }
        assert_eq!(decode(&[]), None);
        assert_eq!(decode(&unhex(VERSIONS[0])[..12]), None);
        let mut other = unhex(VERSIONS[0]);
        other[0] = 9;
        assert_eq!(
            decode(&other),
            None,
            "version and switch must agree, and be known"
        );
        assert_eq!(encode(&[1, 0, 4], None), None);
    }
}
