//! Configure: several changes of the configuration that take effect together or not at all.

use serde::{Deserialize, Serialize};
use smb_types::Sid;

use super::share_definition::ShareDefinition;
use super::{Command, FenceCommand, SnapshotCommand, group, share};
use crate::effects::{CommandResult, Effects, reject};
use crate::outcome::{Outcome, Rejection};
use crate::state::State;

/// A change of the configuration. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ConfigCommand {
    /// Applies all commands, or none if any would be rejected.
    Transaction {
        /// The [`State::configuration_version`] for which they were planned.
        version: u32,
        /// Changes of settings, accounts, shares and snapshot schedules.
        commands: Vec<Command>,
    },
    /// Adds a group with the SID that it had before, which its files still name.
    GroupRestore {
        /// Its name.
        name: String,
        /// A SID that no account has.
        sid: Sid,
        /// Its comment.
        comment: String,
        /// Its Unix group.
        gid: Option<u32>,
    },
}

pub(crate) fn apply(state: &mut State, fx: &mut Effects, command: &ConfigCommand) -> CommandResult {
    let (version, commands) = match command {
        ConfigCommand::GroupRestore {
            name,
            sid,
            comment,
            gid,
        } => {
            return group::add(state, fx, (name, Some(sid)), comment, *gid);
        }
        ConfigCommand::Transaction { version, commands } => (*version, commands),
    };
    if version != state.configuration_version()
        || !commands
            .iter()
            .all(|it| is_decided_by_configuration(state, it))
    {
        return reject(Rejection::Changed);
    }
    let run = |state: &mut State, fx: &mut Effects| {
        commands
            .iter()
            .try_for_each(|command| state.dispatch(fx, command).map(drop))
    };
    run(&mut state.configuration(), &mut Effects::new(fx.now))?;
    run(state, fx).map(|()| Outcome::Done)
}

/// Tells whether a command has the same outcome on [`State::configuration`] as on the whole state.
fn is_decided_by_configuration(state: &State, command: &Command) -> bool {
    match command {
        Command::ShareDefine(definition) => match &**definition {
            ShareDefinition::Add { .. } => true,
            ShareDefinition::Change {
                share,
                config,
                instead_of,
            } => config.settings.path == instead_of.settings.path || share::may_move(state, *share),
        },
        command => matches!(
            command,
            Command::ShareRemove { .. }
                | Command::Snapshot(_, SnapshotCommand::Configure(..))
                | Command::ClusterSet { .. }
                | Command::ClusterOptionSet(..)
                | Command::Fence(FenceCommand::Set { .. })
                | Command::GroupAdd { .. }
                | Command::GroupChange { .. }
                | Command::GroupRemove { .. }
                | Command::GroupMember { .. }
                | Command::UserAdd { .. }
                | Command::UserSetPassword { .. }
                | Command::UserMap { .. }
                | Command::UserEnable { .. }
                | Command::UserRemove { .. }
                | Command::Configure(ConfigCommand::GroupRestore { .. })
        ),
    }
}
