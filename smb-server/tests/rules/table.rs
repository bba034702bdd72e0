//! What each rule means for each operation, from MS-FSA, MS-SMB2 and the manual. The table has no
//! `_` arm and `Row` has no default, so a new operation or rule does not compile without its entry.

use smb_server::FileOp;
use smb_types::AccessMask;

/// What grants an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// One of these rights on the handle.
    Handle(AccessMask),
    /// The ACL of the file or of its directory.
    Acl,
    Nothing,
}

/// The bytes that count for `max-bandwidth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bytes {
    None,
    /// They cross the network in one message.
    Sent,
    /// The server moves them, step by step.
    Copied,
}

pub(super) struct Row {
    /// The entry of the directory that the operation opens; empty: the directory.
    pub(super) name: &'static str,
    pub(super) needs: Needs,
    /// A read-only share refuses it.
    pub(super) is_change: bool,
    /// Another client's unshared open of this name refuses it.
    pub(super) share_mode: Option<&'static str>,
    /// Another client's exclusive lock on this name refuses it.
    pub(super) lock: Option<&'static str>,
    /// It removes the last name of this file, whose data the recycle bin must keep.
    pub(super) removes: Option<&'static str>,
    pub(super) bytes: Bytes,
    pub(super) events: &'static [&'static str],
    /// Watchers learn of it, and a write-through handle syncs it.
    pub(super) has_effect: bool,
}

#[rustfmt::skip]
pub(super) const fn row(op: FileOp) -> Row {
    use {AccessMask as A, Bytes::{Copied, Sent}, FileOp as Op, Needs::{Acl, Handle, Nothing}};
    let (read, write) = (Handle(A::READ_DATA.union(A::EXECUTE)), Handle(A::WRITE_DATA));
    let append = Handle(A::WRITE_DATA.union(A::APPEND_DATA));
    let flags = Handle(A::WRITE_DATA.union(A::APPEND_DATA).union(A::WRITE_ATTRIBUTES));
    let (attributes, delete) = (Handle(A::WRITE_ATTRIBUTES), Handle(A::DELETE));
    let (f, g, stream, no) = (Some("f"), Some("g"), Some("f:s"), Bytes::None);
    let (reads, writes, sets): (&[_], &[_], &[_]) = (&["read f"], &["write f"], &["set-attributes f"]);
    let copies: &[_] = &["read source", "write f"];
    let (name, needs, is_change, share_mode, lock, removes, bytes, events, has_effect): (_, _, _, _, _, _, _, &[_], _) = match op {
        Op::Open               => ("f",     Acl,                  false, f,      None,   None, no,     &["open f"],                 false),
        Op::Create             => ("new",   Acl,                  true,  None,   None,   None, no,     &["create new"],             true),
        Op::Overwrite          => ("f",     Acl,                  true,  f,      None,   None, no,     &["overwrite f"],            true),
        Op::Read               => ("f",     read,                 false, f,      f,      None, Sent,   reads,                       false),
        Op::List               => ("",      read,                 false, Some(""), None, None, no,     &["read "],                  false),
        Op::QueryEas           => ("f",     Handle(A::READ_EA),   false, None,   None,   None, no,     &[],                         false),
        Op::QueryRanges        => ("f",     read,                 false, f,      None,   None, no,     &[],                         false),
        Op::ResumeKey          => ("f",     Nothing,              false, None,   None,   None, no,     reads,                       false),
        Op::OffloadRead        => ("f",     read,                 false, f,      f,      None, no,     reads,                       false),
        Op::Write              => ("f",     append,               true,  f,      f,      None, Sent,   writes,                      true),
        Op::Zero               => ("f",     write,                true,  f,      f,      None, no,     writes,                      true),
        Op::Trim               => ("f",     write,                true,  f,      f,      None, no,     writes,                      true),
        Op::Copy               => ("f",     write,                true,  f,      f,      None, Copied, copies,                      true),
        Op::CopyFile           => ("f",     write,                true,  stream, stream, None, Copied,
            &["open f:s", "open source:s", "read source", "read source:s", "write f", "write f:s"],                                 true),
        Op::Clone              => ("f",     write,                true,  f,      None,   None, no,     copies,                      true),
        Op::OffloadWrite       => ("f",     write,                true,  f,      f,      None, Copied, copies,                      true),
        Op::SetEndOfFile       => ("f",     write,                true,  f,      None,   None, no,     writes,                      true),
        Op::SetAllocation      => ("f",     write,                true,  f,      None,   None, no,     writes,                      true),
        Op::Flush              => ("f",     append,               true,  f,      None,   None, no,     &[],                         false),
        Op::SetBasic           => ("f",     attributes,           true,  None,   None,   None, no,     sets,                        true),
        Op::SetEas             => ("f",     Handle(A::WRITE_EA),  true,  None,   None,   None, no,     sets,                        true),
        Op::SetSecurity        => ("f",     Handle(A::WRITE_DAC), true,  None,   None,   None, no,     &["permissions f"],          true),
        Op::SetSparse          => ("f",     flags,                true,  f,      None,   None, no,     sets,                        true),
        Op::SetIntegrity       => ("f",     write,                true,  f,      None,   None, no,     sets,                        true),
        Op::SetReparsePoint    => ("f",     flags,                true,  f,      None,   None, no,     writes,                      true),
        Op::DeleteReparsePoint => ("point", flags,                true,  Some("point"), None, None, no, &["write point"],           true),
        Op::Rename             => ("f",     delete,               true,  f,      None,   g,    no,     &["delete g", "rename f"],   true),
        Op::RenameStream       => ("f:s",   delete,               true,  stream, None,   None, no,     &["rename f:s"],             true),
        Op::Link               => ("f",     Acl,                  true,  None,   None,   g,    no,     &["delete g", "link f"],     true),
        Op::Delete             => ("f",     delete,               true,  f,      None,   f,    no,     &["delete f"],               true),
        Op::CancelDelete       => ("f",     delete,               true,  f,      None,   None, no,     &["cancel-delete f"],        false),
    };
    Row { name, needs, is_change, share_mode, lock, removes, bytes, events, has_effect }
}
