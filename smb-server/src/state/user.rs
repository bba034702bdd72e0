//! The user of a session. Knows nothing of the session itself, so that permission checks need none.

use std::sync::Arc;

use smb_auth::domain::DomainAccount;
use smb_types::Sid;

/// Who logged on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The user's SID: what opens are owned by.
    pub sid: Sid,
    /// The name as configured.
    pub name: String,
    /// A logon without a password: IPC$ and guest shares only, no keys.
    pub is_anonymous: bool,
    /// The record's generation when the user proved himself: with another one the session ends.
    pub generation: u32,
    /// What a domain says of him; None for a user of the cluster's own list.
    pub domain: Option<Arc<DomainAccount>>,
}

impl User {
    /// The name of a session whose logon named an unknown user.
    pub(crate) const GUEST: &str = "Guest";

    /// Tells whether the logon named an unknown user, and was let in as an anonymous one.
    #[must_use]
    pub fn is_guest(&self) -> bool {
        self.is_anonymous && self.name == Self::GUEST
    }
}
