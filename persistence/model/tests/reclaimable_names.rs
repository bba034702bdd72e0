//! No request of another client takes away the name by which an open would be reclaimed.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{CreateOptions, NtStatus};

fn stream(at: At) -> OpenRequest {
    let mut r = request(at).of(10, "a.txt:s");
    r.file = r.file.map(|file| FileKey { stream: 1, ..file });
    r
}

fn announce(w: &mut World, at: At, open: OpenId, to: &str) -> Outcome {
    w.run(Command::RenameIntent {
        open,
        new_path: to.into(),
        replace: false,
        target: None,
        claim: None,
        by: at.incarnation,
    })
}

fn rename(w: &mut World, at: At, open: OpenId, to: &str) -> Outcome {
    let (outcome, by) = (announce(w, at, open, to), at.incarnation);
    if matches!(outcome, Outcome::Refused(_)) {
        return outcome;
    }
    let done = true;
    w.run(Command::RenameDone { open, done, by })
}

#[test]
fn a_file_is_not_overwritten_while_a_stream_of_it_is_open() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let open = w.opened(stream(a)).open;
    assert_eq!(
        w.refused(request(b).overwriting()),
        NtStatus::SHARING_VIOLATION
    );
    w.opened(request(b));
    w.close(a, open);
    w.opened(request(b).overwriting());
}

#[test]
fn a_stream_that_is_only_cached_is_closed_for_an_overwrite() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let open = w.opened(stream(a).leased(1, RWH)).open;
    w.waits(request(b).overwriting());
    assert_eq!(w.breaks(), [(RW, true)]);
    w.close(a, open);
    w.opened(request(b).overwriting());
}

#[test]
fn no_rename_makes_the_path_of_an_open_too_long_to_open() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let path = "d".to_owned() + &format!("\\{}", "x".repeat(199)).repeat(20);
    let below = w.opened(request(at).of(11, &path).persistent(1)).open;
    let mut directory = request(at).of(12, "d").directory();
    directory.create_options = CreateOptions::POSIX;
    let directory = w.opened(directory).open;
    let refusal = rename(&mut w, at, directory, &"e".repeat(96));
    assert_eq!(refusal, Outcome::Refused(NtStatus::ACCESS_DENIED));
    rename(&mut w, at, directory, &"e".repeat(95));
    assert_eq!(w.state.open(below).unwrap().path.len(), 4095);
}

#[test]
fn hard_links_that_differ_in_case_are_different_names_for_posix_clients() {
    let mut w = World::new();
    w.run(Command::ShareOptionSet(
        ShareId(1),
        ShareOption::Posix,
        true,
    ));
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let kept = w.opened(request(a).of(10, "Ab").persistent(1)).open;
    let (open, by) = (w.opened(request(b).of(10, "ab")).open, b.incarnation);
    rename(&mut w, b, open, "aB");
    assert_eq!(&*w.state.open(kept).unwrap().path, "Ab");
    w.run(Command::SetDeletePending { open, on: true, by });
    assert_eq!(w.refused(request(b).of(10, "aB")), NtStatus::DELETE_PENDING);
    let again = w.opened(request(b).of(10, "Ab")).open;
    w.close(b, again);
    let deletes = [w.close(b, open), w.close(a, kept)];
    let paths = Vec::from_iter(deletes.iter().flatten().map(|it| it.path.to_string()));
    assert_eq!(paths, ["aB"]);
}

#[test]
fn a_directory_s_rename_waits_for_a_file_that_is_leaving_it() {
    for (has_left, expected) in [
        (true, Outcome::Done),
        (false, Outcome::Refused(NtStatus::ACCESS_DENIED)),
    ] {
        let mut w = World::new();
        let (a, b) = (w.session(1, 1), w.session(2, 2));
        // The first open in the way is not the one that renames.
        w.opened(request(b).of(11, "d\\f"));
        let file = w.opened(request(a).of(11, "d\\f")).open;
        let directory = w.opened(request(b).of(12, "d").directory()).open;
        assert_eq!(announce(&mut w, a, file, "f"), Outcome::Done);
        let outcome = announce(&mut w, b, directory, "e");
        assert!(matches!(outcome, Outcome::MustWait { .. }), "{outcome:?}");
        w.run(Command::RenameDone {
            open: file,
            done: has_left,
            by: a.incarnation,
        });
        assert_eq!(announce(&mut w, b, directory, "e"), expected);
    }
}
