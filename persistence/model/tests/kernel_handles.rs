//! The kernel file handle of an open is recorded once, and is removed with the open.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;
use smb_types::OplockLevel;

fn record(open: OpenId, bytes: &[u8]) -> Command {
    let bytes = bytes.into();
    Command::RecordKernelHandles(vec![KernelHandle { open, bytes }])
}

fn world() -> (World, At, OpenId) {
    let mut w = World::new();
    let at = w.session(1, 1);
    let durable = request(at).oplock(OplockLevel::Batch).durable(1);
    let open = w.opened(durable).open;
    (w, at, open)
}

#[test]
fn the_first_handle_stays_until_the_open_is_closed() {
    let (mut w, at, open) = world();
    assert_eq!(record(open, b"first").class(&w.state), Class::Durable);
    w.run(record(open, b"first"));
    w.run(record(open, b"second"));
    assert_eq!(w.state.kernel_handle(open), Some(&b"first"[..]));
    let by = at.incarnation;
    w.run(Command::CloseOpen { open, by });
    assert_eq!(w.run(record(open, b"late")), Outcome::Done);
    assert_eq!(w.state.kernel_handle(open), None);
}

#[test]
fn the_handle_of_a_persistent_open_is_persistent() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w.opened(request(at).persistent(1)).open;
    assert_eq!(record(open, b"x").class(&w.state), Class::Persistent);
}

#[test]
fn the_bytes_of_level_seven_stay() {
    let (mut w, _, open) = world();
    let command = record(open, &[1, 0, 0, 0, 0xaa, 0xbb]);
    assert_eq!(command.format(), 7);
    let mut lines = hex::encode(codec::encode_command(&command)) + "\n";
    w.run(command);
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::KernelHandle as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("kernel-handles.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
