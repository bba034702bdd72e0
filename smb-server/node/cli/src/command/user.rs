//! `holdfast user`: passwords become NT hashes here; they do not travel.

use admin_api::{
    answer::{Done, Named},
    routes::{
        GetUsers, PostUsers, PostUsersEnable, PostUsersMap, PostUsersPassword, PostUsersRemove,
        PostUsersUnlock,
    },
    users::{UserChange, UserEnable, UserMapping, UserView},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, USAGE};
use smb_types::upcase::eq_ignore_case;

use super::{
    output::say_heading,
    say, say_json,
    user_import::{self, ImportArgs},
};
use crate::{
    client::AdminClient,
    command::{
        args::{At, LookArgs, NameArgs},
        output::say_exists,
    },
    input::secret::{self, PasswordArgs},
};

/// `user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user; the password comes from a prompt, standard input or a file
    Add(AddArgs),
    /// Add users from a list; existing users are not changed
    Import(ImportArgs),
    /// Change a password and close the user's sessions
    Passwd(UserArgs),
    /// Set a user's Unix uid and gid, for shares with the option `map`
    Map(MapArgs),
    /// Enable a user
    Enable(NameArgs),
    /// Disable a user, and close the user's sessions and handles on all nodes
    Disable(NameArgs),
    /// Unlock a user who is locked out after failed logons
    Unlock(NameArgs),
    /// Remove a user, and close the user's sessions and handles on all nodes
    Remove(NameArgs),
    /// List users
    List(LookArgs),
}

/// A user with a password.
#[derive(Debug, Args)]
pub struct UserArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The user
    #[arg(value_name = "NAME")]
    pub user: String,
    /// Where the password comes from.
    #[command(flatten)]
    pub password: PasswordArgs,
}

/// A new user.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Who.
    #[command(flatten)]
    pub user: UserArgs,
    /// The Unix uid
    #[arg(long)]
    pub uid: Option<u32>,
    /// The Unix gid of the primary group
    #[arg(long, requires = "uid")]
    pub gid: Option<u32>,
    /// Succeed if the user exists; its password then stays as it is
    #[arg(long)]
    pub if_missing: bool,
}

/// A user and a user on disk.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").args(["uid", "none"]).required(true))]
pub struct MapArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The user
    pub name: String,
    /// The Unix uid
    #[arg(long)]
    pub uid: Option<u32>,
    /// The Unix gid of the primary group
    #[arg(long, requires = "uid")]
    pub gid: Option<u32>,
    /// Remove the Unix uid
    #[arg(long)]
    pub none: bool,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Add(args) => add(args),
        UserCommand::Import(args) => user_import::run(args),
        UserCommand::Passwd(args) => change(
            &client_for(args)?,
            args,
            None,
            None,
            PostUsersPassword::PATH,
            "changed",
        ),
        UserCommand::Map(args) => {
            let mapping = UserMapping {
                name: args.name.clone(),
                uid: args.uid,
                gid: args.gid,
            };
            AdminClient::of(&args.at)?.change(PostUsersMap(&mapping))?;
            say(&args.uid.map_or_else(
                || format!("{} has no Unix uid", args.name),
                |uid| format!("{} is user {uid} on disk", args.name),
            ));
            Ok(())
        }
        UserCommand::Enable(args) => enable(args, true),
        UserCommand::Disable(args) => enable(args, false),
        UserCommand::Unlock(args) => {
            AdminClient::of(&args.at)?.call(PostUsersUnlock(&Named {
                name: args.name.clone(),
            }))?;
            say(&format!("unlocked {}", args.name));
            Ok(())
        }
        UserCommand::Remove(args) => {
            let named = Named {
                name: args.name.clone(),
            };
            AdminClient::of(&args.at)?.change(PostUsersRemove(&named))?;
            say(&format!("removed {}", args.name));
            Ok(())
        }
        UserCommand::List(args) => {
            let users: Vec<UserView> = AdminClient::of(&args.at)?.call(GetUsers)?;
            if args.json {
                return say_json(&users);
            }
            say_heading(&[("USER", 20), ("SID, STATE, GROUPS", 0)]);
            for user in &users {
                let uid = user
                    .uid
                    .map_or_else(String::new, |uid| format!("   uid {uid}"));
                let disabled = if user.disabled { "   disabled" } else { "" };
                let locked = if user.locked_out { "   locked out" } else { "" };
                say(&format!(
                    "{:<20} {}{uid}{disabled}{locked}   {}",
                    user.name,
                    user.sid,
                    user.groups.join(", ")
                ));
            }
            Ok(())
        }
    }
}

fn add(args: &AddArgs) -> Result<(), Failure> {
    let (client, name) = (client_for(&args.user)?, &args.user.user);
    let users: Vec<UserView> = if args.if_missing {
        client.call(GetUsers)?
    } else {
        Vec::new()
    };
    let Some(user) = users.iter().find(|it| eq_ignore_case(&it.name, name)) else {
        return change(
            &client,
            &args.user,
            args.uid,
            args.gid,
            PostUsers::PATH,
            "added",
        );
    };
    if (args.uid.or(user.uid), args.gid.or(user.gid)) != (user.uid, user.gid) {
        let because = format!(
            "user {name} exists with another uid or gid: change it with `holdfast user map`"
        );
        return Err(Failure::new(DATA, because));
    }
    say_exists(&format!("user {name}"));
    Ok(())
}

fn client_for(args: &UserArgs) -> Result<AdminClient, Failure> {
    if args.password.password_stdin && args.at.token_stdin {
        return Err(Failure::new(
            USAGE,
            "standard input can provide only one input: use --token-file or --password-file",
        ));
    }
    secret::check_name(&args.user)?;
    AdminClient::of(&args.at)
}

fn change(
    client: &AdminClient,
    args: &UserArgs,
    uid: Option<u32>,
    gid: Option<u32>,
    path: &str,
    done: &str,
) -> Result<(), Failure> {
    for account in args.password.accounts(std::slice::from_ref(&args.user))? {
        let nt_hash = hex::encode(account.nt_hash.expose());
        client.post::<Done>(
            path,
            &UserChange {
                sid: None,
                name: account.name.clone(),
                nt_hash,
                uid,
                gid,
            },
        )?;
        say(&format!("{done} {}", account.name));
    }
    Ok(())
}

fn enable(args: &NameArgs, enabled: bool) -> Result<(), Failure> {
    let body = UserEnable {
        name: args.name.clone(),
        enabled,
    };
    AdminClient::of(&args.at)?.change(PostUsersEnable(&body))?;
    say(&format!(
        "{} {}",
        if enabled { "enabled" } else { "disabled" },
        args.name
    ));
    Ok(())
}
