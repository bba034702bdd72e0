//! ShareDefine: a share's settings and options as one value, added or replaced by one command.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{share, share_option};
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
    /// Adds a share, as `ShareAdd` does.
    Add {
        /// Its name.
        name: String,
        /// Its settings and options.
        config: ShareConfig,
        /// Where its clients should be.
        placement: SharePlacement,
    },
    /// Changes a share, as `ShareChange` does. All opens are closed if the change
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
                super::removed_share::inherit_snapshots(state, share);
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
}
