//! The operator's commands for failover storage, across the nodes: add, move and remove.

mod add;

use std::{collections::BTreeSet, time::Duration};

use device_owner::{Command as Change, Fence, Grant, Node};
use holdfast_base::{peers, remote_error::RemoteError};
use persistence::Store;
use persistence_model::{Device, DeviceCommand, NodeId, NodeState, Outcome};
use tokio::time::{Instant, sleep};

pub use self::add::add;
use super::{
    DeviceError,
    check::{ACTION_MAX, Action, CheckDevice, INSPECT_MAX, InspectDevice},
};

/// Longest wait for an owner to unmount and for the next one to mount; a cache may be large.
const OWNER_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(20);
/// A node answers within its own limit and this time.
const ANSWER_MARGIN: Duration = Duration::from_secs(10);

fn refuse<T>(because: impl Into<String>) -> Result<T, DeviceError> {
    Err(DeviceError::Refused(because.into()))
}

/// One storage, as the node sees it that the operator has asked.
struct Operation<'a> {
    store: &'a Store,
    name: &'a str,
}

impl Operation<'_> {
    fn storage(&self) -> Result<Device, DeviceError> {
        let found = self.store.with_state(|it| it.device(self.name).cloned());
        found.map_or_else(
            || refuse(format!("there is no failover storage {}", self.name)),
            Ok,
        )
    }

    fn name_of(&self, node: NodeId) -> String {
        let name = self
            .store
            .with_state(|it| Some(it.node(node)?.name.clone()));
        name.unwrap_or_else(|| node.to_string())
    }

    async fn propose(&self, command: DeviceCommand) -> Result<(), DeviceError> {
        match self.store.propose(command.of(self.name)).await? {
            Outcome::Done => Ok(()),
            _ => refuse("the storage or its nodes have changed meanwhile: try again"),
        }
    }

    async fn change(&self, change: Change) -> Result<(), DeviceError> {
        let (node, Some(by)) = (self.store.node(), self.store.incarnation()) else {
            return refuse("this node is not in service: try again");
        };
        self.propose(DeviceCommand::Change { node, by, change })
            .await
    }

    /// Waits until the record has an answer. None: not in time.
    async fn wait<T>(
        &self,
        answer: impl Fn(&Device) -> Option<T>,
    ) -> Result<Option<T>, DeviceError> {
        let deadline = Instant::now() + OWNER_MAX;
        loop {
            let answer = answer(&self.storage()?);
            if answer.is_some() || Instant::now() >= deadline {
                return Ok(answer);
            }
            sleep(POLL).await;
        }
    }

    /// Refuses unless all these nodes run: one that does not may have a mount.
    fn check_live(&self, nodes: &BTreeSet<NodeId>) -> Result<(), DeviceError> {
        let is_live = |id| {
            self.store
                .with_state(|it| it.node(id).is_some_and(|it| it.is_live()))
        };
        match nodes.iter().find(|it| !is_live(**it)) {
            Some(node) => refuse(format!(
                "node {} is down, and may have the device mounted: start it, or remove it from the cluster",
                self.name_of(*node)
            )),
            None => Ok(()),
        }
    }

    /// Ends the ownership, and takes so many keys. Returns the last one.
    async fn pause(&self, keys: u32) -> Result<Grant, DeviceError> {
        self.change(Change::Pause).await?;
        let ended = self.wait(|it| it.owner().is_none().then_some(it.ownership.grant));
        let Some(last) = ended.await? else {
            return refuse("the owner has not unmounted the storage: see `holdfast storage list`");
        };
        self.change(Change::TakeKeys(last, keys)).await?;
        Ok(Grant(last.0 + u64::from(keys)))
    }

    /// Lets the nodes serve again that did before an operation has failed.
    async fn resume(&self) -> Result<(), DeviceError> {
        let storage = self.storage()?;
        self.change(Change::Resume(storage.ownership.grant)).await
    }

    async fn at(&self, node: NodeId, last: Grant, action: Action) -> Result<(), DeviceError> {
        let name = self.name.to_owned();
        self.ask(node, &CheckDevice { name, last, action }, ACTION_MAX)
            .await
    }

    async fn ask<T, C>(&self, node: NodeId, call: &C, limit: Duration) -> Result<T, DeviceError>
    where
        C: peers::PeerCall<Reply = Result<T, RemoteError>>,
    {
        let reply = peers::ask(self.store, node, call, limit + ANSWER_MARGIN).await;
        let reply = reply.map_err(RemoteError::of).flatten();
        reply.map_err(|error| DeviceError::At(self.name_of(node), error))
    }

    /// Waits until this node serves the storage's shares, with a grant after `before`.
    async fn wait_for_owner(&self, to: NodeId, before: Grant) -> Result<(), DeviceError> {
        let is_there = |storage: &Device| {
            let is_served = self.store.with_state(|state| {
                !state
                    .shares_on(storage)
                    .any(|it| state.is_changing_owner(it))
            });
            match storage.serving_owner() {
                Some(owner) if owner == to => is_served.then_some(true),
                _ => (storage.ownership.grant > before && storage.owner() != Some(to))
                    .then_some(false),
            }
        };
        match self.wait(is_there).await? {
            Some(true) => Ok(()),
            _ => refuse(format!(
                "node {} has not taken the storage over: see `holdfast storage list`",
                self.name_of(to)
            )),
        }
    }
}

/// Hands a storage to a standby, and waits until that serves it. None: to any standby in service.
///
/// # Errors
/// The node is no standby, or has failed to take it.
pub async fn move_to(store: &Store, name: &str, to: Option<NodeId>) -> Result<(), DeviceError> {
    let operation = Operation { store, name };
    let storage = operation.storage()?;
    let is_up = |id: &NodeId| {
        store.with_state(|it| it.node(*id).is_some_and(|it| it.state == NodeState::Up))
    };
    let is_wanted = |it: &NodeId| to.is_none_or(|to| to == *it);
    if to.is_some() && to == storage.serving_owner() {
        return Ok(());
    }
    let Some(to) = storage.successors().filter(is_up).find(is_wanted) else {
        let which = to.map_or("no node is a".to_owned(), |it| {
            format!("node {} is no", operation.name_of(it))
        });
        return refuse(format!(
            "{which} standby of storage {name} that is in service: see `holdfast storage list`"
        ));
    };
    operation.change(Change::Move(Node(to.0))).await?;
    operation.wait_for_owner(to, storage.ownership.grant).await
}

/// Serves a DRBD resource from a disk that may lack acknowledged writes, and closes all its handles.
///
/// # Errors
/// The storage has an owner, or that disk is in the middle of a resynchronization.
pub async fn accept_data_loss(store: &Store, name: &str, to: NodeId) -> Result<(), DeviceError> {
    let operation = Operation { store, name };
    let storage = operation.storage()?;
    if storage.ownership.fence != Fence::Drbd
        || storage.owner().is_some()
        || !storage.members.contains(&to)
    {
        return refuse(
            "--accept-data-loss is only for a DRBD storage without an owner, and for one of its two nodes",
        );
    }
    let call = InspectDevice {
        source: storage.config.source.clone(),
        new_mount_point: None,
        formats: false,
    };
    let inspected = operation.ask(to, &call, INSPECT_MAX).await?;
    let Some(inspected) = inspected.filter(|it| it.is_whole) else {
        return refuse(
            "the disk of that node is missing, or is only partly resynchronized: start the other node, or restore a backup",
        );
    };
    operation.change(Change::Trust(Node(to.0))).await?;
    if !inspected.is_up_to_date {
        operation
            .at(to, storage.ownership.grant, Action::TrustDisk)
            .await?;
    }
    operation.wait_for_owner(to, storage.ownership.grant).await
}

/// Unmounts and forgets a storage. Returns the warnings.
///
/// # Errors
/// A node may still have it mounted. The storage then stays in service.
pub async fn remove(store: &Store, name: &str) -> Result<Vec<String>, DeviceError> {
    let operation = Operation { store, name };
    let storage = operation.storage()?;
    operation.check_live(&storage.members)?;
    let unmounted = async {
        let last = operation.pause(1).await?;
        for node in &storage.members {
            operation.at(*node, last, Action::ExpectUnused).await?;
        }
        Ok(last)
    };
    let last = match unmounted.await {
        Ok(last) => last,
        Err(error) => return operation.resume().await.and(Err(error)),
    };
    let mut warnings = Vec::new();
    if storage.ownership.fence == Fence::Reservations && storage.key_prefix != 0 {
        let node = storage.members.first().copied().unwrap_or(store.node());
        let cleared = async {
            // It fails if the reservation is another cluster's.
            operation.at(node, last, Action::Reserve(last)).await?;
            operation.at(node, last, Action::Clear(last)).await
        };
        warnings.extend(
            (cleared.await.err())
                .map(|it| format!("no reservation was removed from the LUN: {it}")),
        );
    }
    operation.propose(DeviceCommand::Remove).await?;
    Ok(warnings)
}
