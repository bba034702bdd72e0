//! `adcli`, Debian's tool for members of a domain: it knows LDAP, the rules of Active Directory and
//! how controllers are found.

use std::{process::Command, time::Duration};

use holdfast_base::programs::{self, ProgramError};

/// A controller that does not answer for so long does not come any more.
const ADCLI_MAX: Duration = Duration::from_secs(90);

/// The tool, with its first arguments.
pub(super) fn command(what: &str, domain: &str) -> Command {
    let mut command = Command::new("adcli");
    command
        .env("LC_ALL", "C")
        .arg(what)
        .arg(format!("--domain={domain}"));
    command
}

/// Runs it with a password on its standard input; gives what it tells. The error is what it says
/// went wrong.
pub(super) async fn run(command: Command, password: &str) -> Result<String, String> {
    let output = programs::output(&command, password.as_bytes(), ADCLI_MAX).await;
    let output = output.map_err(|error| match error {
        error if error.is_missing() => {
            "adcli is not installed at this node: install it (Debian: apt install adcli), or \
             supply the account's keys with --keytab"
                .to_owned()
        }
        ProgramError::TimedOut(limit) => format!(
            "no domain controller has answered for {} s",
            limit.as_secs()
        ),
        error => format!("adcli {error}"),
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let complaint = String::from_utf8_lossy(&output.stderr);
    let complaint = complaint.trim().lines().last().unwrap_or_default();
    Err(complaint.trim_start_matches("adcli: ").to_owned())
}

/// The value of a line `key = value`.
pub(super) fn value<'a>(told: &'a str, key: &str) -> Option<&'a str> {
    told.lines()
        .filter_map(|line| line.split_once(" = "))
        .find_map(|(name, value)| (name == key && value != "(null)").then_some(value))
}

/// The controllers that DNS names for a domain, the nearest first.
pub(super) async fn controllers(domain: &str) -> Result<Vec<String>, String> {
    let told = run(command("info", domain), "").await?;
    let nearest = value(&told, "domain-controller");
    let all = value(&told, "domain-controllers").unwrap_or_default();
    let mut names: Vec<String> = Vec::new();
    for name in nearest.into_iter().chain(all.split_whitespace()) {
        if !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_adcli_writes_them() {
        let told = "[domain]\ndomain-short = HOLD\ndomain-ou = (null)\n[computer]\ncomputer-password = a = b\\ c\n";
        assert_eq!(value(told, "domain-short"), Some("HOLD"));
        assert_eq!(value(told, "domain-ou"), None);
        assert_eq!(value(told, "computer-password"), Some("a = b\\ c"));
        assert_eq!(value(told, "domain-SID"), None);
    }
}
