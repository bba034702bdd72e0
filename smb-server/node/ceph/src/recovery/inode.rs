//! Reads the MDS's `dump inode`, which takes no lock, and decides whether a journal is safe. A
//! missing field is an error, so an unknown version of Ceph gets no journal.

use std::time::Duration;

use serde::Deserialize;
use smb_backend::{FileKey, FileKind, Metadata, Striping, journal::BlockedFile, name::fold};
use smb_types::{FileAttributes, FileTime};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{RecoveryError, wire::Objects};

/// Four times Ceph's default of `mds_client_writeable_range_max_inc_objs`.
const PROBES_MAX: u64 = 4096;

#[derive(Debug, Deserialize)]
pub(crate) struct Inode {
    pub(crate) is_auth: bool,
    pub(crate) size: u64,
    ino: u64,
    path: String,
    mode: u32,
    uid: u32,
    gid: u32,
    nlink: u32,
    atime: String,
    mtime: String,
    ctime: String,
    layout: Layout,
    truncate_pending: u32,
    filelock: Lock,
    mds_caps_wanted: Vec<serde::de::IgnoredAny>,
    client_ranges: Vec<ClientRange>,
    client_caps: Vec<Capability>,
    xattrs: Vec<Xattr>,
}

#[derive(Debug, Deserialize)]
struct Layout {
    stripe_count: u64,
    object_size: u64,
    pool_id: i64,
    pool_ns: String,
}

/// Ceph leaves out the fields of an unused lock.
#[derive(Debug, Deserialize)]
struct Lock {
    state: Option<String>,
    num_wrlocks: Option<u32>,
    num_xlocks: Option<u32>,
}

/// How far a mount was allowed to write.
#[derive(Debug, Deserialize)]
struct ClientRange {
    client: u64,
    #[serde(rename = "byte range")]
    bytes: ByteRange,
}

#[derive(Debug, Deserialize)]
struct ByteRange {
    last: u64,
}

#[derive(Debug, Deserialize)]
struct Capability {
    client_id: u64,
    issued: String,
    wanted: String,
}

#[derive(Debug, Deserialize)]
struct Xattr {
    key: String,
    val: String,
}

/// The reverse of the decoding in [`Inode::parse`].
fn bytes_of(text: &str) -> Vec<u8> {
    text.chars()
        .filter_map(|it| u8::try_from(it).ok())
        .collect()
}

/// Tells whether capabilities such as `pAsLsXsFscr` allow a write, or cannot be read.
fn may_write(caps: &str) -> bool {
    let (of_inode, of_file) = caps.split_once('F').unwrap_or((caps, ""));
    let has_only = |text: &str, letters: &str| text.chars().all(|it| letters.contains(it));
    caps.is_empty() || !has_only(of_inode, "-pALXsx") || !has_only(of_file, "scral")
}

/// Ceph writes the offset without a colon, and the first years after 1970 as seconds.
fn time_of(text: &str) -> Option<FileTime> {
    if let Some(seconds) = text.split('.').next().and_then(|it| it.parse().ok()) {
        return Some(FileTime::from_unix(seconds, 0));
    }
    let (start, minutes) = text.split_at_checked(text.len().checked_sub(2)?)?;
    let time = OffsetDateTime::parse(&format!("{start}:{minutes}"), &Rfc3339).ok()?;
    Some(FileTime::from_unix(
        time.unix_timestamp(),
        time.nanosecond(),
    ))
}

impl Inode {
    /// Extended attributes are raw bytes in the JSON, so it is read as Latin-1.
    pub(crate) fn parse(dump: &[u8]) -> Result<Self, RecoveryError> {
        serde_json::from_str(&String::from_iter(dump.iter().copied().map(char::from)))
            .map_err(RecoveryError::UnreadableInode)
    }

    /// From the root of the file system. None: its first name is deleted.
    pub(crate) fn path(&self) -> Option<Vec<u8>> {
        self.path.starts_with('/').then(|| bytes_of(&self.path))
    }

    /// The mounts that have capabilities.
    pub(crate) fn clients(&self) -> impl Iterator<Item = u64> {
        self.client_caps.iter().map(|it| it.client_id)
    }

    /// Tells whether a mount with a session may write.
    pub(crate) fn has_writer(&self) -> bool {
        let mut ranges = self.client_ranges.iter();
        ranges.any(|range| self.clients().any(|id| id == range.client))
    }

    /// No mount has written beyond this.
    pub(crate) fn writable_end(&self) -> u64 {
        self.client_ranges
            .iter()
            .map(|it| it.bytes.last)
            .fold(self.size, u64::max)
    }

    /// None: it is not being recovered.
    pub(crate) fn recovery_time(&self) -> Option<Duration> {
        let objects = self.writable_end().checked_div(self.layout.object_size)?;
        // The dump does not name that state. It shows a writer whose session has ended, and a lock that
        // is stuck although no update of the inode is in progress.
        let has_lost_writer = self
            .client_ranges
            .iter()
            .any(|range| self.clients().all(|id| id != range.client));
        let Lock {
            state,
            num_wrlocks,
            num_xlocks,
        } = &self.filelock;
        let is_stuck = state
            .as_ref()
            .is_some_and(|it| it.contains("->") || it == "scan")
            && [num_wrlocks, num_xlocks] == [&Some(0); 2];
        (self.is_auth && has_lost_writer && is_stuck).then(|| Striping::probe_time(objects))
    }

    /// Its objects, if they hold exactly its data. `path`: where its handle has it in its share.
    pub(crate) fn objects(&self, path: &str) -> Result<Objects, RecoveryError> {
        let stored = fold(&String::from_utf8_lossy(&bytes_of(&self.path)));
        let Layout {
            stripe_count,
            object_size,
            pool_id,
            ref pool_ns,
        } = self.layout;
        self.recovery_time().ok_or(RecoveryError::NotBlocked)?;
        let doubts = [
            (self.truncate_pending > 0, RecoveryError::Truncating),
            (
                self.client_caps
                    .iter()
                    .any(|it| may_write(&it.issued) || may_write(&it.wanted)),
                RecoveryError::OtherWriter,
            ),
            (!self.mds_caps_wanted.is_empty(), RecoveryError::OtherMds),
            (
                stripe_count != 1 || !pool_ns.is_ascii(),
                RecoveryError::Layout,
            ),
            (self.nlink != 1, RecoveryError::Links),
            // With fscrypt, the names and the objects are encrypted.
            (
                !stored.ends_with(&fold(&format!("/{}", path.replace('\\', "/")))),
                RecoveryError::OtherPath,
            ),
            (
                (self.writable_end() - self.size) / object_size > PROBES_MAX,
                RecoveryError::TooManyObjects,
            ),
        ];
        match doubts.into_iter().find(|(holds, _)| *holds) {
            Some((_, doubt)) => Err(doubt),
            None => Ok(Objects {
                pool: pool_id,
                namespace: pool_ns.clone(),
                inode: self.ino,
                object_bytes: object_size,
            }),
        }
    }

    /// Without what [`Self::dos_attributes`] has.
    pub(crate) fn metadata(&self, key: FileKey, size: u64) -> Option<Metadata> {
        let last_write = time_of(&self.mtime)?;
        Some(Metadata {
            key,
            kind: FileKind::File,
            size,
            allocation: size,
            attributes: FileAttributes::NORMAL,
            creation: last_write,
            last_access: time_of(&self.atime)?,
            last_write,
            change: time_of(&self.ctime)?,
            links: self.nlink,
            uid: self.uid,
            gid: self.gid,
            mode: self.mode & 0o7777,
            creator: 0,
        })
    }

    pub(crate) fn dos_attributes(&self) -> Vec<u8> {
        self.xattrs
            .iter()
            .find(|it| it.key == BlockedFile::DOS_XATTR)
            .map(|it| bytes_of(&it.val))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From Ceph 16.2, after an eviction: a file of 900 GiB that smbclient has created.
    const DUMP: &[u8] = include_bytes!("inode-ceph-16.dump");

    #[test]
    fn a_real_dump_describes_a_blocked_file() {
        let inode = Inode::parse(DUMP).unwrap();
        assert_eq!(inode.objects("D").unwrap().object_bytes, 64 << 20);
        assert_eq!((inode.size, inode.writable_end()), (900 << 30, 902 << 30));
        assert_eq!(
            inode.dos_attributes()[12..20],
            [0x20, 0, 0, 0, b'X', b'I', 0xA7, b'|']
        );
        assert_eq!(
            inode
                .metadata(FileKey::default(), 0)
                .unwrap()
                .last_write
                .to_unix(),
            (1_798_929_294, 42_046_000)
        );
    }

    #[test]
    fn any_doubt_means_no_journal() {
        let text = String::from_utf8_lossy(DUMP);
        let is_taken = |old, new| {
            Inode::parse(text.replace(old, new).as_bytes()).is_ok_and(|it| it.objects("d").is_ok())
        };
        let caps = r#"client_caps":["#;
        assert!(is_taken(
            caps,
            r#"client_caps":[{"client_id":1,"issued":"pAsxFr","wanted":"pFscr"}"#
        ));
        for (old, new) in [
            (
                caps,
                r#"client_caps":[{"client_id":1,"issued":"pAs","wanted":"pFw"}"#,
            ),
            (
                caps,
                r#"client_caps":[{"client_id":4148,"issued":"p","wanted":"-"}"#,
            ),
            (
                caps,
                r#"client_caps":[{"client_id":1,"issued":"pAs","wanted":"write"}"#,
            ),
            (r#"pending":0"#, r#"pending":1"#),
            (r#"count":1"#, r#"count":2"#),
            (r#"nlink":1"#, r#"nlink":2"#),
            (r#"xlocks":0"#, r#"xlocks":1"#),
            (r#"wrlocks":0"#, r#"wrlocks":1"#),
            ("excl->sync", "mix"),
            ("/share/d", "/share/dd"),
            ("truncate_pending", "renamed"),
        ] {
            assert!(!is_taken(old, new), "{new}");
        }
    }
}
