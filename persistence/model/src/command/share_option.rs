//! ShareOptionSet.

use crate::effects::{CommandResult, Effects, reject};
use crate::event::Event;
use crate::id::ShareId;
use crate::outcome::{Outcome, Rejection};
use crate::record::{ShareOption, ShareOptions};
use crate::state::{RecordKey, State};

pub(crate) fn set(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    option: ShareOption,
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
    if on {
        // An option has one value.
        let kind = std::mem::discriminant(&option);
        options.on.retain(|old| std::mem::discriminant(old) != kind);
        options.on.insert(option);
    } else {
        options.on.remove(&option);
    }
    if !options.on.is_empty() {
        state.share_options.insert(share, options);
    }
    state.touch(RecordKey::ShareOptions(share));
    fx.event(Event::ShareChanged { share });
    Ok(Outcome::Done)
}

/// The share is removed.
pub(crate) fn forget_share(state: &mut State, share: ShareId) {
    if state.share_options.remove(&share).is_some() {
        state.touch(RecordKey::ShareOptions(share));
    }
}

impl State {
    /// The options of a share that are on.
    pub fn options_of(&self, share: ShareId) -> impl Iterator<Item = ShareOption> {
        let options = self.share_options.get(&share);
        options.into_iter().flat_map(|options| &options.on).copied()
    }

    /// Tells whether an option of a share is on.
    #[must_use]
    pub fn share_has(&self, share: ShareId, option: ShareOption) -> bool {
        let options = self.share_options.get(&share);
        options.is_some_and(|options| options.on.contains(&option))
    }
}
