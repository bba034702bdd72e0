//! Decides what new keys may do: what the present keys may do, what the operator names, and what
//! the nodes find on the storage.

use std::collections::BTreeSet;

use admin_api::{
    answer::Named,
    routes::GetStorageNamespaces,
    storage::{StorageMount, StorageView},
};
use holdfast_base::exit::{DATA, Failure};

use super::{
    CephArgs,
    users::{self, User},
};
use crate::client::AdminClient;

/// The RADOS namespaces that the key of a storage must reach.
pub(super) struct Namespaces {
    pub(super) names: BTreeSet<String>,
    /// The storage is the whole file system, and the operator has named no namespace.
    is_unlimited: bool,
    /// Those that are in use are among them.
    pub(super) is_complete: bool,
}

impl Namespaces {
    pub(super) fn named(
        ceph: &CephArgs,
        mount: &StorageMount,
        old: Option<&StorageView>,
    ) -> Result<Self, Failure> {
        let granted = old
            .map(|old| ceph.capabilities(&old.user, "osd"))
            .transpose()?;
        let mut names = users::namespaces_in(&granted.unwrap_or_default());
        names.extend(ceph.namespace.iter().cloned());
        let is_unlimited = mount.path == "/" && names.is_empty();
        Ok(Self {
            names,
            is_unlimited,
            is_complete: is_unlimited,
        })
    }

    /// Adds those that the node finds. It must have mounted the storage.
    pub(super) fn complete(&mut self, client: &AdminClient, name: &str) -> Result<(), Failure> {
        if !self.is_complete {
            let name = name.to_owned();
            for found in client.call(GetStorageNamespaces(&Named { name }))? {
                let checked = users::namespace(&found);
                self.names
                    .insert(checked.map_err(|wrong| Failure::new(DATA, wrong))?);
            }
            self.is_complete = true;
        }
        Ok(())
    }

    /// A mount does not gain a capability that is added later. So an administrator's key creates a
    /// wide key while the namespaces are unknown, and narrows it once the storage is mounted.
    pub(super) fn user(&self, ceph: &CephArgs, name: String, mount: &StorageMount) -> User {
        let default = BTreeSet::from([String::new()]);
        let allowed = match (self.is_unlimited, self.is_complete, ceph.is_administrator()) {
            (true, _, _) | (false, false, true) => None,
            _ if self.names.is_empty() => Some(&default),
            _ => Some(&self.names),
        };
        User::of_mounts(name, mount, allowed)
    }
}

/// `old`: any storage; all have the same key for the fence.
pub(super) fn fence_user(
    ceph: &CephArgs,
    name: String,
    old: Option<&StorageView>,
) -> Result<User, Failure> {
    let may_fail_mds = match (ceph.allow_mds_fail, old) {
        (Some(chosen), _) => chosen,
        (None, Some(old)) => ceph
            .capabilities(&old.fence_user, "mon")?
            .contains("mds fail"),
        (None, None) => false,
    };
    Ok(User::of_fence(name, may_fail_mds))
}
