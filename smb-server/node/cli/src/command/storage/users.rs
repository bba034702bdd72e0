//! The Ceph users of a cluster: their names, and the least capabilities that they need.

use std::collections::BTreeSet;

use admin_api::{
    printable::shell_word,
    status::Status,
    storage::{FENCE_MDS_CAPS, FENCE_MON_CAPS, StorageMount, StorageView, is_plain_name},
};

const MOUNTS: &str = "holdfast";
const FENCE: &str = "holdfast-fence";
/// The monitors also demand a right to write, which can be for a service that does not exist.
const MDS_FAIL_CAPS: &str = r#"allow command "mds fail", allow service none w"#;

/// A Ceph user with its capabilities.
pub(super) struct User {
    /// Without `client.`.
    pub(super) name: String,
    /// Pairs of a service and what it allows.
    pub(super) capabilities: Vec<(&'static str, String)>,
}

/// Names the users. Each has the cluster's id, because two clusters can have the same name.
pub(super) struct Names {
    cluster: String,
    /// Grows with each rotation: the old keys must work until the last node has the new ones.
    generation: u32,
}

impl Names {
    pub(super) fn of(status: &Status, storages: &[StorageView]) -> Self {
        let name = status.net_name.to_lowercase();
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let id = status.cluster.chars().filter(char::is_ascii_alphanumeric);
        Self::after(
            format!("{name}-{}", String::from_iter(id.take(8))),
            storages.iter().flat_map(|it| [&*it.user, &*it.fence_user]),
        )
    }

    fn after<'a>(cluster: String, users: impl Iterator<Item = &'a str>) -> Self {
        let mut names = Self {
            cluster,
            generation: 1,
        };
        names.generation = users
            .filter_map(|it| names.generation_of(it))
            .max()
            .unwrap_or(1);
        names
    }

    pub(super) fn next(self) -> Self {
        Self {
            generation: self.generation + 1,
            ..self
        }
    }

    pub(super) fn of_mounts(&self, storage: &str) -> String {
        format!("{MOUNTS}.{}.{storage}.{}", self.cluster, self.generation)
    }

    pub(super) fn of_fence(&self) -> String {
        format!("{FENCE}.{}.{}", self.cluster, self.generation)
    }

    /// Tells whether a user is one of this cluster's, from before the last rotation.
    pub(super) fn is_earlier(&self, user: &str) -> bool {
        self.generation_of(user)
            .is_some_and(|it| it < self.generation)
    }

    fn generation_of(&self, user: &str) -> Option<u32> {
        let parts = Vec::from_iter(user.split('.'));
        match parts[..] {
            [MOUNTS | FENCE, cluster, .., last] if cluster == self.cluster => last.parse().ok(),
            _ => None,
        }
    }
}

impl User {
    /// `namespaces`: None allows all.
    pub(super) fn of_mounts(
        name: String,
        mount: &StorageMount,
        namespaces: Option<&BTreeSet<String>>,
    ) -> Self {
        let (fs, path) = (&mount.cephfs, mount.mounted_path().0);
        let grant = |namespace: &String| {
            let prefix = namespace.strip_suffix('*');
            let (name, star) = prefix.map_or((&**namespace, ""), |prefix| (prefix, "*"));
            format!("allow rw namespace=\"{name}\"{star} tag cephfs data={fs}")
        };
        let osd = namespaces.map_or_else(
            || format!("allow rw tag cephfs data={fs}"),
            |all| Vec::from_iter(all.iter().map(grant)).join(", "),
        );
        let capabilities = vec![
            ("mon", format!("allow r fsname={fs}")),
            ("mds", format!("allow rwps fsname={fs} path={path}")),
            ("osd", osd),
        ];
        Self { name, capabilities }
    }

    pub(super) fn of_fence(name: String, may_fail_mds: bool) -> Self {
        let mon = match may_fail_mds {
            true => format!("{FENCE_MON_CAPS}, {MDS_FAIL_CAPS}"),
            false => FENCE_MON_CAPS.to_owned(),
        };
        let capabilities = vec![("mon", mon), ("mds", FENCE_MDS_CAPS.to_owned())];
        Self { name, capabilities }
    }

    pub(super) fn entity(&self) -> String {
        format!("client.{}", self.name)
    }
}

/// Checks the name of a namespace, which may end with `*`.
pub(super) fn namespace(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('*').unwrap_or(text);
    match name.is_empty() || is_plain_name(name) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a valid namespace: use letters, digits, and - _ . and end a prefix with *"
        )),
    }
}

/// The namespaces in the capabilities that [`User::of_mounts`] has made.
pub(super) fn namespaces_in(osd: &str) -> BTreeSet<String> {
    let words = osd
        .split(' ')
        .filter_map(|it| it.strip_prefix("namespace="));
    words.map(|it| it.replace('"', "")).collect()
}

/// The commands with which Ceph's administrator makes `holdfast.conf` and `holdfast.keyring`.
pub(super) fn commands<'a>(users: impl IntoIterator<Item = &'a User>) -> Vec<String> {
    let create = |(position, user): (usize, &User)| {
        let pairs = user.capabilities.iter();
        let pairs = pairs.map(|(service, allowed)| format!("{service} {}", shell_word(allowed)));
        format!(
            "ceph auth get-or-create {} {} {}holdfast.keyring",
            user.entity(),
            Vec::from_iter(pairs).join(" "),
            if position == 0 { ">" } else { ">>" }
        )
    };
    let first = [
        "umask 077",
        "ceph config generate-minimal-conf >holdfast.conf",
    ];
    let first = first.into_iter().map(str::to_owned);
    first
        .chain(users.into_iter().enumerate().map(create))
        .collect()
}

#[cfg(test)]
mod tests {
    use admin_api::storage::MountClient;

    use super::*;

    #[test]
    fn a_rotation_takes_only_the_users_of_its_own_cluster() {
        let used = [
            "holdfast.files-1a.a.b.2",
            "holdfast-fence.files-1a.2",
            "holdfast.files.9",
        ];
        let names = Names::after("files-1a".into(), used.into_iter()).next();
        assert_eq!(names.of_mounts("a.b"), "holdfast.files-1a.a.b.3");
        assert_eq!(used.map(|it| names.is_earlier(it)), [true, true, false]);
        for other in ["holdfast.files-2b.a.1", "admin", &names.of_fence()] {
            assert!(!names.is_earlier(other), "{other}");
        }
    }

    #[test]
    fn the_namespaces_of_a_key_are_read_back() {
        let mount = StorageMount {
            cephfs: "fs".into(),
            path: "/a".into(),
            mount_point: "/srv/a".into(),
            client: MountClient::Fuse,
            data_pool: None,
        };
        let given = BTreeSet::from(["", "one", "team*"].map(str::to_owned));
        let osd = |given| {
            User::of_mounts("a".into(), &mount, given)
                .capabilities
                .remove(2)
                .1
        };
        assert_eq!(namespaces_in(&osd(Some(&given))), given);
        assert!(namespaces_in(&osd(None)).is_empty());
        assert!(namespace("a\" tag cephfs data=other").is_err());
    }
}
