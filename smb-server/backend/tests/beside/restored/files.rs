//! The table of the server's own files. A new kind does not compile without its row.

use std::sync::atomic::AtomicU64;

use smb_backend::{
    CoherenceCheck, CreateArgs, SnapshotProgress, SnapshotTool, StorageProbe, StoredDescriptor,
    VisibilityFile, change_for_check, check_large_values, journal::JournalName, look_for_check,
};
use smb_types::CreateDisposition;

use super::{
    super::snapshots::job,
    Verdict::{Ignored, Missing, Refused, Replaced, Works},
    *,
};

/// In the order of [`Row::verdicts`].
const FATES: [Fate; 7] = [
    Fate::Stale,
    Fate::Foreign,
    Fate::Damaged,
    Fate::Owner,
    Fate::Mode,
    Fate::Link,
    Fate::Folder,
];
/// The intent for the name `target`, whose FNV-1a this is.
const INTENT: &str = ".holdfast-volume.rewrite.replace.16f3e46051eee3e8";

struct Row {
    /// Its name in the share's root, as a pattern for the shell.
    name: String,
    /// Has the server store it, or leaves what a dead node leaves.
    store: fn(&Share, u8),
    /// Does what needs it.
    use_it: fn(&Share) -> Outcome,
    verdicts: [Verdict; FATES.len()],
}

fn rows(kind: OwnFile) -> Vec<Row> {
    let row = |suffix, store, use_it, verdicts| Row {
        name: format!("{}{suffix}", kind.name()),
        store,
        use_it,
        verdicts,
    };
    let only = |suffix, store, use_it, verdicts| vec![row(suffix, store, use_it, verdicts)];
    let private = |a, b, c| [a, b, c, Refused, Refused, Refused, Refused];
    let replaced = |mode| [Works, Works, Works, Replaced, mode, Replaced, Replaced];
    match kind {
        OwnFile::Marker => {
            let verdicts = [Works, Missing, Missing, Refused, Works, Refused, Refused];
            only("", |_, _| {}, |it| Ok(it.open().map(drop)?), verdicts)
        }
        OwnFile::Lock => only("", |it, _| lock(it).unwrap(), lock, replaced(Works)),
        // The tests of the journal judge its contents.
        OwnFile::Journals => only("", journal, list_journals, private(Works, Works, Works)),
        OwnFile::LargeValues => only("", large, read_large, private(Missing, Missing, Missing)),
        OwnFile::FormerShares => only("", former, read_large, private(Works, Works, Works)),
        OwnFile::Snapshots => vec![
            row("", copy, read_copy, private(Missing, Missing, Missing)),
            row("", layer, read_layer, private(Missing, Missing, Missing)),
        ],
        OwnFile::SetAside => only(
            "",
            |it, at| set_aside(it, at).unwrap(),
            delete,
            replaced(Replaced),
        ),
        OwnFile::Node => only("1", |it, _| probe(it).unwrap(), probe, replaced(Works)),
        OwnFile::Check => {
            let verdicts = [Works, Works, Works, Refused, Works, Refused, Refused];
            only("0000000000000007", begin_check, look, verdicts)
        }
        OwnFile::Probe => {
            let verdicts = [Works, Works, Works, Ignored, Ignored, Ignored, Ignored];
            only("0", leave_probe, is_writable, verdicts)
        }
        OwnFile::Intent => {
            let verdicts = [Works, Works, Works, Ignored, Works, Works, Works];
            only("16f3e46051eee3e8", leave_intent, read_target, verdicts)
        }
        // The server never reads these.
        OwnFile::Rewrite => only("*.left", leave_copy, rewrite, [Works; 7]),
        OwnFile::Temporary => only("1.2.3", leave_temporary, is_writable, [Works; 7]),
        OwnFile::Refused => only("1.2.3", leave_refused, is_writable, [Works; 7]),
    }
}

#[test]
fn each_file_is_used_correctly_or_refused() {
    judge(|fate| fate != Fate::Owner);
}

#[test]
fn each_file_of_another_owner_is_used_correctly_or_refused() {
    lab::require!(lab::Need::Root);
    judge(|fate| fate == Fate::Owner);
}

/// The gate opens no other name, so a file without a kind could not be read back.
#[test]
fn only_the_table_of_kinds_spells_their_names() {
    let source = Share {
        root: env!("CARGO_MANIFEST_DIR").into(),
        marker: Guid::ZERO,
    };
    let found = source.sh(
        r#"for file in $(find src -name '*.rs' ! -name tests.rs | sort); do
           sed '/^mod tests {/,$d' $file | grep -qE '"\.holdfast-volume|\{MARKER\}' && echo $file
         done; true"#,
    );
    // The paths of previous versions, in path.rs, are not on disk.
    assert_eq!(found, "src/name.rs\nsrc/own_file.rs\nsrc/path.rs\n");
}

fn judge(is_wanted: fn(Fate) -> bool) {
    let mut wrong = Vec::new();
    for (kind, row) in (OwnFile::ALL.into_iter())
        .flat_map(|kind| rows(kind).into_iter().map(move |row| (kind, row)))
    {
        for (fate, expected) in FATES.into_iter().zip(row.verdicts) {
            match is_wanted(fate).then(|| verdict(&row, fate)) {
                Some(found) if found != Ok(expected) => {
                    wrong.push(format!("{kind:?}, {fate:?}: {found:?}, not {expected:?}"));
                }
                _ => {}
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Err: the server has done something that no verdict allows.
fn verdict(row: &Row, fate: Fate) -> Result<Verdict, String> {
    let dir = tempfile::tempdir().unwrap();
    let share = Share::new(&dir, "it's a share", 1);
    let name = befall(&dir, &share, row, fate);
    let before = share.fingerprint(&name);
    let folder = share.sh(&format!("stat -c %i {name}"));
    let outcome = (row.use_it)(&share);
    let folder = format!("$(find . -inum {})", folder.trim());
    if fate == Fate::Folder && share.fingerprint(&folder) != before {
        return Err("a client's folder was changed".to_owned());
    }
    let findings = share.findings();
    let Some(finding) = findings.first() else {
        return Ok(match outcome {
            Ok(()) => Works,
            Err(Failure::Error(_)) => Missing,
            Err(Failure::WrongData) => Verdict::Wrong,
        });
    };
    let now = finding.path.strip_prefix(&share.root).unwrap().display();
    if findings.len() > 1 || share.fingerprint(&now.to_string()) != before {
        return Err(format!("a refused file was changed: {findings:?}"));
    }
    let verdict = match outcome {
        Ok(()) if now.to_string() == name => Ignored,
        Ok(()) => Replaced,
        Err(Failure::Error(error)) if error.contains(&finding.remedy) => Refused,
        Err(failure) => return Err(format!("no remedy in {failure:?}")),
    };
    match (verdict, fate, finding.remedy.split('`').nth(1)) {
        (Replaced, ..) => share.sh(&format!("mv {now} ../refused")),
        (_, Fate::Owner | Fate::Mode, Some(command)) => share.sh(command),
        _ => share.sh(&format!("mv {now} ../refused; mv original {now}")),
    };
    match (share.findings().pop(), (row.use_it)(&share)) {
        (None, Ok(())) => Ok(verdict),
        left => Err(format!("after the remedy: {left:?}")),
    }
}

/// Stores a row's thing twice, and lets it meet its fate. Returns its name.
fn befall(dir: &TempDir, share: &Share, row: &Row, fate: Fate) -> String {
    (row.store)(share, EARLIER);
    let name = share.sh(&format!("printf %s {}", row.name));
    if fate == Fate::Stale {
        share.sh(&format!("cp -a {name} ../earlier"));
    }
    (row.store)(share, NOW);
    let script = match fate {
        Fate::Stale => format!("rm -rf {name}; mv ../earlier {name}"),
        Fate::Foreign => {
            (row.store)(&Share::new(dir, "other", 2), ELSEWHERE);
            format!("rm -rf {name}; mv ../other/{} {name}", row.name)
        }
        // The data of a snapshot's files have no checksum, as those of the share's have none.
        Fate::Damaged => format!(
            "for file in $(find {name} -type f -o -type l); do rm -f $file; \
             case $file in */data.*) ;; *) echo damaged >$file; chmod 600 $file ;; esac; done"
        ),
        Fate::Owner => format!("chown -hR {USER} {name}"),
        Fate::Mode => format!("find {name} ! -type l -exec chmod a+rwX {{}} +"),
        Fate::Link => format!("mv {name} original; ln -s original {name}"),
        Fate::Folder => {
            share.sh(&format!("mv {name} original"));
            make_private_folder(share);
            format!("rm -rf {name}; mv folder {name}")
        }
    };
    share.sh(&script);
    name
}

/// Its files have the names that the server uses in its own directories.
fn make_private_folder(share: &Share) {
    let mut how = OpenHow::create_new(FileKind::Directory);
    how.create.mode = Some(0o700);
    how.create.security_descriptor = Some(vec![1; 20]);
    let fs = PosixBackend::open_root(&share.root).unwrap();
    fs.open(&p("folder"), &how).unwrap();
    share.sh("cd folder; umask 77; echo secret | tee data lock probe one; touch -d 2020-02-02 .");
}

fn lock(share: &Share) -> Outcome {
    let fs = share.open()?;
    let root = fs.open(&RelPath::root(), &OpenHow::existing(Want::READ))?;
    let _held = root.file.hold()?;
    // Without the file, other nodes would not wait.
    let lock = share.root.join(OwnFile::Lock.name()).symlink_metadata();
    expect(lock?.is_file())
}

fn journal(share: &Share, _: u8) {
    JournalName::directory(&share.open().unwrap()).unwrap();
}

fn list_journals(share: &Share) -> Outcome {
    expect(JournalName::all(&share.open()?)?.is_empty())
}

fn make_large(fs: &PosixBackend, path: &str, at: u8) {
    let file = make(fs, path, b"");
    file.set_security_descriptor(&descriptor(at)).unwrap();
    make(fs, &format!("{path}:s"), &vec![at; LARGE]);
}

fn large(share: &Share, at: u8) {
    // The other cluster's file has the same name.
    make_large(&share.open().unwrap(), &format!("f{}", at.min(NOW)), at);
}

fn read_large(share: &Share) -> Outcome {
    let fs = share.open()?;
    let (stored, stream) = (fs.security(&p("f2")), try_read(&fs, "f2:s"));
    let checked = check_large_values(std::slice::from_ref(&fs), false, &AtomicU64::new(0));
    match (checked, stored.map(|it| it.stored)) {
        (Ok(found), Ok(StoredDescriptor::Damaged)) => {
            expect(found.damaged_paths.iter().any(|it| it.ends_with("/f2")))?;
            Err("share check names the file".into())
        }
        (Ok(_), stored) => {
            expect(stored? == StoredDescriptor::Bytes(descriptor(NOW)) && stream? == [NOW; LARGE])
        }
        // A value behind a refused directory is unknown, and not lost.
        (Err(error), stored) => {
            let is_lost = matches!(stream, Err(BackendError::NotFound { .. }));
            expect(!is_lost && !matches!(stored, Ok(StoredDescriptor::Damaged)))?;
            Err(error.into())
        }
    }
}

/// A file leaves a former inner share, which keeps its values.
fn former(share: &Share, at: u8) {
    share.sh(&format!("mkdir inner{at}"));
    let inner = PosixBackend::open_root(&share.root.join(format!("inner{at}")));
    make_large(&inner.unwrap(), "f", at);
    read(&share.open().unwrap(), &format!(r"inner{at}\f:s"));
    share.sh(&format!("mv inner{at}/f f{at}"));
}

fn copy(share: &Share, at: u8) {
    let fs = share.open().unwrap();
    make(&fs, &format!("data.{at}"), &[at]);
    let made = fs.make_snapshot(&job(&at.to_string(), None), &SnapshotProgress::default());
    made.unwrap();
}

fn read_copy(share: &Share) -> Outcome {
    let location = format!("{}/{NOW}", OwnFile::Snapshots.name());
    let snapshot = share.open()?.snapshot(&location, 7)?;
    expect(try_read(&*snapshot, "data.2")? == [NOW])
}

/// A plain directory stands in for the snapshots of CephFS.
fn layer(share: &Share, at: u8) {
    share.sh("mkdir -p .snap");
    let (fs, mut job) = (share.open().unwrap(), job(&at.to_string(), None));
    (job.tool, job.writable) = (SnapshotTool::Ceph, true);
    job.directory = share.root.display().to_string();
    let made = fs.make_snapshot(&job, &SnapshotProgress::default());
    let layer = fs.snapshot(&made.unwrap().location, 7).unwrap();
    make(&*layer, "new", &[at]);
}

fn read_layer(share: &Share) -> Outcome {
    let location = format!("{}/{NOW}.layer/base", OwnFile::Snapshots.name());
    let layer = share.open()?.snapshot(&location, 7)?;
    expect(try_read(&*layer, "new")? == [NOW])
}

/// As the server deletes a file that is open.
fn set_aside(share: &Share, id: u8) -> Outcome {
    let (fs, aside) = (share.open()?, RelPath::set_aside(id.into()));
    make(&fs, "secret", b"secret");
    let how = OpenHow {
        disposition: CreateDisposition::OpenIf,
        create: CreateArgs {
            kind: FileKind::Directory,
            mode: Some(0o700),
            ..CreateArgs::default()
        },
        ..OpenHow::existing(Want::PATH_ONLY)
    };
    fs.open(&RelPath::of_set_aside(), &how)?;
    fs.rename(&p("secret"), &aside, false, Stability::Cached)?;
    let directory = share.sh(&format!("stat -c '%a %F %u' {}", OwnFile::SetAside.name()));
    expect(directory == share.sh("echo 700 directory $(id -u)"))
}

fn delete(share: &Share) -> Outcome {
    set_aside(share, 9)?;
    let aside = RelPath::set_aside(9);
    Ok(share.open()?.unlink(&aside, None, Stability::Cached)?)
}

fn probe(share: &Share) -> Outcome {
    expect(share.open()?.probe_storage() == StorageProbe::Answers)?;
    let (root, id) = (inspect_volume(&share.root)?.root.root, 7);
    let (writer, reader) = (1, 2);
    let file = VisibilityFile { writer, reader, id };
    file.create(&share.root, root)?;
    expect(file.is_visible(&share.root, root)?)?;
    Ok(file.remove(&share.root, root)?)
}

fn begin_check(share: &Share, at: u8) {
    if at != NOW {
        std::mem::forget(CoherenceCheck::begin(&share.root, 7).unwrap());
    }
}

/// As another node.
fn look(share: &Share) -> Outcome {
    let round = 1 + look_for_check(&share.root, 7, 0)?.name.unwrap_or(0);
    change_for_check(&share.root, 7, round)?;
    expect(look_for_check(&share.root, 7, round)?.data == Some(round))
}

fn leave_probe(share: &Share, _: u8) {
    let name = format!("{}0", OwnFile::Probe.name());
    share.sh(&format!(
        "mkdir -p -m 700 {name}; touch {name}/one; touch -d 2020-02-02 {name}"
    ));
}

fn is_writable(share: &Share) -> Outcome {
    expect(share.open()?.capabilities().writable)
}

/// A node has died while it replaced `target`, which a client has created again since.
fn leave_intent(share: &Share, at: u8) {
    share.sh(&format!(
        "ln -sfn {at}/target {INTENT}; echo old | tee {INTENT}.{at}.{{old,new}}; echo {at} >target"
    ));
}

fn read_target(share: &Share) -> Outcome {
    let fs = share.open()?;
    open_as(&fs, "", &OpenHow::existing(Want::READ)).names()?;
    expect(try_read(&fs, "target")? == b"2\n")
}

fn leave_copy(share: &Share, at: u8) {
    let prefix = OwnFile::Rewrite.name();
    share.sh(&format!(
        "echo {at} >disk; echo old >{prefix}$(printf %x $(stat -c %i disk)).left"
    ));
}

fn rewrite(share: &Share) -> Outcome {
    let fs = share.open()?;
    let rewrite = fs.begin_rewrite(&p("disk"), fs.key_at(&p("disk"))?)?;
    rewrite.copy(&|_| true)?;
    rewrite.replace()?;
    expect(try_read(&fs, "disk")? == b"2\n")
}

fn leave_temporary(share: &Share, at: u8) {
    share.sh(&format!("echo {at} >{}1.2.3", OwnFile::Temporary.name()));
}

fn leave_refused(share: &Share, at: u8) {
    share.sh(&format!("echo {at} >{}1.2.3", OwnFile::Refused.name()));
}
