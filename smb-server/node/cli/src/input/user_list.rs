//! Lists of users in files: lines of `NAME:PASSWORD`, and what Samba (`pdbedit -L -w`) and tools
//! that read Windows' accounts write, with NT hashes instead of passwords.
//!
//! A list is taken whole or refused with the number of the line that makes no sense.

use std::{collections::BTreeMap, path::Path};

use admin_api::{InvalidSecret, Secret};
use holdfast_base::exit::{DATA, Failure};
use smb_auth::NtHash;
use smb_types::upcase::upcase;

use crate::input::secret::{self, Account};

/// The NT hash of no password.
const EMPTY_HASH: &str = "31D6CFE0D16AE931B73C59D7E0C089C0";
/// What a password list may begin with, in any case.
const HEADINGS: [&str; 3] = ["name:password", "user:password", "username:password"];

/// What a list says.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UserList {
    /// Those who can log on.
    pub accounts: Vec<Account>,
    /// Names of accounts without a password, and of machines.
    pub left_out: Vec<String>,
}

/// What a line says of an account.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    Account(Account),
    LeftOut(String),
}

/// Why a list of users is refused.
#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error(
        "this is the output of `pdbedit -L`, which contains no passwords; use the output \
                 of `pdbedit -L -w`, or `holdfast user add` if these are passwords"
    )]
    NoPasswords,
    #[error("line {number} {source}")]
    Line { number: usize, source: LineError },
    #[error(
        "line {number} repeats the user {name:?} of line {first}: remove one \
                             of them"
    )]
    Repeated {
        number: usize,
        name: String,
        first: usize,
    },
}

/// What is wrong with a line. The message follows its number.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("is not NAME:PASSWORD")]
    Form,
    #[error("has the invalid user name {0:?}: write NAME:PASSWORD")]
    Name(String),
    #[error("is from /etc/passwd or /etc/shadow, which contain no NT hashes: write NAME:PASSWORD")]
    OfUnix,
    #[error("has no password for {0:?}: write NAME:PASSWORD")]
    NoPassword(String),
    #[error("is invalid: {0}")]
    Password(#[source] InvalidSecret),
    #[error("has an incomplete NT hash for {0:?}: the line is truncated; export the list again")]
    Truncated(String),
}

impl UserList {
    /// Reads a file; `-` is standard input.
    ///
    /// # Errors
    /// It cannot be read, a line has another form, or a user is in it twice.
    pub fn read(file: &Path) -> Result<Self, Failure> {
        let (what, lines) = if file == Path::new("-") {
            ("standard input".to_owned(), secret::lines_of_stdin()?)
        } else {
            (file.display().to_string(), secret::lines_of_file(file)?)
        };
        Self::of_lines(&lines).map_err(|because| Failure::new(DATA, format!("{what}: {because}")))
    }

    fn of_lines(lines: &[String]) -> Result<Self, ListError> {
        let numbered = || {
            (1..)
                .zip(lines)
                .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        };
        if numbered().next().is_some() && numbered().all(|(_, line)| is_listing(line)) {
            return Err(ListError::NoPasswords);
        }
        let mut list = Self::default();
        let mut seen = BTreeMap::new();
        for (number, line) in numbered() {
            if number == 1 && HEADINGS.contains(&line.to_lowercase().as_str()) {
                continue;
            }
            match read_line(line).map_err(|because| ListError::Line {
                number,
                source: because,
            })? {
                Line::LeftOut(name) => list.left_out.push(name),
                Line::Account(account) => {
                    if let Some(first) = seen.insert(upcase(&account.name), number) {
                        let name = &account.name;
                        return Err(ListError::Repeated {
                            number,
                            name: name.clone(),
                            first,
                        });
                    }
                    list.accounts.push(account);
                }
            }
        }
        Ok(list)
    }

    /// Says which users are left out, for people; `None`: none is.
    #[must_use]
    pub fn tell_left_out(&self) -> Option<String> {
        /// Names in one message.
        const NAMES_MAX: usize = 20;
        if self.left_out.is_empty() {
            return None;
        }
        let names: Vec<&str> = self
            .left_out
            .iter()
            .take(NAMES_MAX)
            .map(String::as_str)
            .collect();
        let more = if self.left_out.len() > NAMES_MAX {
            ", …"
        } else {
            ""
        };
        Some(format!(
            "{} accounts of the list have no password or are machines, and are left out: {}{more}",
            self.left_out.len(),
            names.join(", ")
        ))
    }
}

/// Reads a line without blanks at its ends.
fn read_line(line: &str) -> Result<Line, LineError> {
    let fields: Vec<&str> = line.split(':').collect();
    let name = fields[0].trim();
    if fields.len() < 2 || name.is_empty() {
        return Err(LineError::Form);
    }
    if !persistence_model::is_account_name(name) {
        return Err(LineError::Name(name.to_owned()));
    }
    if is_of_unix(&fields) {
        return Err(LineError::OfUnix);
    }
    // smbpasswd(5): name, uid, LM hash, NT hash, flags, time of the last change.
    if let [id, lm, rest @ ..] = &fields[1..]
        && !id.is_empty()
        && id.bytes().all(|digit| digit.is_ascii_digit())
        && is_hash_field(lm)
    {
        return read_hashes(name, rest);
    }
    let password = line.split_once(':').map_or("", |(_, rest)| rest).trim();
    if password.is_empty() {
        return Err(LineError::NoPassword(name.to_owned()));
    }
    let password = Secret::new(password).map_err(LineError::Password)?;
    Ok(Line::Account(Account::new(name, &password)))
}

/// Reads what follows the LM hash.
fn read_hashes(name: &str, rest: &[&str]) -> Result<Line, LineError> {
    let nt = rest.first().copied().unwrap_or_default();
    if !is_hash_field(nt) {
        return Err(LineError::Truncated(name.to_owned()));
    }
    let flags = rest
        .get(1)
        .and_then(|flags| flags.strip_prefix('['))
        .unwrap_or_default();
    let is_machine = name.ends_with('$') || flags.contains(['W', 'S', 'I']);
    Ok(match NtHash::from_hex(nt) {
        Some(nt_hash) if !is_machine && !nt.eq_ignore_ascii_case(EMPTY_HASH) => {
            Line::Account(Account {
                name: name.to_owned(),
                nt_hash,
                disabled: flags.contains('D'),
            })
        }
        _ => Line::LeftOut(name.to_owned()),
    })
}

/// A hash as 32 hexadecimal digits, or as many letters that say that there is none.
fn is_hash_field(field: &str) -> bool {
    let none = field.strip_prefix("NO PASSWORD").unwrap_or(field);
    field.len() == 32
        && (field.bytes().all(|digit| digit.is_ascii_hexdigit())
            || none.bytes().all(|letter| matches!(letter, b'X' | b'*')))
}

/// passwd(5) and shadow(5): seven and nine fields, the second of which is no password.
fn is_of_unix(fields: &[&str]) -> bool {
    let is_none = |field: &str| matches!(field, "x" | "*" | "!" | "!!" | "!*");
    match fields.len() {
        7 => is_none(fields[1]),
        9 => is_none(fields[1]) || fields[1].starts_with('$'),
        _ => false,
    }
}

/// `NAME:UID:FULL NAME`, as `pdbedit -L` prints it.
fn is_listing(line: &str) -> bool {
    let fields: Vec<&str> = line.split(':').collect();
    matches!(fields[..], [_, uid, _] if !uid.is_empty() && uid.bytes().all(|digit| digit.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MS-NLMP 4.2.2.1.2: the NT hash of "Password".
    const PASSWORD_HASH: &str = "a4f49c406510bdcab6824ee7c30fd852";

    fn list(text: &str) -> Result<UserList, String> {
        let lines: Vec<String> = text.lines().map(|line| line.trim().to_owned()).collect();
        UserList::of_lines(&lines).map_err(|error| error.to_string())
    }

    fn account(name: &str, password: &str) -> Account {
        Account::new(name, &Secret::new(password).unwrap())
    }

    #[test]
    fn passwords_are_what_stands_behind_the_colon() {
        let read = list("Name:Password\n# people\nann:a:b\n\n bob : x y \n").unwrap();
        assert_eq!(
            read.accounts,
            [account("ann", "a:b"), account("bob", "x y")]
        );
        assert_eq!(read.tell_left_out(), None);
        // 32 hexadecimal digits are a password that a program has made.
        let read = list(&format!("ann:{PASSWORD_HASH}")).unwrap();
        assert_eq!(read.accounts, [account("ann", PASSWORD_HASH)]);
    }

    /// As Samba 4.22 prints them, and as tools that read a Windows machine's accounts do.
    #[test]
    fn nt_hashes_are_taken_from_lists_of_accounts() {
        let none = "X".repeat(32);
        let hash = PASSWORD_HASH.to_uppercase();
        let text = format!(
            "ann:1000:{none}:{hash}:[U          ]:LCT-67612B0A:\n\
             bob:4294967295:{none}:{hash}:[DU         ]:LCT-00000000:\n\
             guest:501:{none}:{none}:[NDU        ]:LCT-00000000:\n\
             pc7$:1007:{none}:{hash}:[W          ]:LCT-67612B0A:\n\
             carl:1001:aad3b435b51404eeaad3b435b51404ee:{PASSWORD_HASH}:::\n\
             dora:1002:NO PASSWORD*********************:{EMPTY_HASH}:::\n"
        );
        let read = list(&text).unwrap();
        let bob = Account {
            disabled: true,
            ..account("bob", "Password")
        };
        assert_eq!(
            read.accounts,
            [account("ann", "Password"), bob, account("carl", "Password")]
        );
        assert_eq!(read.left_out, ["guest", "pc7$", "dora"]);
        let told = read.tell_left_out().unwrap();
        assert!(
            told.starts_with("3 accounts") && told.ends_with("guest, pc7$, dora"),
            "{told}"
        );
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_its_line() {
        let cut = format!("ann:1000:{0}:{1}", "X".repeat(32), &PASSWORD_HASH[..20]);
        for (text, words) in [
            ("ann:x\nbob", "line 2 is not NAME:PASSWORD"),
            (":x", "line 1 is not NAME:PASSWORD"),
            ("ann:", "line 1 has no password for \"ann\""),
            (
                "ann;Secret:1",
                "line 1 has the invalid user name \"ann;Secret\"",
            ),
            (
                "ann:x\n\nANN:y",
                "line 3 repeats the user \"ANN\" of line 1",
            ),
            (cut.as_str(), "truncated"),
            ("ann:1000:Ann Miller\ndaemon:1:", "pdbedit -L -w"),
            ("ann:x:1000:1000:Ann:/home/ann:/bin/sh", "/etc/passwd"),
            ("ann:$6$salt$hash:19000:0:99999:7:::", "/etc/shadow"),
        ] {
            let because = list(text).unwrap_err();
            assert!(because.contains(words), "{text:?}: {because}");
            assert!(!because.contains(PASSWORD_HASH), "{because}");
        }
        assert_eq!(list(""), Ok(UserList::default()));
    }
}
