//! `holdfast domain`: the membership in an Active Directory domain.

use std::{
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

use admin_api::{
    domain::{DomainView, JoinBody, LeaveBody, LoginBody},
    routes::{GetDomain, PostDomainJoin, PostDomainLeave, PostDomainRotate},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::Failure;

use super::{say, say_json};
use crate::{
    client::AdminClient,
    command::args::{At, LookArgs},
    input::secret::PasswordArgs,
};

/// `domain`.
#[derive(Debug, Subcommand)]
pub enum DomainCommand {
    /// Join an Active Directory domain. Joining again renews the keys and service principal names
    Join(JoinArgs),
    /// Show the domain membership
    Status(LookArgs),
    /// Change the computer account's password now; it changes every 30 days automatically
    Rotate(RotateArgs),
    /// Leave the domain and delete its keys
    Leave(LeaveArgs),
}

/// `domain join`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("how").args(["user", "keytab"]).required(true))]
pub struct JoinArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The domain's DNS name, such as example.com
    #[arg(value_name = "DOMAIN")]
    pub domain: String,
    /// A domain user who may create computer accounts; prompts for the password
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Where the password comes from.
    #[command(flatten)]
    pub password: PasswordArgs,
    /// The keytab of an existing computer account, instead of a user
    #[arg(long, value_name = "FILE")]
    pub keytab: Option<PathBuf>,
    /// Use only this domain controller. Default: those in DNS
    #[arg(long, value_name = "HOST")]
    pub dc: Option<String>,
    /// The organisational unit for a new account, such as OU=Servers,DC=example,DC=com
    #[arg(long, value_name = "DN")]
    pub ou: Option<String>,
    /// The computer account. Default: the cluster name
    #[arg(long, value_name = "NAME")]
    pub account: Option<String>,
}

/// `domain rotate`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
}

/// `domain leave`.
#[derive(Debug, Args)]
pub struct LeaveArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// A domain user who deletes the computer account; without one, the account remains
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Where the password comes from.
    #[command(flatten)]
    pub password: PasswordArgs,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or it or the domain refuses.
pub fn run(command: &DomainCommand) -> Result<(), Failure> {
    match command {
        DomainCommand::Join(args) => join(args),
        DomainCommand::Status(args) => {
            let domain: Option<DomainView> = AdminClient::of(&args.at)?.call(GetDomain)?;
            if args.json {
                return say_json(&domain);
            }
            match domain {
                Some(domain) => lines(&domain, unix_s()).iter().for_each(|line| say(line)),
                None => say(
                    "not joined to a domain; join one with `holdfast domain join DOMAIN \
                    --user NAME`",
                ),
            }
            Ok(())
        }
        DomainCommand::Rotate(args) => {
            AdminClient::patient(&args.at)?.call(PostDomainRotate)?;
            say("the computer account's password was changed; every node has the new keys");
            Ok(())
        }
        DomainCommand::Leave(args) => {
            let login = login(args.user.as_deref(), &args.password)?;
            let is_removed = login.is_some();
            let client = AdminClient::patient(&args.at)?;
            client.call(PostDomainLeave(&LeaveBody { login }))?;
            say(if is_removed {
                "left the domain; the computer account was removed"
            } else {
                "left the domain; the computer account is still in the directory"
            });
            Ok(())
        }
    }
}

fn join(args: &JoinArgs) -> Result<(), Failure> {
    let read = |file: &PathBuf| {
        std::fs::read(file).map_err(|error| Failure::file("read the keytab", file, &error))
    };
    let body = JoinBody {
        domain: args.domain.clone(),
        account: args.account.clone(),
        controller: args.dc.clone(),
        unit: args.ou.clone(),
        keytab: args.keytab.as_ref().map(read).transpose()?.map(hex::encode),
        login: login(args.user.as_deref(), &args.password)?,
    };
    let client = AdminClient::patient(&args.at)?;
    let domain: DomainView = client.call(PostDomainJoin(&body))?;
    lines(&domain, unix_s()).iter().for_each(|line| say(line));
    Ok(())
}

fn login(user: Option<&str>, password: &PasswordArgs) -> Result<Option<LoginBody>, Failure> {
    let Some(user) = user else { return Ok(None) };
    Ok(Some(LoginBody {
        user: user.to_owned(),
        password: password.of_existing(user)?.expose().to_owned(),
    }))
}

fn unix_s() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs()
}

fn lines(domain: &DomainView, now_unix_s: u64) -> Vec<String> {
    let mut lines = vec![format!(
        "member of {}{} as {}",
        domain.realm,
        domain
            .name
            .as_ref()
            .map_or_else(String::new, |name| format!(" ({name})")),
        domain.account
    )];
    lines.extend(domain.sid.as_ref().map(|sid| format!("  domain SID {sid}")));
    let controller = domain.controller.as_deref();
    lines.push(format!(
        "  domain controller {}",
        controller.unwrap_or("from DNS")
    ));
    let days = now_unix_s.saturating_sub(domain.password_set_unix_s) / (24 * 3600);
    lines.push(match (domain.is_renewed, domain.is_renewing) {
        (false, _) => format!("  keys from a keytab, {days} days old; renew them manually"),
        (true, false) => format!("  password {days} days old; renewed after 30"),
        (true, true) => format!("  password {days} days old; its renewal has begun"),
    });
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_is_told_in_lines() {
        let domain = DomainView {
            realm: "EXAMPLE.COM".to_owned(),
            name: Some("EXAMPLE".to_owned()),
            sid: None,
            account: "FILES$".to_owned(),
            controller: None,
            password_set_unix_s: 0,
            is_renewed: true,
            is_renewing: false,
        };
        assert_eq!(
            lines(&domain, 5 * 24 * 3600 + 1),
            [
                "member of EXAMPLE.COM (EXAMPLE) as FILES$",
                "  domain controller from DNS",
                "  password 5 days old; renewed after 30"
            ]
        );
    }
}
