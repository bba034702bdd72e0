//! `holdfast apply` and `holdfast export`: the cluster's configuration as one TOML file.

mod file;
mod plan;

use std::path::PathBuf;

use admin_api::{
    groups::GroupView, settings::SettingsView, shares::ShareView, snapshots::ShareSnapshotsView,
    users::UserView,
};
use clap::Args;
use serde::Serialize;

use super::{say, say_json, warn};
use crate::{
    client::AdminClient,
    command_line::args::{At, LookArgs},
    exit::{DATA, Failure},
    input::text_file::Text,
};
use file::ClusterFile;
use plan::Plan;

/// `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// A file as `holdfast export` prints it
    pub file: PathBuf,
    /// Show the changes, and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Also remove the shares and groups that the file does not name. No file is deleted
    #[arg(long)]
    pub prune: bool,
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
        let mut shares: Vec<ShareView> = client.get("/api/v1/shares")?;
        // Those of shadow copies belong to a backup program.
        shares.retain(|share| !share.name.contains("@{"));
        Ok(Self {
            settings: client.get("/api/v1/settings")?,
            users: client.get("/api/v1/users")?,
            groups: client.get("/api/v1/groups")?,
            snapshots: client.get("/api/v1/shares/snapshots")?,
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
    dry_run: bool,
}

/// `holdfast export`.
///
/// # Errors
/// The node cannot be asked.
pub fn export(args: &LookArgs) -> Result<(), Failure> {
    let client = AdminClient::of(&args.at)?;
    if args.json {
        return say_json(&ClusterFile::of(&Present::read(&client)?));
    }
    let text = export_text(&client)?;
    text.lines().for_each(say);
    Ok(())
}

/// The cluster's configuration as TOML.
pub(super) fn export_text(client: &AdminClient) -> Result<String, Failure> {
    let file = ClusterFile::of(&Present::read(client)?);
    toml::to_string(&file).map_err(|error| Failure::new(DATA, error.to_string()))
}

/// `holdfast apply`.
///
/// # Errors
/// The file is wrong, and nothing was changed; or a change has failed, and those before it stay.
pub fn run(args: &ApplyArgs) -> Result<(), Failure> {
    let wrong = |because: String| {
        Failure::new(
            DATA,
            format!("{}: {because}\nnothing was changed", args.file.display()),
        )
    };
    let text = Text::of_file(&args.file)?.text;
    let file: ClusterFile = toml::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    let client = AdminClient::patient(&args.at)?;
    let plan = Plan::new(&file, &Present::read(&client)?, args.prune).map_err(wrong)?;
    for (name, share) in &plan.to_validate {
        match super::new_share::validate(&client, share, &plan.new_groups) {
            Err(failure) if failure.code == DATA => {
                return Err(wrong(format!("share {name}: {failure}")));
            }
            checked => checked?,
        }
    }
    for request in &plan.requests {
        if !args.dry_run {
            let answer = client.post::<serde_json::Value>(request.route, &request.body).map_err(|failure| {
                let text = request.texts.join(" and ");
                Failure::new(failure.code, format!("cannot {text}: {failure}; the changes before it stay, so apply the file again"))
            })?;
            let warnings = answer["warnings"].as_array().into_iter().flatten();
            warnings.filter_map(|text| text.as_str()).for_each(warn);
        }
        if !args.json {
            request.texts.iter().for_each(|text| say(text));
        }
    }
    let changes = plan.requests.iter().flat_map(|request| &request.texts);
    let changes: Vec<&str> = changes.map(String::as_str).collect();
    if args.json {
        return say_json(&Applied {
            changes,
            not_in_file: &plan.not_in_file,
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
