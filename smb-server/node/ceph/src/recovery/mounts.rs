//! Asks whether the CephFS mount of a node answers. The reclaims of a failover share one question.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use holdfast_base::may_hang;
use parking_lot::Mutex;
use persistence_model::NodeId;
use tokio_util::sync::CancellationToken;

/// The last question about each node, by the directory of a share.
#[derive(Debug, Default)]
pub(super) struct MountQuestions(Mutex<BTreeMap<(PathBuf, NodeId), CancellationToken>>);

impl MountQuestions {
    /// The result fires when the mount has answered, or has lost its session.
    pub(super) fn ask(&self, directory: &Path, node: NodeId) -> CancellationToken {
        let mut all = self.0.lock();
        all.retain(|_, answer| !answer.is_cancelled());
        let start = |(directory, _): &(PathBuf, NodeId)| {
            let (answer, directory) = (CancellationToken::new(), directory.clone());
            let answered = answer.clone().drop_guard();
            drop(may_hang::start(move || {
                smb_backend::wait_for_mount_of(&directory, node.0);
                drop(answered);
            }));
            answer
        };
        all.entry((directory.to_owned(), node))
            .or_insert_with_key(start)
            .clone()
    }
}
