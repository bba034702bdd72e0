//! Who may log on, and what users of sessions may do: always as the records have it now.

use std::{
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
};

use persistence_model::ClusterOption;
use smb_auth::{AcceptorConfig, ServerNames};
use smb_types::{AccessMask, NtStatus, Sid};

use super::super::{features::Features, open::Open, session::Session, share::Share, user::User};
use super::Server;
use crate::{
    access::{Accounts, Asker, Names, ShareRules, Token},
    config::ServerConfig,
    error::Refusal,
    store::StoreExt,
};

impl Server {
    /// Users or groups changed: the rights of every session are those of now from its next request
    /// on.
    pub fn accounts_changed(&self) {
        self.accounts_changed.fetch_add(1, Ordering::AcqRel);
    }

    /// How a logon by NTLM begins: under the names that the server's domain knows.
    pub(crate) fn acceptor(&self) -> Arc<AcceptorConfig> {
        let domain = self.config.domain_controllers.as_ref();
        let names = domain.and_then(|domain| domain.server_names());
        let guest_allowed = self.has_option(&ClusterOption::MapToGuest);
        if names.is_none() && !guest_allowed {
            return Arc::clone(&self.acceptor);
        }
        Arc::new(AcceptorConfig {
            in_domain: names.is_some(),
            names: names.unwrap_or_else(|| self.acceptor.names.clone()),
            anonymous_allowed: true,
            guest_allowed,
        })
    }

    /// The uids and gids of accounts.
    pub(crate) fn accounts(&self) -> Accounts {
        Accounts::new(Arc::clone(&self.store), Arc::clone(&self.config.domain_ids))
    }

    /// Tells whether a client without a password may use a share. It cannot encrypt with a secret.
    pub(crate) fn admits_guests(&self, share: &Share) -> bool {
        share.features().guest && !share.encrypts() && !self.settings().encryption_required
    }

    /// The token with which a session uses a share, and the most that the share allows it.
    pub(crate) fn token_at(
        &self,
        session: &Session,
        (share, rules): (&Share, &ShareRules),
        from: IpAddr,
    ) -> Result<(Arc<Token>, AccessMask), Refusal> {
        if session.is_of_operator {
            return Ok((Arc::new(Token::operator()), AccessMask::FILE_ALL));
        }
        let token = match session.is_anonymous() {
            true if self.admits_guests(share) => Arc::new(Token::guest()),
            true => return Ok((self.token(session)?, AccessMask::NONE)),
            false => self.token(session)?,
        };
        let maximal = rules.maximal(&token, from);
        Ok((token, maximal))
    }

    /// Tells whether users can log on with tickets at the moment.
    #[must_use]
    pub fn knows_tickets(&self) -> bool {
        let kerberos = self.config.kerberos.as_ref();
        kerberos.is_some_and(|kerberos| kerberos.acceptor().is_some())
    }

    /// Tells whether a user that has proved himself may go on: he is still there, not disabled, and
    /// has the same password. A domain's users may until their tickets end.
    #[must_use]
    pub fn stands(&self, user: &User) -> bool {
        user.is_anonymous
            || user.domain.is_some()
            || self.store.with_state(|state| {
                state
                    .user_by_sid(&user.sid)
                    .is_some_and(|record| !record.disabled && record.generation == user.generation)
            })
    }

    /// The token of a session's user, as users and groups are now.
    ///
    /// # Errors
    /// USER_SESSION_DELETED when the session is not set up, or its user is gone.
    pub(crate) fn token(&self, session: &Session) -> Result<Arc<Token>, Refusal> {
        let gone = Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session is not set up, or its user is gone",
        );
        let changes = self.accounts_changed.load(Ordering::Acquire);
        if let Some(token) = session.token(changes) {
            return Ok(token);
        }
        let user = session.user().ok_or(gone.clone())?;
        let token = match &user.domain {
            _ if user.is_anonymous => Some(Token::anonymous()),
            Some(account) => Some(self.store.with_state(|state| {
                Token::of_mapped_account(state, account, &self.config.domain_ids)
            })),
            None => self
                .store
                .with_state(|state| Token::of_user(state, &user.sid)),
        };
        if let Some(account) = &user.domain
            && self.has_option(&ClusterOption::DirectoryIds)
        {
            self.config.domain_ids.note_use(account);
        }
        let token = Arc::new(token.ok_or(gone)?);
        session.set_token(changes, Arc::clone(&token));
        Ok(token)
    }

    /// Who watches a directory, with the rights of now; None when its session or share is gone.
    pub(crate) fn watcher(&self, open: &Open) -> Option<Asker> {
        let session = self.session(open.session_id)?;
        let first = session
            .channel_connections()
            .into_iter()
            .find_map(|connection| self.connection(connection))?;
        self.asker(&session, &open.tree.share, first.peer.ip()).ok()
    }

    /// The user who asks through a share, with the rights that session, share and address give now.
    ///
    /// # Errors
    /// USER_SESSION_DELETED as [`Self::token`]; NETWORK_NAME_DELETED when the share is gone.
    pub(crate) fn asker(
        &self,
        session: &Session,
        share: &Share,
        from: IpAddr,
    ) -> Result<Asker, Refusal> {
        let gone = Refusal::new(
            NtStatus::NETWORK_NAME_DELETED,
            "the share is gone, or has no files",
        );
        let names = Arc::clone(share.names().ok_or(gone.clone())?);
        // One reading, so that no request meets a mix of two versions of the share.
        let features = self.share_by_id(share.share_id).ok_or(gone)?.features();
        let rules = Arc::clone(&features.rules);
        let (token, mut through_share) = self.token_at(session, (share, &rules), from)?;
        if session.is_anonymous() && !features.guest {
            through_share = AccessMask::NONE;
        }
        let user = session.user().ok_or(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session is not set up",
        ))?;
        Ok(self.asker_of((names, features), (user, token), through_share))
    }

    /// A user with its own token, and the most that the share allows it.
    pub(crate) fn asker_of(
        &self,
        (names, features): (Arc<Names>, Arc<Features>),
        (user, token): (Arc<User>, Arc<Token>),
        through_share: AccessMask,
    ) -> Asker {
        let (rules, accounts) = (Arc::clone(&features.rules), self.accounts());
        let is_forced = |_: &_| rules.forces_identity && *token.user() != Sid::system();
        let token = match rules.force_user.filter(is_forced) {
            Some(user) => Arc::new(self.store.with_state(|state| Token::of_unix(state, user))),
            None => token,
        };
        Asker::new(
            names,
            (user, token),
            rules,
            through_share,
            accounts,
            features,
        )
    }
}

/// The cluster's one name, for every node alike.
pub(super) fn acceptor_config(config: &ServerConfig) -> AcceptorConfig {
    let names = ServerNames {
        nb_computer: config.server_name.to_uppercase(),
        nb_domain: config.domain_name.to_uppercase(),
        dns_computer: config.server_name.to_lowercase(),
        dns_domain: config.domain_name.to_lowercase(),
    };
    AcceptorConfig {
        names,
        in_domain: false,
        anonymous_allowed: true,
        guest_allowed: false,
    }
}
