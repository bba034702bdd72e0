//! Finds and reads what Samba's `fruit` module has stored for a file. Changes nothing. All calls
//! block.

use std::{collections::BTreeSet, sync::Arc};

use smb_backend::{
    Backend, BackendError, BackendFile, FileKey, OpenHow, Opened, RelPath, Result, Want,
    name::{eq_ignore_case, is_speakable_stream},
};

use super::format::{AppleDouble, HEAD_BYTES};
use crate::apple::{AFP_INFO, AFP_RESOURCE, afp_info_of};

/// The start of the name of an AppleDouble file.
pub(super) const PREFIX: &str = "._";
/// Netatalk's extended attribute, in which `fruit` keeps the Finder info by default.
pub(super) const NETATALK: &str = "org.netatalk.Metadata";
/// A resource fork has at most 16 MiB; the rest is for extended attributes.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The data of a stream.
#[derive(Debug, Clone)]
pub(super) enum Data {
    Bytes(Vec<u8>),
    Part(Arc<dyn BackendFile>, std::ops::Range<usize>),
}

impl Data {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Part(_, part) => part.len() as u64,
        }
    }

    pub(super) fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        let offset = offset.min(self.size());
        let left = usize::try_from(self.size() - offset).expect("sizes are those of slices");
        let length = left.min(buffer.len());
        match self {
            Self::Bytes(bytes) => {
                buffer[..length].copy_from_slice(&bytes[bytes.len() - left..][..length]);
                Ok(length)
            }
            Self::Part(file, part) => {
                file.read_at(part.start as u64 + offset, &mut buffer[..length])
            }
        }
    }

    pub(super) fn to_vec(&self) -> Result<Vec<u8>> {
        let mut all = vec![0; usize::try_from(self.size()).expect("sizes are those of slices")];
        let length = self.read_at(0, &mut all)?;
        all.truncate(length);
        Ok(all)
    }
}

/// A stream that is stored in Samba's format.
#[derive(Debug, Clone)]
pub(super) struct Stream {
    pub(super) name: String,
    pub(super) data: Data,
}

/// The contents of a `._` file, or of Netatalk's attribute.
#[derive(Debug, Clone)]
pub(super) struct Contents {
    pub(super) streams: Vec<Stream>,
    /// It has data that no stream stands for.
    pub(super) has_more: bool,
    pub(super) whole: Data,
}

fn finder_info(decoded: &AppleDouble<'_>) -> Option<Stream> {
    decoded.finder_info.map(|info| Stream {
        name: AFP_INFO.to_owned(),
        data: Data::Bytes(afp_info_of(info).into()),
    })
}

impl Contents {
    /// None: the file has no such attribute, or an invalid one.
    pub(super) fn of_attribute(file: &dyn BackendFile) -> Result<Option<Self>> {
        let attribute = file.eas()?.into_iter().find(|ea| ea.name == NETATALK);
        Ok(attribute.and_then(|ea| {
            let decoded = AppleDouble::decode(&ea.value, ea.value.len())?;
            Some(Self {
                streams: Vec::from_iter(finder_info(&decoded)),
                // Its other entries are Netatalk's bookkeeping.
                has_more: decoded.has_comment || !decoded.resource_fork.is_empty(),
                whole: Data::Bytes(ea.value.clone()),
            })
        }))
    }

    /// None: the `._` file is invalid or too large.
    pub(super) fn of_companion(file: &Arc<dyn BackendFile>) -> Result<Option<Self>> {
        let size = usize::try_from(file.metadata()?.size).unwrap_or(usize::MAX);
        let mut head = Vec::new();
        file.read_onto(0, size.min(HEAD_BYTES), &mut head)?;
        let Some(decoded) = AppleDouble::decode(&head, size).filter(|_| size <= FILE_BYTES_MAX)
        else {
            return Ok(None);
        };
        let mut contents = Self {
            streams: Vec::from_iter(finder_info(&decoded)),
            has_more: decoded.has_more,
            whole: Data::Part(Arc::clone(file), 0..size),
        };
        let fork = Some((AFP_RESOURCE, decoded.resource_fork)).filter(|(_, part)| !part.is_empty());
        let key = |name: &str| FileKey::default().with_stream(name);
        let mut taken = BTreeSet::from([key(AFP_INFO)]);
        for (name, part) in fork.into_iter().chain(decoded.attributes) {
            // Macs send the colons in names of attributes like this.
            let name = name.replace(':', "\u{F022}");
            if is_speakable_stream(&name) && taken.insert(key(&name)) {
                let data = Data::Part(Arc::clone(file), part);
                contents.streams.push(Stream { name, data });
            } else {
                contents.has_more = true;
            }
        }
        Ok(Some(contents))
    }

    pub(super) fn stream(&self, name: &str) -> Option<&Stream> {
        (self.streams.iter()).find(|stream| eq_ignore_case(&stream.name, name))
    }
}

/// A file or directory, and the `._` file beside it.
pub(super) struct Sources {
    pub(super) file: Opened,
    pub(super) companion: Option<Opened>,
}

impl Sources {
    /// None: the file does not exist.
    pub(super) fn find(fs: &dyn Backend, path: &RelPath) -> Result<Option<Self>> {
        let Some(mut file) = if_present(fs.open(path, &OpenHow::existing(Want::PATH_ONLY)))? else {
            return Ok(None);
        };
        file.path = file.path.looked_up_like(path).exact(true);
        let companion = if_present(open_companion(fs, &file))?.flatten();
        Ok(Some(Self { file, companion }))
    }
}

fn open_companion(fs: &dyn Backend, file: &Opened) -> Result<Option<Opened>> {
    let name = file
        .path
        .file_name()
        .filter(|name| !name.starts_with(PREFIX));
    let (Some(directory), Some(name)) = (file.path.parent(), name) else {
        return Ok(None);
    };
    let entry = |directory: &RelPath, prefix: &str| {
        let path = directory
            .clone()
            .exact(true)
            .join(&format!("{prefix}{name}"));
        path.map_err(|error| BackendError::from_path(error, name))
    };
    // Most files have none, and cost only this call.
    fs.key_at(&entry(&directory, PREFIX)?)?;
    let directory = if directory.is_no_follow() {
        directory
    } else {
        fs.resolve_links(&directory)?
    };
    let directory = directory.no_follow(true);
    let path = entry(&directory, PREFIX)?;
    let found = fs.lookup(&path)?.metadata;
    // A further link can be made without any permission for the file. FIFOs have no size.
    if found.is_symlink()
        || found.size == 0
        || found.links > 1
        || file.metadata.is_symlink()
        || fs.key_at(&entry(&directory, "")?)? != file.metadata.key
    {
        return Ok(None);
    }
    let mut companion = fs.open(&path, &OpenHow::existing(Want::READ))?;
    companion.path = path;
    Ok(Some(companion).filter(|companion| companion.metadata.key == found.key))
}

/// None for a name that does not exist, or that the server cannot use.
pub(super) fn if_present<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NameTooLong { .. }
            | BackendError::NameInvalid { .. }
            | BackendError::Escapes { .. }
            | BackendError::AccessDenied { .. },
        ) => Ok(None),
        other => other.map(Some),
    }
}
