//! `--json` for the commands that change something and have no result of their own.

use clap::{Arg, ArgAction, ArgMatches, Command};
use parking_lot::Mutex;
use serde::Serialize;

const OPTION: &str = "json_summary";

/// What such a command prints when it has succeeded.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    done: bool,
    /// With `--if-missing`: nothing had to be done.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) existed: bool,
    pub(super) messages: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Collects the output, if the option was given.
pub(super) static SUMMARY: Mutex<Option<Summary>> = Mutex::new(None);

/// Gives the option to a command or to its subcommands, unless they have their own.
pub fn add_option(command: Command) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(add_option);
    }
    let has_own = command
        .get_arguments()
        .any(|it| it.get_long() == Some("json"));
    if has_own || command.is_hide_set() || ["serve", "completions"].contains(&command.get_name()) {
        return command;
    }
    command.arg(
        Arg::new(OPTION)
            .long("json")
            .action(ArgAction::SetTrue)
            .help("Print JSON"),
    )
}

/// Starts to collect the output if the command line has the option.
pub fn begin_if_asked(matches: &ArgMatches) {
    if let Some((_, inner)) = matches.subcommand() {
        begin_if_asked(inner);
    } else if matches!(matches.try_get_one(OPTION), Ok(Some(true))) {
        *SUMMARY.lock() = Some(Summary {
            done: true,
            ..Summary::default()
        });
    }
}
