//! A change in the making: its commands, and a copy of the configuration that they were applied to.

use axum::http::StatusCode;
use futures::FutureExt as _;
use persistence::Store;
use persistence_model::{
    Command, ConfigCommand, LogTime, NegotiateOffer, Outcome, Rejection, ShareId, State as Records,
    codec, level,
};

use crate::Problem;

/// A larger change does not fit into one entry of the Raft log.
const TRANSACTION_BYTES_MAX: usize = 120 << 10;

pub(crate) struct Draft {
    /// Of the configuration before the change.
    pub(super) version: u32,
    /// The configuration after the commands so far.
    pub(crate) records: Records,
    pub(crate) warnings: Vec<String>,
    /// A part of the change must not be committed alone.
    pub(crate) needs_transaction: bool,
    is_offer_fixed: bool,
    commands: Vec<(Command, Outcome)>,
}

/// A share's definition also needs the level of each of its options.
fn level_for(command: &Command) -> u16 {
    use persistence_model::ShareDefinition::{Add, Change};
    let Command::ShareDefine(definition) = command else {
        return command.format();
    };
    let (Add { config, .. } | Change { config, .. }) = &**definition else {
        return command.format();
    };
    let levels = config
        .options
        .iter()
        .map(|it| Command::ShareOptionSet(ShareId(0), it.clone(), true).format());
    levels.fold(command.format(), u16::max)
}

impl Draft {
    pub(super) fn new(current: &Records) -> Self {
        let records = current.configuration();
        Self {
            is_offer_fixed: current.is_offer_fixed(),
            version: records.configuration_version(),
            records,
            warnings: Vec::new(),
            needs_transaction: false,
            commands: Vec::new(),
        }
    }

    /// Applies a command to the copy, with the code that applies it on every node.
    pub(crate) fn run(&mut self, command: Command) -> Result<Outcome, Problem> {
        if self.records.level() < level_for(&command) {
            let because =
                "this is possible when all nodes run this version: finish the upgrade first";
            return Err(Problem::new(StatusCode::CONFLICT, because));
        }
        if let Command::ShareRemove { share } = command
            && self
                .records
                .journals()
                .all
                .iter()
                .any(|it| it.share == share)
        {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "the share has failover journals: wait until `holdfast status` shows none",
            ));
        }
        let fixed = self.is_offer_fixed.then(|| self.records.negotiate_offer());
        match self.records.apply(LogTime::default(), &command).outcome {
            Outcome::Rejected(rejection) if matches!(command, Command::Snapshot(..)) => {
                Err(smb_server::snapshots::SnapshotError::Rejected(rejection).into())
            }
            Outcome::Rejected(rejection) => Err(rejection.into()),
            _ if fixed.is_some_and(|offer| offer != self.records.negotiate_offer()) => {
                Err(Problem::new(StatusCode::CONFLICT, NegotiateOffer::FIXED))
            }
            outcome => {
                self.commands.push((command, outcome.clone()));
                Ok(outcome)
            }
        }
    }

    pub(super) fn fits_transaction(&self) -> bool {
        let sizes = (self.commands.iter()).map(|(command, _)| codec::encode_command(command).len());
        self.records.level() >= level::CONFIGURE && sizes.sum::<usize>() <= TRANSACTION_BYTES_MAX
    }

    /// Adds a warning if the commands cannot be committed together.
    pub(super) fn warn_of_steps(&mut self) {
        if !self.fits_transaction() {
            let text = "the changes are committed one by one, because they are too many or an upgrade is not finished";
            self.warnings.push(text.to_owned());
        }
    }

    /// False: the configuration has changed meanwhile, and nothing was done. A single command
    /// checks what it depends on, unless `is_exact` asks for the same configuration in all.
    pub(super) async fn commit(mut self, store: &Store, is_exact: bool) -> Result<bool, Problem> {
        if self.fits_transaction() && (is_exact || self.commands.len() > 1) {
            let (version, commands) = (
                self.version,
                self.commands.into_iter().map(|(it, _)| it).collect(),
            );
            self.commands = vec![(
                Command::Configure(ConfigCommand::Transaction { version, commands }),
                Outcome::Done,
            )];
        }
        let propose = |command| async { Ok(store.propose(command).await?) }.boxed();
        one_by_one(self.commands, propose).await
    }
}

/// Proposes commands until one fails. A new share that has not got all its options is removed.
async fn one_by_one<F: Future<Output = Result<Outcome, Problem>>>(
    commands: Vec<(Command, Outcome)>,
    mut propose: impl FnMut(Command) -> F,
) -> Result<bool, Problem> {
    // The share that is being added, with the position of its first command.
    let mut unfinished = None;
    for (at, (command, planned)) in commands.iter().enumerate() {
        let next = commands.get(at + 1).map(|(command, _)| command);
        let result = propose(command.clone()).await;
        if let (Ok(Outcome::ShareAdded { share }), Outcome::ShareAdded { share: named }) =
            (&result, planned)
        {
            unfinished = sets_up(next, *named).then_some((*share, at));
        }
        let (mut kept, problem) = match result {
            Ok(Outcome::Rejected(Rejection::Changed)) => (at, None),
            Ok(Outcome::Rejected(rejection)) => (at, Some(rejection.into())),
            Err(problem) => (at, Some(problem)),
            // The later commands name the id that the share or the group was to get.
            Ok(outcome) if outcome != *planned && next.is_some() => (at + 1, None),
            Ok(_) => {
                unfinished = unfinished.filter(|(share, _)| sets_up(next, *share));
                continue;
            }
        };
        if let Some((share, first)) = unfinished
            && matches!(
                propose(Command::ShareRemove { share }).await,
                Ok(Outcome::Done)
            )
        {
            kept = first;
        }
        if kept == 0 {
            return problem.map_or(Ok(false), Err);
        }
        let because = format!(
            "{}. Only a part of the change was made, and a share may refuse all clients: check `holdfast export`, and make the rest of the change",
            problem.unwrap_or_else(|| Rejection::Changed.into()).text()
        );
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    Ok(true)
}

fn sets_up(command: Option<&Command>, new: ShareId) -> bool {
    matches!(command, Some(Command::ShareOptionSet(share, ..) | Command::ShareChange { share, .. }) if *share == new)
}

#[cfg(test)]
mod tests {
    use persistence_model::{ShareOption, SharePlacement, ShareSettings};

    use super::*;

    #[tokio::test]
    async fn a_new_share_without_its_options_is_removed() {
        let added = |id| Outcome::ShareAdded { share: ShareId(id) };
        let removal = |id| Command::ShareRemove { share: ShareId(id) };
        let add = Command::ShareAdd {
            name: "new".to_owned(),
            settings: ShareSettings::default(),
            placement: SharePlacement::AllNodes,
        };
        let option = Command::ShareOptionSet(ShareId(1), ShareOption::HomeFolders, true);
        let other = Command::GroupRemove {
            name: "old".to_owned(),
        };
        let refused = || Outcome::Rejected(Rejection::LimitReached);
        for (outcomes, last, result) in [
            // Another operator's share has got the id: the change is planned again.
            (vec![added(2), Outcome::Done], removal(2), Some(false)),
            (vec![added(1), refused(), Outcome::Done], removal(1), None),
            (
                vec![added(1), Outcome::Done, refused()],
                other.clone(),
                None,
            ),
        ] {
            let commands = vec![
                (add.clone(), added(1)),
                (option.clone(), Outcome::Done),
                (other.clone(), Outcome::Done),
            ];
            let (mut outcomes, mut sent) = (outcomes.into_iter(), None);
            let propose = |command| {
                sent = Some(command);
                std::future::ready(Ok(outcomes.next().unwrap()))
            };
            assert_eq!(one_by_one(commands, propose).await.ok(), result);
            assert_eq!(sent, Some(last));
        }
    }
}
