//! What a reclaimed handle keeps (docs/design/opens.md). The two patterns below name every field,
//! so a new one does not compile until it stands in one of their groups.

use std::sync::atomic::Ordering::{Acquire, Release};

use persistence_model::HandleState;
use smb_types::CreateOptions;

use super::{MODE_OPTIONS, Open, OptionalState};

impl Open {
    /// The state that the records need beside the open's own record.
    pub(crate) fn kept_state(&self) -> HandleState {
        let Self {
            // In the open's record.
            open_id,
            client_guid: _,
            file: _,
            path: _,
            stream: _,
            granted_access: _,
            desired_access: _,
            share_access: _,
            create_options: _,
            is_directory: _,
            create_guid: _,
            lease_key: _,
            parent_lease_key: _,
            oplock_level: _,
            is_persistent: _,
            is_durable: _,
            is_resilient: _,
            replay_eligible: _,
            write_through: _,
            // In its record of cached writes.
            unsynced: _,
            write_reports: _,
            // Recorded here.
            frozen_times,
            mode,
            next_quota,
            reserves_room,
            optional,
            // Derived from the reclaim, which gives the open new ones (MS-SMB2 3.3.5.9.12).
            file_id: _,
            session_id,
            tree: _,
            connection: _,
            channel_sequence: _,
            place: _,
            allowed: _,
            // Derived from the records and from the file.
            kind: _,
            enumeration: _,
            deferred_change_time: _,
            deleted_under: _,
            modified: _,
            backup_mark: _,
            known_size: _,
            // Recorded when it is set, but not when a READ or WRITE moves it (MS-SMB2 2.2.19).
            position: _,
            // Lost with the requests in progress (MS-SMB2 3.3.7.1).
            notify: _,
            notify_wake: _,
            idle: _,
            ended: _,
            revoked: _,
            closing: _,
            name_change: _,
            // Statistics of one node.
            first_write: _,
            traffic: _,
            watched: _,
        } = self;
        let mut state = optional.get().map(|it| it.kept_state()).unwrap_or_default();
        (state.open, state.session) = (*open_id, *session_id);
        state.frozen_times = frozen_times.load(Acquire);
        state.next_quota = next_quota.load(Acquire);
        state.mode = CreateOptions(mode.load(Acquire));
        state.reserves_room = reserves_room.load(Acquire);
        state
    }

    /// The reverse, for a new open.
    pub(crate) fn set_kept_state(&self, state: &HandleState) {
        self.frozen_times.store(state.frozen_times, Release);
        self.mode.store(state.mode.0, Release);
        self.position.store(state.position, Release);
        self.next_quota.store(state.next_quota, Release);
        self.reserves_room.store(state.reserves_room, Release);
        *self.optional().kept.lock() = state.clone();
    }

    /// Tells whether a state is what the open's own record implies.
    pub(crate) fn is_initial(&self, state: &HandleState) -> bool {
        let mut initial = HandleState::default();
        (initial.open, initial.session) = (self.open_id, self.session_id);
        initial.mode = self.create_options & MODE_OPTIONS;
        *state == initial
    }
}

impl OptionalState {
    fn kept_state(&self) -> HandleState {
        let Self {
            // Recorded here.
            kept,
            // Derived from the records and from the file.
            link_target: _,
            links_to_list: _,
            has_kernel_locks: _,
            lacks_kernel_locks: _,
            awaits_merge: _,
            has_lock_task: _,
            has_new_lock: _,
            has_awaited_stale_writes: _,
            leased_descriptor: _,
            audited_rights: _,
            owed_write_time: _,
            journal_user: _,
            reclaimed: _,
            // Each session reports its first use of a handle.
            audited: _,
            // Lost with the requests in progress.
            lock_change: _,
            unsynced_report: _,
            submitters: _,
            had_company: _,
            kept_times: _,
            numbering: _,
            listed_by: _,
        } = self;
        kept.lock().clone()
    }
}
