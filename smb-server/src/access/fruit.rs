//! Converts what Samba's `fruit` module has stored for a file into the file's streams, with the
//! permissions of a client. A source is converted as a whole or left alone, and is removed only when
//! its contents are on disk. All calls block.

use smb_backend::{
    BackendError, Ea, FileKey, OpenHow, Opened, RelPath, Security, Stability, Want,
    name::{eq_ignore_case, is_speakable_stream},
};
use smb_types::{AccessMask, CreateDisposition, FileAttributes};

use super::{
    Asker, Reached,
    apple::{for_writing, start_of},
};
use crate::apple::{AFP_INFO, AFP_RESOURCE, afp_info_of, apple_double::AppleDouble};

/// Netatalk's attribute, in which `fruit` keeps the Finder info by default.
const NETATALK: &str = "org.netatalk.Metadata";
/// A resource fork has at most 16 MiB; the rest is room for extended attributes.
const APPLE_DOUBLE_BYTES_MAX: u64 = 64 << 20;

/// The conversion of one file.
struct Conversion<'a> {
    asker: &'a Asker,
    /// The file, or another entry of its directory.
    at: &'a Reached,
    file: Opened,
    for_stream: Option<(&'a str, AccessMask)>,
    is_open: &'a dyn Fn(FileKey) -> bool,
}

impl Asker {
    /// Converts what the client could convert by hand. `at`: any entry of the file's directory.
    /// `for_stream`: only if that yields this stream, and the client has these rights to it.
    /// `is_open`: `._` files and streams that are in use are left alone.
    pub(crate) fn convert_from_fruit(
        &self,
        at: &Reached,
        path: &RelPath,
        for_stream: Option<(&str, AccessMask)>,
        is_open: &dyn Fn(FileKey) -> bool,
    ) -> Result<(), BackendError> {
        if path.snapshot().is_some()
            || !self.names.capabilities().writable
            || !self.through_share.contains(AccessMask::WRITE_DATA)
        {
            return Ok(());
        }
        let how = OpenHow::existing(Want::PATH_ONLY);
        let conversion = Conversion {
            asker: self,
            at,
            file: self.names.backend.open(path, &how)?,
            for_stream,
            is_open,
        };
        conversion.convert_attribute()?;
        conversion.convert_companion()
    }
}

impl Conversion<'_> {
    fn may(&self, security: &Security, rights: AccessMask) -> bool {
        (self.asker.maximal(self.at, security, false)).contains(rights)
    }

    /// Tells whether the client may add streams to the file, and has these rights too.
    fn may_change(&self, security: &Security, rights: AccessMask) -> bool {
        let asked = self.for_stream.map_or(AccessMask::NONE, |(_, asked)| asked);
        let metadata = &self.file.metadata;
        self.may(security, rights | asked | AccessMask::WRITE_DATA)
            && (metadata.is_directory() || !metadata.attributes.contains(FileAttributes::READONLY))
    }

    fn convert_attribute(&self) -> Result<(), BackendError> {
        let file = &self.file.file;
        let Some(ea) = file.eas()?.into_iter().find(|ea| ea.name == NETATALK) else {
            return Ok(());
        };
        // Its other entries are Netatalk's bookkeeping.
        if let Some(old) = AppleDouble::decode(&ea.value).filter(|old| !old.has_comment)
            && self.may_change(
                &file.security()?,
                AccessMask::READ_EA | AccessMask::WRITE_EA,
            )
            && self.store(&old)?
        {
            file.set_eas(&[Ea {
                name: ea.name,
                value: Vec::new(),
            }])?;
        }
        Ok(())
    }

    fn convert_companion(&self) -> Result<(), BackendError> {
        let (backend, path) = (&self.asker.names.backend, &self.file.path);
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(());
        };
        let name = format!("._{name}");
        let in_directory = |directory: RelPath| directory.exact(true).join(&name).ok();
        if in_directory(parent.clone()).is_none_or(|path| backend.key_at(&path).is_err()) {
            return Ok(());
        }
        let companion = in_directory(backend.resolve_links(&parent)?);
        let Some(companion) = companion.filter(|path| !backend.has_symlink(path)) else {
            return Ok(());
        };
        let old = backend.open(&companion, &OpenHow::existing(Want::READ))?;
        let (key, size) = (old.metadata.key, old.metadata.size);
        if !(1..=APPLE_DOUBLE_BYTES_MAX).contains(&size)
            || (self.is_open)(key)
            || !self.may_convert(&old)?
        {
            return Ok(());
        }
        let read = || start_of(&*old.file, usize::try_from(size).expect("bounded") + 1);
        let bytes = read()?;
        let Some(contents) = AppleDouble::decode(&bytes).filter(|old| !old.has_more) else {
            return Ok(());
        };
        // A client may have opened or rewritten it while the streams were written.
        if self.store(&contents)? && read()? == bytes && !(self.is_open)(key) {
            drop(old);
            backend.unlink(&companion, Some(key), Stability::Stable)?;
        }
        Ok(())
    }

    /// Tells whether the client may move the contents of a `._` file into the file's streams.
    fn may_convert(&self, companion: &Opened) -> Result<bool, BackendError> {
        let (of_file, of_companion) = (self.file.file.security()?, companion.file.security()?);
        let owner = |security| self.asker.descriptor(security).owner;
        // Anyone who may add files to the directory could have saved it.
        let is_trusted = owner(&of_companion).is_some_and(|author| {
            self.asker.token.is(&author) || owner(&of_file).as_ref() == Some(&author)
        });
        Ok(is_trusted
            && self.may_change(&of_file, AccessMask::NONE)
            && self.may(&of_companion, AccessMask::READ_DATA | AccessMask::DELETE)
            && !(companion.metadata.attributes).contains(FileAttributes::READONLY))
    }

    /// Writes the streams, unless one has other data. True: all of them are on disk.
    fn store(&self, old: &AppleDouble<'_>) -> Result<bool, BackendError> {
        let info = old.finder_info.map(afp_info_of);
        let own = [
            (AFP_RESOURCE, old.resource_fork),
            (AFP_INFO, info.as_ref().map_or(&[][..], |info| info)),
        ];
        let own = own.iter().filter(|(_, data)| !data.is_empty());
        // Macs send the colons in names of attributes like this.
        let streams: Vec<_> = (own.chain(&old.attributes))
            .map(|(name, data)| (name.replace(':', "\u{F022}"), *data))
            .collect();
        let yields = |wanted| streams.iter().any(|(name, _)| eq_ignore_case(name, wanted));
        if self.for_stream.is_some_and(|(wanted, _)| !yields(wanted)) {
            return Ok(false);
        }
        for (name, data) in &streams {
            if !self.can_take(name, data)? {
                return Ok(false);
            }
        }
        let how = for_writing(CreateDisposition::OpenIf, Stability::Stable);
        for (name, data) in &streams {
            let stream = (self.asker.names.backend).open_stream(&self.file.path, name, &how)?;
            let present = start_of(&*stream.file, data.len() + 1)?;
            if stream.metadata.key.base() != self.file.metadata.key || !data.starts_with(&present) {
                return Ok(false);
            }
            if present.len() < data.len() {
                stream.file.write_at(0, data, Stability::Cached)?;
            }
            stream.file.flush()?;
        }
        Ok(true)
    }

    /// Tells whether a stream has these data, or can get them without losing any.
    fn can_take(&self, name: &str, data: &[u8]) -> Result<bool, BackendError> {
        if !is_speakable_stream(name) {
            return Ok(false);
        }
        let how = OpenHow::existing(Want::READ);
        let stream = match (self.asker.names.backend).open_stream(&self.file.path, name, &how) {
            Err(BackendError::NotFound { .. }) => return Ok(true),
            stream => stream?,
        };
        // A shorter stream with the same start is what an interrupted conversion has left.
        let present = start_of(&*stream.file, data.len() + 1)?;
        Ok(present == data || (data.starts_with(&present) && !(self.is_open)(stream.metadata.key)))
    }
}
