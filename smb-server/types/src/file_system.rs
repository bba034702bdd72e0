//! What the file system under a share can do, in words for the operator.

use serde::{Deserialize, Serialize};

/// Probed when a share is opened. A missing capability has a safe fallback, or is refused by name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// What the kernel calls the file system: `ext4`, `fuse.glusterfs`, `nfs4`.
    pub kind: String,
    /// Files can be made in it.
    pub writable: bool,
    /// `renameat2` refuses to replace when asked to. Without: a link and a removal for files.
    pub rename_without_replacing: bool,
    /// A file can have several names.
    pub hard_links: bool,
    /// A file knows when it was made: inode numbers that are used again are told apart.
    pub birth_times: bool,
    /// All names of a file lead to the same inode number.
    pub stable_inodes: bool,
    /// Byte-range locks of open file descriptions: changes that read before they write are kept
    /// apart.
    pub file_locks: bool,
    /// `flock` on a directory holds on every mount. Without: a lock file in the root.
    pub directory_locks: bool,
    /// `fsync` of a directory puts its names on disk. Without: a file in the root is synced after
    /// them.
    pub directory_sync: bool,
    /// One call writes and syncs (RWF_DSYNC). Without: two.
    pub stable_writes: bool,
    /// close(2) writes nothing and says nothing. Without: it may tell that data were lost, and is
    /// heard before a CLOSE is answered.
    #[serde(default)]
    pub silent_close: bool,
    /// Each time of a file can be set without the others. File systems on version 2 of libfuse
    /// ignore that. Without: it is set with the other.
    pub single_times: bool,
    /// Space can be given back in the middle of a file. Without: zeros are written.
    pub holes: bool,
    /// Disk space can be reserved for a file. Without: no file keeps its space, so TRIM frees it
    /// in every file.
    #[serde(default)]
    pub reserves_space: bool,
    /// Other machines use it too, and keep their rights in it for a while when they die.
    #[serde(default)]
    pub shared: bool,
    /// The file system tells where the holes of a file are. Without: a file has none.
    pub finds_holes: bool,
    /// Files can share blocks (reflink). Without: copies are made.
    pub shared_blocks: bool,
    /// Files without a name can be made (O_TMPFILE).
    pub unnamed_files: bool,
    /// POSIX access lists.
    pub access_lists: bool,
    /// Bytes of the largest extended attribute, and so of the largest stream; 0: no attributes, no
    /// streams.
    pub attribute_bytes_max: usize,
    /// Bytes of the longest name of an extended attribute.
    pub attribute_name_bytes_max: usize,
}

impl Capabilities {
    /// What a file system has at the least that Holdfast serves: for tests, and never better than
    /// the truth.
    #[must_use]
    pub fn least(&self) -> Self {
        Self {
            kind: self.kind.clone(),
            writable: self.writable,
            hard_links: self.hard_links,
            birth_times: self.birth_times,
            stable_inodes: self.stable_inodes,
            file_locks: self.file_locks,
            finds_holes: self.finds_holes,
            attribute_bytes_max: self.attribute_bytes_max,
            attribute_name_bytes_max: self.attribute_name_bytes_max,
            ..Self::default()
        }
    }

    /// What the operator should know: what clients go without, one line each.
    #[must_use]
    pub fn lacks(&self) -> Vec<&'static str> {
        if !self.writable {
            return vec!["nothing can be written"];
        }
        let lines = [
            (
                self.attribute_bytes_max > 0,
                "no extended attributes: no streams, no attributes, no lists for files",
            ),
            (
                self.file_locks,
                "no locks between nodes: only one node can serve the share",
            ),
            (
                self.stable_inodes,
                "inode numbers change: hard links and files that are renamed are not recognized",
            ),
            (
                self.birth_times,
                "no birth times: a new file that gets the inode number of a deleted one is taken for it",
            ),
            (self.hard_links, "no hard links"),
        ];
        lines
            .into_iter()
            .filter(|(has, _)| !has)
            .map(|(_, line)| line)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_for_the_operator() {
        assert_eq!(Capabilities::default().lacks(), ["nothing can be written"]);
        let all = Capabilities {
            writable: true,
            hard_links: true,
            birth_times: true,
            stable_inodes: true,
            file_locks: true,
            attribute_bytes_max: 1,
            ..Capabilities::default()
        };
        assert!(all.lacks().is_empty());
        assert!(
            Capabilities {
                birth_times: false,
                ..all
            }
            .lacks()[0]
                .starts_with("no birth times")
        );
    }
}
