//! A shell changes a directory; both of the kernel's queues must say the same of it.

use super::*;

struct Rig {
    observer: Observer,
    _backend: PosixBackend,
    dir: tempfile::TempDir,
}

impl Rig {
    fn both() -> [Self; 2] {
        [true, false].map(|try_fanotify| {
            let dir = tempfile::tempdir().unwrap();
            let backend = PosixBackend::open_root(dir.path()).unwrap();
            Self {
                observer: Observer::new(&backend, try_fanotify).unwrap(),
                _backend: backend,
                dir,
            }
        })
    }

    fn run(&self, script: &str) {
        let mut shell = std::process::Command::new("sh");
        assert!(
            shell
                .args(["-ec", script])
                .current_dir(&self.dir)
                .status()
                .unwrap()
                .success()
        );
    }

    /// The kernel has queued the events when the shell has ended.
    fn after(&mut self, script: &str) -> String {
        self.run(script);
        let words = |change: &OutsideChange| match &change.kind {
            OutsideKind::MovedFrom(from) => {
                format!("{} to {}", from.as_str(), change.path.as_str())
            }
            kind => format!("{kind:?} {}", change.path.as_str()),
        };
        self.observer
            .read()
            .changes
            .iter()
            .map(words)
            .collect::<Vec<_>>()
            .join(", ")
    }
}

#[test]
fn changes_come_with_names_and_in_order() {
    for mut rig in Rig::both() {
        rig.run("mkdir -p Docs/sub");
        rig.observer.set("DOCS", false, true);
        assert_eq!(
            rig.after("cd Docs; echo >>a; chmod 600 a; mv a b; mv b ..; mv ../b c; rm c"),
            "Added Docs/a, Written Docs/a, Attributes Docs/a, Docs/a to Docs/b, Removed Docs/b, Added Docs/c, Removed Docs/c"
        );
        assert_eq!(
            rig.after(": >>Docs/sub/deep; : >>beside; : >>Docs/.holdfast-volume"),
            ""
        );
        rig.observer.set("DOCS", false, false);
        assert_eq!(rig.after(": >>Docs/late"), "");
    }
}

#[test]
fn a_tree_is_followed_as_it_grows_and_moves() {
    for mut rig in Rig::both() {
        rig.observer.set("", true, true);
        assert_eq!(
            rig.after("mkdir -p a/b; : >>a/b/f"),
            "Added a, Added a/b, Added a/b/f"
        );
        assert_eq!(rig.after("mv a z"), "a to z");
        assert_eq!(rig.after("rm z/b/f"), "Removed z/b/f");
        rig.observer.set("Z/B", false, true);
        rig.observer.set("", true, false);
        assert_eq!(rig.after(": >>z/g; : >>z/b/h"), "Added z/b/h");
        assert_eq!((rig.observer.marks.len(), rig.observer.paths.len()), (1, 1));
    }
}

#[test]
fn own_changes_are_left_out_where_the_kernel_names_the_process() {
    for mut rig in Rig::both() {
        rig.observer.set("", true, true);
        std::fs::create_dir(rig.dir.path().join("own")).unwrap();
        let expected = if rig.observer.has_echoes() {
            "Added own"
        } else {
            ""
        };
        assert_eq!(rig.after(":"), expected);
        assert_eq!(rig.after(": >>own/f"), "Added own/f");
    }
}

#[test]
fn a_large_tree_is_observed_from_the_top_and_a_named_directory_always() {
    for mut rig in Rig::both() {
        rig.run("mkdir -p $(seq 20) 1/deep");
        rig.observer.set("", true, true);
        assert_eq!(rig.observer.marks.len(), MARKS_MAX);
        assert_eq!(rig.after(": >>top; : >>1/deep/f"), "Added top");
        rig.observer.set("1/DEEP", false, true);
        assert_eq!(rig.after("rm 1/deep/f"), "Removed 1/deep/f");
    }
}
