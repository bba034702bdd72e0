//! Seeded trees with Unix permissions and Windows ACLs: a real node admits whom a plain model
//! admits, and on a tree of Samba nobody whom smbd refuses.
#![allow(clippy::unwrap_used, reason = "tests")]

mod builder;
mod model;

use std::{
    collections::BTreeMap,
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use chaos::{
    bench::{Target, opens::tree, smbd::Smbd},
    client::{ClientIdentity, Session, Tree},
    cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE, Storage, write_secret},
    rng::Rng,
};
use lab::Need;
use smb_types::{AccessMask, Sid};

use self::{
    builder::{Builder, is_granted, request},
    model::{DELETE, Model, Person, READ, WRITE},
};
use crate::samba_tools::{operator, until};

/// smbd needs Unix accounts, and Debian has these.
const PEOPLE: [(&str, u32, u32); 3] = [("daemon", 1, 1), ("bin", 2, 2), ("sync", 4, 65_534)];
const PASSWORD: &str = "Person-Password-1";
/// Starts a node, and takes CAP_SYS_ADMIN from it while the file `restricted` exists.
const START: &str = "#!/bin/sh\nshift\n[ -e \"${0%/*}/restricted\" ] || exec \"$@\"\n\
    exec setpriv --bounding-set -sys_admin \"$@\"\n";
const STEPS: u64 = 60;
const STEPS_BETWEEN_QUESTIONS: u64 = 15;

/// `HOLDFAST_SEEDS` asks for a longer search.
fn seeds(by_default: u64) -> std::ops::Range<u64> {
    0..std::env::var("HOLDFAST_SEEDS").map_or(by_default, |count| count.parse().unwrap())
}

/// The first example of each kind of wrong answer.
#[derive(Default)]
struct Faults(BTreeMap<String, String>);

impl Faults {
    fn note(&mut self, kind: String, example: impl FnOnce() -> String) {
        self.0.entry(kind).or_insert_with(example);
    }

    fn assert_none(&self) {
        let all = self
            .0
            .iter()
            .map(|(kind, example)| format!("{kind}: {example}\n"));
        assert!(self.0.is_empty(), "{}", all.collect::<String>());
    }
}

/// A node that knows the people.
struct Server {
    cluster: Cluster,
    people: Vec<Person>,
}

impl Server {
    async fn start(options: ClusterOptions) -> Self {
        let options = ClusterOptions {
            nodes: 1,
            ..options
        };
        let cluster = Cluster::start(&options).await.unwrap();
        let password = write_secret(&cluster.directory(), "password", PASSWORD).unwrap();
        let mut people = Vec::new();
        for (name, uid, gid) in PEOPLE {
            let file = password.display();
            let add = format!("user add {name} --uid {uid} --gid {gid} --password-file {file}");
            operator(&cluster, 0, &add).await;
            let users = cluster.admin_get(0, "/api/v1/users").await.unwrap();
            let user = (users.as_array().unwrap().iter()).find(|user| user["name"] == name);
            let own = user.unwrap()["sid"].as_str().unwrap().parse().unwrap();
            let (user, group) = (Sid::unix_user(uid), Sid::unix_group(gid));
            let sids = vec![own, user, group, Sid::everyone()];
            people.push(Person {
                name,
                uid,
                gid,
                sids,
            });
        }
        Self { cluster, people }
    }

    /// A node that is started through [`START`] in this directory.
    async fn restartable(directory: &Path) -> Self {
        let start = directory.join("start");
        std::fs::write(&start, START).unwrap();
        std::fs::set_permissions(&start, Permissions::from_mode(0o755)).unwrap();
        for share in [CA_SHARE, PLAIN_SHARE] {
            public_directory(directory.join(share));
        }
        let storage = Some(Storage {
            directory: directory.to_owned(),
            start_with: Some(start),
        });
        Self::start(ClusterOptions {
            storage,
            ..ClusterOptions::default()
        })
        .await
    }

    async fn restart(&mut self) {
        self.cluster.kill(0).unwrap();
        self.cluster.restart(0).await.unwrap();
        let (smb, identity) = (self.cluster.nodes[0].smb, self.cluster.identity());
        until(async || Session::connect(smb, &identity, 0).await.is_ok()).await;
    }

    async fn add_share(&self, share: &str, root: &Path, options: &str) -> Target {
        let root = root.display();
        operator(&self.cluster, 0, &format!("share add {share}={root}")).await;
        operator(&self.cluster, 0, &format!("share set {share} {options}")).await;
        Target {
            name: "Holdfast".to_owned(),
            address: self.cluster.nodes[0].smb,
            share: share.to_owned(),
            identity: self.cluster.identity(),
        }
    }

    /// Returns the name by which a path selects the snapshot.
    async fn snapshot(&self, share: &str) -> PathBuf {
        let schedule = format!("snapshot schedule {share} --method copies");
        operator(&self.cluster, 0, &schedule).await;
        let said = operator(&self.cluster, 0, &format!("snapshot create {share}")).await;
        said[said.find("@GMT-").unwrap()..][..24].into()
    }

    async fn connect_all(&self, target: &Target) -> Vec<(Person, Tree)> {
        let mut all = Vec::new();
        for person in &self.people {
            let identity = ClientIdentity::new(person.name, PASSWORD);
            let target = Target {
                identity,
                ..target.clone()
            };
            all.push((person.clone(), tree(&target).await.unwrap()));
        }
        all
    }

    async fn builder(&self, target: &Target, root: PathBuf, seed: u64) -> Builder {
        Builder {
            root,
            people: self.connect_all(target).await,
            administrator: tree(target).await.unwrap(),
            rng: Rng::new(seed),
            acls: BTreeMap::new(),
            history: Vec::new(),
            broken: [].into(),
        }
    }
}

fn public_directory(path: PathBuf) -> PathBuf {
    std::fs::create_dir_all(&path).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(0o777)).unwrap();
    path
}

/// What to ask a server, and the model's answer.
struct Question {
    about: &'static str,
    path: PathBuf,
    right: AccessMask,
    is_allowed: bool,
}

/// `version`: a snapshot's name, and the share when it was made.
fn questions(now: &Model, version: Option<&(PathBuf, Model)>, who: &Person) -> Vec<Question> {
    let (root, mut all) = (&now.objects[Path::new("")], Vec::new());
    let mut ask = |about, path: &Path, right, is_allowed| {
        let path = path.to_owned();
        all.push(Question {
            about,
            path,
            right,
            is_allowed,
        });
    };
    for (path, object) in &now.objects {
        if let Ok(in_bins) = path.strip_prefix(".recycle") {
            let from: PathBuf = in_bins.iter().skip(2).collect();
            let is_allowed = in_bins.starts_with(who.name)
                && (!object.unix_counts() || root.allows(who, AccessMask::EXECUTE))
                && object.allows(who, READ)
                && now.may_list_nearest(who, &from);
            if !object.is_directory {
                ask("a file in the recycle bin", path, READ, is_allowed);
            }
            continue;
        }
        let about = match (&object.acl, object.unix_counts()) {
            (None, _) => "a file without an ACL",
            (Some(_), true) => "a file that was changed on disk",
            (Some(_), false) => "a file with an ACL",
        };
        let is_root = path.as_os_str().is_empty();
        for right in [READ, WRITE]
            .into_iter()
            .chain((!is_root).then_some(DELETE))
        {
            ask(about, path, right, now.may(who, path, right));
        }
    }
    for (link, target) in (now.links.iter()).filter(|it| now.objects.contains_key(it.1)) {
        ask("a link's target", link, READ, now.may(who, target, READ));
    }
    if let Some((name, then)) = version {
        for path in
            (then.objects.keys()).filter(|it| !it.starts_with(".recycle") && it.parent().is_some())
        {
            let is_allowed = then.may(who, path, READ) && now.leaves_version(who, path);
            ask("a previous version", &name.join(path), READ, is_allowed);
        }
    }
    all
}

async fn compare(builder: &Builder, version: Option<&(PathBuf, Model)>, faults: &mut Faults) {
    let now = builder.model();
    let history = || format!("{:?} after:\n{}", builder.root, builder.history.join("\n"));
    for (who, tree) in &builder.people {
        for it in questions(&now, version, who) {
            let is_granted = is_granted(tree, &request(&it.path, it.right)).await;
            if is_granted != it.is_allowed {
                let verb = if is_granted { "admits" } else { "refuses" };
                faults.note(format!("wrongly {verb} a user to {}", it.about), || {
                    format!("{} {:?} {:?} in {}", who.name, it.right, it.path, history())
                });
            }
        }
    }
    for rule in &builder.broken {
        faults.note((*rule).to_owned(), history);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_admits_whom_the_model_admits() {
    lab::require!(Need::Root, Need::SecurityAttributes);
    let (dir, mut faults) = (tempfile::tempdir().unwrap(), Faults::default());
    let mut server = Server::restartable(dir.path()).await;
    let mut built = Vec::new();
    for seed in seeds(24) {
        let share = format!("seed{seed}");
        let root = public_directory(dir.path().join(&share));
        let options = ["recycle=on", "recycle=on map=on"][usize::from(seed % 2 == 1)];
        let target = server.add_share(&share, &root, options).await;
        let (mut builder, mut version) = (server.builder(&target, root, seed).await, None);
        for step in 1..=STEPS {
            builder.step().await;
            if step == STEPS / 2 {
                version = Some((server.snapshot(&share).await, builder.model()));
            }
            if step % STEPS_BETWEEN_QUESTIONS == 0 {
                compare(&builder, version.as_ref(), &mut faults).await;
            }
        }
        built.push((target, builder, version));
    }
    built.truncate(4);
    let restricted = dir.path().join("restricted");
    std::fs::write(&restricted, "").unwrap();
    for must_serve in [false, true] {
        server.restart().await;
        for (target, builder, version) in &mut built {
            if must_serve {
                until(async || tree(target).await.is_ok()).await;
            } else if tree(target).await.is_err() {
                continue;
            }
            let mut after = Faults::default();
            builder.people = server.connect_all(target).await;
            compare(builder, version.as_ref(), &mut after).await;
            if let Some(example) = after.0.into_values().next() {
                faults.note(
                    "other answers after a change of capabilities".to_owned(),
                    || example,
                );
            }
        }
        _ = std::fs::remove_file(&restricted);
    }
    faults.assert_none();
    server.cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_tree_of_samba_nobody_is_admitted_whom_smbd_refuses() {
    lab::require!(Need::Root, Need::SecurityAttributes, Need::Program("smbd"));
    let (dir, mut faults) = (tempfile::tempdir().unwrap(), Faults::default());
    let (top, server) = (
        public_directory(dir.path().to_owned()),
        Server::start(ClusterOptions::default()).await,
    );
    let mut compared = 0;
    for seed in seeds(6) {
        let share = format!("seed{seed}");
        let smbd = Smbd::start(&top, &share, " vfs objects = acl_xattr\n");
        let smbd = smbd.await.unwrap();
        for name in PEOPLE.map(|it| it.0).into_iter().chain(["root"]) {
            smbd.add_user(name, PASSWORD).await.unwrap();
        }
        let identity = ClientIdentity::new("root", PASSWORD);
        let of_root = Target {
            identity,
            ..smbd.target.clone()
        };
        let mut builder = server.builder(&of_root, smbd.shared.clone(), seed).await;
        for _ in 0..STEPS {
            builder.step().await;
        }
        let ours = server.add_share(&share, &smbd.shared, "map=on").await;
        let (now, history) = (builder.model(), builder.history.join("\n"));
        for ((who, at_smbd), (_, at_node)) in
            builder.people.iter().zip(server.connect_all(&ours).await)
        {
            for it in questions(&now, None, who) {
                let path = now.links.get(&it.path).unwrap_or(&it.path);
                let ask = async |tree| match now.objects[path].is_directory && it.right == WRITE {
                    true => builder.may_add_file(tree, path).await,
                    false => is_granted(tree, &request(&it.path, it.right)).await,
                };
                let answers = (ask(at_smbd).await, ask(&at_node).await);
                let example = || {
                    let (name, object) = (who.name, &now.objects[path]);
                    let parent = path.parent().map(|it| &now.objects[it]);
                    format!("{name} at {path:?}, {object:x?} in {parent:x?}, {share}:\n{history}")
                };
                match answers {
                    (false, true) if now.needs_no_traverse_privilege(who, path) => {
                        faults.note(
                            format!("admits a user to {}: {:?}", it.about, it.right),
                            example,
                        );
                    }
                    // This would mean that Samba's hash is not recognised.
                    (true, false) if it.is_allowed && it.right != DELETE => {
                        faults.note(format!("refuses a user to {}", it.about), example);
                    }
                    _ => compared += usize::from(answers.1),
                }
            }
        }
    }
    faults.assert_none();
    assert!(compared > 100, "only {compared} opens were granted");
    server.cluster.stop().await.unwrap();
}
