//! `holdfast apply` and `holdfast export`: the cluster's configuration as one TOML file.

mod addresses;
mod error;
mod file;
mod plan;
mod storage;
mod users;

use std::path::PathBuf;

use admin_api::{
    changes::{ChangePlan, PLAN},
    groups::GroupView,
    routes::{GetGroups, GetSettings, GetShares, GetSharesSnapshots, GetUsers, PostAddresses},
    settings::SettingsView,
    shares::ShareView,
    snapshots::{OfSnapshots, ShareSnapshotsView},
    users::UserView,
};
use clap::Args;
use file::ClusterFile;
use holdfast_base::{
    exit::{DATA, Failure},
    text_file,
};
use plan::Plan;
use serde::Serialize;

use super::{say, say_json, warn};
use crate::{
    client::{AdminClient, confirm},
    command::args::{At, LookArgs},
};

/// How often the configuration is read while other operators change it.
const READ_TRIES: usize = 8;

/// `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// A file as `holdfast export` prints it, or - for standard input
    pub file: PathBuf,
    /// Show the changes, and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Also remove the shares and groups that the file does not name. No file is deleted
    #[arg(long)]
    pub prune: bool,
    /// Let --prune remove all shares
    #[arg(long, requires = "prune")]
    pub force: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// The cluster's configuration as it is.
struct Present {
    settings: SettingsView,
    users: Vec<UserView>,
    groups: Vec<GroupView>,
    shares: Vec<ShareView>,
    snapshots: Vec<ShareSnapshotsView>,
}

impl Present {
    fn read(client: &AdminClient) -> Result<Self, Failure> {
        let mut shares: Vec<ShareView> = client.call(GetShares)?;
        // Those of shadow copies belong to a backup program.
        shares.retain(|share| !share.name.contains("@{"));
        Ok(Self {
            settings: client.call(GetSettings)?,
            users: client.call(GetUsers)?,
            groups: client.call(GetGroups)?,
            snapshots: client.call(GetSharesSnapshots(&OfSnapshots {
                share: None,
                room: false,
            }))?,
            shares,
        })
    }
}

/// What `apply --json` prints.
#[derive(Serialize)]
struct Applied<'a> {
    changes: Vec<&'a str>,
    /// Shares and groups that `--prune` would remove.
    not_in_file: &'a [String],
    consequences: &'a [String],
    dry_run: bool,
}

/// `holdfast export`.
///
/// # Errors
/// The node cannot be asked.
pub fn export(args: &LookArgs) -> Result<(), Failure> {
    let client = AdminClient::of(&args.at)?;
    if args.json {
        return say_json(&exported(&client)?);
    }
    let text = export_text(&client)?;
    text.lines().for_each(say);
    Ok(())
}

fn exported(client: &AdminClient) -> Result<ClusterFile, Failure> {
    Ok(ClusterFile {
        storage: storage::present(client)?,
        addresses: addresses::present(client)?,
        ..ClusterFile::of(&Present::read(client)?)
    })
}

/// The cluster's configuration as TOML.
pub fn export_text(client: &AdminClient) -> Result<String, Failure> {
    let file = exported(client)?;
    toml::to_string(&file).map_err(|error| Failure::new(DATA, error.to_string()))
}

/// `holdfast apply`.
///
/// # Errors
/// The file is wrong, or the cluster refuses the change.
pub fn run(args: &ApplyArgs) -> Result<(), Failure> {
    let wrong = |because: String| {
        Failure::new(
            DATA,
            format!("{}: {because}\nnothing was changed", args.file.display()),
        )
    };
    let path = if args.file.as_os_str() == "-" {
        "/dev/stdin".as_ref()
    } else {
        args.file.as_path()
    };
    let text = text_file::read_file(path)?;
    let hint = || text_file::no_break_hint(&text).unwrap_or_default();
    let file: ClusterFile =
        toml::from_str(&text).map_err(|error| wrong(format!("{error}{}", hint())))?;
    let mut client = AdminClient::patient(&args.at)?;
    let storage = storage::apply(&client, &file.storage, args.dry_run)?;
    let checked = match check(&client, &file, args) {
        Err(failure) if args.dry_run && !storage.is_empty() => {
            warn(&format!(
                "the other changes cannot be checked before the storage is added: {failure}"
            ));
            Ok((Plan::default(), ChangePlan::default()))
        }
        checked => checked,
    };
    let checked = checked.map_err(|failure| match failure.code {
        code if !storage.is_empty() => Failure::new(
            code,
            format!("{failure}\nonly this was done: {}", storage.join(", ")),
        ),
        DATA => wrong(failure.message),
        _ => failure,
    })?;
    commit(&mut client, args, &storage, checked)
}

/// `storage`: the changes that were made before the plan.
fn commit(
    client: &mut AdminClient,
    args: &ApplyArgs,
    storage: &[String],
    (plan, mut planned): (Plan, ChangePlan),
) -> Result<(), Failure> {
    let changes = plan.requests.iter().flat_map(|request| &request.texts);
    let addresses = plan
        .addresses
        .iter()
        .map(|it| format!("add floating IP {}/{}", it.address, it.prefix));
    let addresses: Vec<String> = addresses.collect();
    let changes = storage.iter().chain(changes).chain(&addresses);
    let changes: Vec<&str> = changes.map(String::as_str).collect();
    changes
        .iter()
        .filter(|_| !args.json)
        .for_each(|text| say(text));
    if args.dry_run {
        planned.consequences.iter().for_each(|line| warn(line));
    } else if !plan.requests.is_empty() {
        confirm(&planned)?;
        planned = client.commit(&plan.change(), &planned, changes.len())?;
    }
    planned.warnings.iter().for_each(|line| warn(line));
    for request in plan.addresses.iter().filter(|_| !args.dry_run) {
        client.call(PostAddresses(request)).map_err(|failure| {
            Failure::new(
                failure.code,
                format!("{failure}\nthe changes before it were made"),
            )
        })?;
    }
    if args.json {
        return say_json(&Applied {
            changes,
            not_in_file: &plan.not_in_file,
            consequences: &planned.consequences,
            dry_run: args.dry_run,
        });
    }
    for kept in &plan.not_in_file {
        say(&format!(
            "{kept} is not in the file, and stays; --prune removes it"
        ));
    }
    say(&match changes.len() {
        0 => "the cluster matches the file".to_owned(),
        count if args.dry_run => format!("changes to make: {count}; nothing was changed"),
        count => format!("changes made: {count}"),
    });
    Ok(())
}

/// Compares the file with the cluster, and has the node check the differences.
fn check(
    client: &AdminClient,
    file: &ClusterFile,
    args: &ApplyArgs,
) -> Result<(Plan, ChangePlan), Failure> {
    let wrong = |because: &str| Failure::new(DATA, because);
    for _ in 0..READ_TRIES {
        let before: ChangePlan = client.post(PLAN, &Plan::default().change())?;
        let present = Present::read(client)?;
        if args.prune && !args.force && file.shares.is_empty() && !present.shares.is_empty() {
            return Err(wrong(
                "it names no share, so --prune would remove all of them; add --force if you mean that",
            ));
        }
        let plan =
            Plan::new(file, &present, args.prune).map_err(|because| wrong(&because.to_string()))?;
        let addresses = addresses::missing(&addresses::present(client)?, &file.addresses)?;
        let plan = Plan { addresses, ..plan };
        let planned: ChangePlan = client.post(PLAN, &plan.change())?;
        if planned.version == before.version {
            return Ok((plan, planned));
        }
    }
    Err(wrong(
        "the configuration keeps changing while it is read; try again later",
    ))
}
