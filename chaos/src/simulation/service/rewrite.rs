//! What `share restripe` does: a node copies a closed file under an exclusive open, and renames the
//! copy over it. All nodes try that again and again, while a client opens and writes the file.

use std::sync::Arc;
use std::time::Duration;

use raftstore::environment::Random;
use smb_backend::{Backend as _, FileKey, OpenHow, RelPath, Stability, Want};
use smb_server::{Server, exclusive_open::ExclusiveOpen};
use smb_types::CreateDisposition;
use tokio_util::sync::CancellationToken;

use super::super::{Bug, world::digest};
use super::Service;
use super::node::SHARE;

/// The file that is rewritten.
pub(super) const FILE: &str = "disk";
/// The longest pause between two attempts of a node, and the longest copy.
const PAUSE_MAX_MS: u64 = 300;
const COPY_MAX_MS: u64 = 60;

fn path(name: &str) -> RelPath {
    RelPath::parse_smb(name).expect("the name is valid")
}

/// Rewrites the file until the clients stop or the incarnation ends.
pub(super) async fn run(service: Service, server: Arc<Server>, node: u64, end: CancellationToken) {
    let mut random = Random::new(digest(service.shared.seed, &[b'r', node.to_le_bytes()[0]]));
    let attempts = async {
        loop {
            tokio::time::sleep(Duration::from_millis(1 + random.below(PAUSE_MAX_MS))).await;
            if !service.shared.with(|world| world.clients_go_on) {
                return;
            }
            let _running = service.rewrites.token();
            let copy_time = Duration::from_millis(random.below(COPY_MAX_MS));
            attempt(&service, &server, node, copy_time).await;
        }
    };
    end.run_until_cancelled(attempts).await;
}

async fn attempt(service: &Service, server: &Arc<Server>, node: u64, copy_time: Duration) {
    let (files, file) = (&service.files, path(FILE));
    let (Ok(share), Ok(key)) = (server.share(SHARE).await, files.key_at(&file)) else {
        return;
    };
    if service.bug == Some(Bug::Rewrite) {
        if let Some(copy) = copy(service, node, key) {
            tokio::time::sleep(copy_time).await;
            replace(service, node, &copy);
        }
        return;
    }
    let Ok(exclusive) = ExclusiveOpen::open(server, share, (file, key), "restripe").await else {
        return;
    };
    let mut is_replaced = false;
    if let Some(copy) = copy(service, node, key) {
        tokio::time::sleep(copy_time).await;
        let directory = files.key_at(&RelPath::root()).expect("the root stays");
        if let Ok(_guard) = exclusive.hold_name(directory).await {
            replace(service, node, &copy);
            is_replaced = true;
        }
    }
    exclusive.close(is_replaced).await;
}

/// Returns the path of the copy. None: another node has replaced the file since `key` was read.
fn copy(service: &Service, node: u64, key: FileKey) -> Option<RelPath> {
    let (files, copy) = (&service.files, path(&format!("{FILE}.{node}")));
    let old = files.open(&path(FILE), &OpenHow::existing(Want::READ));
    let old = old.expect("the file stays").file;
    if old.metadata().expect("the file is open").key != key {
        return None;
    }
    let how = OpenHow {
        disposition: CreateDisposition::OverwriteIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    let (new, mut data) = (files.open(&copy, &how).expect("there is space"), Vec::new());
    old.read_onto(0, 64, &mut data)
        .and_then(|_| new.file.write_at(0, &data, Stability::Cached))
        .and_then(|()| new.file.set_owner(None, None, Some(0o666)))
        .expect("there is space");
    Some(copy)
}

fn replace(service: &Service, node: u64, copy: &RelPath) {
    (service.files)
        .rename(copy, &path(FILE), true, Stability::Cached)
        .expect("the copy is this node's own");
    let line = format!("node {node} has rewritten {FILE}");
    service.shared.with(|world| world.say(line));
}
