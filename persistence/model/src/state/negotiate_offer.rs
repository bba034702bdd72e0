//! Keeps the NEGOTIATE response the same for a client that is connected while the configuration
//! changes. Such a client would drop its next connection, which is its next failover.
// MS-SMB2 3.2.5.2

use std::collections::BTreeMap;

use smb_types::{ClientGuid, Guid};

use super::State;
use crate::command::{Command, share_option};
use crate::effects::Effects;
use crate::record::cluster_options::NegotiateOffer;
use crate::record::{ClusterOption, ShareOption};

/// The format level from which on clients keep their response.
pub(crate) const KEPT_OFFERS_LEVEL: u16 = 7;

impl State {
    /// What a new client is told.
    #[must_use]
    pub fn negotiate_offer(&self) -> NegotiateOffer {
        NegotiateOffer {
            has_dfs: self.shares_with(&ShareOption::DfsRoot).next().is_some(),
            // Kerberos sessions must sign, and clients decide that from the response.
            requires_signing: self.settings().signing_required || self.domain().is_some(),
        }
    }

    /// What a client was told, if that differs from [`Self::negotiate_offer`].
    #[must_use]
    pub fn kept_offer(&self, client: ClientGuid) -> Option<NegotiateOffer> {
        self.cluster_options().find_map(|option| match option {
            ClusterOption::KeptOffers(kept) => kept.get(&client).copied(),
            _ => None,
        })
    }

    /// The offer, if a command may change it.
    pub(crate) fn offer_before(&self, command: &Command) -> Option<NegotiateOffer> {
        let may_change = matches!(
            command,
            Command::ShareOptionSet(..)
                | Command::ShareDefine(_)
                | Command::ShareRemove { .. }
                | Command::Configure(_)
                | Command::Shadow(..)
                | Command::ClusterSet { .. }
                | Command::DomainSet { .. }
        );
        (may_change && self.level() >= KEPT_OFFERS_LEVEL).then(|| self.negotiate_offer())
    }

    /// After a change of the offer: records the clients that have a session or a disconnected
    /// handle, and forgets all others.
    pub(crate) fn keep_offers(&mut self, fx: &mut Effects, before: NegotiateOffer) {
        let now = self.negotiate_offer();
        if now == before {
            return;
        }
        let disconnected = self.opens().filter(|open| open.away.is_some());
        let clients = (self.sessions().map(|session| session.client_guid))
            .chain(disconnected.map(|open| open.client_guid));
        let kept: BTreeMap<_, _> = clients
            .map(|client| (client, self.kept_offer(client).unwrap_or(before)))
            .filter(|(client, offer)| *client != Guid::ZERO && *offer != now)
            .collect();
        let is_kept = |option: &&ClusterOption| matches!(option, ClusterOption::KeptOffers(_));
        let old = self.cluster_options().find(is_kept).cloned();
        if !kept.is_empty() {
            share_option::set_of_cluster(self, fx, &ClusterOption::KeptOffers(kept), true);
        } else if let Some(old) = old {
            share_option::set_of_cluster(self, fx, &old, false);
        }
    }
}
