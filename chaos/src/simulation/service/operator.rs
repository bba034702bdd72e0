//! An operator who works beside the workload's clients, at every node. None of the changes may cost
//! a client a handle or change an answer.

use std::time::Duration;

use persistence::Store;
use persistence_model::{
    Command, NodeId, OfflineCaching, OnBreakTimeout, Share, ShareOption, SharePlacement,
    ShareSettings, State,
};
use raftstore::environment::Random;

use super::super::world::digest;
use super::Service;
use crate::workload::INNER_SHARE;

/// The longest pause between two commands at a node.
const PAUSE_MAX_MS: u64 = 500;
/// A share that comes and goes, over the directory of one of the workload's.
const ALIAS: &str = "alias";

fn options() -> [ShareOption; 16] {
    let patterns = || vec!["*.exe".to_owned()];
    [
        ShareOption::TrimAll,
        ShareOption::FileMode(0o777),
        ShareOption::DirectoryMode(0o777),
        ShareOption::Hidden,
        ShareOption::HideFiles(patterns()),
        ShareOption::VetoFiles(patterns()),
        ShareOption::Recycle,
        ShareOption::RecycleDays(1),
        ShareOption::RecycleExclude(vec!["*.lock".to_owned()]),
        ShareOption::BytesPerSecond(400_000),
        ShareOption::OperationsPerSecond(2000),
        ShareOption::TimeMachine,
        ShareOption::TimeMachineSize(1 << 30),
        ShareOption::Compress,
        ShareOption::OfflineCaching(OfflineCaching::Documents),
        ShareOption::ThickProvisioning,
    ]
}

fn change_settings(random: &mut Random, share: &Share) -> Command {
    let (mut settings, on) = (share.settings.clone(), random.one_in(2));
    match random.below(5) {
        0 => settings.comment = on.to_string(),
        1 => settings.access_based_enumeration = on,
        2 => settings.ca_timeout_ms = 90_000 * u32::from(on),
        3 => settings.hosts_allow = "0.0.0.0/0".parse().into_iter().filter(|_| on).collect(),
        _ if on => settings.on_break_timeout = OnBreakTimeout::Downgrade,
        _ => settings.on_break_timeout = OnBreakTimeout::default(),
    }
    Command::ShareChange {
        share: share.id,
        settings,
        instead_of: Box::new(share.settings.clone()),
    }
}

fn draw(random: &mut Random, state: &State, node: NodeId, outer: &str) -> Option<Command> {
    let named = |name| state.shares().find(|share| share.name == name);
    let share = named(if random.one_in(2) { outer } else { INNER_SHARE })?;
    let on = random.one_in(2);
    Some(match (random.below(5), named(ALIAS)) {
        (0, _) => Command::NodeDrain { node, on },
        (1, Some(alias)) => Command::Configure(persistence_model::ConfigCommand::Transaction {
            version: state.configuration_version(),
            commands: vec![Command::ShareRemove { share: alias.id }],
        }),
        (1, None) => Command::ShareAdd {
            name: ALIAS.to_owned(),
            settings: ShareSettings {
                path: share.settings.path.clone(),
                ..ShareSettings::default()
            },
            placement: SharePlacement::AllNodes,
        },
        (2, _) => change_settings(random, share),
        _ => {
            let all = options();
            let option = usize::try_from(random.below(all.len() as u64)).ok()?;
            Command::ShareOptionSet(share.id, all[option].clone(), on)
        }
    })
}

/// Makes changes until the clients stop.
pub(super) async fn run(service: Service, store: Store, node: u64) {
    let mut random = Random::new(digest(service.shared.seed, &[b'o', node.to_le_bytes()[0]]));
    let outer = service.workload.features().outer_share();
    service.founded().await;
    while service.shared.with(|world| world.clients_go_on) {
        if let Some(command) =
            store.with_state(|state| draw(&mut random, state, NodeId(node), outer))
        {
            let line = format!("the operator at node {node} asks {command:?}");
            service.shared.with(|world| world.say(line));
            // A fault may lose it, and the records may reject it.
            _ = store.propose(command).await;
        }
        tokio::time::sleep(Duration::from_millis(1 + random.below(PAUSE_MAX_MS))).await;
    }
}
