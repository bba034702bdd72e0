//! What Macs ask of a directory: the permissions for its entries, and the size of Time Machine's
//! sparse bundles. All calls block.

use smb_backend::{BackendError, BackendFile, MustBe, RelPath, Want};
use smb_types::AccessMask;

use super::{Asker, Names, Reached, names::open_existing};

const PLIST_BYTES_MAX: usize = 64 << 10;

fn start_of(file: &dyn BackendFile, bytes: usize) -> Result<Vec<u8>, BackendError> {
    let mut data = Vec::new();
    file.read_onto(0, bytes, &mut data)?;
    Ok(data)
}

impl Names {
    /// The size of the Time Machine backups in a directory: their bands times the size of one. To
    /// look at each band would take minutes.
    pub(crate) fn bytes_of_sparse_bundles(&self, directory: &RelPath) -> u64 {
        // The directory is a share's root or a home folder, which may be a link itself.
        let directory = &directory
            .clone()
            .confined((!directory.is_root()).into())
            .no_follow(true);
        let open = |path: &RelPath| {
            open_existing(&*self.backend, path, None, Want::READ, MustBe::Either).ok()
        };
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
    /// The most that the client may do with an entry of a directory. `any_entry`: a path in that
    /// directory.
    pub(crate) fn maximal_of_entry(&self, any_entry: &Reached, path: &RelPath) -> AccessMask {
        let security = self.names.security(path);
        security.map_or(AccessMask::NONE, |security| {
            self.maximal(any_entry, &security, false) & AccessMask::FILE_ALL
        })
    }
}
