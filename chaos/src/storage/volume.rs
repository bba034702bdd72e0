//! The names and inodes of a file system in memory. Changes of names are stable at once, and inode
//! numbers are never reused. Knows no faults.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::ops::{Index, IndexMut};
use std::time::SystemTime;

use fuser::{Errno, FileAttr, FileType, INodeNo};

use super::cache::CachedFile;

/// As on CephFS, a new directory in this one is a snapshot of the files beside it.
pub(super) const SNAPSHOTS: &str = ".snap";

/// A directory, and a name in it.
pub(super) type Name<'a> = (INodeNo, &'a OsStr);

#[derive(Clone, Debug)]
pub(super) struct Inode {
    pub(super) attr: FileAttr,
    pub(super) file: CachedFile,
    pub(super) entries: BTreeMap<OsString, INodeNo>,
    /// The writer whose stamps were written to it.
    pub(super) writer: Option<u16>,
    snapshots_of: Option<INodeNo>,
}

impl Inode {
    pub(super) fn stat(&self) -> FileAttr {
        let size = self.file.visible.size as u64;
        FileAttr {
            size,
            blocks: size.div_ceil(512),
            ..self.attr
        }
    }

    pub(super) fn touch(&mut self) {
        self.attr.mtime = SystemTime::now();
        self.attr.ctime = self.attr.mtime;
    }
}

#[derive(Clone, Debug)]
pub(super) struct Volume {
    inodes: Vec<Inode>,
    /// A name finds an entry with the same upper case, in which `ß` is `SS`.
    pub(super) folds_names: bool,
}

impl Default for Volume {
    fn default() -> Self {
        let mut volume = Self {
            inodes: Vec::new(),
            folds_names: false,
        };
        let root = volume.allocate(FileType::Directory, 0o777);
        volume[root].attr.nlink = 1;
        volume
    }
}

impl Volume {
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut CachedFile> {
        self.inodes.iter_mut().map(|inode| &mut inode.file)
    }

    pub(super) fn find(&self, (parent, name): Name<'_>) -> Result<INodeNo, Errno> {
        let entry = self[parent].entries.get(self.listed((parent, name)));
        entry.copied().ok_or(Errno::ENOENT)
    }

    /// A name as its directory has it.
    fn listed<'a>(&'a self, (parent, name): Name<'a>) -> &'a OsStr {
        if !self.folds_names {
            return name;
        }
        let upper = |name: &OsStr| name.to_string_lossy().to_uppercase();
        let mut entries = self[parent].entries.keys().map(OsString::as_os_str);
        entries.find(|it| upper(it) == upper(name)).unwrap_or(name)
    }

    pub(super) fn create(
        &mut self,
        name: Name<'_>,
        kind: FileType,
        mode: u16,
    ) -> Result<INodeNo, Errno> {
        let ino = self.allocate(kind, mode);
        self.link(ino, name)?;
        self[ino].snapshots_of = (name.1 == SNAPSHOTS).then_some(name.0);
        if let Some(origin) = self[name.0].snapshots_of {
            self.copy_files(origin, ino)?;
        }
        Ok(ino)
    }

    pub(super) fn link(&mut self, ino: INodeNo, name: Name<'_>) -> Result<INodeNo, Errno> {
        if self.find(name).is_ok() {
            return Err(Errno::EEXIST);
        }
        self[name.0].entries.insert(name.1.to_owned(), ino);
        self[name.0].touch();
        self[ino].attr.nlink += 1;
        Ok(ino)
    }

    pub(super) fn remove(&mut self, name: Name<'_>) -> Result<(), Errno> {
        let ino = self.find(name)?;
        if !self[ino].entries.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        self.unlink(ino, name);
        Ok(())
    }

    pub(super) fn rename(
        &mut self,
        from: Name<'_>,
        to: Name<'_>,
        replaces: bool,
    ) -> Result<(), Errno> {
        let ino = self.find(from)?;
        if replaces && self.find(to).is_ok() {
            self.remove(to)?;
        }
        self.link(ino, to)?;
        self.unlink(ino, from);
        Ok(())
    }

    fn unlink(&mut self, ino: INodeNo, (parent, name): Name<'_>) {
        let name = self.listed((parent, name)).to_owned();
        self[parent].entries.remove(&name);
        self[parent].touch();
        self[ino].attr.nlink -= 1;
    }

    fn copy_files(&mut self, from: INodeNo, to: INodeNo) -> Result<(), Errno> {
        self[to].attr.perm = self[from].attr.perm;
        for (name, original) in self[from].entries.clone() {
            let FileAttr { kind, perm, .. } = self[original].attr;
            if kind == FileType::RegularFile {
                let copy = self.create((to, &name), kind, perm)?;
                self[copy].file = self[original].file.clone();
                self[copy].file.sync_all();
            }
        }
        Ok(())
    }

    fn allocate(&mut self, kind: FileType, mode: u16) -> INodeNo {
        let (ino, now) = (INodeNo(self.inodes.len() as u64 + 1), SystemTime::now());
        let attr = FileAttr {
            ino,
            size: 0,
            blocks: 0,
            atime: now,
            mtime: now,
            ctime: now,
            crtime: now,
            kind,
            perm: mode,
            nlink: 0,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        };
        self.inodes.push(Inode {
            attr,
            file: CachedFile::default(),
            entries: BTreeMap::new(),
            writer: None,
            snapshots_of: None,
        });
        ino
    }
}

impl Index<INodeNo> for Volume {
    type Output = Inode;

    fn index(&self, ino: INodeNo) -> &Inode {
        &self.inodes[ino.0 as usize - 1]
    }
}

impl IndexMut<INodeNo> for Volume {
    fn index_mut(&mut self, ino: INodeNo) -> &mut Inode {
        &mut self.inodes[ino.0 as usize - 1]
    }
}
