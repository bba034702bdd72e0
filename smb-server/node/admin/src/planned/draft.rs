//! A change in the making: its commands, and a copy of the configuration that they were applied to.

use axum::http::StatusCode;
use persistence::Store;
use persistence_model::{
    Command, ConfigCommand, LogTime, Outcome, Rejection, State as Records, codec,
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
    commands: Vec<(Command, Outcome)>,
}

impl Draft {
    pub(super) fn new(current: &Records) -> Self {
        let records = current.configuration();
        Self {
            version: records.configuration_version(),
            records,
            warnings: Vec::new(),
            needs_transaction: false,
            commands: Vec::new(),
        }
    }

    /// Applies a command to the copy, with the code that applies it on every node.
    pub(crate) fn run(&mut self, command: Command) -> Result<Outcome, Problem> {
        let is_readable = self.records.check_command(&command);
        is_readable.map_err(|error| Problem::new(StatusCode::CONFLICT, error.to_string()))?;
        if let Command::ShareRemove { share } = command
            && self.records.journals().any(|it| it.share == share)
        {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "the share has failover journals: wait until `holdfast status` shows none",
            ));
        }
        match self.records.apply(LogTime::default(), &command).outcome {
            Outcome::Rejected(rejection) if matches!(command, Command::Snapshot(..)) => {
                Err(smb_server::snapshots::SnapshotError::Rejected(rejection).into())
            }
            Outcome::Rejected(rejection) => Err(rejection.into()),
            outcome => {
                self.commands.push((command, outcome.clone()));
                Ok(outcome)
            }
        }
    }

    pub(super) fn fits_transaction(&self) -> bool {
        let sizes = (self.commands.iter()).map(|(command, _)| codec::encode_command(command).len());
        sizes.sum::<usize>() <= TRANSACTION_BYTES_MAX
    }

    /// Adds a warning if the commands cannot be committed together.
    pub(super) fn warn_of_steps(&mut self) {
        if !self.fits_transaction() {
            let text = "the changes are committed one by one, because they are too many";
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
        one_by_one(store, self.commands).await
    }
}

/// Proposes commands until one fails.
async fn one_by_one(store: &Store, commands: Vec<(Command, Outcome)>) -> Result<bool, Problem> {
    let count = commands.len();
    for (at, (command, planned)) in commands.into_iter().enumerate() {
        let (done, problem) = match store.propose(command).await {
            Ok(Outcome::Rejected(Rejection::Changed)) => (at, None),
            Ok(Outcome::Rejected(rejection)) => (at, Some(rejection.into())),
            Err(error) => (at, Some(Problem::from(error))),
            // The later commands name the id that the share or the group was to get.
            Ok(outcome) if outcome != planned && at + 1 < count => (at + 1, None),
            Ok(_) => continue,
        };
        if done == 0 {
            return problem.map_or(Ok(false), Err);
        }
        let because = format!(
            "{}. Only a part of the change was made: check `holdfast export`, and make the rest of the change",
            problem.unwrap_or_else(|| Rejection::Changed.into()).text()
        );
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    Ok(true)
}
