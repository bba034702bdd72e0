//! Which delegations and local opens a command meets on its way through the log.
//!
//! A holder opens by itself files that no other node has open. So a command of another node that
//! opens the file needs the holder's consent. The holder of a folder gives its names: a command of
//! another node that gives one, or that has to wait for one, needs its consent.

use std::collections::BTreeSet;

use super::table::FileConsent;
use crate::command::{Command, DisconnectReason, ReclaimKind, Subject};
use crate::effects::Effects;
use crate::event::Event;
use crate::id::{FileKey, Incarnation, LogTime, NodeId, OpenId};
use crate::record::{Grip, Holder};
use crate::state::State;

impl State {
    /// The file for which a command needs consent, and the incarnation that needs none.
    fn entered_by(&self, command: &Command) -> Option<(FileKey, Option<Incarnation>)> {
        match command.delegation_row().file {
            FileConsent::None => None,
            FileConsent::Enters(file, by) => Some((file, Some(by))),
            FileConsent::Reclaims(r) => {
                let named = match r.kind {
                    ReclaimKind::V2 { create_guid, .. } => Some(create_guid),
                    ReclaimKind::V1 | ReclaimKind::OldFileId => None,
                };
                let by_guid = named
                    .into_iter()
                    .flat_map(|guid| self.opens_by_create_guid(guid));
                let mut opens = self.open(r.open).into_iter().chain(by_guid);
                // An open that has its client is not given to another.
                let file = opens.find(|open| open.is_detached())?.file?;
                Some((file, Some(r.incarnation)))
            }
            FileConsent::Breaks(file) => (!self.has_record_of(file)).then_some((file, None)),
        }
    }

    /// A holder that has to consent to a command; `folder` as in [`Command::InFolder`].
    #[must_use]
    pub fn stands_in_the_way(
        &self,
        command: &Command,
        folder: Option<FileKey>,
    ) -> Option<(Grip, Holder)> {
        if self.delegation_count() == 0 {
            return None;
        }
        self.holder_of_name_in(command, folder).or_else(|| {
            let (file, by) = self.entered_by(command)?;
            self.holder_of(file)
                .filter(|(_, holder)| by != Some(holder.incarnation))
        })
    }

    /// Another node that may have a local claim on the name of a command.
    fn holder_of_name_in(
        &self,
        command: &Command,
        folder: Option<FileKey>,
    ) -> Option<(Grip, Holder)> {
        let row = command.delegation_row();
        let by = match (row.gives, row.file) {
            (Some((_, by)), _) if folder.is_none() => return self.other_holder_of_names(by),
            (Some((_, by)), _) => by,
            // The file may be one that the holder has made, and not yet confirmed.
            (None, FileConsent::Enters(file, by))
                if folder.is_some() && row.awaits.is_some() && !self.is_recorded(file) =>
            {
                by
            }
            (None, _) => return None,
        };
        self.holder_of_names(folder)
            .filter(|(_, holder)| holder.incarnation != by)
    }

    /// The files whose local opens and locks must be in the records before some delegations end.
    #[must_use]
    pub fn local_files_under(&self, grips: &[Grip]) -> Vec<FileKey> {
        let keys: BTreeSet<Option<FileKey>> = grips.iter().map(|grip| grip.file).collect();
        let is_covered = |file: FileKey| {
            [Some(file), Some(file.range()), None]
                .iter()
                .any(|key| keys.contains(key))
        };
        // A claim tells neither its folder nor the file that it replaces.
        let claims_name = |file: &FileKey| {
            let mut opens = self.file(file).into_iter().flat_map(|it| &it.opens);
            opens.any(|id| self.open(*id).is_some_and(|open| open.claim.is_some()))
        };
        (self.local_files().into_iter().map(|(file, _)| file))
            .chain(self.locked_files(LogTime(u64::MAX)))
            .filter(|file| is_covered(*file) || claims_name(file))
            .collect()
    }

    /// Whether a node other than `node` may have a file open without a record.
    #[must_use]
    pub fn may_be_open_elsewhere(&self, file: FileKey, node: NodeId) -> bool {
        self.holder_of(file)
            .is_some_and(|(_, holder)| holder.node != node)
    }

    /// A command that its proposer has given up enters a file with local opens. All nodes apply it,
    /// so the local opens are closed.
    pub(crate) fn clear_the_way(&mut self, fx: &mut Effects, command: &Command) {
        if !self.has_local_opens() {
            return;
        }
        if let Some((file, _)) = self.entered_by(command) {
            self.close_local_opens(fx, file);
        }
    }

    /// Closes the opens of a file that only this node knows.
    pub(crate) fn close_local_opens(&mut self, fx: &mut Effects, file: FileKey) {
        let file = file.unnamed();
        if !self.is_open_here(file) {
            return;
        }
        for open in self.local_records(&[file]).opens {
            if let Some(owner) = open.owner {
                fx.event(Event::OpenTaken {
                    open: open.id,
                    node: owner.node,
                    incarnation: owner.incarnation,
                });
            }
        }
        self.forget_local([file]);
    }

    /// The files with local opens that a command could meet: it must find them in the records.
    #[must_use]
    pub fn local_files_met_by(&self, command: &Command) -> Vec<FileKey> {
        if !self.has_local_records() {
            return Vec::new();
        }
        let mut files = match command.footprint().subject {
            // With whatever is open beneath it.
            Subject::Rename { open, .. } if self.open(open).is_some_and(|o| o.is_directory) => {
                self.local_files().into_iter().map(|(f, _)| f).collect()
            }
            _ => self.files_met_by(command),
        };
        files.retain(|file| self.is_open_here(*file) || self.is_locked_here(*file));
        files
    }

    /// The files that a command is about, as far as they are known.
    #[must_use]
    pub fn files_met_by(&self, command: &Command) -> Vec<FileKey> {
        let of_open = |id: OpenId| self.open(id).and_then(|open| open.file);
        let of_guid = |guid| {
            let opens = self.opens_by_create_guid(guid);
            opens.filter_map(|open| open.file)
        };
        let of_lease = |lease| self.files_of_lease(lease).map(|file| file.key);
        let mut files: Vec<FileKey> = match command.footprint().subject {
            Subject::Create(r) => (r.file.into_iter())
                .chain(r.create_guid.into_iter().flat_map(of_guid))
                .chain(r.lease_id().into_iter().flat_map(of_lease))
                .collect(),
            Subject::Reclaim(r) => {
                let guid = match r.kind {
                    ReclaimKind::V2 { create_guid, .. } => Some(create_guid),
                    ReclaimKind::V1 | ReclaimKind::OldFileId => None,
                };
                (of_open(r.open).into_iter())
                    .chain(guid.into_iter().flat_map(of_guid))
                    .collect()
            }
            Subject::Reservation(open, file) => of_open(open).into_iter().chain([file]).collect(),
            Subject::Open(open) | Subject::OwnOpen(open) | Subject::Renamed(open) => {
                of_open(open).into_iter().collect()
            }
            Subject::File(file) | Subject::RemovedFile(file) => vec![file],
            Subject::Lease(lease) => of_lease(lease).collect(),
            Subject::Rename { open, target, .. } => {
                of_open(open).into_iter().chain(target).collect()
            }
            Subject::Session(session) => match command {
                // What it names is closed one by one.
                Command::DisconnectOpens {
                    why: DisconnectReason::TreeDisconnect(opens),
                    ..
                } => opens.iter().filter_map(|id| of_open(*id)).collect(),
                _ => (self.opens_of_session(session))
                    .filter_map(|open| open.file)
                    .collect(),
            },
            Subject::AllOpens | Subject::Configuration => Vec::new(),
        };
        if let Some(name) = command.delegation_row().awaits {
            let local = self.claimants(name).filter(|open| self.is_local(open.id));
            files.extend(local.filter_map(|open| open.file).chain([name.key()]));
        }
        files.iter_mut().for_each(|file| *file = file.unnamed());
        files.sort_unstable();
        files.dedup();
        files
    }
}
