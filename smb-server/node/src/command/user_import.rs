//! `holdfast user import`: adds the users of a list to a running cluster. Who is there already
//! stays as he is, so that the same list can be given again after a failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use admin_api::{
    answer::Done,
    client::Connection,
    users::{UserChange, UserEnable, UserView},
};
use clap::Args;
use serde::Serialize;
use smb_types::upcase::upcase;

use super::{say, say_json, warn};
use crate::{
    client::AdminClient,
    command::args::At,
    exit::{DATA, Failure, USAGE},
    input::{secret::Account, user_list::UserList},
};

/// `user import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// A file of NAME:PASSWORD lines, or the output of `pdbedit -L -w`; `-`: standard input
    pub file: PathBuf,
    /// Show the changes, and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// What became of a list. The shape is the JSON of `--json`.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Imported {
    /// Users that are new; with `dry_run`, those that would be.
    pub(super) added: Vec<String>,
    /// Users that were there: they keep their passwords.
    existing: Vec<String>,
    /// Accounts of the list without a password, and machines.
    left_out: Vec<String>,
    /// Users that the cluster did not take.
    pub(super) refused: Vec<Refused>,
    /// Nothing was changed.
    dry_run: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Refused {
    pub(super) name: String,
    pub(super) because: String,
}

/// Exit code 65 when the cluster refused some.
///
/// # Errors
/// The list makes no sense, and nothing was changed; or the node cannot be asked any more.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    if args.file.as_os_str() == "-" && args.at.token_stdin {
        return Err(Failure::new(
            USAGE,
            "standard input can provide only one input: use --token-file, or pass the user list as a file",
        ));
    }
    let list = UserList::read(&args.file)?;
    if list.accounts.is_empty() && list.left_out.is_empty() {
        return Err(Failure::new(
            DATA,
            format!(
                "{} contains no users: write lines of NAME:PASSWORD",
                args.file.display()
            ),
        ));
    }
    let left_out = list.tell_left_out();
    let imported = import(
        &AdminClient::patient(&args.at)?,
        list,
        &BTreeMap::new(),
        args.dry_run,
    )?;
    report(&imported, left_out, args.json)
}

/// Adds those whom the cluster does not know, with the SIDs that they had, by name.
///
/// # Errors
/// The node cannot be asked any more.
pub(super) fn import(
    client: &AdminClient,
    list: UserList,
    sids: &BTreeMap<String, String>,
    is_dry_run: bool,
) -> Result<Imported, Failure> {
    let known: Vec<UserView> = client.get("/api/v1/users")?;
    let known: BTreeSet<String> = known.iter().map(|user| upcase(&user.name)).collect();
    let (existing, new): (Vec<&Account>, Vec<&Account>) = list
        .accounts
        .iter()
        .partition(|account| known.contains(&upcase(&account.name)));
    let mut imported = Imported {
        existing: existing
            .iter()
            .map(|account| account.name.clone())
            .collect(),
        dry_run: is_dry_run,
        ..Imported::default()
    };
    let added: Vec<Result<(), Failure>> = if is_dry_run {
        new.iter().map(|_| Ok(())).collect()
    } else {
        client.for_each(new.iter().copied(), |node, account| {
            add(node, account, sids.get(&account.name))
        })
    };
    for (account, added) in new.iter().zip(added) {
        match added {
            Ok(()) => imported.added.push(account.name.clone()),
            Err(failure) if failure.code == DATA => imported.refused.push(Refused {
                name: account.name.clone(),
                because: failure.message,
            }),
            Err(failure) => {
                return Err(Failure::new(
                    failure.code,
                    format!(
                        "not all of the {} new users were added: {failure}; run the command again to add the rest",
                        new.len()
                    ),
                ));
            }
        }
    }
    imported.left_out = list.left_out;
    Ok(imported)
}

/// Adds a user. One that may not log on has his password only when he is forbidden to: a command
/// that is interrupted lets no user in.
async fn add(node: &Connection, account: &Account, sid: Option<&String>) -> Result<(), Failure> {
    let with_hash = |nt_hash: &[u8; 16]| UserChange {
        name: account.name.clone(),
        nt_hash: hex::encode(nt_hash),
        sid: sid.cloned(),
        uid: None,
        gid: None,
    };
    let hash = account.nt_hash.expose();
    if !account.disabled {
        return node
            .post::<Done>("/api/v1/users", &with_hash(hash))
            .await
            .map(drop)
            .map_err(Failure::from);
    }
    let nobody_knows = *uuid::Uuid::new_v4().as_bytes();
    node.post::<Done>("/api/v1/users", &with_hash(&nobody_knows))
        .await?;
    let forbidden = UserEnable {
        name: account.name.clone(),
        enabled: false,
    };
    node.post::<Done>("/api/v1/users/enable", &forbidden)
        .await?;
    node.post::<Done>("/api/v1/users/password", &with_hash(hash))
        .await?;
    Ok(())
}

fn report(imported: &Imported, left_out: Option<String>, is_json: bool) -> Result<(), Failure> {
    if is_json {
        say_json(imported)?;
    } else {
        let added = imported.added.len();
        say(&if imported.dry_run {
            format!("{added} users would be added; nothing was changed")
        } else {
            format!("added {added} users; none of them is an administrator")
        });
        if !imported.existing.is_empty() {
            say(&format!(
                "{} already existed and keep their passwords: {}",
                imported.existing.len(),
                imported.existing.join(", ")
            ));
        }
        left_out.iter().for_each(|text| warn(text));
        for refused in &imported.refused {
            warn(&format!(
                "{} was refused: {}",
                refused.name, refused.because
            ));
        }
    }
    if imported.refused.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        DATA,
        format!("{} users were refused", imported.refused.len()),
    ))
}
