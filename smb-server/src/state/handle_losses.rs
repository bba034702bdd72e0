//! What open handles would lose by a change of their shares. Asks the rules that limit the handles
//! after the change, and changes nothing.

use std::{collections::BTreeMap, net::IpAddr};

use persistence_model::{Open, ShareId, State, client_ip};
use smb_backend::RelPath;
use smb_types::{AccessMask, Sid};

use super::features::Features;
use crate::access::Token;

/// What happens to a handle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HandleLoss {
    /// Its share is removed.
    ShareRemoved,
    /// It is closed.
    Closed,
    /// Its file is vetoed.
    Vetoed,
    /// It loses access that it was granted.
    Access,
    /// The same, depending on groups that only its session knows.
    PossiblyAccess,
    /// Its requests are refused unless they are encrypted.
    Unencrypted,
}

/// The number of handles in each share with each loss.
pub type HandleLosses = BTreeMap<(ShareId, HandleLoss), usize>;

/// `after`: the configuration with the change.
#[must_use]
pub fn of_change(before: &State, after: &State) -> HandleLosses {
    let mut losses = HandleLosses::new();
    let config = |state: &State, id| {
        let origin = state.origin_of(id).map(|origin| origin.id);
        [Some(id), origin].map(|id| state.share_config(id?))
    };
    let ids = before.shares().map(|share| share.id);
    for id in ids.filter(|id| config(before, *id) != config(after, *id)) {
        let old = Features::of(before, id);
        let new = after.share(id).map(|_| Features::of(after, id));
        if new.as_ref().is_some_and(|new| old.admits_as(new)) {
            continue;
        }
        for open in (before.opens_of_share(id).into_iter()).filter_map(|it| before.open(it)) {
            let loss = match &new {
                None => Some(HandleLoss::ShareRemoved),
                Some(new) => loss_of(open, (before, &old), (after, new)),
            };
            if let Some(loss) = loss {
                *losses.entry((id, loss)).or_default() += 1;
            }
        }
    }
    losses
}

fn loss_of(open: &Open, old: (&State, &Features), new: (&State, &Features)) -> Option<HandleLoss> {
    let (before, (was, is)) = (old.0, (old.1, new.1));
    if was.root_and_identity() != is.root_and_identity() {
        return Some(HandleLoss::Closed);
    }
    // The path of a stream ends with its name.
    let file = open.path.split(':').next().unwrap_or_default();
    let is_vetoed = match RelPath::parse_smb(file) {
        Ok(path) => is.vetoes(&path) && !was.vetoes(&path),
        Err(_) => is.veto != was.veto && file.split('\\').any(|name| is.veto.matches(name)),
    };
    if is_vetoed {
        return Some(HandleLoss::Vetoed);
    }
    let session = open.owner.and_then(|owner| before.session(owner.session));
    let address = session.map(|session| &session.client_address);
    let address = address.or(open.away.as_ref().map(|away| &away.client_address));
    // An operator's own handle has no address, and no share limits it.
    let from = client_ip(address?)?;
    let [had, has] = [old, new].map(|(state, features)| rights(state, features, &open.user, from));
    if open.granted_access.0 & had.0 & !has.0 != 0 {
        return Some(HandleLoss::Access);
    }
    if token(before, &open.user).is_none() && !was.rules.names_same_accounts(&is.rules) {
        return Some(HandleLoss::PossiblyAccess);
    }
    (is.encrypts && !was.encrypts).then_some(HandleLoss::Unencrypted)
}

fn rights(state: &State, features: &Features, user: &Sid, from: IpAddr) -> AccessMask {
    if *user == Sid::anonymous() && !features.admits_guests() {
        return AccessMask::NONE;
    }
    match token(state, user) {
        Some(token) => features.rules.maximal(&token, from),
        None => features
            .rules
            .for_any_account()
            .maximal(&Token::guest(), from),
    }
}

/// None: the groups of a domain account are known only at its logon.
fn token(state: &State, user: &Sid) -> Option<Token> {
    let guest = (*user == Sid::anonymous()).then(Token::guest);
    guest.or_else(|| Token::of_user(state, user))
}
