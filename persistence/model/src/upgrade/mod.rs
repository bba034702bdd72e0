//! The past: the format levels, the forms that earlier releases stored, and their conversion.
//!
//! Loading converts every old form. While a node of the last release is a member, its forms are
//! written too. The rest of the code knows only today's types, and other crates ask one question:
//! [`State::is_upgrade_finished`]. The reasons are in docs/design/upgrades.md.

pub(crate) mod commands;
pub(crate) mod level;
pub(crate) mod options;
mod records;

use crate::codec;
use crate::command::{Command, storage::StorageCommand};
use crate::state::State;

pub use level::{FIRST, LAST_RELEASE, NEWEST};

/// Why a cluster does not take a command at its format level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The cluster is older than the last release.
    #[error(
        "the cluster is at format level {level}, and this version needs level {LAST_RELEASE}, so it \
         serves no client and takes no change: stop every node, install this version on all of \
         them, and start them. Remove a node that cannot return with `holdfast node remove`"
    )]
    TooOld {
        /// The cluster's level.
        level: u16,
    },
    /// A member could not read the command.
    #[error(
        "this needs format level {needed}, and the cluster is at format level {level} until every \
         member is upgraded; `holdfast status` shows which are not"
    )]
    Unfinished {
        /// The cluster's level.
        level: u16,
        /// The command's level.
        needed: u16,
    },
}

/// Encodes a command for the log of a cluster at this level, in a form that every member reads.
///
/// # Errors
/// The command has no such form, or the cluster is too old to take it.
pub fn encode_at(level: u16, command: &Command) -> Result<Vec<u8>, UpgradeError> {
    if level < LAST_RELEASE && !removes_node(command) {
        return Err(UpgradeError::TooOld { level });
    }
    let needed = command.format();
    // Every node that is admitted reads the formats of the last release.
    if needed <= level.max(LAST_RELEASE) {
        return Ok(codec::encode_command(command));
    }
    commands::encode_for_last_release(command).ok_or(UpgradeError::Unfinished { level, needed })
}

/// The commands with which a member that holds the level back is fenced and removed.
fn removes_node(command: &Command) -> bool {
    matches!(
        command,
        Command::NodeEnd { .. } | Command::NodeRemove { .. } | Command::Fence(_)
    ) || matches!(command, Command::Storage(it) if matches!(**it, StorageCommand::Evicted(_)))
}

impl State {
    /// Tells whether every member runs this version, so that its new formats may be written.
    #[must_use]
    pub fn is_upgrade_finished(&self) -> bool {
        self.level() >= NEWEST
    }

    /// The gate: checks that the cluster is not older than the last release.
    ///
    /// # Errors
    /// It is older. It then serves no client, and only removes nodes.
    pub fn check_level(&self) -> Result<(), UpgradeError> {
        match self.level() {
            level if level < LAST_RELEASE && self.cluster().is_some() => {
                Err(UpgradeError::TooOld { level })
            }
            _ => Ok(()),
        }
    }

    /// Checks that every member could read a command, before work that depends on it begins.
    ///
    /// # Errors
    /// As [`encode_at`].
    pub fn check_command(&self, command: &Command) -> Result<(), UpgradeError> {
        encode_at(self.level(), command).map(drop)
    }

    /// Tells whether a log entry that cannot be decoded is skipped, as the release that wrote this
    /// part of the log did on every node.
    #[must_use]
    pub fn skips_invalid_entries(&self) -> bool {
        self.level() < level::CHECKED_ENTRIES
    }
}
