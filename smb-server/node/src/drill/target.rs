//! Where a drill connects and as whom, and why that can fail.

use std::{sync::Arc, time::Duration};

use admin_api::{
    Secret,
    status::{NodeState, NodeView, Status},
};
use holdfast_base::exit::{DATA, Failure, NO_PERMISSION, UNAVAILABLE};
use smb_client::{
    ClientError, ClientIdentity, Endpoint, Mount, MountOptions, Session, Tree,
    file::HANDLE_TIMEOUT, random,
};
use smb_types::NtStatus;

/// The session timeout of Windows.
const REQUEST_MAX: Duration = Duration::from_secs(60);

/// A share, a user, and the node at which the writer begins.
pub(crate) struct Target {
    pub(super) options: MountOptions,
    pub(super) node: u64,
    index: usize,
}

/// The nodes that are standbys of a share's failover storage.
pub(crate) fn standbys(status: &Status, share: &str) -> Vec<u64> {
    let troubles = status.troubles.iter().filter(|it| it.can_take_over);
    let of_share = troubles.filter(|it| it.share.to_lowercase() == share.to_lowercase());
    of_share.map(|it| it.node).collect()
}

/// The nodes that take new clients of a share, or would after a failure.
pub(crate) fn servers<'a>(status: &'a Status, share: &str) -> Vec<&'a NodeView> {
    let share = share.to_lowercase();
    let is_usable = |node: &&NodeView| {
        let mut troubles = status.troubles.iter();
        node.state == NodeState::Up
            && !node.smb.is_empty()
            && !troubles.any(|it| {
                it.node == node.id && it.share.to_lowercase() == share && !it.can_take_over
            })
    };
    status.nodes.iter().filter(is_usable).collect()
}

impl Target {
    /// `user` is a local name, or `DOMAIN\name`.
    pub(crate) fn new(
        status: &Status,
        share: &str,
        node: u64,
        (user, password): (&str, &Secret),
    ) -> Result<Self, Failure> {
        let nodes: Vec<Endpoint> = servers(status, share).into_iter().map(endpoint).collect();
        if nodes.len() < 2 {
            let message = format!(
                "a failover needs two nodes that serve {share}, not {}: see `holdfast status`",
                nodes.len()
            );
            return Err(Failure::new(UNAVAILABLE, message));
        }
        let serves = !standbys(status, share).contains(&node);
        let index = nodes
            .iter()
            .position(|it| it.id == node && serves)
            .ok_or_else(|| {
                Failure::new(
                    DATA,
                    format!("node {node} does not serve {share}: see `holdfast status`"),
                )
            })?;
        let (domain, user) = user.split_once('\\').unwrap_or(("", user));
        let identity = ClientIdentity {
            domain: domain.to_owned(),
            machine: format!("DRILL-{}", hex::encode_upper(random::<4>())),
            request_limit: REQUEST_MAX,
            ..ClientIdentity::new(user, password.expose())
        };
        let options = MountOptions {
            patience: HANDLE_TIMEOUT,
            ..MountOptions::new(nodes, &status.net_name, share, identity)
        };
        Ok(Self {
            options,
            node,
            index,
        })
    }

    pub(super) async fn connect(&self) -> Result<Arc<Mount>, Failure> {
        if !self
            .is_continuously_available()
            .await
            .map_err(|error| self.explain(&error))?
        {
            let message = format!(
                "share {} is not continuously available, so it has no persistent handles: choose a share with ca=on",
                self.options.share
            );
            return Err(Failure::new(DATA, message));
        }
        let mount = Mount::connect_at(self.options.clone(), self.index).await;
        mount.map_err(|error| self.explain(&error))
    }

    /// Tries only once: a mount would retry a wrong name or a blocked port for minutes.
    async fn is_continuously_available(&self) -> Result<bool, ClientError> {
        let MountOptions {
            nodes,
            net_name,
            share,
            identity,
            ..
        } = &self.options;
        let (session, _breaks) = Session::connect(nodes[self.index].smb, identity, 0).await?;
        let tree = Tree::connect(&session, net_name, share).await;
        session.connection.sever();
        Ok(tree?.is_continuously_available())
    }

    pub(super) fn explain(&self, error: &ClientError) -> Failure {
        let (code, remedy) = match error.status() {
            Some(NtStatus::LOGON_FAILURE) => (
                NO_PERMISSION,
                "check the user name and the password, and that the user may log on with NTLM",
            ),
            Some(NtStatus::ACCESS_DENIED) => (
                NO_PERMISSION,
                "choose a user who may create files there, or another --directory",
            ),
            Some(NtStatus::BAD_NETWORK_NAME) => (DATA, "`holdfast share list` shows the shares"),
            Some(NtStatus::OBJECT_PATH_NOT_FOUND | NtStatus::OBJECT_NAME_INVALID) => (
                DATA,
                "--directory must name an existing directory in the share",
            ),
            _ => (UNAVAILABLE, "check the account, and run `holdfast doctor`"),
        };
        let (share, node) = (&self.options.share, self.node);
        Failure::new(
            code,
            format!("cannot use share {share} at node {node}: {error}; {remedy}"),
        )
    }
}

fn endpoint(node: &NodeView) -> Endpoint {
    let smb = node.smb[0];
    let mut mapper = node.mapper;
    if mapper.ip().is_unspecified() {
        mapper.set_ip(smb.ip());
    }
    Endpoint {
        id: node.id,
        smb,
        mapper: Some(mapper),
    }
}
