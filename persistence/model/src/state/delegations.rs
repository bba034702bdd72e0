//! Which node decides without the log about which files ([`Delegation`]).
//!
//! A holder opens by itself what no other node has open. So a command of another node that gives
//! the file an open needs the holder's consent. The holder of all files gives names, too: a command
//! of another node that claims one needs its consent.

use super::{RecordKey, State};
use crate::command::{Command, ReclaimKind, Subject};
use crate::effects::Effects;
use crate::id::{FileKey, Incarnation, LogTime, NodeId};
use crate::record::{Delegation, Grip, Holder, Node};

/// No cluster has more of them.
const DELEGATIONS_MAX: usize = 1 << 16;
/// From here on holders give back what they do not use.
const DELEGATIONS_MANY: usize = DELEGATIONS_MAX / 2;

/// Format level from which on no node gets a file while another one has all files, and that one
/// gives names.
const COVERED_LEVEL: u16 = 4;

impl State {
    /// The node that decides about a file, and by which delegation.
    #[must_use]
    pub fn holder_of(&self, file: FileKey) -> Option<(Grip, Holder)> {
        if self.delegations.is_empty() {
            return None;
        }
        let file = Some(file.unnamed());
        let own = self.delegations.get(&file);
        // One whose holder has ended says nothing any more.
        let own = own.filter(|own| own.holder.is_none_or(|holder| self.holds(&holder)));
        let delegation = own.or_else(|| self.delegations.get(&None))?;
        let holder = delegation.holder.filter(|holder| self.holds(holder))?;
        let grip = Grip {
            file: delegation.file,
            grant: holder.grant,
        };
        Some((grip, holder))
    }

    /// The node that gives names without the log: the holder of all files.
    pub(super) fn holder_of_names(&self) -> Option<(Grip, Holder)> {
        let holder = self.delegations.get(&None)?.holder?;
        let grip = Grip {
            file: None,
            grant: holder.grant,
        };
        (self.level() >= COVERED_LEVEL && self.holds(&holder)).then_some((grip, holder))
    }

    /// Whether this very grant is still in force.
    #[must_use]
    pub fn is_in_force(&self, grip: Grip) -> bool {
        let holder = self.delegations.get(&grip.file).and_then(|d| d.holder);
        holder.is_some_and(|holder| holder.grant == grip.grant && self.holds(&holder))
    }

    /// The nodes that decide about files, but for this one.
    #[must_use]
    pub fn other_holders(&self, than: NodeId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self
            .delegations
            .values()
            .filter_map(|delegation| delegation.holder)
            .filter(|holder| holder.node != than && self.holds(holder))
            .map(|holder| holder.node)
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Some of a holder's delegations, the oldest first, when there are many in all.
    #[must_use]
    pub fn delegations_to_give_back(&self, of: Incarnation, at_most: usize) -> Vec<Grip> {
        if self.delegations.len() < DELEGATIONS_MANY {
            return Vec::new();
        }
        let grip = |delegation: &Delegation| {
            let holder = delegation.holder.filter(|h| h.incarnation == of)?;
            Some(Grip {
                file: Some(delegation.file?),
                grant: holder.grant,
            })
        };
        let mut own: Vec<Grip> = self.delegations.values().filter_map(grip).collect();
        own.sort_unstable_by_key(|grip| grip.grant);
        own.truncate(at_most);
        own
    }

    fn holds(&self, holder: &Holder) -> bool {
        self.node(holder.node)
            .is_some_and(|n| Node::is_live(n) && n.incarnation == holder.incarnation)
    }

    /// Whether the records speak of a file or one of its streams.
    #[must_use]
    pub fn has_record_of(&self, file: FileKey) -> bool {
        let file = file.unnamed();
        self.file(&file).is_some() || self.named_streams(&file).next().is_some()
    }

    /// The file that may get a new open by a command, and the incarnation that proposes it, if the
    /// command names one.
    fn entered_by(&self, command: &Command) -> Option<(FileKey, Option<Incarnation>)> {
        match (command.footprint().subject, command) {
            (Subject::Create(r), _) => Some((r.file?, Some(r.incarnation))),
            (Subject::Reservation(_, file), Command::ConfirmOpen { by, .. }) => {
                Some((file, Some(*by)))
            }
            (Subject::Rename { target, .. }, Command::RenameIntent { by, .. }) => {
                Some((target?, Some(*by)))
            }
            (Subject::Reclaim(r), _) => {
                let named = match r.kind {
                    ReclaimKind::V2 { create_guid, .. } => Some(create_guid),
                    ReclaimKind::V1 => None,
                };
                let by_guid = named
                    .into_iter()
                    .flat_map(|guid| self.opens_by_create_guid(guid));
                let mut opens = self.open(r.open).into_iter().chain(by_guid);
                // One that has its client is not given to another.
                let file = opens.find(|open| open.is_detached())?.file?;
                Some((file, Some(r.incarnation)))
            }
            // Caches are broken, and only records know of any.
            (Subject::File(file), _) => (!self.has_record_of(file)).then_some((file, None)),
            _ => None,
        }
    }

    /// The holder whose consent a command needs.
    #[must_use]
    pub fn stands_in_the_way(&self, command: &Command) -> Option<(Grip, Holder)> {
        if self.delegations.is_empty() {
            return None;
        }
        if let Some((_, by)) = command.claim()
            && let Some((grip, holder)) = self.holder_of_names()
            && holder.incarnation != by
        {
            return Some((grip, holder));
        }
        let (file, by) = self.entered_by(command)?;
        self.holder_of(file)
            .filter(|(_, holder)| by != Some(holder.incarnation))
    }

    /// A command that was given up enters a file that is locally open: it has been decided by all,
    /// and goes before.
    pub(crate) fn clear_the_way(&mut self, fx: &mut Effects, command: &Command) {
        if self.has_local_opens()
            && let Some((file, _)) = self.entered_by(command)
        {
            self.revoke_local(fx, file.unnamed());
        }
    }

    /// A holder has no use for its delegation any more, or has consented to its end. The file is
    /// not delegated again before `free_from`.
    pub(crate) fn end_delegation(&mut self, grip: Grip, free_from: LogTime) {
        let Some(delegation) = self.delegations.get_mut(&grip.file) else {
            return;
        };
        if delegation.holder.map(|holder| holder.grant) != Some(grip.grant) {
            return;
        }
        (delegation.holder, delegation.free_from) = (None, free_from);
        self.touch(RecordKey::Delegation(grip.file));
    }

    /// Whether a file, or all of them, would be given to a node that asks for it.
    #[must_use]
    pub fn may_be_delegated(&self, now: LogTime, file: Option<FileKey>, to: NodeId) -> bool {
        let is_free = self.delegations.get(&file).map_or_else(
            || self.delegations.len() < DELEGATIONS_MAX,
            |present| {
                present
                    .holder
                    .map_or(present.free_from <= now, |holder| !self.holds(&holder))
            },
        );
        // From this level on all nodes know that a file goes with all files.
        let is_covered = self.level() >= COVERED_LEVEL
            && file.is_some_and(|file| {
                self.holder_of(file)
                    .is_some_and(|(grip, holder)| grip.file.is_none() && holder.node != to)
            });
        // All files go to a node only while no other one has clients.
        let mut others = self.nodes().filter(|node| node.id != to && node.is_live());
        is_free
            && !is_covered
            && (file.is_some() || !others.any(|n| self.sessions_of_node(n.id).next().is_some()))
    }

    /// Gives a file, or all of them, to a node if it is free.
    pub(crate) fn delegate(
        &mut self,
        now: LogTime,
        file: Option<FileKey>,
        to: (NodeId, Incarnation),
    ) {
        let file = file.map(FileKey::unnamed);
        if !self.may_be_delegated(now, file, to.0) {
            return;
        }
        let Some(cluster) = self.cluster.as_mut() else {
            return;
        };
        let grant = cluster.next_open;
        cluster.next_open += 1;
        self.touch(RecordKey::Cluster);
        let holder = Holder {
            node: to.0,
            incarnation: to.1,
            grant,
        };
        let delegation = Delegation {
            file,
            holder: Some(holder),
            free_from: now,
        };
        self.delegations.insert(file, delegation);
        self.touch(RecordKey::Delegation(file));
    }

    /// Forgets what a node had in former incarnations.
    pub(crate) fn forget_delegations_of(&mut self, node: NodeId) {
        let gone: Vec<Option<FileKey>> = self
            .delegations
            .values()
            .filter(|delegation| delegation.holder.is_some_and(|holder| holder.node == node))
            .map(|delegation| delegation.file)
            .collect();
        for file in gone {
            self.delegations.remove(&file);
            self.touch(RecordKey::Delegation(file));
        }
    }
}
