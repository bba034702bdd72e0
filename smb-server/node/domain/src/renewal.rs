//! Another password for the cluster's account, and with it other keys.
//!
//! Three steps, and each can be the last one that a node lives to see: the new keys are recorded,
//! which is answered when every node has them; the domain is told the password; the record says
//! that it counts. The next renewal takes up what is left to do. So a ticket is never refused,
//! whichever password it was made with.

use std::time::Duration;

use aws_lc_rs::rand;
use kerberos::{Account, Krb5Error};
use persistence::Store;
use persistence_model::{Domain, NodeState};
use tokio_util::sync::CancellationToken;

use super::{
    membership::{DomainError, not_a_member, set, unix_s},
    present,
};

/// A password is renewed at this age, as Windows does it.
const RENEW_AFTER_S: u64 = 30 * 24 * 3600;
/// Each node waits so much longer than the one before it: one is enough, and if it cannot reach the
/// domain the next one tries.
const TURN_S: u64 = 2 * 3600;
/// Pause between two looks at the password's age.
const LOOK_PAUSE: Duration = Duration::from_secs(600);
/// Characters of a password.
const PASSWORD_CHARS: usize = 60;

/// Gives the cluster's account another password now.
///
/// # Errors
/// The cluster is in no domain, its keys are renewed by hand, the domain refuses, or the records
/// cannot be changed.
pub async fn renew(store: &Store) -> Result<(), DomainError> {
    let before = present(store).ok_or_else(not_a_member)?;
    let Some(password) = before.password.clone() else {
        return Err(DomainError::Refused(
            "the keys came from a keytab: create a new keytab, and run `holdfast domain join --keytab`".to_owned(),
        ));
    };
    let (announced, next) = match before.next_password.clone() {
        Some(next) => (before, next),
        None => announce(store, before).await?,
    };
    let new = next.clone();
    in_domain(&announced, move |account| {
        // Told already, by a node that did not live to record it.
        if account.has_password(&new)? {
            return Ok(());
        }
        account
            .change_password(&password, &new)
            .or_else(|error| match account.has_password(&new) {
                Ok(true) => Ok(()),
                _ => Err(error),
            })
    })
    .await?;
    let renewed = Domain {
        password: Some(next),
        next_password: None,
        password_set_unix_s: unix_s(),
        ..announced.clone()
    };
    set(store, Some(renewed), Some(announced)).await?;
    tracing::info!("computer account password renewed");
    Ok(())
}

/// Makes the keys of a new password known to every node.
async fn announce(store: &Store, before: Domain) -> Result<(Domain, String), DomainError> {
    let next = new_password()?;
    let (new, keytab) = (next.clone(), before.keytab.clone());
    let keytab = in_domain(&before, move |account| account.keytab_with(&keytab, &new)).await?;
    let announced = Domain {
        keytab,
        next_password: Some(next.clone()),
        ..before.clone()
    };
    set(store, Some(announced.clone()), Some(before)).await?;
    Ok((announced, next))
}

/// Asks the domain on a thread of its own: the library waits for the network.
async fn in_domain<T: Send + 'static>(
    domain: &Domain,
    ask: impl FnOnce(&Account) -> Result<T, Krb5Error> + Send + 'static,
) -> Result<T, DomainError> {
    let Domain {
        realm,
        account,
        controller,
        ..
    } = domain.clone();
    let asked = tokio::task::spawn_blocking(move || {
        ask(&Account::new(&realm, &account, controller.as_deref())?)
    });
    match asked.await {
        Ok(answer) => answer.map_err(|error| DomainError::Domain(error.to_string())),
        Err(_) => Err(DomainError::Domain("the node is stopping".to_owned())),
    }
}

/// Letters of both cases and digits, which every domain's rules ask for.
fn new_password() -> Result<String, DomainError> {
    const LETTERS: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut random = [0; 4 * PASSWORD_CHARS];
    rand::fill(&mut random).map_err(|_| {
        DomainError::Refused("the system's random number generator failed".to_owned())
    })?;
    // What is left over would make the first letters likelier.
    let fair = random.iter().filter(|byte| **byte < 248);
    let letters = fair.map(|byte| char::from(LETTERS[usize::from(byte % 62)]));
    Ok("Aa1".chars().chain(letters).take(PASSWORD_CHARS).collect())
}

/// Renews the password whenever it is old enough, until `stop` fires.
pub async fn keep_renewed(store: Store, stop: CancellationToken) {
    while stop
        .run_until_cancelled(tokio::time::sleep(LOOK_PAUSE))
        .await
        .is_some()
    {
        if !is_due(&store, unix_s()) {
            continue;
        }
        if let Err(error) = renew(&store).await {
            tracing::warn!(%error, "computer account password not renewed: another node will retry \
                later");
        }
    }
}

/// Tells whether it is this node's turn.
fn is_due(store: &Store, now_unix_s: u64) -> bool {
    let own = store.node();
    store.with_state(|state| {
        let before_this_one = state
            .nodes()
            .filter(|node| node.state != NodeState::Down && node.id < own)
            .count() as u64;
        state.domain().is_some_and(|domain| {
            let age = now_unix_s.saturating_sub(domain.password_set_unix_s);
            domain.password.is_some() && age >= RENEW_AFTER_S + TURN_S * before_this_one
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_long_and_never_the_same() {
        let (one, other) = (new_password().unwrap(), new_password().unwrap());
        assert_eq!(one.len(), PASSWORD_CHARS);
        assert!(one != other && one.chars().all(|c| c.is_ascii_alphanumeric()));
    }
}
