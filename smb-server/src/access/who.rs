//! Who a client is. What it may do is a [`Token`], which `force-identity` replaces. Home folders and
//! recycle bins belong to an [`Identity`], which nothing replaces.

use smb_backend::name::is_speakable;
use smb_types::Sid;

use super::Token;
use crate::state::User;

/// An account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Identifies the account.
    pub(crate) sid: Sid,
    /// `ann`, or `lee@EXAMPLE` for an account of a domain. It only names folders: another account
    /// may have had the same name.
    pub(crate) name: String,
}

impl Identity {
    pub(crate) fn of(user: &User) -> Self {
        if user.is_anonymous {
            return Self::new(Token::guest().user().clone(), "guest".to_owned());
        }
        let name = match user.name.split_once('\\').filter(|_| user.domain.is_some()) {
            Some((domain, name)) => format!("{}@{}", name.to_lowercase(), domain.to_uppercase()),
            None => user.name.to_lowercase(),
        };
        Self::new(user.sid.clone(), name)
    }

    /// The server itself.
    pub(crate) fn system() -> Self {
        Self::new(Sid::system(), "SYSTEM".to_owned())
    }

    /// The SID stands in for a name that no folder can have.
    pub(crate) fn new(sid: Sid, name: String) -> Self {
        let name = if is_speakable(&name) {
            name
        } else {
            sid.to_string()
        };
        Self { sid, name }
    }
}
