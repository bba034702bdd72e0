//! Input of passwords and tokens: a prompt without echo, standard input, or a file.
//!
//! Never the command line, which all users of the machine see with `ps` and the shell keeps in its
//! history.

use std::{
    io::IsTerminal as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use admin_api::Secret;
use clap::Args;
use holdfast_base::{
    exit::{DATA, Failure, USAGE},
    text_file,
};
use smb_auth::NtHash;

use crate::command::output::warn;

/// What there is where there is no terminal.
const PASSWORD_INSTEAD: &str = "--password-stdin or --password-file FILE";

/// A user who can log on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The name.
    pub name: String,
    /// What the cluster keeps of the password.
    pub nt_hash: NtHash,
    /// May not log on yet.
    pub disabled: bool,
}

impl Account {
    /// Makes one with a password.
    #[must_use]
    pub fn new(name: impl Into<String>, password: &Secret) -> Self {
        Self {
            name: name.into(),
            nt_hash: NtHash::of_password(password.expose()),
            disabled: false,
        }
    }
}

/// Sources of passwords; without any of them a prompt.
#[derive(Debug, Clone, Default, Args)]
pub struct PasswordArgs {
    /// Read the password from standard input: one line for each user
    #[arg(long)]
    pub password_stdin: bool,
    /// Read the password from a file: one line for each user
    #[arg(long, value_name = "FILE", conflicts_with = "password_stdin")]
    pub password_file: Option<PathBuf>,
}

impl PasswordArgs {
    /// Reads the password that a user has already.
    ///
    /// # Errors
    /// It is missing or empty.
    pub fn of_existing(&self, name: &str) -> Result<Secret, Failure> {
        check_name(name)?;
        match (&self.password_file, self.password_stdin) {
            (Some(file), _) => of_file(file),
            (None, true) => of_stdin(),
            (None, false) => ask(&format!("Password of {name}: "), PASSWORD_INSTEAD),
        }
    }

    /// Reads new passwords for these users, in their order.
    ///
    /// # Errors
    /// A password is missing, empty, or differs when typed again.
    pub fn accounts(&self, names: &[String]) -> Result<Vec<Account>, Failure> {
        names.iter().try_for_each(|name| check_name(name))?;
        let lines = match (&self.password_file, self.password_stdin) {
            _ if names.is_empty() => return Ok(Vec::new()),
            (Some(file), _) => Some(lines_of_file(file)?),
            (None, true) => Some(lines_of_stdin()?),
            (None, false) => None,
        };
        // A password is no blank line: editors leave some at the end.
        let lines = lines.map(|mut lines| {
            lines.retain(|line| !line.is_empty());
            lines
        });
        let Some(lines) = lines else {
            return names
                .iter()
                .map(|name| Ok(Account::new(name, &ask_twice(name)?)))
                .collect();
        };
        if lines.len() < names.len() {
            return Err(Failure::new(
                DATA,
                format!(
                    "there are {} passwords for {} users: one line for each",
                    lines.len(),
                    names.len()
                ),
            ));
        }
        let account = |(name, line)| Ok(Account::new(name, &Secret::new(line)?));
        names.iter().zip(lines).map(account).collect()
    }
}

/// Rejects `NAME:PASSWORD` in place of a name, without repeating the password.
///
/// # Errors
/// The name has a colon.
pub fn check_name(name: &str) -> Result<(), Failure> {
    let Some((name, _)) = name.split_once(':') else {
        return Ok(());
    };
    let message = format!(
        "write the name {name:?} without a password: every user of the machine can see a command line. Enter it at the prompt, or use --password-stdin or --password-file FILE"
    );
    Err(Failure::new(USAGE, message))
}

/// The failure for a token on the command line.
#[must_use]
pub fn token_on_command_line() -> Failure {
    Failure::new(
        USAGE,
        "do not write the token on the command line: every user of the machine can see it there. Enter it at the prompt, or use --token-stdin or --token-file FILE",
    )
}

/// Reads the first line of a file that says something.
///
/// # Errors
/// The file cannot be read, or has no such line.
pub fn of_file(file: &Path) -> Result<Secret, Failure> {
    Secret::new(first(lines_of_file(file)?))
        .map_err(|invalid| Failure::new(DATA, format!("{}: {invalid}", file.display())))
}

/// Reads the first line of standard input that says something.
///
/// # Errors
/// There is none.
pub fn of_stdin() -> Result<Secret, Failure> {
    Ok(Secret::new(first(lines_of_stdin()?))?)
}

fn first(lines: Vec<String>) -> String {
    let mut lines = lines.into_iter();
    lines.find(|line| !line.is_empty()).unwrap_or_default()
}

/// Prompts at the terminal without echo.
///
/// # Errors
/// Standard input is no terminal; `instead` names the alternatives.
pub fn ask(question: &str, instead: &str) -> Result<Secret, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(
            USAGE,
            format!("there is no terminal for the prompt: use {instead}"),
        ));
    }
    let typed = rpassword::prompt_password(question);
    let typed = typed.map_err(|e| {
        Failure::new(
            DATA,
            format!("cannot read from the terminal: {e}; use {instead}"),
        )
    })?;
    Ok(Secret::new(typed)?)
}

/// Prompts at the terminal; an empty line is `None`.
///
/// # Errors
/// The terminal cannot be read.
pub fn ask_or_nothing(question: &str) -> Result<Option<Secret>, Failure> {
    let typed = rpassword::prompt_password(question);
    let typed = typed.map_err(|e| {
        Failure::new(
            DATA,
            format!("cannot read from the terminal: {e}; use --token-file FILE"),
        )
    })?;
    if typed.is_empty() {
        Ok(None)
    } else {
        Ok(Some(Secret::new(typed)?))
    }
}

fn ask_twice(name: &str) -> Result<Secret, Failure> {
    let first = ask(&format!("Password for {name}: "), PASSWORD_INSTEAD)?;
    let second = ask(
        &format!("Repeat the password for {name}: "),
        PASSWORD_INSTEAD,
    )?;
    if first == second {
        Ok(first)
    } else {
        Err(Failure::new(
            DATA,
            "the two passwords differ; nothing was changed",
        ))
    }
}

/// The lines of a file without the blanks at their ends.
///
/// # Errors
/// It cannot be read, is no text, or too long.
pub(crate) fn lines_of_file(path: &Path) -> Result<Vec<String>, Failure> {
    let failed = |e: std::io::Error| Failure::file("read", path, &e);
    let about = std::fs::metadata(path).map_err(failed)?;
    if about.is_file() && about.permissions().mode() & 0o077 != 0 {
        warn(&format!(
            "other users can read {}: run chmod 600 on it",
            path.display()
        ));
    }
    Ok(lines(&text_file::read_file(path)?))
}

/// As [`lines_of_file`], of standard input.
///
/// # Errors
/// As there.
pub(crate) fn lines_of_stdin() -> Result<Vec<String>, Failure> {
    Ok(lines(&text_file::read(std::io::stdin(), "standard input")?))
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        file
    }

    #[test]
    fn a_secret_is_not_told_by_debug() {
        let secret = Secret::new("Secret1!").unwrap();
        let hash = hex::encode(Account::new("ann", &secret).nt_hash.expose());
        let told = format!("{secret:?} {:?}", Account::new("ann", &secret));
        assert!(
            !told.contains("Secret1!") && !told.contains(&hash),
            "{told}"
        );
        assert!(Secret::new("").is_err() && Secret::new("x".repeat(5000)).is_err());
    }

    #[test]
    fn a_password_on_the_command_line_is_refused_and_not_repeated() {
        let failure = PasswordArgs::default()
            .accounts(&["ann:Secret1!".to_owned()])
            .unwrap_err();
        assert_eq!(failure.code, USAGE);
        assert!(
            failure.message.contains("\"ann\"") && failure.message.contains("--password-stdin"),
            "{failure}"
        );
        assert!(!failure.message.contains("Secret1!"), "{failure}");
        assert!(!token_on_command_line().message.is_empty());
    }

    #[test]
    fn passwords_come_from_a_file_in_the_order_of_the_users() {
        let names = ["ann".to_owned(), "bob".to_owned()];
        let passwords = file("\u{FEFF}one:with colon \r\n\r\ntwo\n");
        let args = PasswordArgs {
            password_file: Some(passwords.path().to_owned()),
            ..PasswordArgs::default()
        };
        let accounts = args.accounts(&names).unwrap();
        let account = |name: &str, password| Account::new(name, &Secret::new(password).unwrap());
        assert_eq!(
            accounts,
            [account("ann", "one:with colon"), account("bob", "two")]
        );
        let short = file("one\n");
        let args = PasswordArgs {
            password_file: Some(short.path().to_owned()),
            ..PasswordArgs::default()
        };
        assert!(
            args.accounts(&names)
                .unwrap_err()
                .message
                .contains("1 passwords for 2 users")
        );
        assert_eq!(args.accounts(&[]), Ok(Vec::new()));
    }

    #[test]
    fn one_secret_is_the_first_line_that_says_something() {
        assert_eq!(
            of_file(file("\n token \r\nmore\n").path())
                .unwrap()
                .expose(),
            "token"
        );
        assert!(of_file(file("\n").path()).is_err());
    }
}
