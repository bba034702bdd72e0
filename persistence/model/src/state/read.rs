//! What the server may ask its replica. Nothing here changes anything.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use smb_types::upcase::eq_ignore_case;
use smb_types::{ClientGuid, CreateGuid, Guid, Sid};

use super::State;
use super::index::{digest_of_guid, digest_of_lease};
use crate::id::{FileKey, LeaseId, LogTime, NameClaim, NodeId, OpenId, SessionId, ShareId};
use crate::record::{
    ClientBlock, Cluster, ClusterSettings, Dates, DeleteId, Domain, FileState, JoinToken, Lease,
    Link, Node, NodeState, Open, Owner, PendingDelete, Session, Share,
};

impl State {
    /// The cluster; None before ClusterInit.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_ref()
    }

    /// The cluster's settings; those that a new cluster has, before ClusterInit.
    #[must_use]
    pub fn settings(&self) -> ClusterSettings {
        self.cluster
            .as_ref()
            .map(|cluster| cluster.settings.clone())
            .unwrap_or_default()
    }

    /// A node.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// The token for a node that joins, spent ones included.
    pub fn join_token(&self, hash: &[u8; 32]) -> Option<&JoinToken> {
        self.tokens.get(hash)
    }

    /// Whether a token lets a node in: it is neither spent nor expired. Its time runs on while the
    /// cluster has no leader.
    #[must_use]
    pub fn is_join_token_good(&self, hash: &[u8; 32], now: LogTime) -> bool {
        self.tokens.get(hash).is_some_and(|token| {
            let is_over = self.dates.join_tokens.get(hash).is_some_and(|made| {
                self.dates.passed_ms(*made, now) >= token.expires.0.saturating_sub(made.0)
            });
            !token.used && token.expires > now && !is_over
        })
    }

    /// All nodes, ascending by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// A session.
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.visit();
        self.sessions.get(&id)
    }

    /// All sessions, ascending by id.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values().inspect(|_| self.visit())
    }

    /// An open or a reservation.
    #[must_use]
    pub fn open(&self, id: OpenId) -> Option<&Open> {
        self.visit();
        let open = self.opens.get(&id).map(|o| &**o)?;
        (!self.local.hides_open(id)).then_some(open)
    }

    /// How many opens and reservations there are.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.opens.len() - self.local.hidden_count()
    }

    /// How many sessions there are.
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// How many files are open somewhere.
    #[must_use]
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// The ids of all opens and reservations, in no order: for callers that sort and look at them
    /// where no request waits.
    #[must_use]
    pub fn open_ids(&self) -> Vec<OpenId> {
        self.opens.keys()
    }

    /// How many leases and opens have a cache that a client was told to give up.
    #[must_use]
    pub fn breaks_under_way(&self) -> usize {
        self.index.breaking_leases.len() + self.index.breaking_opens.len()
    }

    /// How many of them have no client at present.
    #[must_use]
    pub fn detached_count(&self) -> usize {
        self.index.detached.len()
    }

    /// The opens whose clients are disconnected, in the order in which they expire.
    pub fn detached_opens(&self) -> impl Iterator<Item = &Open> {
        self.index
            .detached
            .iter()
            .filter_map(|(_, id)| self.open(*id))
    }

    /// All opens and reservations, ascending by id. Sorts them all.
    pub fn opens(&self) -> impl Iterator<Item = &Open> {
        let opens = self.opens.values().map(|o| &**o);
        opens
            .filter(|o| !self.local.hides_open(o.id))
            .inspect(|_| self.visit())
    }

    /// A file that is open somewhere.
    #[must_use]
    pub fn file(&self, key: &FileKey) -> Option<&FileState> {
        self.visit();
        let file = self.files.get(key).map(|f| &**f)?;
        (!self.local.hides_file(key)).then_some(file)
    }

    /// The named streams of a file that are open somewhere.
    pub fn named_streams(&self, file: &FileKey) -> impl Iterator<Item = &FileState> + use<'_> {
        let (first, last) = (
            FileKey { stream: 1, ..*file },
            FileKey {
                stream: u64::MAX,
                ..*file
            },
        );
        self.index
            .streams
            .range(first..=last)
            .filter_map(|key| self.file(key))
    }

    /// All files that are open somewhere, ascending by key. Sorts them all.
    pub fn files(&self) -> impl Iterator<Item = &FileState> {
        let files = self.files.values().map(|f| &**f);
        files
            .filter(|f| !self.local.hides_file(&f.key))
            .inspect(|_| self.visit())
    }

    /// The sessions of a node, ascending by id.
    pub fn sessions_of_node(&self, node: NodeId) -> impl Iterator<Item = &Session> {
        let range = (node, SessionId(0))..=(node, SessionId(u64::MAX));
        self.index
            .sessions_of_node
            .range(range)
            .filter_map(|(_, id)| self.session(*id))
    }

    /// The sessions of a user, ascending by id.
    pub fn sessions_of_user(&self, user: &Sid) -> impl Iterator<Item = &Session> {
        let user = Arc::new(user.clone());
        let range = (Arc::clone(&user), SessionId(0))..=(user, SessionId(u64::MAX));
        self.index
            .sessions_of_user
            .range(range)
            .filter_map(|(_, id)| self.session(*id))
    }

    /// The opens of a user whose client is away, ascending by id.
    pub(crate) fn detached_opens_of_user(&self, user: &Sid) -> impl Iterator<Item = &Open> {
        let user = Arc::new(user.clone());
        let range = (Arc::clone(&user), OpenId(0))..=(user, OpenId(u64::MAX));
        self.index
            .detached_of_user
            .range(range)
            .filter_map(|(_, id)| self.open(*id))
    }

    /// The opens attached to a session, ascending by id.
    pub fn opens_of_session(&self, session: SessionId) -> impl Iterator<Item = &Open> {
        self.index
            .by_session
            .range((session, OpenId(0))..=(session, OpenId(u64::MAX)))
            .filter_map(|(_, id)| self.open(*id))
    }

    /// Whether a node is down and not everything of its last incarnation has had its turn
    /// (`NodeEnd`).
    #[must_use]
    pub fn is_ending(&self, node: NodeId) -> bool {
        let range = (node, SessionId(0))..=(node, SessionId(u64::MAX));
        self.node(node).is_some_and(|n| !n.is_live())
            && self.index.sessions_of_node.range(range).next().is_some()
    }

    /// Whether the incarnation that has an open has ended.
    #[must_use]
    pub fn is_over(&self, owner: &Owner) -> bool {
        !self
            .node(owner.node)
            .is_some_and(|n| n.is_live() && n.incarnation == owner.incarnation)
    }

    /// How many opens are attached to a node.
    #[must_use]
    pub fn open_count_of_node(&self, node: NodeId) -> usize {
        let opens = |session: SessionId| {
            self.index
                .by_session
                .range((session, OpenId(0))..=(session, OpenId(u64::MAX)))
                .count()
        };
        self.sessions_of_node(node).map(|s| opens(s.id)).sum()
    }

    /// The opens attached to a node, ascending by id.
    pub fn opens_of_node(&self, node: NodeId) -> impl Iterator<Item = &Open> {
        let mut opens: Vec<&Open> = self
            .sessions_of_node(node)
            .flat_map(|s| self.opens_of_session(s.id))
            .collect();
        opens.sort_unstable_by_key(|o| o.id);
        opens.into_iter()
    }

    /// The opens with this CreateGuid, of all clients; ascending by id.
    pub fn opens_by_create_guid(&self, guid: CreateGuid) -> impl Iterator<Item = &Open> {
        let digest = digest_of_guid(guid);
        let known = self.index.by_create_guid.get(&digest).into_iter().flatten();
        known
            .filter_map(|id| self.open(*id))
            .filter(move |o| o.create_guid == Some(guid))
    }

    /// The open with this CreateGuid of this client.
    #[must_use]
    pub fn open_by_create_guid(&self, client_guid: ClientGuid, guid: CreateGuid) -> Option<&Open> {
        self.opens_by_create_guid(guid)
            .find(|o| o.client_guid == client_guid)
    }

    /// The opens of an application instance, of all clients; ascending by id.
    pub(crate) fn opens_of_app_instance(&self, app: Guid) -> impl Iterator<Item = &Open> + use<'_> {
        self.index
            .by_app_instance
            .range((app, OpenId(0))..=(app, OpenId(u64::MAX)))
            .filter_map(|(_, id)| self.open(*id))
    }

    /// The opens that are about to give a name.
    pub(crate) fn claimants(&self, name: NameClaim) -> impl Iterator<Item = &Open> {
        self.index
            .claims
            .range((name, OpenId(0))..=(name, OpenId(u64::MAX)))
            .filter_map(|(_, id)| self.open(*id))
    }

    /// A lease on a file.
    #[must_use]
    pub fn lease(&self, file: &FileKey, lease: LeaseId) -> Option<&Lease> {
        self.file(file)?.leases.get(&lease)
    }

    /// The files on which a client holds a lease of this key, ascending by key: one, or two when
    /// the first is being deleted.
    pub fn files_of_lease(&self, lease: LeaseId) -> impl Iterator<Item = &FileState> {
        let digest = digest_of_lease(lease);
        let opens = self.index.by_lease.get(&digest).into_iter().flatten();
        let file = |id: OpenId| {
            self.file(&self.open(id)?.file?)
                .filter(|f| f.leases.get(&lease).is_some())
        };
        let mut files: Vec<&FileState> = opens.filter_map(|id| file(*id)).collect();
        files.sort_unstable_by_key(|f| f.key);
        files.into_iter()
    }

    /// A share.
    #[must_use]
    pub fn share(&self, id: ShareId) -> Option<&Share> {
        self.shares.get(&id)
    }

    /// All shares, ascending by id.
    pub fn shares(&self) -> impl Iterator<Item = &Share> {
        self.shares.values()
    }

    /// The node that takes a share over: one that serves, sees its files and is not drained, with
    /// the fewest shares of its own, the lowest id first. `None` when no other serves.
    #[must_use]
    pub fn owner_for_share(
        &self,
        share: Option<ShareId>,
        instead_of: Option<NodeId>,
    ) -> Option<NodeId> {
        let mut owned: BTreeMap<NodeId, usize> = BTreeMap::new();
        for owner in self.shares.values().filter_map(|share| share.owner) {
            *owned.entry(owner).or_default() += 1;
        }
        let sees = |node: &Node| share.is_none_or(|share| node.serves(share));
        let able = self.nodes.values().filter(|node| {
            node.state == NodeState::Up && Some(node.id) != instead_of && sees(node)
        });
        able.map(|node| (owned.get(&node.id).copied().unwrap_or_default(), node.id))
            .min()
            .map(|(_, node)| node)
    }

    /// The shares whose owner does not serve, or asks its clients to move, though another node
    /// could take them over; with that owner.
    #[must_use]
    pub fn shares_without_owner(&self) -> Vec<(ShareId, NodeId)> {
        let able = |share: ShareId| {
            self.nodes
                .values()
                .filter(move |node| node.state == NodeState::Up && node.serves(share))
        };
        let owned = self
            .shares
            .values()
            .filter_map(|share| Some((share.id, share.owner?)));
        let is_lost = |(share, owner): &(ShareId, NodeId)| {
            able(*share).next().is_some() && able(*share).all(|node| node.id != *owner)
        };
        owned.filter(is_lost).collect()
    }

    /// A share, by name without regard to case.
    #[must_use]
    pub fn share_by_name(&self, name: &str) -> Option<&Share> {
        self.shares
            .values()
            .find(|share| eq_ignore_case(&share.name, name))
    }

    /// The domain that the cluster is a member of.
    #[must_use]
    pub fn domain(&self) -> Option<&Domain> {
        self.domain.as_ref()
    }

    /// What date it was when.
    #[must_use]
    pub fn dates(&self) -> &Dates {
        &self.dates
    }

    /// The block that a client meets, if any.
    #[must_use]
    pub fn client_block(&self, client: IpAddr) -> Option<&ClientBlock> {
        self.blocks
            .values()
            .find(|block| block.network.contains(client))
    }

    /// All blocks, ascending by address.
    pub fn client_blocks(&self) -> impl Iterator<Item = &ClientBlock> {
        self.blocks.values()
    }

    /// Names of files that are to be removed from the backend, and cannot be opened any more,
    /// ascending by id.
    pub fn pending_deletes(&self) -> impl Iterator<Item = &PendingDelete> {
        self.pending_deletes.values().inspect(|_| self.visit())
    }

    /// Those of them that have to be removed now, ascending by id.
    pub fn due_deletes(&self) -> impl Iterator<Item = &PendingDelete> {
        self.pending_deletes().filter(|delete| self.is_due(delete))
    }

    /// The named streams of a file that are to be removed.
    pub fn stream_deletes(&self, file: FileKey) -> impl Iterator<Item = &PendingDelete> {
        let of = |stream| DeleteId::of_file(FileKey { stream, ..file });
        let all = *of(1).start()..=*of(u64::MAX).end();
        self.pending_deletes.range(all).map(|(_, delete)| delete)
    }

    /// Tells whether a name has to be removed now. One by which streams are open stays until they
    /// are closed.
    // MS-FSA 2.1.5.4
    #[must_use]
    pub fn is_due(&self, delete: &PendingDelete) -> bool {
        let link = delete.link();
        let by_this_name =
            |open: &Open| self.is_same_link(delete.file, &link, &Link::of(delete.file, open));
        let mut opens = self
            .named_streams(&delete.file)
            .flat_map(|stream| stream.opens.iter())
            .filter_map(|id| self.open(*id));
        // A late unlink of the unfenced node would remove the next file of that name.
        !self.is_blocked(delete.file)
            && (delete.file != delete.file.unnamed() || !opens.any(by_this_name))
    }

    /// Tells whether this name of a file or of a stream's file, or the stream, is marked for
    /// deletion or being removed: it cannot be opened. Other names of the same file can.
    // MS-FSA 2.1.5.1.2
    #[must_use]
    pub fn is_delete_pending(&self, file: &FileKey, share: ShareId, path: &str) -> bool {
        let goes = |key| self.is_delete_pending_alone(key, share, path);
        goes(*file) || (*file != file.unnamed() && goes(file.unnamed()))
    }

    /// The same of a stream, whatever happens to its file.
    pub(crate) fn is_delete_pending_alone(&self, key: FileKey, share: ShareId, path: &str) -> bool {
        self.is_being_removed(key, share, path)
            || self.has_mark(key, || Link::new(key, share, path))
    }

    /// Tells whether a marked name has lost its last open: nothing takes the mark back.
    pub(crate) fn is_being_removed(&self, key: FileKey, share: ShareId, path: &str) -> bool {
        let link = Link::new(key, share, path);
        self.deletes_of(key)
            .any(|delete| self.is_same_link(key, &delete.link(), &link))
    }

    /// Tells whether what an open has is marked for deletion: the name by which it has the file, or
    /// the stream.
    #[must_use]
    pub fn is_marked(&self, open: &Open) -> bool {
        open.file
            .is_some_and(|key| self.has_mark(key, || Link::of(key, open)))
    }

    /// The names of a file, or the stream, that are to be removed from the backend.
    pub fn deletes_of(&self, file: FileKey) -> impl Iterator<Item = &PendingDelete> {
        self.pending_deletes
            .range(DeleteId::of_file(file))
            .map(|(_, delete)| delete)
    }

    /// Tells whether Expire would find work at this time.
    #[must_use]
    pub fn expiry_due(&self, now: LogTime) -> bool {
        self.next_expiry().is_some_and(|t| t <= now)
    }

    /// When Expire will next find work.
    #[must_use]
    pub fn next_expiry(&self) -> Option<LogTime> {
        let opens = self.index.detached.first().map(|(t, _)| *t);
        let oplocks = self.index.breaking_opens.first().map(|(t, _)| *t);
        let leases = self.index.breaking_leases.first().map(|(t, ..)| *t);
        let tokens = self.tokens.values().map(|t| t.expires);
        let lockouts = self.index.accounts.next_unlock();
        opens
            .into_iter()
            .chain(oplocks)
            .chain(leases)
            .chain(tokens)
            .chain(lockouts)
            .chain(self.next_delegation_expiry())
            .min()
    }
}
