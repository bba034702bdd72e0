//! Apple's data on disk: the streams of a file, and the sparse bundles of Time Machine. All calls
//! block.

use smb_backend::{BackendError, BackendFile, MustBe, OpenHow, RelPath, Stability, Want};
use smb_proto::apple::EntryAttributes;
use smb_types::{AccessMask, CreateDisposition};

use super::{Asker, Names, Reached};
use crate::apple::{AFP_INFO, AFP_INFO_BYTES, AFP_RESOURCE, FINDER_INFO};

const PLIST_BYTES_MAX: usize = 64 << 10;

pub(super) fn for_writing(disposition: CreateDisposition, stability: Stability) -> OpenHow {
    OpenHow {
        disposition,
        must_be: MustBe::File,
        stability,
        ..OpenHow::existing(Want::READ_WRITE)
    }
}

pub(super) fn start_of(file: &dyn BackendFile, bytes: usize) -> Result<Vec<u8>, BackendError> {
    let mut data = Vec::new();
    file.read_onto(0, bytes, &mut data)?;
    Ok(data)
}

impl Names {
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
