//! The values of a file, in its attributes or in its annex. An attribute goes before a file of the
//! same name. Callers hold the file while they change any.

use std::fs::File;
use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags, OFlags, Statx};
use rustix::io::Errno;

use super::super::{errno::error, node::Node, sparse_copy, tree};
use super::{BY_HASH, POINTER, create, descriptor_name, owner_prefix, read_small, replace};
use crate::{BackendError, Result, ntacl, xname};

/// Most values in an annex.
const VALUES_MAX: usize = 1024;
/// Most bytes of extended attributes in an annex: as many as NTFS has for a file.
const EA_BYTES_MAX: u64 = 64 << 10;
const DESCRIPTOR_XATTRS: [&str; 2] = [ntacl::XATTR_NAME, ntacl::XATTR_NAME_UNPRIVILEGED];

/// Tells whether the attributes of a file may have refused a value for its size.
pub(in crate::posix) fn is_out_of_room(error: &BackendError) -> bool {
    matches!(
        error,
        BackendError::NoSpace { .. }
            | BackendError::OverQuota { .. }
            | BackendError::TooLarge { .. }
    )
}

pub(super) fn may_move(xattr: &str) -> bool {
    let is_value = xname::is_stream(xattr)
        || xname::ea_of(xattr).is_some()
        || xattr.starts_with(xname::LONG_NAME_PREFIX);
    (is_value || xattr == xname::REPARSE_POINT) && !xattr.contains('/')
}

impl Node {
    pub(super) fn in_store<T>(&self, done: Result<T, Errno>) -> Result<T> {
        done.map_err(|errno| error("a call in the store of large values", &self.path, errno))
    }

    pub(super) fn pointer(&self) -> Result<Option<String>> {
        if let Some(name) = self.unattached_annex()? {
            return Ok(Some(name));
        }
        let is_name = |name: &Vec<u8>| {
            (32..100).contains(&name.len())
                && name.iter().all(|c| c.is_ascii_hexdigit() || *c == b'-')
        };
        match self.xattr(POINTER) {
            Err(BackendError::NotSupported { .. }) => Ok(None),
            read => Ok(read?
                .filter(is_name)
                .and_then(|name| String::from_utf8(name).ok())),
        }
    }

    /// The annex that ends with the file when one of its names is removed.
    pub(in crate::posix) fn annex_of_last_name(&self, stat: &Statx) -> Option<String> {
        let is_last =
            stat.stx_nlink == 1 || super::super::kind_of(stat) == crate::FileKind::Directory;
        self.pointer()
            .ok()?
            .filter(|name| is_last && name.starts_with(&owner_prefix(stat)))
    }

    pub(super) fn annex(&self) -> Result<Option<OwnedFd>> {
        self.pointer()?.map_or(Ok(None), |name| {
            self.in_store(self.home.large.annex(&name, &self.fd))
        })
    }

    /// Makes a value's move between the attributes and the annex stable, even if the request is
    /// not stable or fails later. Other nodes then sync only the value in its new place.
    pub(super) fn sync_attributes(&self) -> Result<()> {
        // One journal keeps all changes of a local file system in order.
        if self.mount()?.is_local() {
            return Ok(());
        }
        match self.reopen(OFlags::RDONLY) {
            // Only local file systems have kernel leases.
            Err(error) if error.is_in_use() => Ok(()),
            file => tree::sync(file?).map_err(|errno| self.error("fsync", errno)),
        }
    }

    /// Sets an attribute that cannot be anywhere else; others make room for it.
    pub(in crate::posix) fn set_fixed_xattr(&self, xattr: &str, value: &[u8]) -> Result<()> {
        match self.set_xattr(xattr, value) {
            Err(error) if is_out_of_room(&error) => {
                self.set_making_room(xattr, value, &self.own_annex()?)
            }
            done => done,
        }
    }

    pub(super) fn set_making_room(&self, xattr: &str, value: &[u8], annex: &OwnedFd) -> Result<()> {
        let mut moved: Vec<(String, Vec<u8>)> = Vec::new();
        let refused = loop {
            match self.set_xattr(xattr, value) {
                Ok(()) => return Ok(()),
                Err(error) if is_out_of_room(&error) => match self.move_largest(annex) {
                    Ok(Some(value)) => moved.push(value),
                    Ok(None) | Err(_) => break error,
                },
                Err(error) => break error,
            }
        };
        // The file stays without an annex.
        for (xattr, value) in moved.iter().filter(|_| xattr == POINTER) {
            self.set_xattr(xattr, value)?;
        }
        Err(refused)
    }

    /// Moves the largest value out of the attributes, and gives it.
    fn move_largest(&self, annex: &OwnedFd) -> Result<Option<(String, Vec<u8>)>> {
        let is_descriptor = |xattr: &str| DESCRIPTOR_XATTRS.contains(&xattr);
        let mut values = Vec::new();
        for xattr in self
            .xattrs()?
            .into_iter()
            .filter(|x| may_move(x) || is_descriptor(x))
        {
            let value = self
                .xattr(&xattr)?
                .filter(|value| may_move(&xattr) || !value.starts_with(BY_HASH));
            values.extend(value.map(|value| (xattr, value)));
        }
        let Some((xattr, value)) = values.into_iter().max_by_key(|(_, value)| value.len()) else {
            return Ok(None);
        };
        if is_descriptor(&xattr) {
            self.set_by_hash(&value, |short| self.set_xattr(&xattr, short))?;
        } else {
            self.put_in(annex, &xattr, &value)?;
        }
        Ok(Some((xattr, value)))
    }

    fn put_in(&self, annex: &OwnedFd, xattr: &str, value: &[u8]) -> Result<()> {
        // A stream's attribute has a closing zero, its file has none.
        let end = value.len().saturating_sub(xname::is_stream(xattr).into());
        self.in_store(replace(annex, xattr, &value[..end], Some(&self.statx()?)))?;
        self.uncover(annex, xattr)
    }

    /// Sets the value of a descriptor's attribute.
    pub(in crate::posix) fn set_descriptor_value(&self, xattr: &str, value: &[u8]) -> Result<()> {
        match self.set_xattr(xattr, value) {
            Err(error) if is_out_of_room(&error) => {
                self.set_by_hash(value, |short| self.set_fixed_xattr(xattr, short))
            }
            done => done,
        }
    }

    /// Puts a descriptor into the store, and has `set` point to it.
    fn set_by_hash(&self, value: &[u8], set: impl FnOnce(&[u8]) -> Result<()>) -> Result<()> {
        let owner = self.statx()?;
        let keep = || self.in_store(self.home.large.keep_descriptor(value, &owner));
        set(&keep()?)?;
        // Checks may have retired it meanwhile, and passed this file. Later ones see the file.
        keep().map(drop)
    }

    /// The descriptors in a store that it points to. Nodes may differ in the attribute they use.
    pub(super) fn descriptor_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for xattr in DESCRIPTOR_XATTRS {
            match self.xattr(xattr) {
                Err(BackendError::NotSupported { .. }) => {}
                value => names.extend(value?.as_deref().and_then(descriptor_name)),
            }
        }
        Ok(names)
    }

    /// The names of all values, sorted.
    pub(in crate::posix) fn value_names(&self) -> Result<Vec<String>> {
        let mut names = self.xattrs()?;
        if self.has_annex(&names)?
            && let Some(annex) = self.annex()?
        {
            names.extend(self.in_store(names_in(&annex))?);
            names.sort_unstable();
            names.dedup();
        }
        Ok(names)
    }

    /// Opens a value in the annex. `to_change`: the caller has given it a file of its own.
    pub(in crate::posix) fn large_value(
        &self,
        xattr: &str,
        to_change: bool,
    ) -> Result<Option<OwnedFd>> {
        let open = |annex: OwnedFd, flags| {
            let cache = self.home.mounts.of_descriptor(&annex)?.page_cache;
            let value = tree::open(annex, xattr, flags);
            let value = value.and_then(|value| cache.prepare_reading(value));
            self.in_store(tree::found(value))
        };
        let Some(annex) = self.annex()?.filter(|_| may_move(xattr)) else {
            return Ok(None);
        };
        match open(annex, OFlags::RDONLY)? {
            Some(_) if to_change => match self.named_annex()? {
                Some((annex, _)) => open(annex, OFlags::RDWR),
                None => open(self.own_annex()?, OFlags::RDWR),
            },
            found => Ok(found),
        }
    }

    /// Reads a value that is no stream.
    pub(in crate::posix) fn value(&self, xattr: &str) -> Result<Option<Vec<u8>>> {
        match self.xattr(xattr)? {
            None => self.in_store(self.large_value(xattr, false)?.map(read_small).transpose()),
            found => Ok(found),
        }
    }

    pub(in crate::posix) fn stream_size(&self, xattr: &str) -> Result<Option<u64>> {
        if let Some(value) = self.xattr(xattr)? {
            return Ok(Some((value.len() as u64).saturating_sub(1)));
        }
        let stat = self.in_store(self.large_value(xattr, false)?.map(fs::fstat).transpose())?;
        Ok(stat.map(|stat| stat.st_size.cast_unsigned()))
    }

    /// Replaces a value, given as its attribute would have it.
    pub(in crate::posix) fn set_value(&self, xattr: &str, value: &[u8]) -> Result<()> {
        match self.set_xattr(xattr, value) {
            Ok(()) => self.remove_large(xattr).map(drop),
            Err(error) if is_out_of_room(&error) && may_move(xattr) => self.set_large(xattr, value),
            Err(error) => Err(error),
        }
    }

    /// The same in the annex.
    pub(in crate::posix) fn set_large(&self, xattr: &str, value: &[u8]) -> Result<()> {
        let annex = self.own_annex()?;
        let mut others = self.in_store(names_in(&annex))?;
        others.retain(|other| other != xattr);
        let eas = others.iter().filter(|other| xname::ea_of(other).is_some());
        let sizes = eas.filter_map(|ea| fs::statat(&annex, ea, AtFlags::SYMLINK_NOFOLLOW).ok());
        let ea_bytes =
            || sizes.map(|stat| stat.st_size.cast_unsigned()).sum::<u64>() + value.len() as u64;
        if others.len() >= VALUES_MAX
            || (xname::ea_of(xattr).is_some() && ea_bytes() > EA_BYTES_MAX)
        {
            return Err(BackendError::TooLarge {
                path: self.path.clone(),
                what: "the list of streams and extended attributes",
            });
        }
        self.put_in(&annex, xattr, value)
    }

    /// Tells whether there was one.
    pub(in crate::posix) fn remove_value(&self, xattr: &str) -> Result<bool> {
        let was_there = self.remove_large(xattr)? | self.remove_xattr(xattr)?;
        self.forget_long_name(xattr).map(|()| was_there)
    }

    fn forget_long_name(&self, xattr: &str) -> Result<()> {
        xname::of_long_name(xattr).map_or(Ok(()), |name| self.remove_value(&name).map(drop))
    }

    /// The attribute for a new stream. A name that does not fit there is stored beside it.
    pub(in crate::posix) fn name_stream(&self, stream: &str) -> Result<String> {
        let xattr = xname::of_stream(stream, &format!("{}:{stream}", self.path))?;
        if let Some(name) = xname::of_long_name(&xattr) {
            self.set_value(&name, stream.as_bytes())?;
        }
        Ok(xattr)
    }

    /// The name of the stream in an attribute, if it holds one.
    pub(in crate::posix) fn stream_name(&self, xattr: &str) -> Result<Option<String>> {
        let Some(name) = xname::of_long_name(xattr) else {
            return Ok(xname::stream_of(xattr).map(str::to_owned));
        };
        let name = self
            .value(&name)?
            .and_then(|name| String::from_utf8(name).ok());
        Ok(name.filter(|name| xname::of_stream(name, "").is_ok_and(|own| own == xattr)))
    }

    fn remove_large(&self, xattr: &str) -> Result<bool> {
        if self.large_value(xattr, false)?.is_none() {
            return Ok(false);
        }
        // An attribute may have taken its place.
        self.sync_attributes()?;
        let annex = self.own_annex()?;
        self.in_store(
            fs::unlinkat(&annex, xattr, AtFlags::empty()).and_then(|()| tree::sync(&annex)),
        )?;
        Ok(true)
    }

    /// Replaces the value of the new name.
    pub(in crate::posix) fn rename_value(&self, old: &str, new: &str) -> Result<()> {
        if let Some(value) = self.xattr(old)? {
            self.set_value(new, &value)?;
            return self.remove_value(old).map(drop);
        }
        let annex = self.own_annex()?;
        self.uncover(&annex, new)?;
        self.in_store(fs::renameat(&annex, old, &annex, new).and_then(|()| tree::sync(&annex)))?;
        self.forget_long_name(old)
    }
}

pub(super) fn names_in(annex: &OwnedFd) -> Result<Vec<String>, Errno> {
    let names = tree::names(annex)?
        .into_iter()
        .filter_map(|name| name.into_string().ok());
    Ok(names.filter(|name| may_move(name)).collect())
}

/// Gets a copy and the bytes that it is about to take, and may refuse.
pub(super) type TakeRoom<'a> = &'a dyn Fn(&File, u64) -> Result<(), Errno>;

pub(super) fn copy_values(
    from: &OwnedFd,
    to: &OwnedFd,
    take_room: TakeRoom<'_>,
) -> Result<(), Errno> {
    for name in names_in(from)? {
        let Some(value) = tree::found(tree::open(from, &name, OFlags::RDONLY))? else {
            continue;
        };
        let copy = create(to, &name, None)?;
        sparse_copy::copy(&value.into(), &copy, &mut |bytes| take_room(&copy, bytes))?;
        fs::fsync(copy)?;
    }
    tree::sync(to)
}
