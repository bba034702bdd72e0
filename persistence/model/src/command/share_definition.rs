//! ShareDefine: a share's settings and options as one value, added or replaced by one command.

use std::collections::BTreeSet;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};
use smb_types::Sid;

use super::{Command, share, share_option};
use crate::arbiter::close;
use crate::effects::{CommandResult, Effects, reject};
use crate::event::Event;
use crate::id::ShareId;
use crate::outcome::{Outcome, Rejection};
use crate::record::{ShareOption, SharePlacement, ShareSettings, UnixUser};
use crate::state::State;

/// Everything that an operator has chosen for a share.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareConfig {
    /// The part that is stored in the share's own record.
    pub settings: ShareSettings,
    /// The options that are on.
    pub options: BTreeSet<ShareOption>,
}

/// A new or changed share. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShareDefinition {
    /// Adds a share, as [`Command::ShareAdd`] does.
    Add {
        /// Its name.
        name: String,
        /// Its settings and options.
        config: ShareConfig,
        /// Where its clients should be.
        placement: SharePlacement,
    },
    /// Changes a share, as [`Command::ShareChange`] does. All opens are closed if the change
    /// replaces the clients' root directory or identity.
    Change {
        /// The share.
        share: ShareId,
        /// Its new settings and options.
        config: ShareConfig,
        /// The command is rejected unless the share still has these.
        instead_of: Box<ShareConfig>,
    },
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    definition: &ShareDefinition,
) -> CommandResult {
    match definition {
        ShareDefinition::Add {
            name,
            config,
            placement,
        } => {
            let outcome = share::add(state, fx, name, &config.settings, *placement)?;
            if let Outcome::ShareAdded { share } = outcome {
                share_option::replace(state, share, &config.options);
                super::removed_share::inherit_snapshots(state, fx, share);
            }
            Ok(outcome)
        }
        ShareDefinition::Change {
            share,
            config,
            instead_of,
        } => change(state, fx, *share, config, instead_of),
    }
}

fn change(
    state: &mut State,
    fx: &mut Effects,
    id: ShareId,
    config: &ShareConfig,
    instead_of: &ShareConfig,
) -> CommandResult {
    match state.share_config(id) {
        None => return reject(Rejection::NoSuchShare),
        Some(before) if before != *instead_of => return reject(Rejection::Changed),
        Some(_) => {}
    }
    share::change(state, fx, id, &config.settings, &instead_of.settings)?;
    if share_option::replace(state, id, &config.options) && config.settings == instead_of.settings {
        fx.event(Event::ShareChanged { share: id });
    }
    // The record of an open does not say under which identity it was granted, so a later reclaim
    // could not be checked.
    if config.root_and_identity() != instead_of.root_and_identity() {
        for open in state.opens_of_share(id) {
            close::take(state, fx, open);
        }
    }
    Ok(Outcome::Done)
}

impl State {
    /// The settings and options of a share.
    #[must_use]
    pub fn share_config(&self, share: ShareId) -> Option<ShareConfig> {
        let settings = self.share(share)?.settings.clone();
        Some(ShareConfig::new(settings, self.options_of(share).cloned()))
    }
}

impl ShareConfig {
    /// Combines settings and options.
    #[must_use]
    pub fn new(settings: ShareSettings, options: impl IntoIterator<Item = ShareOption>) -> Self {
        let options = options.into_iter().collect();
        Self { settings, options }
    }

    /// Whether clients get home folders, and the user as whom they all work.
    #[must_use]
    pub fn root_and_identity(&self) -> (bool, Option<UnixUser>) {
        let forces = self.options.contains(&ShareOption::ForceIdentity);
        (
            self.options.contains(&ShareOption::HomeFolders),
            self.settings.force_user.filter(|_| forces),
        )
    }

    /// These settings with the null SID as the only valid user. Below format level 7, a
    /// new share has them until its options are set.
    #[must_use]
    pub fn closed_settings(&self) -> ShareSettings {
        ShareSettings {
            valid_users: vec![Sid::new(0, &[0])],
            ..self.settings.clone()
        }
    }

    /// The commands that change a share from `before` to this below format level 7.
    /// Restrictions are added first and lifted last, so that no state in between allows what both
    /// ends refuse.
    #[must_use]
    pub fn steps_from(&self, share: ShareId, before: &Self) -> Vec<Command> {
        let switch = |option: &ShareOption, on| Command::ShareOptionSet(share, option.clone(), on);
        let (mut first, mut last) = (Vec::new(), Vec::new());
        for old in &before.options {
            if self.value_of(old).is_none() {
                let steps = if restricts(old) {
                    &mut last
                } else {
                    &mut first
                };
                steps.push(switch(old, false));
            }
        }
        for new in self.options.difference(&before.options) {
            let both = before.value_of(new).and_then(|old| union(old, new));
            first.extend(both.as_ref().map(|both| switch(both, true)));
            let is_early = restricts(new) && both.is_none();
            let steps = if is_early { &mut first } else { &mut last };
            steps.push(switch(new, true));
        }
        // The identity changes while the fewest clients are admitted.
        first.sort_by_key(|step| *step == switch(&ShareOption::ForceIdentity, false));
        last.sort_by_key(|step| *step != switch(&ShareOption::ForceIdentity, true));
        last.sort_by_key(|step| *step == switch(&ShareOption::Guest, true));
        let change = |settings: &ShareSettings, instead_of: &ShareSettings| {
            (settings != instead_of).then(|| Command::ShareChange {
                share,
                settings: settings.clone(),
                instead_of: Box::new(instead_of.clone()),
            })
        };
        if self.has_no_safe_order(before) {
            let closed = self.closed_settings();
            let steps = change(&closed, &before.settings).into_iter().chain(first);
            let reopen = change(&self.settings, &closed);
            return steps.chain(last).chain(reopen).collect();
        }
        let settings = change(&self.settings, &before.settings);
        first.into_iter().chain(settings).chain(last).collect()
    }

    /// Another identity is neither more nor less access. If the admitted clients change too, the
    /// share is closed in between.
    fn has_no_safe_order(&self, before: &Self) -> bool {
        let forces = |config: &Self| config.options.contains(&ShareOption::ForceIdentity);
        let rest = ShareSettings {
            force_user: before.settings.force_user,
            ..self.settings.clone()
        };
        forces(self) != forces(before) && rest != before.settings
    }

    /// This configuration's value of the same option.
    fn value_of(&self, option: &ShareOption) -> Option<&ShareOption> {
        let is_same = |own: &&ShareOption| discriminant(*own) == discriminant(option);
        self.options.iter().find(is_same)
    }
}

/// Tells whether clients can do less, or do less unnoticed, while the option is on.
const fn restricts(option: &ShareOption) -> bool {
    match option {
        ShareOption::FileMode(_)
        | ShareOption::DirectoryMode(_)
        | ShareOption::Hidden
        | ShareOption::HomeFolders
        | ShareOption::HideFiles(_)
        | ShareOption::VetoFiles(_)
        | ShareOption::Recycle
        | ShareOption::OfflineCaching(_)
        | ShareOption::BytesPerSecond(_)
        | ShareOption::OperationsPerSecond(_)
        | ShareOption::Audit(_)
        | ShareOption::TimeMachineSize(_)
        | ShareOption::ThickProvisioning
        | ShareOption::SharedUse => true,
        ShareOption::TrimAll
        | ShareOption::ForceIdentity
        | ShareOption::Guest
        | ShareOption::RecycleDays(_)
        | ShareOption::RecycleExclude(_)
        | ShareOption::DfsRoot
        | ShareOption::DfsLinks(_)
        | ShareOption::Apple
        | ShareOption::TimeMachine
        | ShareOption::Posix
        | ShareOption::NoFailoverJournal
        | ShareOption::Compress => false,
    }
}

/// The value with the restrictions of two lists.
fn union(old: &ShareOption, new: &ShareOption) -> Option<ShareOption> {
    match (old, new) {
        (ShareOption::VetoFiles(old), ShareOption::VetoFiles(new)) => {
            Some(ShareOption::VetoFiles([&old[..], new].concat()))
        }
        (ShareOption::Audit(old), ShareOption::Audit(new)) => Some(ShareOption::Audit(old | new)),
        _ => None,
    }
}
