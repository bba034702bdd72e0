//! What a stored descriptor remembers of its file's Unix permissions, so that a later `chmod`,
//! `chown` or `setfacl` is noticed.

use aws_lc_rs::digest::{SHA256, digest};

use crate::{PosixEntry, PosixWho, is_server_user};

/// A write clears setuid and setgid, and they admit nobody.
const RECORDED_BITS: u32 = 0o1777;
const OWNER_BITS: u32 = 0o700;

/// The Unix permissions of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UnixRecord {
    uid: u32,
    gid: u32,
    mode: u32,
    /// The CRC-32 of the POSIX ACL's entries that the mode does not show; 0 without such an ACL.
    acl: u32,
}

impl UnixRecord {
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn new(uid: u32, gid: u32, mode: u32, acl: &[PosixEntry]) -> Self {
        let mut crc = crc32fast::Hasher::new();
        for entry in acl {
            if !matches!(
                entry.who,
                PosixWho::Owner | PosixWho::Mask | PosixWho::Other
            ) {
                let (tag, id) = tag_of(entry.who);
                for word in [tag.into(), id.unwrap_or(0), entry.permissions] {
                    crc.update(&word.to_le_bytes());
                }
            }
        }
        Self {
            uid,
            gid,
            mode: mode & RECORDED_BITS,
            acl: crc.finalize(),
        }
    }

    /// The permissions after a `chown` and a `chmod`; None keeps.
    pub(crate) fn with(self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Self {
        Self {
            uid: uid.unwrap_or(self.uid),
            gid: gid.unwrap_or(self.gid),
            mode: mode.map_or(self.mode, |mode| mode & RECORDED_BITS),
            acl: self.acl,
        }
    }

    /// Tells whether a file still has these permissions. Where all files belong to the server's
    /// user, the owner does not count: the kernel applies the owner's bits to such a server itself.
    /// Nor does it count that a file has passed from one user of the server to another.
    pub(crate) fn holds(self, now: Self, owner_counts: bool) -> bool {
        let is_handed_over =
            self.uid != now.uid && is_server_user(self.uid) && is_server_user(now.uid);
        if owner_counts && !is_handed_over {
            return self == now;
        }
        (self.mode & !OWNER_BITS, self.acl) == (now.mode & !OWNER_BITS, now.acl)
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        for word in [self.uid, self.gid, self.mode, self.acl] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        let word = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at]);
        Self {
            uid: word(0),
            gid: word(1),
            mode: word(2),
            acl: word(3),
        }
    }
}

/// Samba's `smb_acl_tag_t`, and the id of a named entry.
const fn tag_of(who: PosixWho) -> (u16, Option<u32>) {
    match who {
        PosixWho::User(uid) => (1, Some(uid)),
        PosixWho::Owner => (2, None),
        PosixWho::NamedGroup(gid) => (3, Some(gid)),
        PosixWho::Group => (4, None),
        PosixWho::Other => (5, None),
        PosixWho::Mask => (6, None),
    }
}

/// Bytes in NDR, where each number is aligned to its size.
#[derive(Default)]
struct Ndr(Vec<u8>);

impl Ndr {
    fn align(&mut self, size: usize) {
        self.0.resize(self.0.len().next_multiple_of(size), 0);
    }

    fn put<const N: usize>(&mut self, number: [u8; N]) {
        self.align(N);
        self.0.extend_from_slice(&number);
    }

    fn put_acl(&mut self, acl: &[PosixEntry]) {
        let count = u32::try_from(acl.len()).unwrap_or(u32::MAX).to_le_bytes();
        self.put(count);
        self.align(8);
        self.put(count);
        self.put([0; 4]);
        for entry in acl {
            let (tag, id) = tag_of(entry.who);
            self.align(8);
            // The entry's type, and again as the switch of a union.
            self.put(tag.to_le_bytes());
            self.put(tag.to_le_bytes());
            if let Some(id) = id {
                self.put(u64::from(id).to_le_bytes());
            }
            self.put(entry.permissions.to_le_bytes());
        }
    }
}

/// The hash that Samba keeps in version 4 of the attribute: the SHA-256 of its `smb_acl_wrapper`.
/// `mode` includes the file's type. `default_acl` is None for a file.
pub(crate) fn samba_hash(
    (uid, gid, mode): (u32, u32, u32),
    acl: &[PosixEntry],
    default_acl: Option<&[PosixEntry]>,
) -> Vec<u8> {
    let classes = [
        (PosixWho::Owner, 6),
        (PosixWho::Group, 3),
        (PosixWho::Other, 0),
    ];
    let of_mode = classes.map(|(who, shift)| PosixEntry {
        who,
        permissions: mode >> shift & 7,
    });
    let mut ndr = Ndr::default();
    // The referents of the pointers to the two lists.
    ndr.put(0x0002_0000_u32.to_le_bytes());
    ndr.put(default_acl.map_or(0, |_| 0x0002_0004_u32).to_le_bytes());
    ndr.put(u64::from(uid).to_le_bytes());
    ndr.put(u64::from(gid).to_le_bytes());
    ndr.put(mode.to_le_bytes());
    ndr.put_acl(if acl.is_empty() { &of_mode } else { acl });
    if let Some(default_acl) = default_acl {
        ndr.put_acl(default_acl);
    }
    digest(&SHA256, &ndr.0).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(named_user: u32) -> Vec<PosixEntry> {
        use PosixWho::{Group, Mask, NamedGroup, Other, Owner, User};
        let entries = [
            (Owner, 7),
            (User(1), named_user),
            (Group, 5),
            (NamedGroup(1), 5),
            (Mask, 7),
            (Other, 5),
        ];
        let entry = |(who, permissions)| PosixEntry { who, permissions };
        entries.map(entry).into()
    }

    // From the attributes of a file and a directory that smbd 4.17 had created.
    #[test]
    fn the_hash_is_sambas() {
        let acl = acl(7);
        assert_eq!(
            hex::encode(samba_hash((1, 1, 0o100_775), &acl, None)),
            "283dabc7d65bce14b340e468805f622819ab53bc590be485d0bb1293f3ebbcca"
        );
        assert_eq!(
            hex::encode(samba_hash((1, 1, 0o40_775), &acl, Some(&acl))),
            "37e2159b2a8649f46b086da02c029f69f09637d94af8cd3c5622baff722e37c2"
        );
    }

    #[test]
    fn a_record_differs_after_each_change_that_can_close_a_file() {
        let record = UnixRecord::new(1, 2, 0o4775, &acl(7));
        assert_eq!(record, UnixRecord::new(1, 2, 0o775, &acl(7)));
        for other in [
            UnixRecord::new(3, 2, 0o775, &acl(7)),
            UnixRecord::new(1, 3, 0o775, &acl(7)),
            UnixRecord::new(1, 2, 0o770, &acl(7)),
            UnixRecord::new(1, 2, 0o1775, &acl(7)),
            UnixRecord::new(1, 2, 0o775, &acl(0)),
            UnixRecord::new(1, 2, 0o775, &[]),
        ] {
            assert_ne!(record, other);
        }
    }
}
