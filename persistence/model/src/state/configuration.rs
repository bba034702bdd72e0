//! The configuration apart from the records of clients, to try changes on.

use super::State;

impl State {
    /// A copy without sessions, opens, files and tokens. Its cost does not grow with the clients.
    #[must_use]
    pub fn configuration(&self) -> Self {
        let mut copy = Self {
            cluster: self.cluster.clone(),
            cluster_options: self.cluster_options.clone(),
            domain: self.domain.clone(),
            nodes: self.nodes.clone(),
            fence_settings: self.fence_settings.clone(),
            node_fences: self.node_fences.clone(),
            public_addresses: self.public_addresses.clone(),
            users: self.users.clone(),
            groups: self.groups.clone(),
            shares: self.shares.clone(),
            share_options: self.share_options.clone(),
            share_volumes: self.share_volumes.clone(),
            snapshots: self.snapshots.clone(),
            shadow_sets: self.shadow_sets.clone(),
            keytabs: self.keytabs.clone(),
            removed_shares: self.removed_shares.clone(),
            former_volumes: self.former_volumes.clone(),
            incidents: self.incidents.clone(),
            storage_history: self.storage_history.clone(),
            journals_begun: self.journals_begun.clone(),
            journals: self.journals.clone(),
            acl_stores: self.acl_stores.clone(),
            devices: self.devices.clone(),
            level: self.level,
            ..Self::default()
        };
        copy.index.accounts = self.index.accounts.clone();
        copy
    }

    /// A checksum of what operators have chosen, and of the ids that the next share and account
    /// get. Logons, failovers and snapshots do not change it. It is part of the format.
    #[must_use]
    pub fn configuration_version(&self) -> u32 {
        let cluster = (self.cluster.as_ref()).map(|it| (&it.settings, it.next_share, it.next_rid));
        let users: Vec<_> = (self.users())
            .map(|it| (&it.name, &it.sid, it.disabled, it.unix))
            .collect();
        let schedule = |share| {
            self.snapshots
                .get(share)
                .map(|it| (it.method, it.keep))
                .unwrap_or_default()
        };
        let shares: Vec<_> = (self.shares.iter())
            .map(|(id, it)| (id, &it.name, &it.settings, schedule(id)))
            .collect();
        let settings = (
            cluster,
            Some(&self.cluster_options).filter(|all| !all.is_empty()),
            &self.fence_settings,
            self.domain.is_some(),
        );
        let all = (settings, users, &self.groups, shares, &self.share_options);
        let bytes = bincode::serde::encode_to_vec(all, bincode::config::standard());
        crc32fast::hash(&bytes.expect("records can be encoded"))
    }
}
