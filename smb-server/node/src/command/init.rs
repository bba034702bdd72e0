//! `holdfast init`: a new cluster of one node, with its authority, first users and shares.

use std::{path::Path, time::Duration};

use admin_api::shares::Preset;
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_base::{
    config::Config,
    data::{
        data_dir::{self, Draft},
        identity,
    },
    exit::{CANNOT_CREATE, CONFIG, DATA, Failure, UNAVAILABLE},
};
use holdfast_cli::{
    command::{
        arg_types::ShareArg, args::InitArgs, share::how_to_admit, share_settings::settings, warn,
    },
    input::{secret::Account, user_list::UserList},
};
use holdfast_storage::{directories, layout};
use persistence::{ClusterCa, Store, StoreError};
use persistence_model::{
    ClusterOption, Command, Outcome, Rejection, ShareConfig, ShareDefinition, SharePlacement,
    ShareSettings, State,
};
use smb_types::{Guid, Sid};

use super::local_audit;
use crate::service::store_config;

/// Longest wait for an outcome.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Users of a list that are added together.
const ADDED_AT_ONCE: usize = 64;
/// Names of users in the audit log.
const NAMES_MAX: usize = 100;

/// What `init --json` and `join --json` print.
#[derive(Debug, serde::Serialize)]
pub struct Membership {
    /// The cluster.
    pub cluster: String,
    /// This node's id in it.
    pub node: u64,
    /// Where it keeps everything.
    pub data_dir: std::path::PathBuf,
}

/// What a new cluster begins with.
pub struct Beginning<'a> {
    /// The name under which clients see all nodes as one server.
    pub net_name: &'a str,
    /// Users who administer it.
    pub administrators: &'a [Account],
    /// Other first users.
    pub users: &'a [Account],
    /// First shares; every one has a directory.
    pub shares: &'a [ShareArg],
}

/// The first users: those who are named, who administer the cluster, and those of a list, who do
/// not.
///
/// # Errors
/// A password is missing, or on the command line; the list makes no sense.
pub fn users(args: &InitArgs) -> Result<(Vec<Account>, Vec<Account>), Failure> {
    let named = args.passwords.accounts(&args.users)?;
    let Some(file) = &args.users_file else {
        return Ok((named, Vec::new()));
    };
    let list = UserList::read(file)?;
    if let Some(left_out) = list.tell_left_out() {
        warn(&left_out);
    }
    Ok((named, list.accounts))
}

/// Creates the cluster in the node's data directory. The node does not serve yet.
///
/// # Errors
/// The node belongs to a cluster already, a name or directory is not usable, or the disk.
pub async fn run(config: &Config, beginning: &Beginning<'_>) -> Result<Membership, Failure> {
    let made = create(config, beginning).await;
    let all = beginning.administrators.iter().chain(beginning.users);
    // More than a reader of the log wants to see.
    let names: Vec<&str> = all.map(|user| user.name.as_str()).take(NAMES_MAX).collect();
    let about = serde_json::json!({"net_name": beginning.net_name, "users": names, "shares": beginning.shares});
    local_audit::record(&config.data_dir, "init", about, made.as_ref().err()).await;
    made
}

async fn create(config: &Config, beginning: &Beginning<'_>) -> Result<Membership, Failure> {
    check_new(config)?;
    // A new authority would replace the one of the cluster that the records belong to.
    identity::check_not_lost(&config.data_dir)?;
    check_net_name(beginning.net_name)?;
    let shares = beginning
        .shares
        .iter()
        .map(settings)
        .collect::<Result<Vec<_>, _>>()?;
    data_dir::make(&config.data_dir)?;
    // Whatever fails from here on leaves no cluster behind that the next try would run into.
    let draft = Draft::begin(&config.data_dir)?;
    let unusable = |e: persistence::PkiError| Failure::new(DATA, e.to_string());
    let authority = ClusterCa::create().map_err(unusable)?;
    identity::save_authority(draft.path(), &authority)?;
    let own = authority.issue(1).map_err(unusable)?;
    identity::save(draft.path(), &own)?;
    let drafted = Config {
        data_dir: draft.path().to_owned(),
        ..config.clone()
    };
    let store = Store::open(store_config::store_config(&drafted)?).await?;
    let filled = fill(&store, beginning, shares).await;
    store.shutdown().await;
    filled?;
    draft.finish()?;
    Ok(Membership {
        cluster: own.cluster.to_string(),
        node: own.node_id,
        data_dir: config.data_dir.clone(),
    })
}

/// A node belongs to one cluster for good.
///
/// # Errors
/// It belongs to one already.
pub fn check_new(config: &Config) -> Result<(), Failure> {
    if !identity::exists(&config.data_dir) {
        return Ok(());
    }
    let dir = config.data_dir.display();
    Err(Failure::new(
        CANNOT_CREATE,
        format!(
            "{dir} already belongs to a cluster; choose another data_dir, or delete it if that \
             cluster is gone"
        ),
    ))
}

async fn fill(
    store: &Store,
    beginning: &Beginning<'_>,
    shares: Vec<(String, ShareSettings)>,
) -> Result<(), Failure> {
    let server_guid = Guid(*uuid::Uuid::new_v4().as_bytes());
    store
        .init_cluster(beginning.net_name, server_guid)
        .await
        .map_err(unavailable)?;
    let encryption = Command::ClusterOptionSet(ClusterOption::EncryptionDesired, true);
    carry_out(store, "encryption=desired", encryption).await?;
    let mut administrators = Vec::new();
    for user in beginning.administrators {
        administrators.extend(add_user(store, user).await?);
    }
    // One sync of the disk serves those who come together.
    let users = futures::stream::iter(beginning.users).map(|user| add_user(store, user));
    users
        .buffered(ADDED_AT_ONCE)
        .try_for_each(|_| std::future::ready(Ok(())))
        .await?;
    let mut marked: Vec<ShareSettings> = Vec::new();
    let mut names = Vec::new();
    for (name, mut settings) in shares {
        let volume = directories::identify_volume(
            Path::new(&settings.path),
            directories::new_marker(),
            &marked,
            None,
        );
        settings.volume =
            volume.map_err(|because| Failure::new(DATA, format!("share {name:?}: {because}")))?;
        if let Some(note) = layout::set_default(&settings).await {
            warn(&format!("share {name:?}: {note}"));
        }
        marked.push(settings);
        names.push(name);
    }
    for ((name, mut settings), share) in names.into_iter().zip(marked).zip(beginning.shares) {
        let what = format!("share {name:?}");
        let mut options = store.with_state(State::options_of_new_share);
        if let Some(preset) = share.preset {
            options.extend(holdfast_admin::shares::apply_preset(preset, &mut settings));
        }
        if share.preset.is_some_and(Preset::is_closed) {
            holdfast_admin::shares::close_directory(&settings)
                .map_err(|because| Failure::new(DATA, format!("{what}: {because}")))?;
            warn(&how_to_admit(&name));
        }
        let definition = ShareDefinition::Add {
            name,
            config: ShareConfig::new(settings, options),
            placement: SharePlacement::AllNodes,
        };
        carry_out(store, &what, Command::ShareDefine(Box::new(definition))).await?;
    }
    for member in administrators {
        let command = Command::GroupMember {
            group: "Administrators".to_owned(),
            member,
            on: true,
        };
        carry_out(store, "the group Administrators", command).await?;
    }
    Ok(())
}

/// Returns the SID.
async fn add_user(store: &Store, user: &Account) -> Result<Option<Sid>, Failure> {
    let what = format!("user {:?}", user.name);
    let command = Command::UserAdd {
        name: user.name.clone(),
        nt_hash: *user.nt_hash.expose(),
        sid: None,
        unix: None,
    };
    let outcome = carry_out(store, &what, command).await?;
    if user.disabled {
        let command = Command::UserEnable {
            name: user.name.clone(),
            enabled: false,
        };
        carry_out(store, &what, command).await?;
    }
    Ok(match outcome {
        Outcome::UserAdded { sid } => Some(sid),
        _ => None,
    })
}

async fn carry_out(store: &Store, what: &str, command: Command) -> Result<Outcome, Failure> {
    let silent = || Failure::new(UNAVAILABLE, "the new cluster does not answer");
    let answered = tokio::time::timeout(ANSWER_MAX, store.propose(command)).await;
    match answered.map_err(|_| silent())?.map_err(unavailable)? {
        Outcome::Rejected(Rejection::Exists) => {
            Err(Failure::new(DATA, format!("{what} is given twice")))
        }
        Outcome::Rejected(rejection) => Err(Failure::new(DATA, format!("{what}: {rejection}"))),
        outcome => Ok(outcome),
    }
}

fn unavailable(error: StoreError) -> Failure {
    Failure::new(
        UNAVAILABLE,
        format!("the new cluster does not answer: {error}"),
    )
}

/// # Errors
/// It is too long, or has a character that clients do not understand.
pub(super) fn check_net_name(name: &str) -> Result<(), Failure> {
    let is_good = !name.is_empty()
        && name.len() <= 15
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    if is_good {
        return Ok(());
    }
    Err(Failure::new(
        CONFIG,
        format!("{name:?} is not a valid cluster name: use 1 to 15 letters, digits and dashes"),
    ))
}
