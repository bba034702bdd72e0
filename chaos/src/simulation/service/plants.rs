//! Planted bugs that spoil a command on its way to the records.

use persistence_model::{
    Command, JournalCommand, Open, OpenState, Outcome, RequestedDurability, State,
};
use smb_types::{AccessMask, CreateOptions, NtStatus, ShareAccess};

use super::super::Bug;

/// The command that a server with this bug would propose.
pub(super) fn spoil(bug: Bug, command: &mut Command) {
    match (bug, command) {
        (Bug::LockReplay, Command::Lock { sequence, .. } | Command::Unlock { sequence, .. }) => {
            *sequence = None;
        }
        (Bug::SharedLock, Command::Lock { elements, .. }) => {
            elements.iter_mut().for_each(|lock| lock.exclusive = true);
        }
        (Bug::JournalRelease, Command::Journal(journal)) => {
            if let JournalCommand::Release(file, by, _) = **journal {
                **journal = JournalCommand::Finish(file, by);
            }
        }
        (Bug::Rename, Command::RenameDone { done, .. }) => *done = false,
        (bug, Command::OpenFile(request) | Command::ReserveOpen(request)) => match bug {
            Bug::ShareMode if request.overwrites => request.share_access = ShareAccess::ALL,
            Bug::Refusal if !request.granted_access.contains(AccessMask::WRITE_DATA) => {
                request.share_access.remove(ShareAccess::WRITE)
            }
            Bug::DeleteOnClose if request.file.is_some() => {
                request
                    .create_options
                    .remove(CreateOptions::DELETE_ON_CLOSE);
            }
            Bug::Timeout => {
                if let RequestedDurability::Persistent { timeout_ms } = &mut request.durability {
                    *timeout_ms /= 1000;
                }
            }
            _ => {}
        },
        _ => {}
    }
}

/// The outcome that a server with this bug would take for granted.
pub(super) fn answer(bug: Bug, command: &Command, state: &State) -> Option<Outcome> {
    match (bug, command) {
        (Bug::ReplayWaits, Command::OpenFile(request) | Command::ReserveOpen(request)) => {
            let first = state.opens_by_create_guid(request.create_guid?).next()?;
            let at = first.request.as_ref()?;
            let lives = (state.node(at.node))
                .is_some_and(|node| node.is_live() && node.incarnation == at.incarnation);
            (first.state == OpenState::Reserved && at.node != request.node && lives)
                .then_some(Outcome::Refused(NtStatus::FILE_NOT_AVAILABLE))
        }
        (Bug::ForgottenLock, Command::Lock { open, .. }) => {
            let file = state.open(*open)?.file?;
            state.holder_of(file).map(|_| Outcome::LockGranted)
        }
        (Bug::PosixUnlock, Command::Unlock { open, .. }) => {
            (state.open(*open).is_some_and(Open::is_posix)).then_some(Outcome::Done)
        }
        _ => None,
    }
}
