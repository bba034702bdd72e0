//! Files and directories in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use smb_types::{FileAttributes, FileTime};

use super::VOLUME_ID;
use super::data::{Budget, Data, PAGE_BYTES};
use super::synced::Head;
use crate::meta::{STORED_ATTRIBUTES, shown_allocation, visible_attributes};
use crate::{
    BackendError, CreateArgs, Ea, FileKey, FileKind, Metadata, RelPath, Result, Security,
    StoredDescriptor, StreamInfo, UnixBasis, name, xname,
};

/// A file or directory; open files keep it alive after its last name is gone.
#[derive(Debug)]
pub(super) struct Inode {
    pub(super) key: FileKey,
    pub(super) kind: FileKind,
    pub(super) contents: Mutex<Contents>,
    /// Taken by who reads, changes and writes its descriptor.
    pub(super) held: Mutex<()>,
    budget: Arc<Budget>,
}

impl Drop for Inode {
    fn drop(&mut self) {
        let contents = self.contents.get_mut();
        contents.data.set_len(&self.budget, 0);
        contents
            .streams
            .values_mut()
            .for_each(|d| d.set_len(&self.budget, 0));
    }
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) data: Data,
    /// The allocation that was asked for. It takes no pages.
    pub(super) reserved: u64,
    /// The first bytes of the data as they were before the unsynced writes.
    pub(super) synced_head: Option<Head>,
    pub(super) children: BTreeMap<String, Arc<Inode>>,
    /// Symbolic links to this directory or one below it, by name. They are not listed.
    pub(super) symlinks: BTreeMap<String, RelPath>,
    pub(super) streams: BTreeMap<String, Data>,
    pub(super) eas: BTreeMap<String, Vec<u8>>,
    pub(super) descriptor: Option<Vec<u8>>,
    pub(super) basis: UnixBasis,
    pub(super) attributes: FileAttributes,
    pub(super) creation: FileTime,
    pub(super) last_access: FileTime,
    pub(super) last_write: FileTime,
    pub(super) change: FileTime,
    links: u32,
    pub(super) owner: (u32, u32),
    pub(super) mode: u32,
    creator: u64,
}

impl Contents {
    /// None keeps.
    pub(super) fn set_owner(&mut self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) {
        self.owner = (uid.unwrap_or(self.owner.0), gid.unwrap_or(self.owner.1));
        self.mode = mode.map_or(self.mode, |mode| mode & 0o7777);
    }
}

pub(super) fn new_inode(
    budget: &Arc<Budget>,
    number: u64,
    kind: FileKind,
    attributes: FileAttributes,
    now: FileTime,
    mode: u32,
) -> Arc<Inode> {
    let contents = Contents {
        attributes,
        creation: now,
        last_access: now,
        last_write: now,
        change: now,
        links: u32::from(number == 1),
        mode,
        ..Contents::default()
    };
    Arc::new(Inode {
        key: FileKey::new(VOLUME_ID, number, now.0),
        kind,
        contents: Mutex::new(contents),
        held: Mutex::new(()),
        budget: budget.clone(),
    })
}

impl Inode {
    /// A child by its exact name or, failing that, the first in byte order that differs in case
    /// only.
    pub(super) fn find(&self, wanted: &str) -> Option<(String, Arc<Self>)> {
        let contents = self.contents.lock();
        contents
            .children
            .get_key_value(wanted)
            .or_else(|| {
                contents
                    .children
                    .iter()
                    .find(|(n, _)| name::eq_ignore_case(n, wanted))
            })
            .or_else(|| {
                contents.children.iter().find(|(n, _)| {
                    name::may_be_short(wanted) && name::short_name(n).eq_ignore_ascii_case(wanted)
                })
            })
            .map(|(n, i)| (n.clone(), i.clone()))
    }

    pub(super) fn has_name(&self) -> bool {
        self.contents.lock().links > 0
    }

    /// Puts a child under a name without counting it.
    pub(super) fn attach(&self, name: &str, child: Arc<Self>, now: FileTime) {
        let mut contents = self.contents.lock();
        let before = contents.children.insert(name.to_owned(), child);
        assert!(before.is_none(), "a name was given twice");
        (contents.last_write, contents.change) = (now, now);
    }

    /// Takes a child's name away without counting it.
    pub(super) fn detach(&self, name: &str, now: FileTime) -> Option<Arc<Self>> {
        let mut contents = self.contents.lock();
        (contents.last_write, contents.change) = (now, now);
        contents.children.remove(name)
    }

    pub(super) fn insert(&self, name: &str, child: Arc<Self>, now: FileTime) {
        child.contents.lock().links += 1;
        self.attach(name, child, now);
    }

    pub(super) fn remove(&self, name: &str, now: FileTime) {
        if let Some(child) = self.detach(name, now) {
            let mut contents = child.contents.lock();
            contents.links = contents.links.saturating_sub(1);
            contents.change = now;
        }
    }

    pub(super) fn respell(&self, from: &str, to: &str, now: FileTime) {
        if let Some(child) = self.detach(from, now) {
            self.attach(to, child, now);
        }
    }

    /// Tells whether `other` is this directory or below it.
    pub(super) fn holds(self: &Arc<Self>, other: &Arc<Self>) -> bool {
        let mut todo = vec![self.clone()];
        while let Some(directory) = todo.pop() {
            if Arc::ptr_eq(&directory, other) {
                return true;
            }
            todo.extend(
                directory
                    .contents
                    .lock()
                    .children
                    .values()
                    .filter(|c| c.kind == FileKind::Directory)
                    .cloned(),
            );
        }
        false
    }

    /// The stream as stored, whatever the case.
    pub(super) fn find_stream(&self, stream: &str) -> Option<String> {
        let contents = self.contents.lock();
        if contents.streams.contains_key(stream) {
            return Some(stream.to_owned());
        }
        contents
            .streams
            .keys()
            .find(|n| name::eq_ignore_case(n, stream))
            .cloned()
    }

    pub(super) fn streams(&self) -> Vec<StreamInfo> {
        let info = |(n, d): (&String, &Data)| StreamInfo {
            name: n.clone(),
            size: d.size(),
            allocation: d.size().next_multiple_of(8),
        };
        self.contents.lock().streams.iter().map(info).collect()
    }

    pub(super) fn metadata(&self) -> Metadata {
        let c = self.contents.lock();
        let is_file = self.kind == FileKind::File;
        Metadata {
            key: self.key,
            kind: self.kind,
            size: c.data.size(),
            allocation: shown_allocation(
                c.data.allocation().max(c.reserved),
                c.attributes,
                if is_file { c.data.size() } else { 0 },
                PAGE_BYTES,
            ),
            attributes: visible_attributes(c.attributes, self.kind),
            creation: c.creation,
            last_access: c.last_access,
            last_write: c.last_write,
            change: c.change,
            links: if is_file { c.links } else { 1 },
            uid: c.owner.0,
            gid: c.owner.1,
            mode: c.mode,
            creator: c.creator,
        }
    }

    /// What is kept about the rights to it. There are no POSIX access lists in memory.
    pub(super) fn security(&self) -> Security {
        let c = self.contents.lock();
        let stored = c
            .descriptor
            .clone()
            .map_or(StoredDescriptor::None, StoredDescriptor::Bytes);
        let (uid, gid) = c.owner;
        Security {
            key: self.key,
            kind: self.kind,
            stored,
            basis: c.basis,
            uid,
            gid,
            mode: c.mode,
            acl: Vec::new(),
            default_acl: Vec::new(),
        }
    }
}

/// Gives a new file what it is to have.
pub(super) fn furnish(inode: &Inode, with: &CreateArgs, path: &str) -> Result<()> {
    set_eas(inode, &with.eas, path)?;
    let default_mode = if inode.kind == FileKind::File {
        0o644
    } else {
        0o755
    };
    let mut contents = inode.contents.lock();
    contents.attributes = with.attributes & STORED_ATTRIBUTES;
    contents.creator = with.creator;
    contents.descriptor.clone_from(&with.security_descriptor);
    contents.owner = with
        .owner
        .map_or((0, 0), |owner| (owner.uid, owner.gid.unwrap_or(0)));
    let limit = with.mode_limit.map_or(0o7777, |limit| limit.bits);
    contents.mode = with.mode.unwrap_or(default_mode) & limit & 0o7777;
    contents.basis = UnixBasis::Same;
    Ok(())
}

pub(super) fn set_eas(inode: &Inode, eas: &[Ea], path: &str) -> Result<()> {
    for ea in eas {
        xname::of_ea(&ea.name, path)?;
        if ea.value.len() > xname::VALUE_BYTES_MAX {
            return Err(BackendError::TooLarge {
                path: path.to_owned(),
                what: "extended attribute",
            });
        }
    }
    let mut contents = inode.contents.lock();
    for ea in eas {
        let there = contents
            .eas
            .keys()
            .find(|n| name::eq_ignore_case(n, &ea.name))
            .cloned();
        let key = there.unwrap_or_else(|| ea.name.clone());
        if ea.value.is_empty() {
            contents.eas.remove(&key);
        } else {
            contents.eas.insert(key, ea.value.clone());
        }
    }
    Ok(())
}
