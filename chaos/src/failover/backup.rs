//! Beside the writer when its node dies: a watch at another node, an offload token of the dying
//! one, and a snapshot that it is making.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use serde_json::json;
use smb_proto::fsctl::{
    code,
    offload::{OffloadReadRequest, OffloadReadResponse, OffloadToken, OffloadWriteRequest},
};
use smb_types::{Guid, LeaseState};

use super::run::mount_options;
use crate::client::{
    DirectoryWatch, Mount, Notice, OpenPlan, PersistentFile, Session, Timeline, Tree, Try, random,
};
use crate::cluster::{CA_SHARE, Cluster};

const SNAPSHOTS: &str = "/api/v1/shares/snapshots";
const BYTES: u32 = 8192;
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Backup {
    survivor: usize,
    folder: String,
    tree: Tree,
    watch: DirectoryWatch,
    source: PersistentFile,
    token: OffloadToken,
}

fn data(byte: u8) -> Bytes {
    vec![byte; BYTES as usize].into()
}

impl Backup {
    pub(super) async fn begin(cluster: &Cluster, victim: usize, seed: u64) -> anyhow::Result<Self> {
        let (survivor, folder) = (
            (victim + 1) % cluster.nodes.len(),
            format!("backup-{seed:016x}"),
        );
        let (session, _breaks) =
            Session::connect(cluster.nodes[survivor].smb, &cluster.identity(), 0).await?;
        let tree = Tree::connect(&session, &cluster.net_name, CA_SHARE).await?;
        let watch = DirectoryWatch::start(&tree, &folder, false).await?;
        let mount = Mount::connect(mount_options(cluster), victim, Timeline::default()).await?;
        let source =
            PersistentFile::open(&mount, OpenPlan::read_write(&format!("{folder}\\source")))
                .await?;
        source.write(0, data(7)).await?;
        let ask = OffloadReadRequest {
            size: 32,
            copy_length: BYTES.into(),
            ..OffloadReadRequest::default()
        };
        let token =
            OffloadReadResponse::decode(&source.fsctl(code::OFFLOAD_READ, &ask.to_bytes()).await?)?
                .token;
        // The snapshot waits for this cache: its break is never answered.
        let cached = OpenPlan {
            lease: Some((Guid(random()), LeaseState::RWH)),
            ..OpenPlan::read_write(&format!("{folder}\\cached"))
        };
        tree.create(&cached.request(), Try::default()).await?;
        let (_, begun) = cluster
            .order(victim, SNAPSHOTS, &json!({"share": CA_SHARE, "wait_s": 30}))
            .await?;
        ensure!(begun["state"] == "making", "the snapshot: {begun}");
        Ok(Self {
            survivor,
            folder,
            tree,
            watch,
            source,
            token,
        })
    }

    /// After the kill the token holds, the watch speaks, and nothing is left of the snapshot.
    pub(super) async fn check(mut self, cluster: &Cluster) -> anyhow::Result<()> {
        while self.watch.next().await.context("the watch has ended")? != Notice::ListAgain {}
        let mount = self.source.mount();
        let target = PersistentFile::open(
            mount,
            OpenPlan::read_write(&format!("{}\\target", self.folder)),
        )
        .await?;
        target.write(0, data(0)).await?;
        let copy = OffloadWriteRequest {
            size: 544,
            copy_length: BYTES.into(),
            token: self.token,
            ..OffloadWriteRequest::default()
        };
        target
            .fsctl(code::OFFLOAD_WRITE, &copy.to_bytes())
            .await
            .context("the token")?;
        ensure!(
            target.read(0, BYTES).await? == data(7),
            "the token has copied other data"
        );
        self.watch.next().await.context("the watch has ended")?;
        target.close().await?;
        self.source.close().await?;
        mount.unmount().await?;
        self.tree.session.log_off().await?;
        while cluster.admin_get(self.survivor, SNAPSHOTS).await?[0]["snapshots"] != json!([]) {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}
