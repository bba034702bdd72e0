//! A name that one node replaces is never missing for another node.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use smb_backend::Stability::Cached;

use super::*;

/// Counts the lookups of a second node that fail while `replace` gives `new` a name that is taken.
fn misses(replace: impl Fn(&PosixBackend, &RelPath) + Sync) -> usize {
    let (dir, writer) = share();
    let reader = PosixBackend::open_root(dir.path()).unwrap();
    make(&writer, "doc", b"");
    let is_done = AtomicBool::new(false);
    let look = || {
        let names = ["doc", "Doc", "DOC"].into_iter().cycle();
        let names = names.take_while(|_| !is_done.load(Relaxed));
        let is_missing = |name: &&str| {
            reader.lookup(&p(name)).is_err()
                || reader.walk(&p(name).no_follow(true)).unwrap().is_missing
                || reader
                    .open(&p(name), &OpenHow::existing(Want::READ))
                    .is_err()
        };
        names.filter(is_missing).count()
    };
    std::thread::scope(|scope| {
        let looking = scope.spawn(look);
        let replacing = scope.spawn(|| {
            for name in ["Doc", "doc"].into_iter().cycle().take(2000) {
                make(&writer, "new", b"");
                replace(&writer, &p(name));
            }
        });
        let replaced = replacing.join();
        is_done.store(true, Relaxed);
        replaced.unwrap();
        assert_eq!(reader.lookup(&p("DOC")).unwrap().path, p("doc"));
        looking.join().unwrap()
    })
}

#[test]
fn a_rename_in_another_spelling_leaves_no_gap() {
    let rename = |fs: &PosixBackend, to: &RelPath| fs.rename(&p("new"), to, true, Cached).unwrap();
    assert_eq!(misses(rename), 0);
}

#[test]
fn a_hard_link_that_replaces_a_file_leaves_no_gap() {
    let link = |fs: &PosixBackend, to: &RelPath| {
        fs.link(&p("new"), to, true, Cached).unwrap();
        fs.unlink(&p("new"), None, Cached).unwrap();
    };
    assert_eq!(misses(link), 0);
}
