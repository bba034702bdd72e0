//! Each thing that a node stores comes back stale, from another cluster, corrupt, and with another
//! owner. The node must use it correctly, or refuse it with a remedy that works.
//!
//! The subject is the only node of its cluster, so that no peer can hide a wrong use.
#![allow(clippy::unwrap_used, reason = "tests")]

mod backups;
mod machine;

use std::path::Path;

use chaos::cluster::{Cluster, ClusterOptions};
use holdfast_base::data::data_dir::OWN_NAMES;
use holdfast_base::data::identity;
use lab::Need;

use self::machine::{Machine, STRANGER, copy, ensure, files, flip, give, remove};
use crate::samba_tools::until;

/// How a thing comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Return {
    Stale,
    Foreign,
    Corrupt,
    OtherOwner,
}

/// What a refusal may tell the operator to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    Repair,
    /// Needs other nodes: `raftstore/tests/lost.rs` follows it.
    Refill,
    Certificate,
    MoveAway,
    Delete,
    RestoreOwn,
    Permission,
}

impl Remedy {
    fn words(self) -> &'static str {
        match self {
            Self::Repair => "holdfast store repair",
            Self::Refill => "--refill",
            Self::Certificate => "holdfast store certificate",
            Self::MoveAway => "move it away",
            Self::Delete => "delete it",
            Self::RestoreOwn => "choose the right directory",
            Self::Permission => "permission",
        }
    }
}

/// An entry of a data directory, with the remedies that a refusal of it may name. Any entry of
/// another owner may be refused with [`Remedy::Permission`], and with nothing else.
type Row = (&'static str, &'static [Remedy]);

const ROWS: &[Row] = {
    use Remedy::{Certificate, Delete, MoveAway, Refill, Repair, RestoreOwn};
    &[
        ("identity.toml", &[Certificate, RestoreOwn]),
        ("authority.toml", &[MoveAway]),
        ("authority.next.toml", &[MoveAway]),
        ("authority.old.toml", &[]),
        ("records", &[Repair, Refill, RestoreOwn]),
        ("records/log", &[Repair, Refill]),
        ("records/db", &[Repair, Refill]),
        ("records/snapshots", &[Repair]),
        ("records/last-run", &[Repair]),
        ("records/identity", &[Repair, RestoreOwn]),
        ("records/copy-check", &[]),
        ("records/claim", &[]),
        ("records.member", &[]),
        ("running-", &[]),
        ("failovers.json", &[]),
        ("last-served", &[]),
        ("audit", &[]),
        ("moved.toml", &[Delete]),
        ("public-addresses", &[]),
        ("domain-ids.ldif", &[]),
        ("ceph", &[]),
        ("hooks", &[]),
        ("admin.sock", &[]),
        ("changing", &[]),
        ("init.part", &[]),
        ("setup.part", &[]),
    ]
};

/// The row of an entry. That of `running-N` is named by its beginning.
fn is_row_of(row: &str, entry: &str) -> bool {
    row == entry || (row.ends_with('-') && entry.starts_with(row))
}

/// The entries of a data directory, and those of its folder `records`.
fn entries(data: &Path) -> Vec<String> {
    let all = [data, &data.join("records")].map(|dir| std::fs::read_dir(dir).unwrap());
    let paths = all.into_iter().flatten().map(|entry| entry.unwrap().path());
    let name = |path: &Path| path.strip_prefix(data).unwrap().display().to_string();
    paths.map(|path| name(&path)).collect()
}

fn judge(how: Return) {
    let (own, other) = (Machine::new("own"), Machine::new("other"));
    let mut failed = Vec::new();
    for row in ROWS {
        let verdict = bring_back(&own, &other, row.0, how).and_then(|entry| {
            let remedies = match how {
                Return::OtherOwner => &[Remedy::Permission],
                _ => row.1,
            };
            is_used_or_refused(&own, &entry, remedies, how)
        });
        println!("{how:?} {}: {verdict:?}", row.0);
        failed.extend(verdict.err().map(|because| format!("{}: {because}", row.0)));
    }
    assert!(failed.is_empty(), "{how:?}:\n{}", failed.join("\n"));
}

/// Gives the machine its newest data with one entry replaced. Returns that entry.
fn bring_back(own: &Machine, other: &Machine, row: &str, how: Return) -> Result<String, String> {
    own.reset();
    let source = if how == Return::Foreign { other } else { own }.earlier();
    let entry = entries(&source).into_iter().find(|it| is_row_of(row, it));
    let entry = entry.ok_or("the node has not stored it")?;
    let path = own.data().join(&entry);
    if matches!(how, Return::Stale | Return::Foreign) || !path.exists() {
        copy(&source.join(&entry), &path);
    }
    // A snapshot is only read when the state database is lost.
    if row == "records/snapshots" {
        remove(&own.data().join("records/db"));
    }
    match how {
        Return::Stale | Return::Foreign => {}
        Return::Corrupt => files(&path).iter().for_each(|file| flip(file)),
        Return::OtherOwner => {
            own.hand_over();
            give(&path, STRANGER);
        }
    }
    Ok(entry)
}

/// Starts the node, and follows the remedy of a refusal. Says what happened.
fn is_used_or_refused(
    own: &Machine,
    entry: &str,
    remedies: &[Remedy],
    how: Return,
) -> Result<String, String> {
    let refusal = match own.serve() {
        Ok(_) if entry == "moved.toml" => return Err("former addresses are used".to_owned()),
        Ok(node) => return is_correct(own, entry, how, node).map(|()| "used".to_owned()),
        Err(refusal) => refusal,
    };
    let remedy = remedies.iter().find(|it| refusal.contains(it.words()));
    let remedy = remedy.ok_or(format!("refused without its remedy: {refusal}"))?;
    let (data, path) = (own.data(), own.data().join(entry));
    ensure(refusal.contains(data.to_str().unwrap()), &refusal)?;
    match remedy {
        Remedy::Refill | Remedy::RestoreOwn => return Ok(format!("refused: {remedy:?}")),
        Remedy::Repair => match own.on_data("repair") {
            Err(said) if said.contains(Remedy::Refill.words()) => {
                return Ok("refused: Repair with Refill".to_owned());
            }
            repaired => drop(repaired?),
        },
        Remedy::Certificate => drop(own.on_data("certificate")?),
        Remedy::MoveAway | Remedy::Delete => remove(&path),
        Remedy::Permission => own.hand_over(),
    }
    // Once it can be read, it is a restored copy.
    if (entry, *remedy) == ("moved.toml", Remedy::Permission) {
        return is_used_or_refused(own, entry, &[Remedy::Delete], how);
    }
    let node = own.serve();
    let node = node.map_err(|refusal| format!("{remedy:?} does not help: {refusal}"))?;
    is_correct(own, entry, how, node).map(|()| format!("used after {remedy:?}"))
}

/// Everything that must hold for a node that serves.
fn is_correct(own: &Machine, entry: &str, how: Return, node: machine::Node) -> Result<(), String> {
    let logged = |words: &str| own.log().contains(words);
    if (entry, how) == ("records", Return::Stale) {
        // No other node has the newer data.
        return ensure(logged("is a copy"), "stale data is served without a word");
    }
    let users = own.run("user list")?;
    let has = |user: &str| users.contains(user);
    let are_right = has("own-first") && has("own-early") && has("own-late") && !has("other");
    ensure(are_right, &format!("the users are wrong: {users}"))?;
    own.run("user add probe --password-stdin")?;
    let is_audited = own.run("audit --json").is_ok_and(|it| it.contains("probe"));
    let is_reported = logged("the audit log cannot be written");
    ensure(is_audited || is_reported, "a change is not audited")?;
    let failovers = own.run("failovers --json")?;
    ensure(!failovers.contains("other"), "a foreign failover is shown")?;
    let is_own_history = (entry, how) == ("failovers.json", Return::Stale);
    ensure(
        !is_own_history || failovers.contains("own-peer"),
        "its failovers are lost",
    )?;
    keys_are_current(own, entry)?;
    node.stop();
    ensure(!logged("had crashed"), "a crash is reported that never was")?;
    let is_ignored = logged("domain-ids.ldif is not used");
    ensure(
        entry != "domain-ids.ldif" || is_ignored,
        "doubtful ids are used",
    )?;
    let is_foreign_hook = (entry, how) == ("hooks", Return::OtherOwner);
    ensure(
        !is_foreign_hook || logged("hooks not run"),
        "a stranger's hooks are run",
    )
}

/// The node shows an intact certificate of the current CA, and never spreads another CA.
fn keys_are_current(own: &Machine, entry: &str) -> Result<(), String> {
    let current = identity::load_authority(&own.newest()).unwrap().unwrap();
    let is_current = || {
        let shown = identity::load(&own.data());
        shown.is_ok_and(|it| it.issuer_fingerprint() == current.fingerprint())
    };
    ensure(
        machine::soon(is_current),
        "its certificate is corrupt or retired",
    )?;
    let export = own.file("exported");
    if own
        .run(&format!("authority export --to {}", export.display()))
        .is_ok()
    {
        let exported = identity::import_authority(&export);
        let is_right = exported.is_ok_and(|it| it.key_pem == current.key_pem);
        ensure(is_right, "a wrong CA key is exported")?;
    }
    let next = std::fs::read(own.data().join("authority.next.toml")).ok();
    if entry == "authority.next.toml" {
        own.run("authority renew")?;
        let active = std::fs::read(own.data().join("authority.toml")).ok();
        ensure(active != next, "a restored CA issues certificates")?;
    }
    Ok(())
}

#[test]
fn what_comes_back_stale_is_used_correctly_or_refused() {
    judge(Return::Stale);
}

#[test]
fn what_comes_from_another_cluster_is_used_correctly_or_refused() {
    judge(Return::Foreign);
}

#[test]
fn what_comes_back_corrupt_is_used_correctly_or_refused() {
    judge(Return::Corrupt);
}

#[test]
fn what_comes_back_with_another_owner_is_used_correctly_or_refused() {
    lab::require!(Need::Root);
    judge(Return::OtherOwner);
}

#[test]
fn every_entry_of_a_data_directory_has_a_row() {
    let own = Machine::new("own");
    for entry in [own.earlier(), own.newest()]
        .iter()
        .flat_map(|dir| entries(dir))
    {
        let has_row = ROWS.iter().any(|row| is_row_of(row.0, &entry));
        assert!(has_row, "{entry} has no row");
    }
    for name in OWN_NAMES {
        let has_row = ROWS.iter().any(|row| row.0.starts_with(name));
        assert!(has_row, "{name} has no row");
    }
}

/// Nodes 1 and 3 acknowledge a group. Then node 1 dies, and node 3 is restored from a file backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_data_directory_loses_no_acknowledged_change() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let data = cluster.directory().join("node-3/data");
    let saved = cluster.directory().join("saved");
    let kill = async |cluster: &mut Cluster, node| {
        cluster.kill(node).unwrap();
        cluster.wait_gone(node).await.unwrap();
    };
    kill(&mut cluster, 2).await;
    copy(&data, &saved);
    cluster.restart(2).await.unwrap();
    cluster.wait_ready().await.unwrap();
    kill(&mut cluster, 1).await;
    until(async || {
        let add = cluster.command(0, &["group", "add", "acknowledged"]).await;
        let (code, said) = add.unwrap();
        code == Some(0) || said.contains("exists")
    })
    .await;
    kill(&mut cluster, 0).await;
    kill(&mut cluster, 2).await;
    copy(&saved, &data);
    cluster.restart(1).await.unwrap();
    cluster.restart(2).await.unwrap();
    let (code, said) = cluster
        .command(1, &["status", "--wait", "10"])
        .await
        .unwrap();
    assert_ne!(code, Some(0), "two nodes serve without the group: {said}");

    cluster.restart(0).await.unwrap();
    cluster.wait_ready().await.unwrap();
    for node in 0..3 {
        let groups = async || cluster.command(node, &["group", "list"]).await.unwrap().1;
        until(async || groups().await.contains("acknowledged")).await;
    }
    cluster.stop().await.unwrap();
}
