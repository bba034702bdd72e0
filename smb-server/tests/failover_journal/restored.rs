//! Journals that come back stale, copied, for another file, or damaged. Each is merged correctly, or
//! blocks its file until an operator decides.

use persistence_model::Command as Record;
use smb_backend::{
    Want,
    journal::{Change, Journal},
};
use smb_server::journal::{Decision, DecisionError, decide};

use super::*;

fn path(text: &str) -> RelPath {
    RelPath::parse_smb(text).unwrap()
}

impl Storage {
    fn journal(&self) -> JournalName {
        JournalName::all(&self.disk).unwrap()[0]
    }

    fn read(&self, path: &RelPath) -> Vec<u8> {
        let (opened, mut data) = (self.disk.open(path, &OpenHow::existing(Want::READ)), vec![]);
        (opened.unwrap().file.read_onto(0, 1 << 20, &mut data)).unwrap();
        data
    }

    /// Makes a new file in the place of the old one, as a restore does.
    fn replace(&self, path: &RelPath, data: &[u8]) {
        _ = self.disk.unlink(path, None, Stability::Stable);
        let opened = self.disk.open(path, &OpenHow::create_new(FileKind::File));
        let file = opened.unwrap().file;
        file.set_owner(None, None, Some(0o666)).unwrap();
        file.write_at(0, data, Stability::Stable).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        (self
            .disk
            .rename(&path(from), &path(to), false, Stability::Stable))
        .unwrap();
    }

    fn copy_journal(&self) {
        let path = self.journal().path();
        self.replace(&path, &self.read(&path));
    }

    /// As after a restore to another file system: an unrelated file has the disk's inode number.
    fn give_the_inode_away(&self) {
        self.rename("vm", "notes");
        (self.file.write_at(0, b"my notes", Stability::Stable)).unwrap();
        self.replace(&path("vm"), b"old data");
    }

    /// The same changes, in a journal that does not record its origin.
    fn drop_the_origin(&self) {
        let name = self.journal();
        name.remove(&self.disk).unwrap();
        let blocked = BlockedFile::new(self.file.metadata().unwrap(), 99, Arc::new(self.clone()));
        let journal = Journal::load(name.open(&self.disk).unwrap(), name.id).unwrap();
        let journal = journal.serving("vm".to_owned(), blocked).unwrap();
        assert!(journal.without_origin().record(Change::Write(4, b"writes")));
    }

    /// Merges until the file has changed, and no further.
    fn interrupt_a_merge(&self) {
        let name = self.journal();
        let journal = Journal::load(name.open(&self.disk).unwrap(), name.id).unwrap();
        (journal.admit(&*self.file, smb_backend::journal::Warrant::Recorded)).unwrap();
        while self.contents() == b"old data" {
            assert!(!journal.merge_step(&*self.file).unwrap());
        }
        self.file.write_at(7, b"...", Stability::Stable).unwrap();
    }

    fn damage_the_journal(&self, byte: u64) {
        let journal = self.journal().open(&self.disk).unwrap();
        journal.write_at(byte, b"?", Stability::Stable).unwrap();
    }
}

/// The file has "old data", and its journal would make that "old writes". The records know the
/// journal, and no node holds it.
async fn released() -> (Storage, Rig, FileId) {
    let (storage, rig, client, file) = journaled().await;
    disconnect(client).await;
    until(&rig, |state| {
        state.journals().next().unwrap().holder.is_none()
    })
    .await;
    (storage, rig, file)
}

/// The same file and journal, after the end of their cluster.
async fn orphaned() -> Storage {
    let (storage, old, ..) = journaled().await;
    old.stop.cancel();
    until(&old, |state| {
        state.journals().next().unwrap().holder.is_none()
    })
    .await;
    storage.recover();
    storage
}

async fn status_of_open(rig: &Rig, name: &str) -> NtStatus {
    let mut client = rig.connect_as(Guid([5; 16]), "data").await;
    let request = existing(name);
    let first = (client.request(Command::Create, |out| request.encode(out))).await;
    let status = last(&mut client, first).await.0.status();
    disconnect(client).await;
    until(rig, |state| {
        state.opens().all(|it| it.client_guid != Guid([5; 16]))
    })
    .await;
    status
}

/// Waits until the only record has failed, and returns its problem.
async fn problem(rig: &Rig) -> String {
    let of = |state: &State| match Vec::from_iter(state.journals())[..] {
        [only] if only.holder.is_none() => only.problem.clone(),
        _ => None,
    };
    until(rig, |state| of(state).is_some()).await;
    (rig.store).with_state(|state| state.journals().next().unwrap().problem.clone().unwrap())
}

/// Has the node search the share now.
async fn search(rig: &Rig) {
    let result = decide(&rig.server, "data", 1, Decision::Discard).await;
    assert_eq!(result, Err(DecisionError::NoSuchJournal(1)));
}

type Event = fn(&Storage);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_journal_is_merged_if_its_file_is_unchanged() {
    let storage = orphaned().await;
    let rig = storage.cluster();
    assert_eq!(status_of_open(&rig, "vm").await, NtStatus::SUCCESS);
    assert_eq!(storage.contents(), b"old writes");
    assert_eq!(JournalName::all(&storage.disk).unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_other_unknown_journal_blocks_its_file_until_an_operator_decides() {
    let written: Event = |it| it.file.write_at(0, b"new", Stability::Stable).unwrap();
    let replaced: Event = |it| it.replace(&path("vm"), b"old data");
    // The last column: the file after `apply`. None: the journal can only be discarded.
    type Row<'a> = (&'a [Event], &'a str, Option<&'a [u8]>);
    let table: [Row<'_>; 9] = [
        (&[written], "has changed", Some(b"new writes")),
        (&[replaced], "another file", Some(b"old writes")),
        (&[Storage::copy_journal], "is a copy", Some(b"old writes")),
        (
            &[Storage::interrupt_a_merge],
            "interrupted",
            Some(b"old writes"),
        ),
        (
            &[Storage::drop_the_origin],
            "does not record",
            Some(b"old writes"),
        ),
        (
            &[Storage::copy_journal, Storage::give_the_inode_away],
            "another file",
            Some(b"old writes"),
        ),
        (
            &[Storage::drop_the_origin, Storage::give_the_inode_away],
            "another file",
            Some(b"old writes"),
        ),
        (&[|it| it.damage_the_journal(40)], "damaged", None),
        (
            &[|it| it.journal().open(&it.disk).unwrap().set_len(50).unwrap()],
            "no intact frame",
            None,
        ),
    ];
    let decisions = [Decision::Apply, Decision::Discard];
    for ((events, cause, applied), decision) in table
        .into_iter()
        .flat_map(|row| decisions.map(|it| (row, it)))
    {
        let storage = orphaned().await;
        events.iter().for_each(|event| event(&storage));
        let (id, before) = (storage.journal().id, storage.read(&path("vm")));
        let rig = storage.cluster();
        assert_eq!(
            status_of_open(&rig, "vm").await,
            NtStatus::FILE_NOT_AVAILABLE,
            "{cause}"
        );
        let problem = problem(&rig).await;
        assert!(
            problem.contains(cause) && problem.contains(&format!("{id:016x}")),
            "{problem}"
        );
        assert_eq!(storage.read(&path("vm")), before, "{cause}");
        let has_notes = storage.disk.lookup(&path("notes")).is_ok();
        assert!(!has_notes || status_of_open(&rig, "notes").await == NtStatus::SUCCESS);

        let result = decide(&rig.server, "data", id, decision).await;
        let (status, expected) = match (decision, applied) {
            (Decision::Apply, Some(applied)) => (NtStatus::SUCCESS, applied),
            (Decision::Apply, None) => (NtStatus::FILE_NOT_AVAILABLE, &before[..]),
            (Decision::Discard, _) => (NtStatus::SUCCESS, &before[..]),
        };
        assert_eq!(
            result.is_ok(),
            status == NtStatus::SUCCESS,
            "{cause}: {result:?}"
        );
        assert_eq!(status_of_open(&rig, "vm").await, status, "{cause}");
        assert_eq!(storage.read(&path("vm")), expected, "{cause}");
        assert!(!has_notes || storage.contents() == b"my notes");
        rig.stop.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_that_was_open_continues_and_the_block_does_not_lapse_with_it() {
    // The journal is the original and its file is unchanged, so only the handle is in its way.
    let storage = orphaned().await;
    let name = storage.journal();
    (storage
        .disk
        .rename(&name.path(), &path("aside"), false, Stability::Stable))
    .unwrap();
    let rig = storage.cluster();
    let (client, file) = open_persistently(&rig).await;
    (storage
        .disk
        .rename(&path("aside"), &name.path(), false, Stability::Stable))
    .unwrap();
    search(&rig).await;
    assert!(problem(&rig).await.contains("was open"));
    assert_eq!(
        status_of_open(&rig, "vm").await,
        NtStatus::FILE_NOT_AVAILABLE
    );

    disconnect(client).await;
    let refusal = decide(&rig.server, "data", name.id, Decision::Apply).await;
    assert_eq!(refusal, Err(DecisionError::Open("vm".to_owned())));
    let (mut client, file) = reclaim(&rig, file, 8).await;
    assert_eq!(read(&mut client, file).await, b"old data");
    let close = CloseRequest {
        flags: 0,
        file_id: file,
    };
    (client.request(Command::Close, |out| close.encode(out))).await;
    search(&rig).await;
    assert_eq!(
        status_of_open(&rig, "vm").await,
        NtStatus::FILE_NOT_AVAILABLE
    );
    assert_eq!(storage.contents(), b"old data");

    decide(&rig.server, "data", name.id, Decision::Apply)
        .await
        .unwrap();
    assert_eq!(storage.contents(), b"old writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_with_two_unknown_journals_is_blocked_until_both_are_ended() {
    let storage = orphaned().await;
    let first = storage.journal();
    let second = JournalName { id: 9, ..first };
    let blocked = BlockedFile::new(
        storage.file.metadata().unwrap(),
        99,
        Arc::new(storage.clone()),
    );
    let journal = Journal::load(second.open(&storage.disk).unwrap(), 9).unwrap();
    let journal = journal.serving("VM".to_owned(), blocked).unwrap();
    assert!(journal.record(Change::Write(0, b"bad")));
    let rig = storage.cluster();
    for (name, decision) in [(second, Decision::Discard), (first, Decision::Apply)] {
        assert_eq!(
            status_of_open(&rig, "vm").await,
            NtStatus::FILE_NOT_AVAILABLE
        );
        assert!(problem(&rig).await.contains(&format!("{:016x}", name.id)));
        decide(&rig.server, "data", name.id, decision)
            .await
            .unwrap();
    }
    assert_eq!(status_of_open(&rig, "vm").await, NtStatus::SUCCESS);
    assert_eq!(storage.contents(), b"old writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_that_comes_back_before_its_file_blocks_the_path() {
    let storage = orphaned().await;
    storage.copy_journal();
    storage.rename("vm", "notes");
    let (rig, id) = (storage.cluster(), storage.journal().id);
    assert_eq!(status_of_open(&rig, "notes").await, NtStatus::SUCCESS);
    assert!(problem(&rig).await.contains("does not exist"));
    storage.replace(&path("vm"), b"old data");
    assert_eq!(
        status_of_open(&rig, "vm").await,
        NtStatus::FILE_NOT_AVAILABLE
    );
    decide(&rig.server, "data", id, Decision::Apply)
        .await
        .unwrap();
    assert_eq!(storage.read(&path("vm")), b"old writes");
    assert_eq!(storage.contents(), b"old data");
    assert_eq!(status_of_open(&rig, "vm").await, NtStatus::SUCCESS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_journal_is_merged_after_an_interruption_and_without_an_origin() {
    for event in [Storage::interrupt_a_merge, Storage::drop_the_origin] {
        let (storage, rig, file) = released().await;
        event(&storage);
        storage.recover();
        let (mut client, file) = reclaim(&rig, file, 10).await;
        assert_eq!(read(&mut client, file).await, b"old writes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_journal_is_not_merged_if_it_is_a_stale_copy_or_its_file_has_changed() {
    let stale: Event = |it| {
        let path = it.journal().path();
        it.replace(&path, &it.read(&path)[..4096]);
    };
    let written: Event = |it| it.file.write_at(0, b"new", Stability::Stable).unwrap();
    for (event, cause) in [(stale, "is a copy"), (written, "has changed")] {
        let (storage, rig, file) = released().await;
        event(&storage);
        let (id, before) = (storage.journal().id, storage.contents());
        // While the file is blocked, a reclaim would continue the journal.
        let mut client = rig.ready("data").await;
        let first = create(&mut client, Some(reconnect(file))).await;
        assert_eq!(
            last(&mut client, first).await.0.status(),
            NtStatus::FILE_NOT_AVAILABLE
        );
        assert!(problem(&rig).await.contains(cause));
        storage.recover();
        // The handle's writes would be lost without an error.
        let refusal = decide(&rig.server, "data", id, Decision::Discard).await;
        assert_eq!(refusal, Err(DecisionError::Open("vm".to_owned())));
        let open = OpenId(file.persistent);
        rig.store.apply(&Record::OpenClose { open });
        decide(&rig.server, "data", id, Decision::Discard)
            .await
            .unwrap();
        assert_eq!(status_of_open(&rig, "vm").await, NtStatus::SUCCESS);
        assert_eq!(storage.contents(), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_journal_on_restored_storage_leaves_the_file_with_its_inode_number_alone() {
    for event in [Storage::copy_journal, Storage::drop_the_origin] {
        let (storage, rig, file) = released().await;
        let open = OpenId(file.persistent);
        rig.store.apply(&Record::OpenClose { open });
        event(&storage);
        storage.rename("vm", "notes");
        (storage.file.write_at(0, b"my notes", Stability::Stable)).unwrap();
        storage.replace(&path("restored"), b"old data");
        storage.rename("restored", "vm");
        storage.recover();
        assert_eq!(
            status_of_open(&rig, "vm").await,
            NtStatus::FILE_NOT_AVAILABLE
        );
        until(&rig, |state| state.journals().all(|it| it.is_block())).await;
        assert_eq!(status_of_open(&rig, "notes").await, NtStatus::SUCCESS);
        let id = storage.journal().id;
        decide(&rig.server, "data", id, Decision::Apply)
            .await
            .unwrap();
        assert_eq!(storage.read(&path("vm")), b"old writes");
        assert_eq!(storage.contents(), b"my notes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_cannot_end_a_journal_that_is_in_use() {
    let (storage, rig, ..) = journaled().await;
    let refusal = decide(&rig.server, "data", storage.journal().id, Decision::Discard).await;
    assert_eq!(refusal, Err(DecisionError::Active));
}
