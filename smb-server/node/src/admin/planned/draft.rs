//! A change in the making: its commands, and a copy of the configuration that they were applied to.

use axum::http::StatusCode;
use persistence::Store;
use persistence_model::{
    CONFIGURE_LEVEL, Command, ConfigCommand, LogTime, Outcome, Rejection, State as Records, codec,
};

use crate::admin::Problem;

/// A larger change does not fit into one entry of the Raft log.
const TRANSACTION_BYTES_MAX: usize = 120 << 10;

pub(in crate::admin) struct Draft {
    /// Of the configuration before the change.
    pub(super) version: u32,
    /// The configuration after the commands so far.
    pub(in crate::admin) records: Records,
    pub(in crate::admin) warnings: Vec<String>,
    commands: Vec<(Command, Outcome)>,
}

impl Draft {
    pub(super) fn new(records: Records) -> Self {
        Self {
            version: records.configuration_version(),
            records,
            warnings: Vec::new(),
            commands: Vec::new(),
        }
    }

    /// Applies a command to the copy, with the code that applies it on every node.
    pub(in crate::admin) fn run(&mut self, command: Command) -> Result<Outcome, Problem> {
        if self.records.level() < command.format() {
            let because =
                "this is possible when all nodes run this version: finish the upgrade first";
            return Err(Problem::new(StatusCode::CONFLICT, because));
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

    fn fits_transaction(&self) -> bool {
        let sizes = (self.commands.iter()).map(|(command, _)| codec::encode_command(command).len());
        self.records.level() >= CONFIGURE_LEVEL && sizes.sum::<usize>() <= TRANSACTION_BYTES_MAX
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
        let count = self.commands.len();
        for (done, (command, planned)) in self.commands.into_iter().enumerate() {
            let problem: Problem = match (store.propose(command).await, done) {
                (Ok(Outcome::Rejected(Rejection::Changed)), 0) => return Ok(false),
                (Ok(Outcome::Rejected(rejection)), 0) => return Err(rejection.into()),
                (Err(error), 0) => return Err(error.into()),
                (Ok(Outcome::Rejected(rejection)), _) => rejection.into(),
                (Err(error), _) => error.into(),
                // The later commands name the id that the share or the group was to get.
                (Ok(outcome), _) if outcome != planned && done + 1 < count => {
                    Rejection::Changed.into()
                }
                (Ok(_), _) => continue,
            };
            let because = format!(
                "{}. Only a part of the change was made, and a share may refuse all clients: check `holdfast export`, and make the rest of the change",
                problem.text()
            );
            return Err(Problem::new(StatusCode::CONFLICT, because));
        }
        Ok(true)
    }
}
