//! `holdfast journal` on a share's directory, with no cluster.

use std::{
    fs, io,
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, SystemTime},
};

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
    let run = |words: &str| journal(share.path(), words).0;
    assert_eq!(run("list"), NO_INPUT);
    let (disk, backend) = (
        share.path().join("Disk ä"),
        PosixBackend::open_root(share.path()).unwrap(),
    );
    for is_copy in [false, true] {
        fs::write(&disk, "old data").unwrap();
        assert!(serving(&backend).record(Change::Write(4, b"writes")));
        assert_eq!((run("list --json"), run("apply")), (0, USAGE));
        if is_copy {
            let written = disk.metadata().unwrap().modified().unwrap();
            fs::rename(&disk, share.path().join("moved")).unwrap();
            fs::write(&disk, "old data").unwrap();
            // The copy was used after it was made.
            set_write_time(&disk, written + Duration::from_secs(60));
            assert_eq!(run("apply --not-served --copy"), DATA);
            set_write_time(&disk, written);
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

#[test]
fn a_journal_is_applied_to_a_changed_file_only_by_force() {
    for has_origin in [true, false] {
        let share = tempfile::tempdir().unwrap();
        let disk = share.path().join("Disk ä");
        fs::write(&disk, "old data").unwrap();
        let served = serving(&PosixBackend::open_root(share.path()).unwrap());
        let served = if has_origin {
            served
        } else {
            served.without_origin()
        };
        assert!(served.record(Change::Write(4, b"writes")));
        fs::write(&disk, "newer data").unwrap();
        set_write_time(&disk, SystemTime::now() + Duration::from_secs(60));
        let (code, said) = journal(share.path(), "apply --not-served");
        assert!(
            code == DATA && said.contains("--force --id 0000000000000007"),
            "{said}"
        );
        assert_eq!(journal(share.path(), "apply --not-served --force").0, USAGE);
        assert_eq!(
            journal(share.path(), "apply --not-served --force --id 8").0,
            NO_INPUT
        );
        assert_eq!(fs::read(&disk).unwrap(), b"newer data");
        assert_eq!(
            journal(share.path(), "apply --not-served --force --id 7").0,
            0
        );
        assert_eq!(fs::read(&disk).unwrap(), b"newewrites");
    }
}

/// The exit code and the output of `holdfast journal`.
fn journal(share: &Path, words: &str) -> (u8, String) {
    let mut command = Command::new(super::PROGRAM);
    command.arg("journal").args(words.split(' ')).arg(share);
    let output = command.output().unwrap();
    let code = u8::try_from(output.status.code().unwrap()).unwrap();
    (code, String::from_utf8(output.stdout).unwrap())
}

/// Begins the journal 7 for the disk.
fn serving(backend: &PosixBackend) -> Journal {
    let found = backend.lookup(&RelPath::parse_smb("Disk ä").unwrap());
    let metadata = found.unwrap().metadata;
    let name = JournalName {
        inode: metadata.key.inode,
        generation: 0,
        id: 7,
    };
    let blocked = BlockedFile::new(metadata, 99, Arc::new(Unread));
    let journal = Journal::load(name.open(backend).unwrap(), 7).unwrap();
    journal.serving("DISK Ä".to_owned(), blocked).unwrap()
}

fn set_write_time(path: &Path, time: SystemTime) {
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}
