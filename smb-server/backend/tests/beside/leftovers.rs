//! Entries that no listing shows, in a directory that is to be deleted.

use smb_backend::{BackendError, Stability::Cached};

use super::*;

// Samba answers STATUS_DIRECTORY_NOT_EMPTY, too.
#[test]
fn each_of_them_keeps_its_directory() {
    let (dir, fs) = share();
    for entry in [
        "mkfifo x",
        "ln -s none x",
        "ln -s x x",
        "ln -s /etc x",
        "touch .nfs0123456789abcdef",
    ] {
        sh(&dir, &format!("rm -rf d; mkdir d; cd d; {entry}"));
        assert!(!fs.is_dir_empty(&p("D")).unwrap(), "{entry}");
        let refused = fs.remove_dir(&p("D"), None, Cached);
        assert!(matches!(refused, Err(BackendError::NotEmpty { .. })));
        sh(&dir, "test $(ls -A d | wc -l) = 1");
    }
}
