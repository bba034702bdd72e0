//! What a program on the server does to the workload's files.

use smb_backend::{Backend, CreateArgs, FileKind, OpenHow, RelPath, Stability, Want};
use smb_types::CreateDisposition;

/// Creates a file or directory that all users may change. False: its name is taken.
pub fn create(files: &dyn Backend, at: &RelPath, kind: FileKind) -> bool {
    let how = OpenHow {
        disposition: CreateDisposition::Create,
        create: CreateArgs {
            kind,
            mode: Some(0o777),
            ..CreateArgs::default()
        },
        ..OpenHow::existing(Want::PATH_ONLY)
    };
    files.open(at, &how).is_ok()
}

/// Renames a file to a free name or, without `from`, creates it. False: nothing was changed.
pub(super) fn change(files: &dyn Backend, from: Option<&str>, to: &str) -> bool {
    let path = |text| RelPath::parse_smb(text).expect("the workload's names are valid");
    let to = path(to);
    let Some(from) = from.map(path) else {
        return create(files, &to, FileKind::File);
    };
    files.lookup(&to).is_err() && files.rename(&from, &to, false, Stability::Cached).is_ok()
}
