//! `holdfast config`: what the configuration file says, and what is in force.

use clap::{Args, Subcommand};
use holdfast_base::{
    config::{Config, Setting},
    exit::Failure,
};
use holdfast_cli::command::{args::Local, say, say_json};
use serde::Serialize;

/// `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Validate the configuration file
    Check(ConfigArgs),
    /// Show every setting with its value, and mark the defaults
    Show(ConfigArgs),
}

/// A configuration file.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Which one.
    #[command(flatten)]
    pub at: Local,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// What `config check --json` prints.
#[derive(Debug, Serialize)]
struct Checked<'a> {
    file: &'a std::path::Path,
    good: bool,
}

/// Carries it out.
///
/// # Errors
/// The file cannot be read (66), or makes no sense (78): the text names line, key and cure.
pub fn run(command: &ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check(args) => {
            let file = &args.at.config;
            holdfast_base::process::logging::check(Config::read(file)?.log.as_deref())?;
            if args.json {
                return say_json(&Checked { file, good: true });
            }
            say(&format!("{}: the configuration is valid", file.display()));
            Ok(())
        }
        ConfigCommand::Show(args) => {
            let settings = Config::settings(&args.at.config)?;
            if args.json {
                return say_json(&settings);
            }
            settings.iter().for_each(print);
            Ok(())
        }
    }
}

fn print(setting: &Setting) {
    let line = format!("{} = {}", setting.key, setting.value);
    say(&if setting.in_file {
        line
    } else {
        format!("{line:<50} # default")
    });
}
