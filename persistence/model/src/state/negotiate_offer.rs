//! Keeps the NEGOTIATE response the same for a client that is connected while the configuration
//! changes. Such a client would drop its next connection, which is its next failover.
// MS-SMB2 3.2.5.2

use std::collections::BTreeMap;

use smb_types::{ClientGuid, Guid};

use super::{RecordKey, State};
use crate::command::Command;
use crate::id::NodeId;
use crate::outcome::Outcome;
use crate::record::ShareOption;
use crate::record::negotiate_offer::NegotiateOffer;
use crate::upgrade::level;

/// So many clients take less than a quarter of the largest record.
const KEPT_MAX: usize = 50_000;

impl State {
    /// What a new client is told.
    #[must_use]
    pub fn negotiate_offer(&self) -> NegotiateOffer {
        NegotiateOffer {
            has_dfs: self.shares_with(&ShareOption::DfsRoot).next().is_some(),
            // Kerberos sessions must sign, and clients decide that from the response.
            requires_signing: self.settings().signing_required
                || self.domain().is_some()
                || self.keytabs().any(|(_, has_one)| has_one),
        }
    }

    /// The reports of the cluster's nodes.
    fn keytabs(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let reports = self.keytabs.iter().map(|(node, has_one)| (*node, *has_one));
        reports.filter(|(node, _)| self.node(*node).is_some())
    }

    /// Whether a node has a Kerberos keytab of its own. None: it has not reported that yet.
    #[must_use]
    pub fn has_keytab(&self, node: NodeId) -> Option<bool> {
        self.keytabs()
            .find_map(|(id, has_one)| (id == node).then_some(has_one))
    }

    pub(crate) fn report_keytab(&mut self, node: NodeId, has_one: bool) -> Outcome {
        self.keytabs = self.keytabs().chain([(node, has_one)]).collect();
        self.touch(RecordKey::Keytabs);
        Outcome::Done
    }

    /// What a client was told, if that differs from [`Self::negotiate_offer`].
    #[must_use]
    pub fn kept_offer(&self, client: ClientGuid) -> Option<NegotiateOffer> {
        self.kept_offers.get(&client).copied()
    }

    /// The offer, if a command may change it.
    pub(crate) fn offer_before(&self, command: &Command) -> Option<NegotiateOffer> {
        // The first report after an upgrade states what clients have been told all along.
        if matches!(command, Command::Keytab(..)) {
            self.keytabs().next()?;
        }
        let may_change = matches!(
            command,
            Command::ShareOptionSet(..)
                | Command::ShareDefine(_)
                | Command::ShareRemove { .. }
                | Command::Configure(_)
                | Command::Keytab(..)
                | Command::Shadow(..)
                | Command::ClusterSet { .. }
                | Command::DomainSet { .. }
                | Command::NodeRemove { .. }
        );
        (may_change && self.level() >= level::KEPT_OFFERS).then(|| self.negotiate_offer())
    }

    /// After a change of the offer: records the clients that have a session or a disconnected
    /// handle, and forgets all others.
    pub(crate) fn keep_offers(&mut self, before: NegotiateOffer) {
        let now = self.negotiate_offer();
        if now == before {
            return;
        }
        let disconnected = self.index.detached_of_client.keys().copied();
        let clients = (self.sessions().map(|session| session.client_guid)).chain(disconnected);
        let mut kept: BTreeMap<_, _> = clients
            .map(|client| (client, self.kept_offer(client).unwrap_or(before)))
            .filter(|(client, offer)| *client != Guid::ZERO && *offer != now)
            .collect();
        while kept.len() > KEPT_MAX {
            kept.pop_last();
        }
        self.kept_offers = kept;
        self.touch(RecordKey::KeptOffers);
    }
}
