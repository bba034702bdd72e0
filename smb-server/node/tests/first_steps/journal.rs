//! `holdfast journal` on a share's directory, with no cluster.

use std::{fs, io, process::Command, sync::Arc};

use holdfast_base::exit::{DATA, NO_INPUT, USAGE};
use smb_backend::{
    Backend as _, PosixBackend, RelPath,
    journal::{BlockedData, BlockedFile, Change, Journal, JournalName},
};

#[derive(Debug)]
struct Unread;

impl BlockedData for Unread {
    fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[test]
fn a_journal_is_applied_only_to_its_own_file_or_to_a_declared_copy() {
    let share = tempfile::tempdir().unwrap();
    let run = |words: &str| {
        let output = Command::new(super::PROGRAM)
            .arg("journal")
            .args(words.split(' '))
            .arg(share.path())
            .output()
            .unwrap();
        u8::try_from(output.status.code().unwrap()).unwrap()
    };
    assert_eq!(run("list"), NO_INPUT);
    let (disk, backend) = (
        share.path().join("Disk ä"),
        PosixBackend::open_root(share.path()).unwrap(),
    );
    for is_copy in [false, true] {
        fs::write(&disk, "old data").unwrap();
        let metadata = backend
            .lookup(&RelPath::parse_smb("Disk ä").unwrap())
            .unwrap()
            .metadata;
        let name = JournalName {
            inode: metadata.key.inode,
            generation: 0,
            id: 7,
        };
        let journal = Journal::load(name.open(&backend).unwrap(), 7).unwrap();
        let journal = journal
            .serving(
                "DISK Ä".to_owned(),
                BlockedFile::new(metadata, 99, Arc::new(Unread)),
            )
            .unwrap();
        assert!(journal.record(Change::Write(4, b"writes")));
        assert_eq!((run("list --json"), run("apply")), (0, USAGE));
        if is_copy {
            fs::rename(&disk, share.path().join("moved")).unwrap();
            fs::write(&disk, "old data").unwrap();
            assert_eq!(run("apply --not-served"), DATA);
        }
        assert_eq!(fs::read(&disk).unwrap(), b"old data");
        assert_eq!(
            run(if is_copy {
                "apply --not-served --copy"
            } else {
                "apply --not-served"
            }),
            0
        );
        assert_eq!(fs::read(&disk).unwrap(), b"old writes");
        assert_eq!(JournalName::all(&backend).unwrap(), []);
    }
}
