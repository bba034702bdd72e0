//! What packages and shells need of the command line, made from the same words as `--help`.

use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;
use holdfast_base::exit::{CANNOT_CREATE, Failure};
use holdfast_cli::command::say;

use crate::command::{cli::Cli, setup};

/// The program as it is called.
const PROGRAM: &str = "holdfast";

/// `completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell
    pub shell: Shell,
}

/// `manual`.
#[derive(Debug, Args)]
pub struct ManualArgs {
    /// The output directory; created if missing
    pub dir: PathBuf,
}

/// Prints the completions of a shell.
///
/// # Errors
/// None.
pub fn completions(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), PROGRAM, &mut script);
    say(String::from_utf8_lossy(&script).trim_end());
    Ok(())
}

/// Writes `man/`, `completions/` and `holdfast.toml.example`.
///
/// # Errors
/// The disk.
pub fn write(args: &ManualArgs) -> Result<(), Failure> {
    let (man, completions) = (args.dir.join("man"), args.dir.join("completions"));
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |e: std::io::Error| Failure::new(CANNOT_CREATE, format!("cannot write {path}: {e}"))
    };
    for dir in [&man, &completions] {
        std::fs::create_dir_all(dir).map_err(failed(dir))?;
    }
    clap_mangen::generate_to(Cli::command(), &man).map_err(failed(&man))?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut Cli::command(), PROGRAM, &completions)
            .map_err(failed(&completions))?;
    }
    let example = args.dir.join("holdfast.toml.example");
    std::fs::write(&example, setup::example()).map_err(failed(&example))
}
