//! The computer account in the domain's directory.

use std::process::Command;

use kerberos::{EMPTY_KEYTAB, MemoryFile};
use smb_types::Sid;

use super::adcli::{self, value};

/// Who may change the directory, and how it is reached.
#[derive(Debug, Clone, Copy)]
pub(super) struct Administrator<'a> {
    /// The domain's DNS name, in small letters.
    pub(super) domain: &'a str,
    /// The only controller to ask; None: DNS names them.
    pub(super) controller: Option<&'a str>,
    /// A user who may make computer accounts.
    pub(super) user: &'a str,
    /// Goes to the tool's standard input.
    pub(super) password: &'a str,
}

/// The account to make, or to take if it is there.
#[derive(Debug, Clone)]
pub(super) struct NewAccount<'a> {
    /// Its name, without `$`.
    pub(super) name: &'a str,
    /// Further names that clients mount by.
    pub(super) aliases: &'a [String],
    /// The organisational unit, as an LDAP name; None: the domain's place for computers.
    pub(super) unit: Option<&'a str>,
    /// The keytab that the account has had; its newest keys stay, for tickets that were made with
    /// them.
    pub(super) former_keytab: Option<&'a [u8]>,
}

/// What the directory made.
pub(super) struct Joined {
    /// In capitals.
    pub(super) realm: String,
    /// Short name and SID of the domain.
    pub(super) name: Option<(String, Sid)>,
    pub(super) password: String,
    pub(super) keytab: Vec<u8>,
}

impl Administrator<'_> {
    /// Makes the account with its service principals, or takes it; it has a new password then.
    pub(super) async fn join(&self, account: &NewAccount<'_>) -> Result<Joined, String> {
        // The keys come back through a file that exists in this process only.
        let keytab = MemoryFile::new(account.former_keytab.unwrap_or(&EMPTY_KEYTAB))
            .map_err(|error| error.to_string())?;
        let (name, domain) = (account.name, self.domain);
        let mut command = self.command("join");
        command
            .args(["--show-details", "--show-password", "--os-name=Holdfast"])
            .arg(concat!("--os-version=", env!("CARGO_PKG_VERSION")))
            .args(["--service-name=host", "--service-name=cifs"])
            .arg(format!("--computer-name={name}"))
            .arg(format!("--host-fqdn={}.{domain}", name.to_lowercase()))
            .arg(format!("--host-keytab={}", keytab.path_for_children()));
        command.args(account.unit.map(|unit| format!("--domain-ou={unit}")));
        for alias in account.aliases {
            let alias = alias.to_lowercase();
            for principal in [
                format!("cifs/{alias}"),
                format!("host/{alias}"),
                format!("cifs/{alias}.{domain}"),
                format!("host/{alias}.{domain}"),
            ] {
                command.arg(format!("--add-service-principal={principal}"));
            }
        }
        let told = adcli::run(command, self.password).await?;
        let keytab = keytab.into_content().map_err(|error| error.to_string())?;
        let value = |key| value(&told, key);
        let password = value("computer-password")
            .ok_or("adcli does not report the account's password: install version 0.9 or newer")?;
        let name = value("domain-short").zip(value("domain-SID").and_then(|sid| sid.parse().ok()));
        Ok(Joined {
            realm: value("domain-realm").map_or_else(|| domain.to_uppercase(), str::to_owned),
            name: name.map(|(short, sid)| (short.to_owned(), sid)),
            password: password.to_owned(),
            keytab,
        })
    }

    /// Removes the account.
    pub(super) async fn remove(&self, account: &str) -> Result<(), String> {
        let mut command = self.command("delete-computer");
        command.arg(format!("{}.{}", account.to_lowercase(), self.domain));
        adcli::run(command, self.password).await.map(drop)
    }

    fn command(&self, what: &str) -> Command {
        let mut command = adcli::command(what, self.domain);
        command
            .arg(format!("--login-user={}", self.user))
            .arg("--stdin-password");
        command.args(
            self.controller
                .map(|controller| format!("--domain-controller={controller}")),
        );
        command
    }
}
