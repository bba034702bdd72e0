//! The clients of `crate::workload` on simulated machines.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use persistence_model::{
    Audited, Command, FileKey, Share, ShareOption, SharePlacement, ShareSettings, State, UnixUser,
};
use smb_backend::{Backend, FileKind, MemoryBackend, RelPath};

use super::super::{Program, Run, digest};
use super::Service;
use super::node::USER;
use crate::client::ClientIdentity;
use crate::workload::{
    DFS_LINK, Feature, Features, HOMES_SHARE, INNER_SHARE, SHARE, SYMLINKS, Site, Workload,
    long_directory, outside,
};

/// The path of the simulated file system.
const ROOT: &str = "/files";
/// A request that takes longer costs its client the session.
const PATIENCE: Duration = Duration::from_secs(2);
/// Without faults no session may be lost, so a client waits as long as an answer may take.
const PATIENCE_WITHOUT_FAULTS: Duration = Duration::from_secs(5);

fn path(text: &str) -> RelPath {
    RelPath::parse_recorded(text).expect("the workload's names are valid")
}

/// The directory of the workload's share.
fn home() -> String {
    format!("{HOMES_SHARE}\\{}", USER.0)
}

/// Makes the workload of a seed, and its directories.
pub(super) fn prepare(files: &MemoryBackend, run: &Run) -> Arc<Workload> {
    // A range that is delegated has most of the files, three, or one.
    let steps = [1, FileKey::RANGE_INODES / 3, FileKey::RANGE_INODES];
    let step = steps[(digest(run.seed, b"inodes") % 3) as usize];
    files.set_inode_step(step.try_into().expect("no step is zero"));
    let roots = [home(), format!("{}\\{INNER_SHARE}", home())];
    let mut directories = vec![HOMES_SHARE.to_owned()];
    let long = long_directory();
    for root in roots {
        let below = |depth| format!("{root}\\{}", long[..depth].join("\\"));
        directories.push(root.clone());
        directories.extend((1..=long.len()).map(below));
    }
    for directory in directories {
        assert!(outside::create(
            files,
            &path(&directory),
            FileKind::Directory
        ));
    }
    let share = files.subtree(&path(&home())).expect("it was just made");
    for (directory, name, target) in SYMLINKS {
        (share.add_symlink(&path(directory), name, path(target))).expect("it was just made");
    }
    let features = match run.program {
        Program::Journal => Features(Vec::new()),
        _ => Features::of_seed(run.seed),
    };
    let patience = if run.has_faults() {
        PATIENCE
    } else {
        PATIENCE_WITHOUT_FAULTS
    };
    Workload::new(run.seed, features, run.has_faults(), patience)
}

/// The commands that add the workload's shares. The inner one is always continuously available.
pub(super) fn shares(workload: &Workload) -> Vec<Command> {
    let home = format!("{ROOT}/{HOMES_SHARE}/{}", USER.0);
    let mut paths = vec![
        (INNER_SHARE, format!("{home}/{INNER_SHARE}")),
        (SHARE, home),
    ];
    if workload.has(Feature::HomeFolders) {
        paths.push((HOMES_SHARE, format!("{ROOT}/{HOMES_SHARE}")));
    }
    let forced = UnixUser {
        uid: 1234,
        gid: None,
    };
    let add = |(name, path): (&str, String)| {
        let ca = name == INNER_SHARE || workload.has(Feature::Persistent);
        let settings = ShareSettings {
            path,
            ca,
            scaleout: ca && workload.has(Feature::ScaleOut),
            encrypt: workload.has(Feature::Encryption),
            map: workload.has(Feature::PosixOpens),
            force_user: workload.has(Feature::ForcedIdentity).then_some(forced),
            ..ShareSettings::default()
        };
        Command::ShareAdd {
            name: name.to_owned(),
            settings,
            placement: SharePlacement::AllNodes,
        }
    };
    paths.into_iter().map(add).collect()
}

/// The commands that give the workload's shares the options of a run.
pub(super) fn share_options(workload: &Workload, state: &State) -> Vec<Command> {
    let link = (DFS_LINK.0.to_owned(), vec![DFS_LINK.1.to_owned()]);
    let audited = [
        Audited::Open,
        Audited::Write,
        Audited::Rename,
        Audited::Delete,
        Audited::Permissions,
    ];
    let many = [
        ShareOption::Recycle,
        ShareOption::Apple,
        ShareOption::VetoFiles(vec!["*.exe".to_owned()]),
        ShareOption::OperationsPerSecond(2000),
        ShareOption::BytesPerSecond(400_000),
        ShareOption::DfsRoot,
        ShareOption::DfsLinks([link].into()),
        ShareOption::Audit(audited.into()),
    ];
    let mut options: Vec<_> = many.map(|option| (Feature::ShareOptions, option)).into();
    options.push((Feature::ShareOptions, ShareOption::ThickProvisioning));
    options.push((Feature::PosixOpens, ShareOption::Posix));
    options.push((Feature::Symlinks, ShareOption::FollowFolderLinks));
    options.push((Feature::Guests, ShareOption::Guest));
    options.push((Feature::SharedUse, ShareOption::SharedUse));
    options.push((Feature::ForcedIdentity, ShareOption::ForceIdentity));
    options.retain(|(feature, _)| workload.has(*feature));
    let set = |share| {
        let options = options.iter();
        options.map(move |(_, option)| Command::ShareOptionSet(share, option.clone(), true))
    };
    let is_own = |share: &&Share| [SHARE, INNER_SHARE, HOMES_SHARE].contains(&&*share.name);
    let homes = (state.shares().find(|share| share.name == HOMES_SHARE))
        .map(|share| Command::ShareOptionSet(share.id, ShareOption::HomeFolders, true));
    let all = state
        .shares()
        .filter(is_own)
        .flat_map(|share| set(share.id));
    all.chain(homes).collect()
}

/// The directory of a share in the simulated file system.
pub(super) fn directory_of(share: &Share) -> RelPath {
    match share
        .settings
        .path
        .trim_start_matches(ROOT)
        .trim_start_matches('/')
    {
        "" => RelPath::root(),
        below => path(&below.replace('/', "\\")),
    }
}

/// Runs one client.
pub(super) async fn run(
    service: &Service,
    number: u64,
    mut identity: ClientIdentity,
    nodes: Vec<SocketAddr>,
) {
    let workload = &service.workload;
    // A healthy node may wait a second for the delivery of a break, and say nothing.
    if !workload.has_faults() {
        identity.request_limit = PATIENCE_WITHOUT_FAULTS;
    }
    let files = service.files.subtree(&path(&home()));
    let site = Simulated {
        service,
        nodes,
        files: files.expect("the share's directory stays"),
    };
    workload.run_client(number, identity, &site).await;
}

struct Simulated<'a> {
    service: &'a Service,
    nodes: Vec<SocketAddr>,
    files: MemoryBackend,
}

impl Site for Simulated<'_> {
    fn nodes(&self) -> Vec<SocketAddr> {
        self.nodes.clone()
    }

    fn goes_on(&self) -> bool {
        self.service.shared.with(|world| world.clients_go_on)
    }

    fn is_simulated(&self) -> bool {
        true
    }

    fn has_lost_records(&self) -> bool {
        (self.service.shared).with(|world| !world.happened.losses().is_empty())
    }

    fn note(&self, line: String, is_answer: bool) {
        self.service.shared.with(|world| {
            world.say(line);
            world.acknowledged += u64::from(is_answer);
        });
    }

    fn files(&self) -> Option<&dyn Backend> {
        Some(&self.files)
    }

    fn stable_head(&self, file: u64) -> Option<[u8; 32]> {
        self.files.stable_head(file)
    }
}
