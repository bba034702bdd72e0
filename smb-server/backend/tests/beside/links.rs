//! Symbolic links of the file system, for callers that must not follow them.

use smb_backend::{BackendError, FaultyBackend, SnapshotJob};

use super::snapshots::{job, take};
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

/// `ann` is a home folder, and so is `cat`, which is a link itself.
const HOMES: &str = "mkdir -p ann/d bob disk/cat/d; echo x | tee ann/d/f bob/f disk/cat/d/f >out
    ln -s disk/cat cat; ln -s ../bob ann/out; ln -s ../../bob cat/out
    for home in ann cat; do ln -s d $home/in; ln -s /no/where $home/broken; done";

/// The share, and a writable snapshot of it.
fn with_snapshot(test: impl Fn(&dyn Backend)) {
    let (dir, posix) = share();
    sh(&dir, HOMES);
    let writable = SnapshotJob {
        writable: true,
        ..job("1", None)
    };
    test(&*take(&posix, &writable, 7));
    test(&posix);
}

fn escapes<T>(result: smb_backend::Result<T>) -> bool {
    matches!(result, Err(BackendError::Escapes { .. }))
}

#[test]
fn no_link_leaves_the_root_of_resolution() {
    with_snapshot(|fs| {
        for home in ["ann", "cat"] {
            let at = |path: &str| p(&format!(r"{home}\{path}")).confined(1);
            assert_eq!(fs.resolve_links(&at(r"in\f")).unwrap(), at(r"d\f"));
            assert!(fs.lookup(&at(r"out\f").confined(0)).is_ok());
            for path in ["out", r"out\f", r"OUT\F", r"out\new"] {
                assert!(escapes(fs.lookup(&at(path))), "{path}");
            }
            let (file, outside) = (at(r"in\f"), at(r"out\new"));
            assert!(escapes(
                fs.open(&outside, &OpenHow::create_new(FileKind::File))
            ));
            assert!(escapes(fs.rename(
                &file,
                &outside,
                false,
                Stability::Cached
            )));
            assert!(escapes(fs.link(&file, &outside, false, Stability::Cached)));
            assert!(escapes(fs.unlink(&at(r"out\f"), None, Stability::Cached)));
        }
    });
}

#[test]
fn a_link_that_is_not_followed_is_a_file_with_a_reparse_point() {
    with_snapshot(|fs| {
        for home in ["ann", "cat"] {
            let at = |path: &str| p(&format!(r"{home}\{path}")).confined(1).no_follow(true);
            assert!(fs.walk(&at(r"D\F")).unwrap().end.is_some());
            assert!(fs.walk(&at(r"D\new")).unwrap().is_missing);
            assert!(escapes(fs.walk(&at(r"in\f"))) && escapes(fs.lookup(&at(r"IN\f"))));
            assert!(
                fs.walk(&at("IN"))
                    .unwrap()
                    .end
                    .unwrap()
                    .metadata
                    .is_symlink()
            );

            let reading = OpenHow::existing(Want::READ);
            let link = fs.open(&at("in"), &reading).unwrap();
            assert_eq!(
                (link.metadata.kind, link.metadata.size),
                (FileKind::File, 1)
            );
            // MS-FSCC 2.1.2.4
            let buffer = b"\x0c\0\0\xa0\x10\0\0\0\0\0\x02\0\x02\0\x02\0\x01\0\0\0d\0d\0";
            let extras = link.file.extras().unwrap();
            assert_eq!(extras.reparse_point().unwrap().unwrap(), buffer);
            assert!(link.file.read_at(0, &mut [0]).is_err() && link.file.set_len(0).is_err());
            link.file.flush().unwrap();

            let directory = fs.open(&at("d").parent().unwrap(), &reading).unwrap().file;
            assert_eq!(directory.entry("broken").unwrap(), None);
            let broken = directory.entry_no_follow("broken", true).unwrap().unwrap();
            assert!(broken.metadata.is_symlink());

            let stable = Stability::Stable;
            fs.rename(&at("broken"), &at("out"), true, stable).unwrap();
            // As a deletion that is done from its record.
            for (name, key) in [("out", broken.metadata.key), ("in", link.metadata.key)] {
                fs.unlink(&at(name).no_follow(false), Some(key), stable)
                    .unwrap();
            }
            assert_eq!(directory.names().unwrap(), ["d"]);
            assert_eq!(read(fs, &format!(r"{home}\d\f")), read(fs, r"bob\f"));
        }
    });
}
