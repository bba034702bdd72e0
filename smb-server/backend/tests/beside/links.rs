//! Symbolic links of the file system, for callers that must not follow them.

use smb_backend::{BackendError, FaultyBackend};

use super::*;

#[test]
fn links_are_found_resolved_and_removed_without_their_targets() {
    for is_wrapped in [false, true] {
        let (dir, posix) = share();
        let faulty = FaultyBackend::new(Arc::new(posix.clone()));
        let fs: &dyn Backend = if is_wrapped { &faulty } else { &posix };
        sh(&dir, "mkdir d; echo x >d/f; ln -s d link; ln -s no broken");
        let paths = ["d", r"d\f", "link", r"link\f", "broken"];
        let found = paths.map(|path| fs.has_symlink(&p(path)));
        assert_eq!(found, [false, false, true, true, true]);
        assert_eq!(fs.resolve_links(&p(r"link\f")).unwrap(), p(r"d\f"));
        let refused = fs.remove_without_following(&p(r"link\f"));
        assert!(matches!(refused, Err(BackendError::Escapes { .. })));
        for link in ["link", "broken"] {
            fs.remove_without_following(&p(link)).unwrap();
        }
        sh(&dir, "test -f d/f; test ! -L link; test ! -L broken");
    }
}
