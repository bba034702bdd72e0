//! `holdfast share`.

use std::path::Path;

use admin_api::{
    answer::Named,
    changes::ShareRename,
    routes::{
        GetShares, GetSharesAcl, GetStatus, GetStorage, PostShares, PostSharesAcl, PostSharesAdopt,
        PostSharesRemove, PostSharesRename, PostSharesSet, PostSharesVerify,
    },
    shares::{
        AclAccount, AclChange, AclStep, Added, CoherenceView, EntryView, Preset, ShareOptions,
        ShareSet, ShareView,
    },
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{CONFIG, Failure, USAGE};

use super::{
    output::say_heading,
    say, say_json,
    share_settings::{existing, settings, settings_elsewhere},
    warn,
};
use crate::{
    client::AdminClient,
    command::{
        arg_types::ShareArg,
        args::{At, LookArgs, NameArgs},
    },
};

/// The options, for `--help`.
fn options_help() -> String {
    let options = admin_api::shares::option_info();
    let help = admin_api::options::help(&options, &ShareView::default().options());
    format!("Share options are off, 0 or empty unless a default is named.\n\n{help}")
}

/// `share`.
#[derive(Debug, Subcommand)]
pub enum ShareCommand {
    /// Add a share
    #[command(after_help = options_help())]
    Add(ShareArgs),
    /// Change a share's options; they apply to connected clients, too
    #[command(after_help = options_help())]
    Set(SetArgs),
    /// Show and change share permissions
    #[command(subcommand)]
    Acl(AclCommand),
    /// Make the directory at a share's path that share's: create a missing marker, accept a copy,
    /// or take the volume from another cluster, which then stops serving it
    Adopt(NameArgs),
    /// Rename a share that has no open handles. Its options, permissions and snapshots stay;
    /// clients must connect to the new name
    Rename(RenameArgs),
    /// Remove a share and close its handles; its files stay
    Remove(NameArgs),
    /// List shares
    List(LookArgs),
    /// Verify cache coherence: each node must see the other nodes' changes immediately
    Verify(VerifyArgs),
    /// Check the store of large streams, attributes and ACLs on a share's file system. Exit code 65
    /// if some are lost
    Check(super::share_check::CheckArgs),
    /// Move a share's ACLs to the other extended attribute, before the nodes lose CAP_SYS_ADMIN or
    /// after they get it. No node serves the share meanwhile. Exit code 65 if ACLs are untrusted
    ConvertAcls(super::share_convert_acls::ConvertAclsArgs),
    /// Rewrite a closed file on CephFS with larger objects, so that it fails over quickly. Holes,
    /// ACLs and streams are kept; the file's data needs its disk space twice meanwhile
    Restripe(super::share_restripe::RestripeArgs),
    /// Give a home folder and its files to another account, such as a user who was removed and added
    /// again
    AssignHome(super::share_assign_home::AssignHomeArgs),
    /// Convert the `._` files and Netatalk attributes of Samba's fruit module to streams. Samba does
    /// not find the converted data. Files that are in use or in conflict are skipped and listed
    ConvertAppleDouble(super::share_apple_double::ConvertArgs),
}

/// A new share.
#[derive(Debug, Args)]
pub struct ShareArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The share; the directory must exist on every node, unless --create or --storage is given
    #[arg(value_name = "NAME=DIR[,ca][,scaleout][,encrypt]")]
    pub share: ShareArg,
    /// Set the options that suit a use: hyper-v, qemu, sql, office, homes, time-machine or
    /// cluster-witness. --set overrides them. hyper-v, qemu, sql and cluster-witness admit only
    /// administrators and the accounts of --grant
    #[arg(long = "for", value_name = "USE")]
    pub preset: Option<Preset>,
    /// Create the directory if it is missing. With --grant, or for hyper-v, qemu, sql and
    /// cluster-witness, it is closed to other users
    #[arg(long)]
    pub create: bool,
    /// Use the directory NAME on this storage, or DIR relative to it; implies --create
    #[arg(long, value_name = "STORAGE")]
    pub storage: Option<String>,
    /// Give full access to this user or group and to administrators, and to nobody else
    /// (repeatable). Existing files keep their permissions: see `holdfast acl grant`
    #[arg(long, value_name = "ACCOUNT")]
    pub grant: Vec<String>,
    /// A description
    #[arg(long, default_value = "")]
    pub comment: String,
    /// A share option, see below (repeatable)
    #[arg(long = "set", value_name = "OPTION=VALUE")]
    pub options: Vec<String>,
    /// One node owns the share, and clients are directed to it; implies ca and scaleout
    #[arg(long)]
    pub asymmetric: bool,
    /// Add a ca share even if the cache coherence check fails
    #[arg(long)]
    pub force: bool,
    /// The owner node. Default: the node with the fewest such shares
    #[arg(long, value_name = "NODE", requires = "asymmetric")]
    pub owner: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `share rename`.
#[derive(Debug, Args)]
pub struct RenameArgs {
    /// The share.
    #[command(flatten)]
    pub share: NameArgs,
    /// The new name
    pub new_name: String,
}

/// A share to look at.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The name
    pub name: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A share that changes.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The name
    pub name: String,
    /// Options, see below
    #[arg(value_name = "OPTION=VALUE", required = true)]
    pub options: Vec<String>,
}

/// `share acl`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Show the share permissions. File permissions apply in addition: see `holdfast acl`
    Show(ShowArgs),
    /// Allow a user or group access
    Allow(EntryArgs),
    /// Deny a user or group access
    Deny(EntryArgs),
    /// Remove the entries of a user or group
    Remove(WhoArgs),
    /// Restore the default: Everyone has full access
    Reset(NameArgs),
}

/// A list.
#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The share
    pub name: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// An entry.
#[derive(Debug, Args)]
pub struct EntryArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The share
    pub name: String,
    /// A user name, group name or SID
    pub who: String,
    /// full, change or read; denying write leaves read access
    #[arg(value_parser = ["full", "change", "read", "write"])]
    pub rights: String,
}

/// The entries of an account.
#[derive(Debug, Args)]
pub struct WhoArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The share
    pub name: String,
    /// A user name, group name or SID
    pub who: String,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &ShareCommand) -> Result<(), Failure> {
    match command {
        ShareCommand::Add(args) => add(args),
        ShareCommand::Set(args) => {
            let mut options = options(None, &args.options)?;
            // The node checks directories of its own machine.
            if let Some(path) = options.path.as_mut().filter(|_| args.at.node.is_none()) {
                match existing(Path::new(path)) {
                    Err(_) if is_on_device(&args.at, Path::new(path)) => {}
                    found => *path = found?.display().to_string(),
                }
            }
            let name = args.name.clone();
            let set = ShareSet { name, options };
            AdminClient::patient(&args.at)?.change_at(PostSharesSet::PATH, &set)?;
            say(&format!("changed {}", args.name));
            Ok(())
        }
        ShareCommand::Acl(command) => acl(command),
        ShareCommand::Adopt(args) => {
            let added: Added = AdminClient::patient(&args.at)?.call(PostSharesAdopt(&Named {
                name: args.name.clone(),
            }))?;
            say(&format!("adopted the directory of {}", args.name));
            added.warnings.iter().for_each(|warning| warn(warning));
            Ok(())
        }
        ShareCommand::Rename(RenameArgs { share, new_name }) => {
            let (name, to) = (share.name.clone(), new_name.clone());
            AdminClient::patient(&share.at)?.change(PostSharesRename(&ShareRename { name, to }))?;
            say(&format!("renamed {} to {new_name}", share.name));
            Ok(())
        }
        ShareCommand::Remove(args) => {
            AdminClient::of(&args.at)?.change(PostSharesRemove(&Named {
                name: args.name.clone(),
            }))?;
            say(&format!("removed {}", args.name));
            Ok(())
        }
        ShareCommand::Verify(args) => verify(args),
        ShareCommand::Check(args) => super::share_check::run(args),
        ShareCommand::ConvertAcls(args) => super::share_convert_acls::run(args),
        ShareCommand::AssignHome(args) => super::share_assign_home::run(args),
        ShareCommand::ConvertAppleDouble(args) => super::share_apple_double::run(args),
        ShareCommand::Restripe(args) => super::share_restripe::run(args),
        ShareCommand::List(args) => {
            let shares: Vec<ShareView> = AdminClient::of(&args.at)?.call(GetShares)?;
            if args.json {
                return say_json(&shares);
            }
            say_heading(&[("SHARE", 20), ("PATH, OPTIONS, COMMENT", 0)]);
            shares.iter().flat_map(lines).for_each(|line| say(&line));
            Ok(())
        }
    }
}

fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let found: CoherenceView = AdminClient::patient(&args.at)?.call(PostSharesVerify(&Named {
        name: args.name.clone(),
    }))?;
    if args.json {
        say_json(&found)?;
    } else {
        say(&coherence(&found));
    }
    if found.good {
        Ok(())
    } else {
        Err(Failure::new(
            CONFIG,
            "mount the file system as described in docs/operations/filesystems.md",
        ))
    }
}

/// What the nodes found, in one line.
fn coherence(found: &CoherenceView) -> String {
    let nodes = found
        .nodes
        .iter()
        .map(u64::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    if found.good {
        return format!(
            "nodes {nodes} see each other's changes at once; their clocks are {} ms apart",
            found.clocks_ms
        );
    }
    format!(
        "nodes {nodes} do not see each other's changes at once: {}",
        found.faults.join(", ")
    )
}

fn options(preset: Option<Preset>, words: &[String]) -> Result<ShareOptions, Failure> {
    let mut options = preset.map(Preset::options).unwrap_or_default();
    for word in words {
        let (name, value) = word
            .split_once('=')
            .ok_or_else(|| Failure::new(USAGE, format!("{word:?}: write OPTION=VALUE")))?;
        options
            .set(name.trim(), value)
            .map_err(|wrong| Failure::new(USAGE, wrong))?;
    }
    Ok(options)
}

/// The share with its directory on the storage that the arguments name, if they name one.
fn on_storage(client: &AdminClient, args: &ShareArgs) -> Result<ShareArg, Failure> {
    let mut share = args.share.clone();
    if let Some(storage) = &args.storage {
        let root = super::storage::named(client, storage)?.mount.directory();
        let dir = Path::new(&root).join(share.dir.unwrap_or_else(|| share.name.clone().into()));
        if !dir.starts_with(&root) || dir.iter().any(|part| part == "..") {
            return Err(Failure::new(
                USAGE,
                format!(
                    "{} is not on storage {storage}: use a directory below {root}",
                    dir.display()
                ),
            ));
        }
        share.dir = Some(dir);
    }
    Ok(share)
}

/// Tells whether a path is on a failover storage, where only its owner can check it.
fn is_on_device(at: &At, path: &Path) -> bool {
    let storages = AdminClient::of(at).and_then(|client| client.call(GetStorage));
    let mut storages = storages.into_iter().flatten();
    storages.any(|it| it.device.is_some() && path.starts_with(&it.mount.mount_point))
}

fn add(args: &ShareArgs) -> Result<(), Failure> {
    let client = AdminClient::patient(&args.at)?;
    // The node checks directories of its own machine.
    let create_directory = args.create || args.storage.is_some();
    let is_at_owner = |dir: &Path| !dir.exists() && is_on_device(&args.at, dir);
    let is_elsewhere = args.at.node.is_some() || args.share.dir.as_deref().is_some_and(is_at_owner);
    let (name, s) = if is_elsewhere || create_directory {
        settings_elsewhere(&on_storage(&client, args)?)?
    } else {
        settings(&args.share)?
    };
    let options = options(args.preset.or(args.share.preset), &args.options)?;
    if options.path.is_some() {
        let name = &args.share.name;
        return Err(Failure::new(
            USAGE,
            format!("specify the directory of a new share with its name: write {name}=DIR"),
        ));
    }
    let share = ShareView {
        path: s.path,
        comment: options
            .comment
            .clone()
            .unwrap_or_else(|| args.comment.clone()),
        ca: options.ca.unwrap_or(s.ca) || args.asymmetric,
        scaleout: options.scaleout.unwrap_or(s.scaleout) || args.asymmetric,
        encrypt: options.encrypt.unwrap_or(s.encrypt),
        asymmetric: args.asymmetric,
        force: args.force,
        owner: args.owner,
        create_directory,
        ..ShareView::new(&name, options)
    }
    .granted_to(&args.grant, args.preset.or(args.share.preset));
    let (added, shown) = client.change_quietly(PostShares::PATH, &share)?;
    if args.json {
        return say_json(&added);
    }
    say(&format!("added {}", share.name));
    if args.preset.or(args.share.preset) == Some(Preset::Qemu) {
        say(&how_to_mount(&client, &share, args.grant.first()));
    }
    if share.initial_acl.is_some() && args.grant.is_empty() {
        warn(&how_to_admit(&share.name));
    }
    let warnings = added.warnings.iter().filter(|line| !shown.contains(line));
    warnings.for_each(|warning| warn(warning));
    Ok(())
}

/// The share exists by now, so a name that cannot be read is no failure.
fn how_to_mount(client: &AdminClient, share: &ShareView, user: Option<&String>) -> String {
    let word = admin_api::printable::shell_word;
    let cluster = (client.call(GetStatus)).map_or_else(|_| "CLUSTER".to_owned(), |it| it.net_name);
    let user = user.map_or("USER", String::as_str);
    format!(
        "mount it on each host with:\n  mount -t cifs {} /mnt -o {}",
        word(&format!("//{cluster}/{}", share.name)),
        word(&format!("username={user},{}", share.linux_mount_options()))
    )
}

/// The warning about a new share that admits only administrators.
#[must_use]
pub fn how_to_admit(share: &str) -> String {
    let name = admin_api::printable::shell_word(share);
    format!(
        "only administrators can use the share {share}; to admit an account, run `holdfast share \
         acl allow {name} ACCOUNT full` and `holdfast acl grant {name} ACCOUNT full`"
    )
}

fn acl(command: &AclCommand) -> Result<(), Failure> {
    let (at, name, change) = match command {
        AclCommand::Show(args) => {
            let entries: Vec<EntryView> =
                AdminClient::of(&args.at)?.call(GetSharesAcl(&Named {
                    name: args.name.clone(),
                }))?;
            if args.json {
                return say_json(&entries);
            }
            entries.iter().for_each(|entry| say(&shown(entry)));
            return Ok(());
        }
        AclCommand::Allow(args) => (&args.at, &args.name, put(args, false)),
        AclCommand::Deny(args) => (&args.at, &args.name, put(args, true)),
        AclCommand::Remove(args) => (
            &args.at,
            &args.name,
            AclStep::Remove(AclAccount {
                who: args.who.clone(),
            }),
        ),
        AclCommand::Reset(args) => (&args.at, &args.name, AclStep::Reset),
    };
    AdminClient::of(at)?.change(PostSharesAcl(&AclChange {
        name: name.clone(),
        change,
    }))?;
    say(&format!("changed {name}"));
    Ok(())
}

fn put(args: &EntryArgs, denies: bool) -> AclStep {
    AclStep::Put(EntryView {
        who: args.who.clone(),
        rights: args.rights.clone(),
        denies,
    })
}

fn shown(entry: &EntryView) -> String {
    format!(
        "{:<6} {:<8} {}",
        if entry.denies { "deny" } else { "allow" },
        entry.rights,
        entry.who
    )
}

/// A share as the list shows it.
fn lines(share: &ShareView) -> Vec<String> {
    let switches = [
        (share.ca, " ca"),
        (share.scaleout, " scaleout"),
        (share.encrypt, " encrypt"),
        (share.read_only, " read-only"),
        (share.access_based_enumeration, " access-based-enumeration"),
        (share.map, " map"),
    ];
    let switches: String = switches
        .iter()
        .filter(|(on, _)| *on)
        .map(|(_, word)| *word)
        .collect();
    let owner = share
        .owner
        .map_or(String::new(), |owner| format!(" at node {owner}"));
    let mut lines = vec![format!(
        "{:<20} {}{switches}{owner}   {}",
        share.name, share.path, share.comment
    )];
    let options = share
        .options()
        .into_iter()
        .zip(ShareView::default().options());
    for ((name, value), (_, default)) in options {
        let is_shown =
            ["path", "comment"].contains(&name) || switches.split(' ').any(|word| word == name);
        if value != default && !is_shown {
            lines.push(format!("  {name}={value}"));
        }
    }
    let everybody = [EntryView::everyone()];
    if share.acl != everybody {
        lines.extend(share.acl.iter().map(|entry| format!("  {}", shown(entry))));
        if share.acl.is_empty() {
            lines.push("  its share permissions are empty: all access is denied".to_owned());
        }
    }
    lines.extend(trouble_lines(share));
    match share.descriptors.as_deref() {
        Some("unprotected") => {
            lines.push("  file owners on disk can change the ACLs of their files".to_owned())
        }
        Some("unsupported") => {
            lines.push("  its file system cannot store ACLs: Unix owner and mode apply".to_owned())
        }
        _ => {}
    }
    if let Some(found) = share.coherence.as_ref().filter(|found| !found.good) {
        lines.push(format!("  {}", coherence(found)));
    }
    if let Some(file_system) = &share.file_system {
        lines.extend(
            file_system
                .lacks()
                .into_iter()
                .map(|line| format!("  {}: {line}", file_system.kind)),
        );
    }
    lines
}

fn trouble_lines(share: &ShareView) -> impl Iterator<Item = String> {
    share.troubles.iter().map(|trouble| {
        let served = match (trouble.served, trouble.can_take_over) {
            (true, _) => "",
            (false, true) => "standby ",
            (false, false) => "not served ",
        };
        format!("  {served}at node {}: {}", trouble.node, trouble.text)
    })
}
