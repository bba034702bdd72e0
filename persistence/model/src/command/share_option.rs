//! ShareOptionSet and ClusterOptionSet.

use std::collections::BTreeSet;
use std::mem::discriminant;

use crate::effects::{CommandResult, Effects, reject};
use crate::event::Event;
use crate::id::ShareId;
use crate::outcome::{Outcome, Rejection};
use crate::record::{ClusterOption, ShareOption, ShareOptions};
use crate::state::{RecordKey, State};

pub(crate) fn set(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    option: &ShareOption,
    on: bool,
) -> CommandResult {
    if state.share(share).is_none() {
        return reject(Rejection::NoSuchShare);
    }
    if state.share_has(share, option) == on {
        return Ok(Outcome::Done);
    }
    let mut options = state.share_options.remove(&share).unwrap_or(ShareOptions {
        share,
        on: [].into(),
    });
    switch(&mut options.on, option, on);
    if !options.on.is_empty() {
        state.share_options.insert(share, options);
    }
    state.touch(RecordKey::ShareOptions(share));
    fx.event(Event::ShareChanged { share });
    Ok(Outcome::Done)
}

/// Replaces all options of a share, and tells whether they have changed.
pub(super) fn replace(state: &mut State, share: ShareId, options: &BTreeSet<ShareOption>) -> bool {
    let mut on = BTreeSet::new();
    for option in options {
        switch(&mut on, option, true);
    }
    if state.options_of(share).eq(&on) {
        return false;
    }
    if on.is_empty() {
        state.share_options.remove(&share);
    } else {
        state
            .share_options
            .insert(share, ShareOptions { share, on });
    }
    state.touch(RecordKey::ShareOptions(share));
    true
}

pub(crate) fn set_of_cluster(
    state: &mut State,
    fx: &mut Effects,
    option: &ClusterOption,
    on: bool,
) -> Outcome {
    if state.cluster_has(option) != on {
        switch(&mut state.cluster_options, option, on);
        state.touch(RecordKey::ClusterOptions);
        fx.event(Event::SettingsChanged);
    }
    Outcome::Done
}

/// An option has one value.
fn switch<T: Ord + Clone>(options: &mut BTreeSet<T>, option: &T, on: bool) {
    options.retain(|old| discriminant(old) != discriminant(option));
    options.extend(on.then(|| option.clone()));
}

/// The share is removed.
pub(crate) fn forget_share(state: &mut State, share: ShareId) {
    if state.share_options.remove(&share).is_some() {
        state.touch(RecordKey::ShareOptions(share));
    }
}

impl State {
    /// The options of a share that are on.
    pub fn options_of(&self, share: ShareId) -> impl Iterator<Item = &ShareOption> {
        let options = self.share_options.get(&share);
        options.into_iter().flat_map(|options| &options.on)
    }

    /// The options that a new share gets unless its operator chooses otherwise.
    #[must_use]
    pub fn options_of_new_share(&self) -> Vec<ShareOption> {
        vec![ShareOption::ThickProvisioning]
    }

    /// Tells whether an option of a share is on.
    #[must_use]
    pub fn share_has(&self, share: ShareId, option: &ShareOption) -> bool {
        let options = self.share_options.get(&share);
        options.is_some_and(|options| options.on.contains(option))
    }

    /// The shares that have an option on.
    pub fn shares_with(&self, option: &ShareOption) -> impl Iterator<Item = ShareId> {
        let all = self.share_options.values();
        all.filter(|options| options.on.contains(option))
            .map(|options| options.share)
    }

    /// The options of the cluster that are on.
    pub fn cluster_options(&self) -> impl Iterator<Item = &ClusterOption> {
        self.cluster_options.iter()
    }

    /// Tells whether an option of the cluster is on.
    #[must_use]
    pub fn cluster_has(&self, option: &ClusterOption) -> bool {
        self.cluster_options.contains(option)
    }
}

impl State {
    /// Whether QUIC clients may open named pipes. None: no choice is stored.
    #[must_use]
    pub fn quic_pipes(&self) -> Option<bool> {
        [false, true]
            .into_iter()
            .find(|are_open| self.cluster_has(&ClusterOption::QuicPipes(*are_open)))
    }
}
