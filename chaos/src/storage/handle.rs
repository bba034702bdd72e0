//! A client with one handle, at the node that the judge names.
//!
//! Unlike `client::PersistentFile` it replays no change: a replay would repair what the judge looks
//! for.

use std::time::Duration;

use anyhow::anyhow;
use smb_proto::context::{AppInstanceId, CreateContextRequest};
use smb_types::{FileId, Guid};

use crate::client::tree::durable_grant;
use crate::client::{ClientError, ClientIdentity, OpenPlan, Remedy, Session, Tree, Try, random};
use crate::cluster::Cluster;

/// How long a step may take on a busy machine, apart from the time for which calls are held.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Longer than any call is held.
const REQUEST_LIMIT: Duration = Duration::from_mins(3);

/// Repeats a step until it succeeds, for at most [`PATIENCE`].
pub(super) async fn persevere<T>(
    step: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    persevere_for(PATIENCE, step).await
}

/// Repeats a step until it succeeds. At the limit, returns its last error.
pub(super) async fn persevere_for<T>(
    limit: Duration,
    mut step: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut last = anyhow!("no response within {} s", limit.as_secs());
    let tries = async {
        loop {
            match step().await {
                Ok(value) => return value,
                Err(error) => last = error,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let result = tokio::time::timeout(limit, tries).await;
    result.map_err(|_| last)
}

/// An open file on one connection.
#[derive(Clone, Debug)]
pub(super) struct Handle {
    pub(super) tree: Tree,
    pub(super) id: FileId,
}

impl Handle {
    pub(super) async fn open(tree: &Tree, plan: &OpenPlan) -> Result<Self, ClientError> {
        let id = tree.create(&plan.request(), Try::default()).await?.file_id;
        Ok(Self {
            tree: tree.clone(),
            id,
        })
    }

    pub(super) async fn is_alive(&self) -> bool {
        self.tree
            .query_standard(self.id, Try::default())
            .await
            .is_ok()
    }
}

/// Connects a new client to a share.
pub(super) async fn connect(
    cluster: &Cluster,
    node: usize,
    share: &str,
) -> Result<Tree, ClientError> {
    let (session, _) = Session::connect(cluster.nodes[node].smb, &identity(cluster), 0).await?;
    Tree::connect(&session, &cluster.net_name, share).await
}

fn identity(cluster: &Cluster) -> ClientIdentity {
    ClientIdentity {
        request_limit: REQUEST_LIMIT,
        ..cluster.identity()
    }
}

pub(super) struct Client<'a> {
    pub(super) cluster: &'a Cluster,
    share: String,
    plan: OpenPlan,
    identity: ClientIdentity,
    app_instance: Option<Guid>,
    session_id: u64,
    tree: Option<Tree>,
    handle: Option<Handle>,
    persistent: Option<FileId>,
    has_sent_create: bool,
}

impl<'a> Client<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        share: &str,
        plan: OpenPlan,
        app_instance: Option<Guid>,
    ) -> Self {
        Self {
            cluster,
            share: share.to_owned(),
            plan: OpenPlan {
                create_guid: Guid(random()),
                ..plan
            },
            identity: identity(cluster),
            app_instance,
            session_id: 0,
            tree: None,
            handle: None,
            persistent: None,
            has_sent_create: false,
        }
    }

    /// Continues as another machine that runs the same application.
    pub(super) fn become_another(&mut self) {
        *self = Self::new(
            self.cluster,
            &self.share,
            self.plan.clone(),
            self.app_instance,
        );
    }

    /// Returns the handle at this node. Tries once to open or reclaim it there if necessary.
    pub(super) async fn attach(&mut self, node: usize) -> Result<Handle, ClientError> {
        let tree = self.tree_at(node).await?;
        if let Some(handle) = &self.handle {
            return Ok(handle.clone());
        }
        let mut again = Try::default();
        let request = if let Some(id) = self.persistent {
            self.plan.reclaim_request(id, None)
        } else {
            again.replay = std::mem::replace(&mut self.has_sent_create, true);
            let mut request = self.plan.durable_request(true);
            let app_instance = self.app_instance.map(|id| AppInstanceId { id });
            request
                .contexts
                .extend(app_instance.map(CreateContextRequest::AppInstanceId));
            request
        };
        let created = tree
            .create(&request, again)
            .await
            .inspect_err(|error| recover(&tree, error))?;
        let id = created.file_id;
        if durable_grant(&created).is_some_and(|grant| grant.is_persistent()) {
            self.persistent = Some(id);
        }
        if self.persistent.is_none() && tree.is_continuously_available() {
            return Err(ClientError::Protocol("handle is not persistent"));
        }
        Ok(self.handle.insert(Handle { tree, id }).clone())
    }

    async fn tree_at(&mut self, node: usize) -> Result<Tree, ClientError> {
        let address = self.cluster.nodes[node].smb;
        if let Some(tree) = &self.tree
            && tree.session.connection.peer() == address
            && !tree.session.connection.is_closed()
        {
            return Ok(tree.clone());
        }
        self.handle = None;
        let (session, _) = Session::connect(address, &self.identity, self.session_id).await?;
        self.session_id = session.session_id;
        let tree = Tree::connect(&session, &self.cluster.net_name, &self.share).await;
        let tree = tree.inspect_err(|_| session.connection.sever())?;
        Ok(self.tree.insert(tree).clone())
    }
}

/// Closes the connection if the error calls for a new one.
pub(super) fn recover(tree: &Tree, error: &ClientError) {
    if error.remedy() == Remedy::Reconnect {
        tree.session.connection.sever();
    }
}
