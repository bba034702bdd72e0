//! A node that wants to join: what it says of itself, and whether its program and its clock fit.
//! Knows nothing of the other nodes.

use std::time::SystemTime;

use persistence_model::{NodeAddresses, NodeId};
use raftstore::environment::{Network, SystemNetwork};
use raftstore::pki::JoinToken;
use raftstore::{JoinError, JoinGrant, Versions};
use serde::{Deserialize, Serialize};

use crate::peer::codec;

/// Difference between the clocks of a member and of a node that joins from which on it is refused,
/// s: Kerberos refuses logons from there on.
const CLOCK_DIFFERENCE_MAX_S: u64 = 300;

fn unix_s() -> u64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// A node that wants to join, as it says itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// The id that it would like to have, if it has a preference.
    pub node_id: Option<u64>,
    /// Its name, if it is known already.
    pub name: String,
    /// Where other nodes will reach it.
    pub raft: String,
    /// Where it will serve, if that is known already.
    pub serves: Option<NodeAddresses>,
    /// The lost member whose place it takes.
    pub instead_of: Option<NodeId>,
    /// The oldest and the newest format level that its program knows.
    pub levels: (u16, u16),
    /// Its clock, s since 1970.
    pub unix_s: u64,
}

impl Newcomer {
    /// A node with this program and clock, of which nothing is known but where it will be reached.
    #[must_use]
    pub fn at(raft: impl Into<String>) -> Self {
        let Versions { oldest, newest } = crate::config::VERSIONS;
        let (levels, unix_s) = ((oldest, newest), unix_s());
        Self {
            node_id: None,
            name: String::new(),
            raft: raft.into(),
            serves: None,
            instead_of: None,
            levels,
            unix_s,
        }
    }

    /// Checks program and clock at this moment, as [`Newcomer::fits`].
    pub(crate) fn fits_now(&self, levels: (u16, u16)) -> Result<(), String> {
        self.fits(levels, unix_s())
    }

    /// Checks program and clock. `levels`: what the cluster has agreed on, and the newest that its
    /// members know.
    fn fits(&self, levels: (u16, u16), now_unix_s: u64) -> Result<(), String> {
        let ((agreed, known), (oldest, newest)) = (levels, self.levels);
        if newest < agreed {
            return Err(format!(
                "this version supports format levels up to {newest}, the cluster is at {agreed}: \
                 install the version that the members run"
            ));
        }
        if oldest > known {
            return Err(format!(
                "this version supports format levels from {oldest} upwards, the members up to \
                 {known}: upgrade them first"
            ));
        }
        let difference_s = self.unix_s.abs_diff(now_unix_s);
        if difference_s > CLOCK_DIFFERENCE_MAX_S {
            let way = if self.unix_s < now_unix_s {
                "behind"
            } else {
                "ahead of"
            };
            return Err(format!(
                "the clock of this machine is {difference_s} s {way} that of the cluster: \
                 certificates and logons need the correct time; set the clock first"
            ));
        }
        Ok(())
    }
}

/// Redeems a token at the member that it names. Keep the identity that it grants: the token is
/// spent.
///
/// # Errors
/// The member does not answer, or refuses: the token is not good, or another node has the name or
/// an address of this one.
pub async fn join(token: &JoinToken, newcomer: &Newcomer) -> Result<JoinGrant, JoinError> {
    join_over(&SystemNetwork, token, newcomer).await
}

/// As [`join`], over another network than the operating system's.
///
/// # Errors
/// As [`join`].
pub async fn join_over(
    network: &dyn Network,
    token: &JoinToken,
    newcomer: &Newcomer,
) -> Result<JoinGrant, JoinError> {
    raftstore::join(
        network,
        token,
        newcomer.node_id,
        &newcomer.raft,
        codec::encode(newcomer),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_or_a_clock_that_does_not_fit_is_refused() {
        let now = 1_800_000_000;
        let node = |oldest, newest, unix_s| Newcomer {
            levels: (oldest, newest),
            unix_s,
            ..Newcomer::at("192.0.2.4:7450")
        };
        for (newcomer, words) in [
            (node(1, 4, now), ["up to 4", "install the version"]),
            (node(7, 9, now), ["from 7 upwards", "upgrade them first"]),
            (node(1, 5, now - 301), ["301 s behind", "set the clock"]),
            (
                node(1, 5, now + 86_400),
                ["86400 s ahead of", "set the clock"],
            ),
        ] {
            let because = newcomer.fits((5, 6), now).unwrap_err();
            assert!(words.iter().all(|word| because.contains(word)), "{because}");
        }
        for good in [
            node(1, 5, now),
            node(6, 9, now - 300),
            node(5, 5, now + 300),
        ] {
            assert_eq!(good.fits((5, 6), now), Ok(()), "{good:?}");
        }
        let newcomer = Newcomer::at("fs4:7450");
        assert_eq!(
            codec::decode::<Newcomer>(&codec::encode(&newcomer)),
            Some(newcomer)
        );
    }
}
