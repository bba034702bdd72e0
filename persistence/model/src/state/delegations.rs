//! The table of delegations: which node decides about which files without the log ([`Delegation`]).

use super::{RecordKey, State};
use crate::id::{FileKey, Incarnation, LogTime, NodeId};
use crate::record::{Delegation, FlushMark, Grip, Holder, Node};
use crate::upgrade::level;

/// No cluster has more of them.
const DELEGATIONS_MAX: usize = 1 << 16;

impl State {
    /// The node that decides about a file, and by which delegation. A range does not cover a file
    /// that is in the records, so its opens and reclaims never wait for the range's holder.
    #[must_use]
    pub fn holder_of(&self, file: FileKey) -> Option<(Grip, Holder)> {
        let holder = self.narrowest_holder(Some(file.unnamed()));
        holder.filter(|(grip, _)| !(grip.is_range() && self.is_recorded(file)))
    }

    /// The node that gives names in a folder without the log. Without a folder, only the holder of
    /// all files does.
    #[must_use]
    pub fn holder_of_names(&self, folder: Option<FileKey>) -> Option<(Grip, Holder)> {
        self.narrowest_holder(folder.map(FileKey::contents))
            .filter(|_| self.level() >= level::COVERED)
    }

    pub(crate) fn holder_of_range(&self, range: FileKey) -> Option<Holder> {
        self.narrowest_holder(Some(range)).map(|(_, holder)| holder)
    }

    /// The holder by the key's own delegation, or else by that of its range, or of all files.
    fn narrowest_holder(&self, key: Option<FileKey>) -> Option<(Grip, Holder)> {
        if self.delegations.is_empty() {
            return None;
        }
        let mut delegations = [key, key.map(FileKey::range), None]
            .into_iter()
            .filter_map(|key| self.delegations.get(&key));
        // One whose holder has ended says nothing any more.
        (delegations.find(|it| it.holder.is_none_or(|holder| self.holds(&holder))))?.grip()
    }

    /// A node other than `than` that gives names in any folder.
    pub(crate) fn other_holder_of_names(&self, than: Incarnation) -> Option<(Grip, Holder)> {
        if self.level() < level::COVERED {
            return None;
        }
        let is_other = |(_, it): &(Grip, Holder)| it.incarnation != than && self.holds(it);
        (self.delegations.values())
            .filter(|it| it.file.is_none_or(FileKey::is_group))
            .filter_map(Delegation::grip)
            .find(is_other)
    }

    /// When a delegation that is in force was granted.
    #[must_use]
    pub fn granted_at(&self, grip: Grip) -> Option<LogTime> {
        let delegation = self.delegations.get(&grip.file)?;
        self.is_in_force(grip).then_some(delegation.free_from)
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

    /// Whether the cluster's format level lets this version take and use delegations.
    #[must_use]
    pub fn delegates(&self) -> bool {
        self.level() >= level::FLUSH
    }

    /// How many delegations are recorded, with and without a holder.
    #[must_use]
    pub fn delegation_count(&self) -> usize {
        self.delegations.len()
    }

    /// The delegations of an incarnation but that of all files, with the time of each grant.
    pub fn delegations_of(&self, of: Incarnation) -> impl Iterator<Item = (Grip, LogTime)> {
        self.delegations.values().filter_map(move |delegation| {
            let holder = delegation.holder.filter(|h| h.incarnation == of)?;
            let grip = Grip {
                file: Some(delegation.file?),
                grant: holder.grant,
            };
            Some((grip, delegation.free_from))
        })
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

    /// The same without local opens.
    pub(crate) fn is_recorded(&self, file: FileKey) -> bool {
        let file = file.unnamed();
        (self.file(&file).is_some() && !self.has_local_record(file))
            || self.named_streams(&file).next().is_some()
    }

    /// Replaces or removes the record of a delegation.
    fn set_delegation(&mut self, file: Option<FileKey>, new: Option<Delegation>) {
        let old = match new {
            Some(new) => self.delegations.insert(file, new),
            None => self.delegations.remove(&file),
        };
        let index = &mut self.index.ended_delegations;
        if let Some(ended) = old.and_then(|old| old.ended()) {
            index.remove(&ended);
        }
        index.extend(new.and_then(|new| new.ended()));
        self.touch(RecordKey::Delegation(file));
    }

    fn is_granted(&self, grip: Grip) -> bool {
        let holder = self.delegations.get(&grip.file).and_then(|d| d.holder);
        holder.is_some_and(|holder| holder.grant == grip.grant)
    }

    /// A holder has consented to the end of its delegation. The log decides for `shared_ms`.
    pub(crate) fn share_delegation(&mut self, grip: Grip, now: LogTime, shared_ms: u64) {
        if shared_ms == 0 && grip.file.is_some_and(FileKey::is_group) {
            self.return_delegation(grip, now);
        } else {
            self.end_delegation(grip, now.plus(shared_ms));
        }
    }

    /// The file is not delegated again before `free_from`.
    fn end_delegation(&mut self, grip: Grip, free_from: LogTime) {
        if self.is_granted(grip) {
            let ended = Delegation {
                file: grip.file,
                holder: None,
                free_from,
            };
            self.set_delegation(grip.file, Some(ended));
        }
    }

    /// A holder gives a delegation back.
    pub(crate) fn return_delegation(&mut self, grip: Grip, now: LogTime) {
        if !self.delegates() {
            self.end_delegation(grip, now);
        } else if self.is_granted(grip) {
            self.set_delegation(grip.file, None);
        }
    }

    /// When the next delegation without a holder can be removed.
    pub(super) fn next_delegation_expiry(&self) -> Option<LogTime> {
        let (first, _) = self.index.ended_delegations.first()?;
        self.delegates().then_some(*first)
    }

    /// Removes delegations without a holder that have no effect from `until` on, earliest first.
    pub(crate) fn expire_delegations(&mut self, until: LogTime, at_most: usize) {
        for _ in 0..at_most {
            match self.index.ended_delegations.first() {
                Some(&(end, file)) if end <= until && self.delegates() => {
                    self.set_delegation(file, None);
                }
                _ => return,
            }
        }
    }

    /// Whether the table takes one more delegation. That of all files always fits, and one without
    /// a holder makes room.
    fn has_room_for(&self, file: Option<FileKey>) -> bool {
        self.delegations.len() < DELEGATIONS_MAX
            || (self.delegates() && (file.is_none() || !self.index.ended_delegations.is_empty()))
    }

    /// Whether a file, or all of them, would be given to a node that asks for it.
    #[must_use]
    pub fn may_be_delegated(&self, now: LogTime, file: Option<FileKey>, to: NodeId) -> bool {
        let is_free = self.delegations.get(&file).map_or_else(
            || self.has_room_for(file),
            |present| {
                present
                    .holder
                    .map_or(present.free_from <= now, |holder| !self.holds(&holder))
            },
        );
        // From this level on all nodes know that a file goes with all files.
        let is_covered =
            self.level() >= level::COVERED && file.is_some_and(|key| self.is_covered(key, to));
        // All files go to a node only while no other one has clients.
        let mut others = self.nodes().filter(|node| node.id != to && node.is_live());
        is_free
            && !is_covered
            && (file.is_some() || !others.any(|n| self.sessions_of_node(n.id).next().is_some()))
    }

    /// Whether a new delegation would take something from a wider one without a consent.
    fn is_covered(&self, key: FileKey, to: NodeId) -> bool {
        // It would leave recorded files, beside which there may be local opens, without a holder.
        if key.is_range() {
            return self.narrowest_holder(None).is_some();
        }
        let holder = match key.is_contents() {
            true => self.holder_of_names(Some(key)),
            false => self.holder_of(key),
        };
        holder.is_some_and(|(_, holder)| holder.node != to)
    }

    /// Gives a file, or all of them, to a node if it is free.
    pub(crate) fn delegate(
        &mut self,
        now: LogTime,
        file: Option<FileKey>,
        to: (NodeId, Incarnation),
    ) {
        let file = file.map(|key| if key.is_group() { key } else { key.unnamed() });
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
        self.set_delegation(file, Some(delegation));
        if self.delegations.len() > DELEGATIONS_MAX {
            self.expire_delegations(LogTime(u64::MAX), 1);
        }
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
            self.set_delegation(file, None);
        }
        if self.flush_marks.remove(&node).is_some() {
            self.touch(RecordKey::FlushMark(node));
        }
    }

    /// Whether the log has applied this flush, or a later one.
    pub(crate) fn has_flushed(&self, node: NodeId, of: Incarnation, sequence: u64) -> bool {
        let mark = self.flush_marks.get(&node);
        mark.is_some_and(|mark| mark.incarnation == of && mark.sequence >= sequence)
    }

    pub(crate) fn set_flush_mark(&mut self, mark: FlushMark) {
        self.flush_marks.insert(mark.node, mark);
        self.touch(RecordKey::FlushMark(mark.node));
    }
}
