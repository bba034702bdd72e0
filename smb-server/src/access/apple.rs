//! Apple's data on disk: the streams of a file, what Samba's `fruit` module has left, and the sparse
//! bundles of Time Machine. All calls block.

use smb_backend::{
    BackendError, BackendFile, Ea, FileKey, MustBe, OpenHow, RelPath, Stability, Want,
};
use smb_proto::apple::EntryAttributes;
use smb_types::{AccessMask, CreateDisposition};

use super::{Asker, Names, Reached};
use crate::apple::{
    AFP_INFO, AFP_INFO_BYTES, AFP_RESOURCE, FINDER_INFO, afp_info_of, apple_double::AppleDouble,
};

/// Netatalk's attribute, in which `fruit` keeps the Finder info by default.
const NETATALK: &str = "org.netatalk.Metadata";
/// A resource fork has at most 16 MiB; the rest is room for extended attributes.
const APPLE_DOUBLE_BYTES_MAX: u64 = 64 << 20;
const PLIST_BYTES_MAX: usize = 64 << 10;

fn for_writing(disposition: CreateDisposition, stability: Stability) -> OpenHow {
    OpenHow {
        disposition,
        must_be: MustBe::File,
        stability,
        ..OpenHow::existing(Want::READ_WRITE)
    }
}

fn start_of(file: &dyn BackendFile, bytes: usize) -> Result<Vec<u8>, BackendError> {
    let mut data = Vec::new();
    file.read_onto(0, bytes, &mut data)?;
    Ok(data)
}

impl Names {
    /// Turns what `fruit` has stored for a file into its streams, and removes the old copy when they
    /// are on disk. A stream that has data stays. `is_open`: a `._` file in use is left alone.
    pub(crate) fn convert_from_fruit(
        &self,
        path: &RelPath,
        is_open: impl Fn(FileKey) -> bool,
    ) -> Result<(), BackendError> {
        if path.snapshot().is_some() || !self.capabilities().writable {
            return Ok(());
        }
        let opened = self
            .backend
            .open(path, &OpenHow::existing(Want::PATH_ONLY))?;
        let (file, path) = (opened.file, opened.path);
        if let Some(ea) = file.eas()?.into_iter().find(|ea| ea.name == NETATALK)
            && let Some(old) = AppleDouble::decode(&ea.value)
        {
            self.store_streams(&path, &old)?;
            file.set_eas(&[Ea {
                name: ea.name,
                value: Vec::new(),
            }])?;
        }
        let beside = || {
            path.parent()?
                .exact(true)
                .join(&format!("._{}", path.file_name()?))
                .ok()
        };
        let Some(companion) = beside().filter(|path| self.backend.key_at(path).is_ok()) else {
            return Ok(());
        };
        let old = self
            .backend
            .open(&companion, &OpenHow::existing(Want::READ))?;
        let (key, size) = (old.metadata.key, old.metadata.size);
        if size > APPLE_DOUBLE_BYTES_MAX
            || size == 0
            || is_open(key)
            || self.backend.has_symlink(&companion)
        {
            return Ok(());
        }
        let bytes = start_of(&*old.file, usize::try_from(size).expect("bounded"))?;
        drop(old);
        let Some(old) = AppleDouble::decode(&bytes) else {
            return Ok(());
        };
        self.store_streams(&path, &old)?;
        self.backend
            .unlink(&companion, Some(key), Stability::Stable)
    }

    fn store_streams(&self, path: &RelPath, old: &AppleDouble<'_>) -> Result<(), BackendError> {
        let info = old.finder_info.map(afp_info_of);
        let own = [
            (AFP_RESOURCE, old.resource_fork),
            (AFP_INFO, info.as_ref().map_or(&[][..], |info| info)),
        ];
        for (name, data) in own
            .iter()
            .chain(&old.attributes)
            .filter(|(_, data)| !data.is_empty())
        {
            // Macs send the colons in names of attributes like this.
            let name = name.replace(':', "\u{F022}");
            let stream = self.backend.open_stream(
                path,
                &name,
                &for_writing(CreateDisposition::OpenIf, Stability::Stable),
            )?;
            // A shorter one with the same start is what an interrupted conversion has left.
            let present = start_of(&*stream.file, data.len())?;
            if present.len() < data.len() && data.starts_with(&present) {
                stream.file.write_at(0, data, Stability::Stable)?;
            }
        }
        Ok(())
    }

    /// Copies the named streams of a file that is open for reading to one that is open for writing.
    pub(crate) fn copy_streams(
        &self,
        (names, from): (&Self, &RelPath),
        to: &RelPath,
        stability: Stability,
    ) -> Result<(), BackendError> {
        if names.key_at(from)? == self.key_at(to)? {
            return Ok(());
        }
        for stream in names.read(from, |fs, path| fs.streams(path))? {
            let reading = OpenHow::existing(Want::READ);
            let source = names.read(from, |fs, path| {
                fs.open_stream(path, &stream.name, &reading)
            })?;
            let target = self.backend.open_stream(
                to,
                &stream.name,
                &for_writing(CreateDisposition::OverwriteIf, stability),
            )?;
            target.file.copy_from(0, &*source.file, 0, stream.size)?;
            if stability == Stability::Stable {
                target.file.flush()?;
            }
        }
        Ok(())
    }

    /// The size of the Time Machine backups in a directory: their bands times the size of one. To
    /// look at each band would take minutes.
    pub(crate) fn bytes_of_sparse_bundles(&self, directory: &RelPath) -> u64 {
        let open = |path: &RelPath| self.backend.open(path, &OpenHow::existing(Want::READ)).ok();
        let size_of = |name: &String| {
            let bundle = directory.join(name).ok()?;
            let plist = start_of(
                &*open(&bundle.join("Info.plist").ok()?)?.file,
                PLIST_BYTES_MAX,
            )
            .ok()?;
            let plist = String::from_utf8_lossy(&plist);
            let value = plist
                .split_once("<key>band-size</key>")?
                .1
                .trim_start()
                .strip_prefix("<integer>")?;
            let band_bytes: u64 = value.split('<').next()?.trim().parse().ok()?;
            let bands = open(&bundle.join("bands").ok()?)?.file.names().ok()?.len();
            Some(band_bytes.saturating_mul(bands as u64))
        };
        let names = open(directory)
            .and_then(|opened| opened.file.names().ok())
            .unwrap_or_default();
        let bundles = names
            .iter()
            .filter(|name| name.ends_with(".sparsebundle") || name.ends_with(".backupbundle"));
        bundles.filter_map(size_of).fold(0, u64::saturating_add)
    }
}

impl Asker {
    /// What a Mac is shown of an entry of a directory. `any_entry`: a path in that directory.
    pub(crate) fn apple_attributes(&self, any_entry: &Reached, path: &RelPath) -> EntryAttributes {
        let mut shown = EntryAttributes::default();
        if let Ok(security) = self.names.security(path) {
            shown.maximal_access = self.maximal(any_entry, &security, false) & AccessMask::FILE_ALL;
        }
        for stream in self
            .names
            .read(path, |fs, path| fs.streams(path))
            .unwrap_or_default()
        {
            if stream.name.eq_ignore_ascii_case(AFP_RESOURCE) {
                shown.resource_fork_bytes = stream.size;
            } else if stream.name.eq_ignore_ascii_case(AFP_INFO)
                && stream.size == AFP_INFO_BYTES as u64
            {
                let reading = OpenHow::existing(Want::READ);
                let opened = self
                    .names
                    .read(path, |fs, path| fs.open_stream(path, AFP_INFO, &reading));
                let info = opened
                    .and_then(|opened| start_of(&*opened.file, AFP_INFO_BYTES))
                    .unwrap_or_default();
                shown.finder_info = info
                    .get(FINDER_INFO)
                    .and_then(|info| info.try_into().ok())
                    .unwrap_or_default();
            }
        }
        shown
    }
}
