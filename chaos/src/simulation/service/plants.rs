//! Planted bugs that spoil a command on its way to the records.

use persistence_model::{Command, RequestedDurability};
use smb_types::{AccessMask, CreateOptions, ShareAccess};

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
