//! What a node sees of a device, and what it can do to it.

use crate::Grant;

/// One call or program. A machine runs one at a time, also across a restart of its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Registers this key on all paths, in the place of the machine's earlier one.
    Register(Grant),
    /// Removes a registration, aborts its commands, and takes its reservation if it has that.
    PreemptAndAbort {
        /// The own key.
        key: Grant,
        /// An earlier one.
        victim: Grant,
    },
    /// Reserves the device for registrants only. Succeeds if this key has the reservation already.
    Reserve(Grant),
    /// DRBD: takes its disk back.
    Attach,
    /// DRBD: leaves the peer by force, which then freezes. Without force, the own disk would become
    /// outdated, and the peer would write on.
    Disconnect,
    /// DRBD: waits for the peer.
    Connect {
        /// After a split brain, this disk takes the data of the peer.
        discards_own_data: bool,
    },
    /// DRBD: becomes primary, never by force. Without its peer, this waits for the fence-peer handler.
    Promote,
    /// DRBD: becomes secondary.
    Demote,
    /// Mounts the file system.
    Mount,
    /// Unmounts it, and ends only when the kernel has let go of the device. A lazy unmount is none.
    Unmount,
}

/// How a step has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepResult {
    /// It has had its effect.
    Done,
    /// The device has answered RESERVATION CONFLICT.
    Conflict,
    /// It may or may not have had its effect.
    Failed,
}

/// Whether a step is in progress on this machine, also one of an earlier process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// None is.
    Idle,
    /// One is.
    Busy,
    /// One has exceeded its time limit, and may still have its effect.
    Overdue,
}

/// The device's file system on this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountStatus {
    /// The kernel has no mount of it, in any namespace.
    Absent,
    /// It is mounted, and has had no I/O error.
    Working,
    /// It is mounted, and has had one or does not answer.
    Failed,
}

/// DRBD's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DrbdLink {
    /// It does not try to connect.
    StandAlone,
    /// It waits for the peer.
    Connecting,
    /// It replicates.
    Connected {
        /// The peer's role.
        is_peer_primary: bool,
        /// The state of the peer's disk.
        is_peer_up_to_date: bool,
    },
}

/// The state of DRBD's disk, by DRBD's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DrbdDisk {
    /// It has failed, or was detached.
    Diskless,
    /// A resynchronization has begun to overwrite it.
    Inconsistent,
    /// It has left a primary in order.
    Outdated,
    /// It was attached without its peer, which may have written alone.
    Consistent,
    /// It has all writes up to the end of the last connection.
    UpToDate,
}

/// What DRBD shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DrbdStatus {
    /// The own role.
    pub is_primary: bool,
    /// The state of the own disk.
    pub disk: DrbdDisk,
    /// The fence-peer handler waits for an answer. A primary's I/O is frozen.
    pub is_frozen: bool,
    /// The connection.
    pub link: DrbdLink,
}

/// What a node sees. It must be read after the record that it is used with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeviceStatus {
    /// A recent read of the LUN, or of DRBD's disk, has succeeded.
    pub is_reachable: bool,
    /// The steps.
    pub activity: Activity,
    /// The file system.
    pub mount: MountStatus,
    /// None for a LUN.
    pub drbd: Option<DrbdStatus>,
}

impl DeviceStatus {
    /// The next step that takes this machine's hold on the device away.
    pub(crate) fn step_to_let_go(&self) -> Option<Step> {
        if self.mount != MountStatus::Absent {
            return Some(Step::Unmount);
        }
        self.drbd.filter(|it| it.is_primary).map(|_| Step::Demote)
    }

    /// Tells whether this machine cannot write, and is not about to.
    pub(crate) fn has_let_go(&self) -> bool {
        self.activity == Activity::Idle && self.step_to_let_go().is_none()
    }

    /// Tells whether this machine may own the device.
    ///
    /// The record cannot tell that: a primary whose peer has lost its disk, or has left in order,
    /// writes alone without asking. DRBD would promote a disk that is only consistent.
    pub(crate) fn is_usable(&self) -> bool {
        self.is_reachable && self.disk().is_none_or(|it| it == DrbdDisk::UpToDate)
    }

    pub(crate) fn disk(&self) -> Option<DrbdDisk> {
        self.drbd.map(|it| it.disk)
    }

    pub(crate) fn link(&self) -> Option<DrbdLink> {
        self.drbd.map(|it| it.link)
    }
}
