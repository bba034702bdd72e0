//! `holdfast user import`: adds the users of a list to a running cluster. Who is there already
//! stays as he is, so that the same list can be given again after a failure.

use std::{collections::BTreeSet, path::PathBuf};

use admin_api::{
    answer::Done,
    changes::{Change, REFUSALS, RefusedStep, Step},
    client::Connection,
    routes::GetUsers,
    users::{UserChange, UserEnable, UserView},
};
use clap::Args;
use holdfast_base::exit::{DATA, Failure, USAGE};
use serde::Serialize;
use smb_types::upcase::upcase;

use super::{say, say_json, warn};
use crate::{
    client::AdminClient,
    command::args::At,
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
    let client = AdminClient::patient(&args.at)?;
    let imported = import(&client, &list, args.dry_run, |new| {
        if args.dry_run {
            check(&client, new)
        } else {
            Ok(client.for_each(new.iter().copied(), add))
        }
    })?;
    report(&imported, left_out, args.json)
}

/// Adds those whom the cluster does not know, with a function that has a result for each.
///
/// # Errors
/// The node cannot be asked any more.
pub(super) fn import(
    client: &AdminClient,
    list: &UserList,
    is_dry_run: bool,
    add_all: impl FnOnce(&[&Account]) -> Result<Vec<Result<(), Failure>>, Failure>,
) -> Result<Imported, Failure> {
    let known: Vec<UserView> = client.call(GetUsers)?;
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
    for (account, added) in new.iter().zip(add_all(&new)?) {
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
    imported.left_out.clone_from(&list.left_out);
    Ok(imported)
}

/// The dry run.
fn check(client: &AdminClient, new: &[&Account]) -> Result<Vec<Result<(), Failure>>, Failure> {
    let steps = new
        .iter()
        .flat_map(|account| steps(account, None).into_iter().take(1))
        .collect();
    let refused: Vec<RefusedStep> = client.post(REFUSALS, &Change { steps })?;
    let mut results: Vec<_> = new.iter().map(|_| Ok(())).collect();
    for RefusedStep { step, because } in refused {
        if let Some(result) = results.get_mut(step) {
            *result = Err(Failure::new(DATA, because));
        }
    }
    Ok(results)
}

async fn add(node: &Connection, account: &Account) -> Result<(), Failure> {
    for step in steps(account, None) {
        let (route, body) = step.request();
        node.post::<Done>(&route, &body).await?;
    }
    Ok(())
}

/// The steps that add a user. A disabled user gets the password last, so that an interrupted
/// command lets no such user in.
pub(super) fn steps(account: &Account, sid: Option<&String>) -> Vec<Step> {
    let with_hash = |nt_hash: &[u8; 16]| UserChange {
        name: account.name.clone(),
        nt_hash: hex::encode(nt_hash),
        sid: sid.cloned(),
        uid: None,
        gid: None,
    };
    let hash = account.nt_hash.expose();
    if !account.disabled {
        return vec![Step::UserAdd(with_hash(hash))];
    }
    vec![
        Step::UserAdd(with_hash(uuid::Uuid::new_v4().as_bytes())),
        Step::UserEnable(UserEnable {
            name: account.name.clone(),
            enabled: false,
        }),
        Step::UserPassword(with_hash(hash)),
    ]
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
