//! `holdfast import samba`: users, groups and shares of a Samba server become those of the cluster.
//! What is there already stays as it is, so that the same command can be given again.

mod accounts;
mod batch;
mod share;
mod tools;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use accounts::Accounts;
use admin_api::{
    changes::Step,
    policy::{Policy, PolicyChange},
    routes::{GetSettings, GetShares},
    settings::SettingsChange,
    shares::ShareView,
};
use batch::{Batch, Kind};
use clap::{Args, Subcommand};
use holdfast_base::{
    config::CONFIG_FILE,
    exit::{DATA, Failure},
    text_file,
};
use serde::Serialize;
use smb_types::upcase::upcase;

use super::{
    say, say_json,
    user_import::{self, Imported},
    warn,
};
use crate::{
    client::AdminClient,
    command::args::At,
    input::{
        samba_conf::{self, LeftOut, SambaConf, SambaShare, sharesec::Permissions},
        secret::Account,
        user_list::UserList,
    },
};

/// Where Samba keeps its configuration.
const SMB_CONF: &str = "/etc/samba/smb.conf";

/// `import`.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Import the shares, users and groups of this machine's Samba server. Files stay in place with
    /// their permissions and attributes
    Samba(SambaArgs),
}

/// `import samba`.
#[derive(Debug, Args)]
pub struct SambaArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Samba's configuration file; --config accepts it too. Default: /etc/samba/smb.conf
    #[arg(long, value_name = "FILE")]
    pub smb_conf: Option<PathBuf>,
    /// The output of `pdbedit -L -w`, or an smbpasswd file
    #[arg(long, value_name = "FILE")]
    pub users: Option<PathBuf>,
    /// The output of `sharesec --view-all` on the Samba server. Default: run it here
    #[arg(long, value_name = "FILE")]
    pub share_permissions: Option<PathBuf>,
    /// Import shares without this setting or VFS module, although it may restrict access;
    /// `sharesec`: without share permissions (repeatable)
    #[arg(long, value_name = "SETTING")]
    pub ignore: Vec<String>,
    /// Show the changes, and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// What `import samba --json` prints.
#[derive(Debug, Default, Serialize)]
struct Taken {
    users: Option<Imported>,
    /// New groups.
    groups: Vec<String>,
    /// New shares; with `dry_run`, those that would be.
    shares: Vec<SambaShare>,
    /// Shares that were there.
    existing: Vec<String>,
    /// The settings of the cluster that were changed, as OPTION=VALUE.
    settings: Vec<String>,
    /// What has no equivalent.
    left_out: Vec<LeftOut>,
    /// Shares that were not made.
    refused: Vec<LeftOut>,
    /// Nothing was changed.
    dry_run: bool,
    #[serde(skip)]
    warnings: Vec<String>,
}

/// What was read from Samba.
struct Source {
    conf: SambaConf,
    users: Option<UserList>,
    permissions: Option<Permissions>,
    sids: BTreeMap<String, String>,
}

/// Carries it out. Exit code 65 when shares were refused.
///
/// # Errors
/// A file makes no sense, and nothing was changed; or the node cannot be asked.
pub fn run(command: &ImportCommand) -> Result<(), Failure> {
    let ImportCommand::Samba(args) = command;
    let (file, at) = source_and_node(args);
    let conf = SambaConf::parse_ignoring(&tools::settings(&file)?, &args.ignore)
        .map_err(|because| Failure::new(DATA, format!("{}: {because}", file.display())))?;
    let source = Source {
        conf,
        users: args.users.as_deref().map(read_users).transpose()?,
        permissions: tools::permissions(args, &file)?,
        sids: tools::user_sids(&file),
    };
    let mut client = AdminClient::patient(&at)?;
    let mut batch = Batch::new(args.dry_run);
    loop {
        let taken = translate(&client, &source, &mut batch, args.dry_run)?;
        if batch.finish(&mut client)? {
            taken.warnings.iter().for_each(|line| warn(line));
            return report(&taken, args.json);
        }
    }
}

/// Adds the steps of the import to the batch.
fn translate(
    client: &AdminClient,
    source: &Source,
    batch: &mut Batch,
    dry_run: bool,
) -> Result<Taken, Failure> {
    let Source {
        conf,
        users,
        permissions,
        sids,
    } = source;
    let mut taken = Taken {
        dry_run,
        settings: settings(client, conf.policy.clone(), batch)?,
        left_out: conf.left_out.clone(),
        refused: conf.refused.clone(),
        ..Taken::default()
    };
    if let Some(list) = users {
        let add = |user: &&Account| {
            let mut steps = user_import::steps(user, sids.get(&user.name)).into_iter();
            steps.try_for_each(|step| batch.add((Kind::User, &user.name), step))
        };
        taken.users = Some(user_import::import(client, list, dry_run, |new| {
            Ok(new.iter().map(add).collect())
        })?);
    }
    let added = taken.users.as_ref().map_or(&[][..], |users| &users.added);
    let mut accounts = Accounts::new(client, added, sids.clone(), batch)?;
    let known: Vec<ShareView> = client.call(GetShares)?;
    let known: BTreeSet<String> = known.iter().map(|share| upcase(&share.name)).collect();
    for share in conf.shares.clone() {
        if known.contains(&upcase(&share.name)) {
            taken.existing.push(share.name);
            continue;
        }
        let view = share::view(
            &share,
            permissions.as_ref(),
            &mut accounts,
            &mut taken.left_out,
        );
        match view.and_then(|view| {
            accounts.add((Kind::Share, &share.name), Step::ShareAdd(Box::new(view)))
        }) {
            Ok(()) => taken.shares.push(share),
            Err(failure) if failure.code == DATA => taken.refused.push(LeftOut {
                share: share.name,
                setting: String::new(),
                because: failure.message,
            }),
            Err(failure) => return Err(failure),
        }
    }
    if !taken.shares.is_empty() {
        taken.left_out.push(LeftOut {
            share: "global".to_owned(),
            setting: "followsymlinks".to_owned(),
            because: "links to folders appear as empty folders, unless `holdfast share set` sets \
                follow-folder-links=on"
                .to_owned(),
        });
    }
    (taken.groups, taken.warnings) = (accounts.new_groups, accounts.warnings);
    Ok(taken)
}

/// Changes the settings of the cluster that still have their defaults; gives those.
fn settings(
    client: &AdminClient,
    wanted: PolicyChange,
    batch: &mut Batch,
) -> Result<Vec<String>, Failure> {
    let present = client.call(GetSettings)?.policy;
    let pairs = present
        .options()
        .into_iter()
        .zip(Policy::default().options());
    let (mut change, mut texts) = (SettingsChange::default(), Vec::new());
    for ((name, new), (old, default)) in present.with(wanted).options().into_iter().zip(pairs) {
        if old == default && new != old.1 {
            change
                .set(name, &new.to_string())
                .map_err(|because| Failure::new(DATA, because))?;
            texts.push(format!("{name}={new}"));
        }
    }
    if !texts.is_empty() {
        batch.add((Kind::Settings, ""), Step::Settings(Box::new(change)))?;
    }
    Ok(texts)
}

/// An empty list is the trace of an export that has failed.
fn read_users(file: &Path) -> Result<UserList, Failure> {
    let list = UserList::read(file)?;
    if list == UserList::default() {
        let message = format!(
            "{} contains no users: run `pdbedit -L -w` as root, or omit --users",
            file.display()
        );
        return Err(Failure::new(DATA, message));
    }
    Ok(list)
}

/// Samba's file, and the node to ask. `--config` may name the file of either program: no file is
/// valid for both.
fn source_and_node(args: &SambaArgs) -> (PathBuf, At) {
    let mut at = args.at.clone();
    if let Some(file) = &args.smb_conf {
        return (file.clone(), at);
    }
    // A pipe can be read only once.
    let is_sambas = at.config.is_file()
        && text_file::read_file(&at.config).is_ok_and(|text| samba_conf::is_sambas(&text));
    if !is_sambas {
        return (SMB_CONF.into(), at);
    }
    let own = std::env::var_os("HOLDFAST_CONFIG").unwrap_or_else(|| CONFIG_FILE.into());
    (std::mem::replace(&mut at.config, own.into()), at)
}

/// One line for each setting and reason, with all its sections.
fn grouped(all: &[LeftOut]) -> Vec<String> {
    let mut sections: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for left in all {
        sections
            .entry((&left.setting, &left.because))
            .or_default()
            .push(format!("[{}]", left.share));
    }
    let line = |((setting, because), sections): ((&str, &str), Vec<String>)| {
        format!(
            "{}: {because}",
            format!("{} {setting}", sections.join(" ")).trim_end()
        )
    };
    sections.into_iter().map(line).collect()
}

fn report(taken: &Taken, is_json: bool) -> Result<(), Failure> {
    let users = taken.users.iter().flat_map(|users| &users.refused);
    if is_json {
        say_json(taken)?;
    } else {
        let would = if taken.dry_run { "would be " } else { "" };
        grouped(&taken.refused)
            .iter()
            .for_each(|line| warn(&format!("refused: {line}")));
        users.for_each(|user| warn(&format!("refused: user {}: {}", user.name, user.because)));
        for share in &taken.shares {
            say(&format!(
                "share {} {would}added: {}",
                share.name, share.path
            ));
        }
        for share in &taken.existing {
            say(&format!("share {share} already exists and was not changed"));
        }
        for setting in &taken.settings {
            say(&format!("cluster setting {setting} {would}set"));
        }
        if let Some(users) = &taken.users {
            say(&format!("{} users {would}added", users.added.len()));
        }
        if !taken.groups.is_empty() {
            say(&format!(
                "groups that {}added: {}",
                if taken.dry_run { would } else { "were " },
                taken.groups.join(", ")
            ));
        }
        grouped(&taken.left_out)
            .iter()
            .for_each(|line| say(&format!("not imported: {line}")));
    }
    if taken.refused.is_empty() {
        return Ok(());
    }
    let refused: BTreeSet<&String> = taken.refused.iter().map(|left| &left.share).collect();
    Err(Failure::new(
        DATA,
        format!("{} shares were refused", refused.len()),
    ))
}
