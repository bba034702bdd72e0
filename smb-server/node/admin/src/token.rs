//! Admin tokens: their format, and the routes to create, list and remove them. The cluster keeps
//! only hashes; the text is in the answer to the request that creates a token and nowhere else.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use admin_api::{
    answer::{Done, Named},
    certificates::Authorities,
    tokens::{AdminTokenView, CreateAdminToken, CreatedAdminToken, DAYS_MAX, Role},
};
use aws_lc_rs::{digest, rand};
use axum::{Json, extract::State, http::StatusCode};
use holdfast_base::clock::unix_s;
use persistence_model::{AdminRole, AdminToken, Command, Outcome, Rejection};

use super::{Admin, Problem, problem::Answer};

/// Prefix of every token, so that secret scanners and people recognize one.
const PREFIX: &str = "hfadmin1-";
/// Length of the secret, bytes.
const SECRET_BYTES: usize = 32;

/// The text of a token. Without `Debug`.
pub(super) struct TokenText(String);

impl TokenText {
    /// Generates one.
    pub(super) fn create() -> Result<Self, Problem> {
        let mut secret = [0; SECRET_BYTES];
        let none = |_| {
            Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the system's random number generator failed",
            )
        };
        rand::fill(&mut secret).map_err(none)?;
        Ok(Self(format!("{PREFIX}{}", hex::encode(secret))))
    }

    pub(super) fn expose(&self) -> &str {
        &self.0
    }
}

/// The stored hash of a token; `None` if the text is malformed.
pub(super) fn hash_of(text: &str) -> Option<[u8; 32]> {
    let secret = text.trim().strip_prefix(PREFIX)?;
    let is_hex = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
    if secret.len() != 2 * SECRET_BYTES || !secret.bytes().all(is_hex) {
        return None;
    }
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, secret.as_bytes()).as_ref());
    Some(hash)
}

fn record_of(role: Role) -> AdminRole {
    match role {
        Role::Viewer => AdminRole::Viewer,
        Role::Operator => AdminRole::Operator,
    }
}

pub(super) fn view_of(role: AdminRole) -> Role {
    match role {
        AdminRole::Viewer => Role::Viewer,
        AdminRole::Operator => Role::Operator,
    }
}

pub(super) async fn create(
    State(admin): State<Arc<Admin>>,
    Json(wanted): Json<CreateAdminToken>,
) -> Answer<CreatedAdminToken> {
    if wanted
        .days
        .is_some_and(|days| !(1..=DAYS_MAX).contains(&days))
    {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("days must be 1 to {DAYS_MAX}"),
        ));
    }
    let text = TokenText::create()?;
    // A generated text is well-formed.
    let hash = hash_of(text.expose()).unwrap_or_default();
    let made_unix_s = unix_s(SystemTime::now());
    let expires_unix_s = wanted
        .days
        .map(|days| made_unix_s + Duration::from_secs(days * 24 * 3600).as_secs());
    let token = AdminToken {
        hash,
        name: wanted.name.clone(),
        role: record_of(wanted.role),
        made_unix_s,
        expires_unix_s,
    };
    match admin.store.propose(Command::AdminTokenAdd(token)).await? {
        Outcome::Done => {}
        Outcome::Rejected(Rejection::InvalidName) => {
            let because =
                "a token name must have 1 to 64 letters, digits, dots, dashes, underscores and @";
            return Err(Problem::new(StatusCode::BAD_REQUEST, because));
        }
        Outcome::Rejected(Rejection::Exists) => {
            let because = format!(
                "a token named {:?} already exists: remove it, or choose another name",
                wanted.name
            );
            return Err(Problem::new(StatusCode::CONFLICT, because));
        }
        Outcome::Rejected(Rejection::LimitReached) => {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "there are too many tokens: remove one that is not used",
            ));
        }
        outcome => {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                format!("unexpected response from the cluster: {outcome:?}"),
            ));
        }
    }
    Ok(Json(CreatedAdminToken {
        name: wanted.name,
        role: wanted.role,
        expires_unix_s,
        token: text.expose().to_owned(),
    }))
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<AdminTokenView>> {
    let now = unix_s(SystemTime::now());
    let view = |token: &AdminToken| AdminTokenView {
        name: token.name.clone(),
        role: view_of(token.role),
        made_unix_s: token.made_unix_s,
        expires_unix_s: token.expires_unix_s,
        is_over: token.is_over(now),
    };
    let mut tokens: Vec<AdminTokenView> = admin
        .store
        .with_state(|state| state.admin_tokens().map(view).collect());
    tokens.sort_by_key(|token| token.name.to_lowercase());
    Json(tokens)
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(token): Json<Named>,
) -> Answer<Done> {
    match admin
        .store
        .propose(Command::AdminTokenRemove {
            name: token.name.clone(),
        })
        .await?
    {
        Outcome::Rejected(Rejection::NoSuchAdminToken) => Err(Problem::new(
            StatusCode::NOT_FOUND,
            format!(
                "there is no token {:?}; `holdfast admin token list` shows the tokens",
                token.name
            ),
        )),
        Outcome::Rejected(rejection) => {
            Err(Problem::new(StatusCode::CONFLICT, rejection.to_string()))
        }
        _ => Ok(Json(Done { done: true })),
    }
}

pub(super) async fn authorities(State(admin): State<Arc<Admin>>) -> Json<Authorities> {
    let (authorities, server_name) = admin.shown.trusted();
    Json(Authorities {
        server_name,
        pem: authorities.concat(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_well_formed_token_has_a_hash() {
        let (one, two) = (
            TokenText::create().map_err(|_| ()).unwrap(),
            TokenText::create().map_err(|_| ()).unwrap(),
        );
        assert_ne!(one.expose(), two.expose());
        let hash = hash_of(one.expose()).unwrap();
        assert_eq!(
            hash_of(&format!(" {}\n", one.expose())),
            Some(hash),
            "as it comes out of a file"
        );
        assert_ne!(hash_of(two.expose()), Some(hash));
        for bad in [
            "",
            PREFIX,
            "hfadmin1-00",
            &one.expose()[..72],
            &one.expose().to_uppercase(),
            &format!("{}0", one.expose()),
        ] {
            assert_eq!(hash_of(bad), None, "{bad}");
        }
    }

    /// Expected value: `printf %064d 0 | sha256sum`.
    #[test]
    fn the_hash_is_sha_256_of_the_digits() {
        let hash = hash_of(&format!("{PREFIX}{}", "0".repeat(64))).unwrap();
        assert_eq!(
            hex::encode(hash),
            "60e05bd1b195af2f94112fa7197a5c88289058840ce7c6df9693756bc6250f55"
        );
    }
}
