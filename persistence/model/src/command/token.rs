//! TokenAdd and TokenUse.

use crate::effects::{CommandResult, Effects, reject};
use crate::outcome::{Outcome, Rejection};
use crate::record::JoinToken;
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// No more tokens at a time.
const TOKENS_MAX: usize = 1000;

pub(crate) fn add(state: &mut State, fx: &Effects, hash: [u8; 32], ttl_ms: u64) -> CommandResult {
    if state.tokens.contains_key(&hash) {
        return reject(Rejection::Exists);
    }
    if state.tokens.len() >= TOKENS_MAX {
        return reject(Rejection::LimitReached);
    }
    state.tokens.insert(
        hash,
        JoinToken {
            hash,
            expires: fx.now.plus(ttl_ms),
            used: false,
        },
    );
    state.touch(RecordKey::Token(hash));
    if state.level() >= level::DATES {
        state.dates.join_tokens.insert(hash, fx.now);
        state.touch(RecordKey::Dates);
    }
    Ok(Outcome::Done)
}

/// A token lets one node in, once. The spent one stays until it would have expired, so that its
/// second use is told from a typing error in the log.
pub(crate) fn spend(state: &mut State, fx: &Effects, hash: [u8; 32]) -> CommandResult {
    let is_good = state.is_join_token_good(&hash, fx.now);
    match state.tokens.get_mut(&hash) {
        Some(token) if is_good => token.used = true,
        _ => return reject(Rejection::TokenInvalid),
    }
    state.touch(RecordKey::Token(hash));
    Ok(Outcome::Done)
}
