//! The fuzz target for Ceph's replies. Each input is given to every decoder, as the answer of the
//! monitors or of an MDS. Opens no connection and runs no program.
//!
//! A decoder must not panic. Where it says "no" or "OK", a second reading of the reply, as plain
//! JSON, must find the reason.

#[path = "../../cli/src/command/storage/ceph_output.rs"]
mod ceph_output;

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use serde_json::Value;
use smb_backend::FileKey;

use crate::{
    CephError,
    address::plain,
    blocklist, clients, health,
    mds::{self, FsDump},
    monitors::{AskMonitors, MonitorCommand},
    pools,
    recovery::{inode::Inode, mds_map::MdsMap},
};

/// The mount that the questions are about, and its cluster. The corpus has both.
const ADDRESS: &str = "192.0.2.11:0/7";
const FSID: &str = "5f0c7a52-6d0e-4f5b-9c1d-3a8e2b7d4c10";

/// Monitors that answer one command with the input, and the others as a sound cluster does.
struct Answering<'a> {
    command: MonitorCommand<'a>,
    reply: &'a str,
    has_removed: AtomicBool,
}

impl AskMonitors for Answering<'_> {
    async fn ask(&self, command: MonitorCommand<'_>) -> Result<String, CephError> {
        let is_removal = matches!(command, MonitorCommand::BlocklistRemove { .. });
        self.has_removed.fetch_or(is_removal, Relaxed);
        let reply = match command {
            _ if command == self.command => self.reply,
            MonitorCommand::Health => r#"{"checks":{}}"#,
            MonitorCommand::OsdDump => r#"{"flags":"","osds":[]}"#,
            MonitorCommand::FsDump => include_str!("../fuzz/corpus/replies/fs-dump"),
            _ => "",
        };
        Ok(reply.to_owned())
    }
}

/// Gives the input to every decoder.
///
/// # Panics
/// A decoder has drawn a conclusion that the input does not support.
pub fn replies(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let first = serde_json::Deserializer::from_str(&text).into_iter().next();
    let json: Value = first.and_then(Result::ok).unwrap_or_default();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("it needs no resource").block_on(async {
        let answering = |command| Answering {
            command,
            reply: &text,
            has_removed: false.into(),
        };
        blocklist(&answering(MonitorCommand::BlocklistList), &json).await;
        health(
            &answering(MonitorCommand::Health),
            &answering(MonitorCommand::OsdDump),
            &json,
        )
        .await;
        if clients::check_cluster(&answering(MonitorCommand::Fsid), &[FSID])
            .await
            .is_ok()
        {
            assert!(
                json["fsid"]
                    .as_str()
                    .is_some_and(|it| it.eq_ignore_ascii_case(FSID))
            );
        }
        file_systems(&answering(MonitorCommand::FsDump), &json).await;
        drop(pools::measure(&answering(MonitorCommand::PoolUsage)).await);
    });
    sessions(&text);
    if MdsMap::parse(&text).is_ok() {
        assert!(text.lines().any(|line| line == "inline_data\tdisabled"));
    }
    if ceph_output::check_file_system(&text, "vms", Some("data")).is_ok() {
        let mut all = json.as_array().expect("file systems").iter();
        assert!(all.any(|it| it["name"] == "vms"));
    }
    drop(admin_api::storage::value_in(&text, "global", "fsid"));
    drop((ceph_output::users_in(&text), ceph_output::options_in(&text)));
    drop(ceph_output::capabilities_in(&text, "osd"));
    drop(ceph_output::users_of_sessions(&text));
    inode(data);
}

/// Tells whether a text is `[TYPE:]IP:PORT/NONCE`, or Ceph's way to write no address.
fn is_readable(address: &str) -> bool {
    let parts = plain(address).split_once('/');
    let is_address = |(at, nonce): (&str, &str)| {
        at.parse::<SocketAddr>().is_ok() && nonce.parse::<u32>().is_ok()
    };
    parts.is_some_and(is_address)
        || address == "-"
        || address.contains("unrecognized address family")
}

async fn blocklist(monitors: &Answering<'_>, json: &Value) {
    let entries = || {
        json.get("blocklist")
            .unwrap_or(json)
            .as_array()
            .expect("a list")
            .iter()
    };
    let address = |entry: &Value| entry["addr"].as_str().expect("an address").to_owned();
    let year = || {
        let own = entries().find(|entry| plain(&address(entry)) == ADDRESS)?;
        let (year, _) = own["until"].as_str()?.split_once('-')?;
        year.parse::<i32>()
            .ok()
            .filter(|it| (1970..10_000).contains(it))
    };
    if matches!(blocklist::contains(monitors, ADDRESS).await, Ok(false)) {
        assert!(
            entries().all(|entry| is_readable(&address(entry)) && address(entry) != ADDRESS),
            "not blocklisted"
        );
    }
    let soon = time::OffsetDateTime::now_utc().year() + 5;
    if blocklist::add_all(monitors, &[ADDRESS.to_owned()])
        .await
        .is_ok()
    {
        assert!(year().is_some_and(|year| year >= soon), "fenced");
    }
    if monitors.has_removed.load(Relaxed) {
        assert!(
            year().is_some_and(|year| year < soon),
            "an entry was lifted"
        );
    }
    drop(blocklist::list(monitors).await);
}

async fn health(as_health: &Answering<'_>, as_osds: &Answering<'_>, json: &Value) {
    if health::osds_of_sound_cluster(as_health).await.is_some() {
        let checks = json["checks"].as_object().expect("healthy without checks");
        assert!(!checks.contains_key("SLOW_OPS"));
    }
    if let Some(addresses) = health::osds_of_sound_cluster(as_osds).await {
        assert!(json["flags"].is_string(), "no flag stops I/O");
        let osds = json["osds"].as_array().expect("OSDs");
        let up = osds.iter().filter(|osd| osd["up"] != 0);
        assert_eq!(addresses.len(), up.count(), "an OSD is left out");
    }
}

/// Only if every rank is active does a missing session prove that a mount is gone.
async fn file_systems(monitors: &Answering<'_>, json: &Value) {
    let dump = monitors.read::<FsDump>(MonitorCommand::FsDump).await;
    if !dump.is_ok_and(|dump| dump.inactive().is_none()) {
        return;
    }
    for file_system in json["filesystems"].as_array().expect("file systems") {
        let map = &file_system["mdsmap"];
        for rank in map["in"].as_array().expect("ranks") {
            let mut servers = map["info"].as_object().expect("servers").values();
            assert!(servers.any(|it| it["rank"] == *rank && it["state"] == "up:active"));
        }
    }
}

fn sessions(text: &str) {
    let Ok(clients) = mds::parse_clients("mds.a", text) else {
        return;
    };
    for client in clients {
        if let Ok(address) = client.address() {
            assert!(is_readable(address), "{address:?} would be recorded");
        }
    }
}

fn inode(dump: &[u8]) {
    let Ok(inode) = Inode::parse(dump) else {
        return;
    };
    drop((inode.path(), inode.has_writer(), inode.dos_attributes()));
    _ = inode.metadata(FileKey::default(), inode.writable_end());
    if inode.objects("d").is_ok() {
        assert!(inode.is_auth && inode.recovery_time().is_some());
    }
}

#[cfg(test)]
mod tests {
    use std::{panic::catch_unwind, path::PathBuf};

    use proptest::{prelude::*, sample::Index, test_runner::RngSeed};

    use super::*;

    /// The replies of Ceph 16.2, and inputs that once failed.
    fn corpus() -> Vec<(PathBuf, Vec<u8>)> {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/replies");
        let mut paths = Vec::from_iter(
            std::fs::read_dir(folder)
                .unwrap()
                .map(|it| it.unwrap().path()),
        );
        paths.sort();
        assert!(paths.len() >= 12, "{paths:?}");
        let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
        paths.into_iter().map(read).collect()
    }

    #[test]
    fn the_corpus_passes() {
        let mut failed = corpus();
        failed.retain(|(_, input)| catch_unwind(|| replies(input)).is_err());
        let failed = Vec::from_iter(failed.iter().map(|(path, _)| path));
        assert!(failed.is_empty(), "{failed:#?}");
    }

    /// Otherwise a decoder that refuses everything would pass.
    #[tokio::test]
    async fn real_replies_are_understood() {
        let answering = |command, reply| Answering {
            command,
            reply,
            has_removed: false.into(),
        };
        let listed = answering(
            MonitorCommand::BlocklistList,
            include_str!("../fuzz/corpus/replies/blocklist"),
        );
        assert!(blocklist::contains(&listed, ADDRESS).await.unwrap());
        assert!(
            !blocklist::contains(&listed, "192.0.2.11:0/8")
                .await
                .unwrap()
        );
        let object = answering(
            MonitorCommand::BlocklistList,
            include_str!("../fuzz/corpus/replies/blocklist-object"),
        );
        assert!(blocklist::contains(&object, ADDRESS).await.unwrap());
        let osds = answering(
            MonitorCommand::OsdDump,
            include_str!("../fuzz/corpus/replies/osd-dump"),
        );
        assert_eq!(health::osds_of_sound_cluster(&osds).await.unwrap().len(), 1);
        let checks = answering(
            MonitorCommand::Health,
            include_str!("../fuzz/corpus/replies/health"),
        );
        assert!(health::osds_of_sound_cluster(&checks).await.is_some());
        let dump = checks.read::<FsDump>(MonitorCommand::FsDump).await.unwrap();
        assert!(dump.filesystems.len() == 1 && dump.inactive().is_none());
        let clients = mds::parse_clients("mds.a", include_str!("../fuzz/corpus/replies/clients"));
        assert_eq!(
            clients.unwrap()[0].address().unwrap(),
            "127.0.0.1:0/4252062215"
        );
        assert_eq!(
            MdsMap::parse(include_str!("../fuzz/corpus/replies/fs-get"))
                .unwrap()
                .ranks,
            [0]
        );
    }

    const TOKENS: [&str; 12] = [
        "",
        "0",
        "2",
        "-1",
        "18446744073709551615",
        "null",
        "[]",
        "{}",
        "x",
        "é",
        "-",
        "9999-",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        /// `PROPTEST_CASES` makes the search longer.
        #[test]
        fn changed_replies_pass(seed: Index, changes in prop::collection::vec(any::<(Index, Index)>(), 1..4)) {
            let input = seed.get(&corpus()).1.clone();
            let mut words = Vec::from_iter(input.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric()));
            for (word, token) in changes {
                *word.get_mut(&mut words) = token.get(&TOKENS).as_bytes();
            }
            replies(&words.concat());
        }
    }
}
