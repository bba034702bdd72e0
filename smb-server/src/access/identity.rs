//! Which SID stands for a number on disk, and the reverse: from the accounts of the records, and by
//! rule where there is none.

use std::sync::Arc;

use persistence_model::State;
use smb_types::Sid;

use super::{DomainIds, token::Token};
use crate::store::{Store, StoreExt as _};

/// SIDs and numbers on disk.
pub(crate) trait Identities {
    /// The SID of a user on disk.
    fn of_uid(&self, uid: u32) -> Sid;
    /// The SID of a group on disk.
    fn of_gid(&self, gid: u32) -> Sid;
    /// The user on disk that a SID stands for.
    fn uid(&self, sid: &Sid) -> Option<u32>;
    /// The group on disk that a SID stands for.
    fn gid(&self, sid: &Sid) -> Option<u32>;
}

/// The accounts of the cluster's records, and those of its domain.
#[derive(Clone)]
pub(crate) struct Accounts(Arc<dyn Store>, Arc<DomainIds>);

impl Accounts {
    /// Over these records.
    pub(crate) fn new(store: Arc<dyn Store>, domain_ids: Arc<DomainIds>) -> Self {
        Self(store, domain_ids)
    }

    /// Tells whether a SID is that of an account or group of a domain.
    pub(super) fn is_of_a_domain(&self, sid: &Sid) -> bool {
        sid.is_of_domain() && (self.0).with_state(|state| Token::may_come_from_a_domain(state, sid))
    }

    /// The number on disk of a domain's account. The cluster's own have those of their records.
    fn id_in_domain(
        &self,
        sid: &Sid,
        id: fn(&DomainIds, &State, &Sid) -> Option<u32>,
    ) -> Option<u32> {
        self.0.with_state(|state| {
            id(&self.1, state, sid).filter(|_| Token::may_come_from_a_domain(state, sid))
        })
    }
}

/// The number in S-1-22-kind-number.
fn number(sid: &Sid, kind: u32) -> Option<u32> {
    match (sid.authority, sid.sub_authorities.as_slice()) {
        (22, [of, number]) if *of == kind => Some(*number),
        _ => None,
    }
}

impl Identities for Accounts {
    fn of_uid(&self, uid: u32) -> Sid {
        self.0
            .with_state(|state| state.user_by_uid(uid).map(|user| user.sid.clone()))
            .or_else(|| self.0.with_state(|state| self.1.of_uid(state, uid)))
            .unwrap_or_else(|| Sid::unix_user(uid))
    }

    fn of_gid(&self, gid: u32) -> Sid {
        self.0
            .with_state(|state| state.group_by_gid(gid).map(|group| group.sid.clone()))
            .or_else(|| self.0.with_state(|state| self.1.of_gid(state, gid)))
            .unwrap_or_else(|| Sid::unix_group(gid))
    }

    fn uid(&self, sid: &Sid) -> Option<u32> {
        let of_account = || {
            self.0
                .with_state(|state| state.user_by_sid(sid)?.unix.map(|unix| unix.uid))
        };
        number(sid, 1)
            .or_else(of_account)
            .or_else(|| self.id_in_domain(sid, DomainIds::uid))
    }

    fn gid(&self, sid: &Sid) -> Option<u32> {
        number(sid, 2)
            .or_else(|| self.0.with_state(|state| state.group_by_sid(sid)?.gid))
            .or_else(|| self.id_in_domain(sid, DomainIds::gid))
    }
}
