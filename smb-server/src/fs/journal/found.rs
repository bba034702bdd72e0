//! The holder's work on journals that no client writes to: it examines those behind a block, and
//! carries out an operator's decision.

use std::sync::Arc;

use persistence_model::{JournalCommand, JournalRecord, Outcome};
use smb_backend::journal::{Journal, JournalName, Warrant};

use super::{
    holder::{Holder, Stop},
    order::{Decision, DecisionError, Order},
};
use crate::{state::journals::is_behind, store::StoreExt as _};

impl Holder {
    /// Merges the journal behind a new block, if nothing speaks against that. Success lifts the
    /// block.
    pub(super) async fn examine(&self, block: &JournalRecord) -> Result<(), Stop> {
        match self.journals_of(block).await?[..] {
            [] => Ok(()),
            _ if block.problem.is_some() => Err(Stop::Released),
            [name] => match self.merge_found(block, name, Warrant::Found).await {
                Err(Stop::Failed(reason)) => Err(undecided(name, &reason)),
                Err(Stop::Open) => Err(undecided(name, "the file was open when it was found")),
                result => result,
            },
            [name, ..] => Err(undecided(name, "the file has several journals")),
        }
    }

    /// Success ends the record.
    pub(super) async fn carry_out(
        &self,
        record: &JournalRecord,
        order: &Order,
    ) -> Result<(), Stop> {
        let (ordered, others): (Vec<_>, Vec<_>) =
            (self.journals_of(record).await?.into_iter()).partition(|name| name.id == order.id);
        let &name = ordered.first().ok_or(Stop::Released)?;
        match self.decide(record, name, order.decision).await {
            Ok(()) => order.set_result(Ok(())),
            Err(Stop::Open) => {
                order.set_result(Err(DecisionError::Open(record.path.clone())));
                return Err(Stop::Released);
            }
            Err(Stop::Failed(reason)) => {
                order.set_result(Err(DecisionError::Failed(reason.clone())));
                return Err(match record.is_block() {
                    true => undecided(name, &reason),
                    false => Stop::Failed(reason),
                });
            }
            Err(stop) => return Err(stop),
        }
        let (share, path, journal) = (&self.share.name, &record.path, name.to_string());
        let decision = order.decision;
        tracing::warn!(
            share,
            path,
            journal,
            ?decision,
            "an operator has ended a failover journal"
        );
        others.first().map_or(Ok(()), |other| {
            Err(undecided(*other, "the file had several journals"))
        })
    }

    async fn decide(
        &self,
        record: &JournalRecord,
        name: JournalName,
        decision: Decision,
    ) -> Result<(), Stop> {
        // The handles of a recorded journal have written to it. They must get no file without it.
        let has_writers = !record.is_block() && self.has_handles();
        if decision == Decision::Apply {
            return match self.merge_found(record, name, Warrant::Forced).await {
                Err(Stop::Elsewhere(_)) if has_writers => Err(Stop::Open),
                result => result,
            };
        }
        if has_writers {
            return Err(Stop::Open);
        }
        let names = Arc::clone(&self.names);
        self.change(move || name.remove(&*names.backend)).await
    }

    async fn journals_of(&self, record: &JournalRecord) -> Result<Vec<JournalName>, Stop> {
        if !record.is_block() {
            return Ok(vec![self.name_of(record)]);
        }
        // A listing that fails proves nothing, so the block stays as it is.
        let all = (self.server.idle_journals(&self.share).await).map_err(|_| Stop::Released)?;
        let own = all.found.iter().filter(|found| is_behind(record, found));
        Ok(own.map(|found| found.name).collect())
    }

    async fn merge_found(
        &self,
        record: &JournalRecord,
        name: JournalName,
        warrant: Warrant,
    ) -> Result<(), Stop> {
        let load = self.call(move |names| Journal::load(name.open(&*names.backend)?, name.id));
        let journal = Arc::new(load.await?);
        _ = self.local.journal.set(Arc::clone(&journal));
        if journal.target().is_none() {
            return Err(Stop::Failed("it has no intact frame".to_owned()));
        }
        // Before the proof, which a client could outdate by a write and a close.
        let is_open = record.is_block() && self.is_open().await?;
        self.until_recovered(record).await?;
        let target = self.target(record, &journal, warrant).await?;
        self.keep(&target);
        if is_open {
            return Err(Stop::Open);
        }
        let (share, path) = (&self.share.name, &record.path);
        tracing::info!(share, path, ?warrant, "merging a failover journal");
        self.merge(&journal, &target).await?;
        // An empty journal that could not be removed is harmless.
        _ = self.call(move |names| name.remove(&*names.backend)).await;
        Ok(())
    }

    /// The block keeps new handles away, so a file that is not open stays so.
    async fn is_open(&self) -> Result<bool, Stop> {
        // The records reject a second journal. But first they recall the file's delegation, whose
        // holder may have handles that no other node knows of.
        let recall = JournalCommand::Begin(self.file, self.by);
        match self.server.propose(recall.into()).await {
            Ok(Outcome::Rejected(_)) => Ok(self.has_handles()),
            _ => Err(Stop::Released),
        }
    }

    fn has_handles(&self) -> bool {
        (self.server.store).with_state(|state| state.has_record_of(self.file))
    }
}

/// The problem of a block names the journal, because its record has no id.
fn undecided(name: JournalName, reason: &str) -> Stop {
    Stop::Failed(format!("journal {:016x}: {reason}", name.id))
}
