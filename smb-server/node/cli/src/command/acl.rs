//! `holdfast acl`.

use std::time::Duration;

use admin_api::{
    answer::Named,
    file_acl::{
        AccessQuery, AccessView, FileAclChange, FileAclProgress, FileAclView, OfFile, split_path,
    },
    routes::{GetAcl, GetAclChange, GetAclCheck, PostAclGrant, PostAclRevoke},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, UNAVAILABLE};
use indicatif::ProgressBar;

use super::{args::At, say, say_json, warn};
use crate::client::AdminClient;

/// Between two questions to the node.
const PAUSE: Duration = Duration::from_millis(250);

/// `acl`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Show the ACL of a file or folder
    Show(FileArgs),
    /// Give a user or group access to a file, or to a folder and everything in it. Exit code 65 if
    /// some files were not changed
    Grant(GrantArgs),
    /// Remove the access of a user or group from a file, or from a folder and everything in it.
    /// Exit code 65 if some files were not changed
    Revoke(ChangeArgs),
    /// Show whether a user may read, write, list and delete a file or folder, and which rule decides
    Check(CheckArgs),
}

/// A file or folder.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// A file or folder, with slashes or backslashes; SHARE alone is the share's root
    #[arg(value_name = "SHARE/PATH")]
    pub path: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `acl revoke`, and most of `acl grant`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// The file or folder.
    #[command(flatten)]
    pub file: FileArgs,
    /// A user name, group name or SID
    pub who: String,
    /// Stop inheriting from the folder above; the inherited entries become the path's own
    #[arg(long)]
    pub no_inherit: bool,
    /// Also change the files that are skipped because other accounts could gain or lose access
    #[arg(long)]
    pub force: bool,
}

/// `acl grant`.
#[derive(Debug, Args)]
pub struct GrantArgs {
    /// The file or folder, and the account.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// They replace the account's present rights; full includes changing permissions
    #[arg(value_parser = ["full", "change", "read"])]
    pub rights: String,
}

/// `acl check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The file or folder.
    #[command(flatten)]
    pub file: FileArgs,
    /// A user, a group, a SID, or guest
    #[arg(long, value_name = "NAME")]
    pub user: String,
    /// A domain group of a domain user (repeatable). Default: the groups of the user's session at
    /// this node
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
}

/// Shows, changes or checks the permissions of a file or folder.
///
/// # Errors
/// The node cannot be asked, or refuses; some files were not changed.
pub fn run(command: &AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::Show(args) => show(args),
        AclCommand::Grant(args) => change(&args.change, Some(args.rights.clone())),
        AclCommand::Revoke(args) => change(args, None),
        AclCommand::Check(args) => check(args),
    }
}

fn show(args: &FileArgs) -> Result<(), Failure> {
    let path = args.path.clone();
    let view: FileAclView = AdminClient::of(&args.at)?.call(GetAcl(&OfFile { path }))?;
    if args.json {
        return say_json(&view);
    }
    let name = |who: &Option<String>| who.clone().unwrap_or_else(|| "none".to_owned());
    say(&format!("path     {}", view.path));
    say(&format!("owner    {}", name(&view.owner)));
    say(&format!("group    {}", name(&view.group)));
    let FileAclView { uid, gid, mode, .. } = &view;
    say(&format!("on disk  uid {uid}, gid {gid}, mode {mode}"));
    say(&format!("ACL      {}", view.summary));
    let widths = view.entries.iter().map(|it| it.who.chars().count());
    let width = widths.max().unwrap_or(0);
    for (position, entry) in (1..).zip(&view.entries) {
        let inherited = if entry.inherited { "; inherited" } else { "" };
        say(&format!(
            "{position:>3} {:<5}  {:<width$}  {:<6}  ({}{inherited})",
            entry.kind, entry.who, entry.rights, entry.applies_to
        ));
    }
    Ok(())
}

fn check(args: &CheckArgs) -> Result<(), Failure> {
    let query = AccessQuery {
        path: args.file.path.clone(),
        user: args.user.clone(),
        groups: Some(args.groups.join(";")).filter(|all| !all.is_empty()),
    };
    let view: AccessView = AdminClient::of(&args.file.at)?.call(GetAclCheck(&query))?;
    if args.file.json {
        return say_json(&view);
    }
    say(&format!("{} at {}", view.user, view.path));
    let mut remedies = Vec::new();
    for decision in &view.decisions {
        let verdict = if decision.allowed {
            "allowed"
        } else {
            "denied"
        };
        say(&format!(
            "{:<7} {verdict:<8} {}",
            decision.action, decision.because
        ));
        if let Some(remedy) = decision.remedy.as_ref().filter(|it| !remedies.contains(it)) {
            say(&format!("{:<16} to allow it: {remedy}", ""));
            remedies.push(remedy);
        }
    }
    view.notes.iter().for_each(|note| warn(note));
    Ok(())
}

fn change(args: &ChangeArgs, rights: Option<String>) -> Result<(), Failure> {
    let request = FileAclChange {
        path: args.file.path.clone(),
        who: args.who.clone(),
        rights,
        no_inherit: args.no_inherit,
        force: args.force,
    };
    let client = AdminClient::patient(&args.file.at)?;
    let started = match request.rights {
        Some(_) => client.call(PostAclGrant(&request))?,
        None => client.call(PostAclRevoke(&request))?,
    };
    let progress = ProgressBar::new_spinner();
    let view = follow(&client, started, &progress);
    progress.finish_and_clear();
    let view = view?;
    if args.file.json {
        say_json(&view)?;
    } else {
        report(&view);
    }
    match view.failed {
        0 => Ok(()),
        count => Err(Failure::new(
            DATA,
            format!("the change is incomplete; files and folders that were not changed: {count}"),
        )),
    }
}

/// Waits for the end of a change, and shows its progress.
fn follow(
    client: &AdminClient,
    mut view: FileAclProgress,
    progress: &ProgressBar,
) -> Result<FileAclProgress, Failure> {
    let (id, name) = (view.id, split_path(&view.change.path).0.to_owned());
    let share = Named { name };
    while !view.done {
        progress.set_message(counts(&view));
        progress.tick();
        std::thread::sleep(PAUSE);
        view = client.call(GetAclChange(&share))?;
        if view.id != id {
            let because = "the result is unknown, because another change has begun in the share: \
                           run the command again";
            return Err(Failure::new(UNAVAILABLE, because));
        }
    }
    Ok(view)
}

fn counts(view: &FileAclProgress) -> String {
    format!(
        "changed {} of {} files and folders",
        view.changed, view.checked
    )
}

fn report(view: &FileAclProgress) {
    say(&counts(view));
    for file in &view.unchanged {
        let kind = if file.failed { "not changed" } else { "kept" };
        say(&format!("{kind}: {}: {}", file.path, file.because));
    }
    let more = (view.failed + view.kept).saturating_sub(view.unchanged.len() as u64);
    if more > 0 {
        say(&format!("and {more} more"));
    }
    view.warnings.iter().for_each(|warning| warn(warning));
}
