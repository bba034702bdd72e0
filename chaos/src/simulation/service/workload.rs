//! The clients of `crate::workload` on simulated machines.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use persistence_model::{
    Audited, Command, Share, ShareOption, SharePlacement, ShareSettings, State,
};
use smb_backend::{
    Backend as _, CreateArgs, FileKind, MemoryBackend, OpenHow, RelPath, Stability, Want,
};
use smb_types::CreateDisposition;

use super::super::Run;
use super::Service;
use crate::client::ClientIdentity;
use crate::workload::{
    DFS_LINK, Feature, Features, INNER_SHARE, SHARE, Site, Workload, long_directory,
};

/// The path of the simulated file system.
const ROOT: &str = "/files";
/// A request that takes longer costs its client the session.
const PATIENCE: Duration = Duration::from_secs(2);
/// After the last request, delegations and abandoned handles end within this time.
const SETTLING: Duration = Duration::from_secs(4);

fn path(text: &str) -> RelPath {
    RelPath::parse_recorded(text).expect("the workload's names are valid")
}

fn create(files: &MemoryBackend, at: &str, kind: FileKind) -> bool {
    let how = OpenHow {
        disposition: CreateDisposition::Create,
        create: CreateArgs {
            kind,
            mode: Some(0o777),
            ..CreateArgs::default()
        },
        ..OpenHow::existing(Want::PATH_ONLY)
    };
    files.open(&path(at), &how).is_ok()
}

/// Makes the workload of a seed, and its directories.
pub(super) fn prepare(files: &MemoryBackend, run: &Run) -> Arc<Workload> {
    let mut directories = vec![SHARE.to_owned(), format!("{SHARE}\\{INNER_SHARE}")];
    let long = long_directory();
    for root in directories.clone() {
        let below = |depth| format!("{root}\\{}", long[..depth].join("\\"));
        directories.extend((1..=long.len()).map(below));
    }
    for directory in directories {
        assert!(create(files, &directory, FileKind::Directory));
    }
    let features = Features::of_seed(run.seed);
    Workload::new(run.seed, features, run.has_faults(), PATIENCE)
}

/// The commands that add the workload's shares. The inner one is always continuously available.
pub(super) fn shares(workload: &Workload) -> [Command; 2] {
    let paths = [
        (SHARE, format!("{ROOT}/{SHARE}")),
        (INNER_SHARE, format!("{ROOT}/{SHARE}/{INNER_SHARE}")),
    ];
    paths.map(|(name, path)| Command::ShareAdd {
        name: name.to_owned(),
        settings: ShareSettings {
            path,
            ca: name == INNER_SHARE || workload.has(Feature::Persistent),
            ..ShareSettings::default()
        },
        placement: SharePlacement::AllNodes,
    })
}

/// The commands that give all shares the options of a run. None changes what the clients see.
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
        ShareOption::BytesPerSecond(100_000),
        ShareOption::DfsRoot,
        ShareOption::DfsLinks([link].into()),
        ShareOption::Audit(audited.into()),
    ];
    let mut options: Vec<_> = many.map(|option| (Feature::ShareOptions, option)).into();
    options.push((Feature::ShareOptions, ShareOption::ThickProvisioning));
    options.push((Feature::PosixOpens, ShareOption::Posix));
    options.push((Feature::Guests, ShareOption::Guest));
    options.retain(|(feature, _)| workload.has(*feature));
    let set = |share| {
        let options = options.iter();
        options.map(move |(_, option)| Command::ShareOptionSet(share, option.clone(), true))
    };
    state.shares().flat_map(|share| set(share.id)).collect()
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
    workload: &Workload,
    number: u64,
    mut identity: ClientIdentity,
    nodes: Vec<SocketAddr>,
) {
    // A healthy node may wait a second for the delivery of a break, and say nothing.
    if !workload.has_faults() {
        identity.request_limit = PATIENCE;
    }
    workload
        .run_client(number, identity, &Simulated { service, nodes })
        .await;
    tokio::time::sleep(SETTLING).await;
}

struct Simulated<'a> {
    service: &'a Service,
    nodes: Vec<SocketAddr>,
}

impl Site for Simulated<'_> {
    fn nodes(&self) -> Vec<SocketAddr> {
        self.nodes.clone()
    }

    fn goes_on(&self) -> bool {
        self.service.shared.with(|world| world.clients_go_on)
    }

    // Such a loss of power may bring a closed handle back until its timeout.
    fn may_be_slow(&self) -> bool {
        (self.service.shared).with(|world| !world.happened.losses().is_empty())
    }

    fn note(&self, line: String, is_answer: bool) {
        self.service.shared.with(|world| {
            world.say(line);
            world.acknowledged += u64::from(is_answer);
        });
    }

    fn change_outside(&self, from: Option<&str>, to: &str) -> bool {
        let (files, to) = (&self.service.files, format!("{SHARE}\\{to}"));
        let Some(from) = from else {
            return create(files, &to, FileKind::File);
        };
        let (from, to) = (path(&format!("{SHARE}\\{from}")), path(&to));
        files.lookup(&to).is_err() && files.rename(&from, &to, false, Stability::Cached).is_ok()
    }
}
