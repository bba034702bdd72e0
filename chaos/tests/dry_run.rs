//! Random files for `holdfast apply`, one after the other on one cluster: the dry run and the real
//! run agree, and neither a dry run nor a refused file changes anything.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{fmt::Write as _, path::Path};

use chaos::cluster::{Cluster, ClusterOptions, PASSWORD};
use chaos::rng::Rng;
use serde_json::Value;

use crate::samba_tools::operator;

const FILES: usize = 50;
/// Another series of files.
const SEED_VARIABLE: &str = "HOLDFAST_APPLY_SEED";

/// For each key, the values to choose from. Some are wrong, some only together with others.
type Keys = &'static [(&'static str, &'static [&'static str])];

const SETTINGS: Keys = &[
    ("lockout-threshold", &["0", "3", "7", "-1"]),
    ("break-timeout-ms", &["0", "5000", "9000", "7"]),
    ("signing", &["'required'", "'offered'"]),
    ("ntlm", &["true", "false"]),
];
const GROUP: Keys = &[
    ("gid", &["3000", "3001", "3002"]),
    (
        "members",
        &["['ann']", "['ANN', 'bob']", "[]", "['bob']", "['staff']"],
    ),
];
const SHARE: Keys = &[
    ("ca", &["true", "true", "false"]),
    ("scaleout", &["false", "false", "true"]),
    ("valid-users", &["['ann']", "['staff']", "['bob', 'sales']"]),
    ("veto-files", &["['*.exe']", "['Smith, Jones*', '*.bat']"]),
    ("max-bandwidth", &["'1.5G'", "100", "0", "'fast'"]),
    ("allow", &["{ ann = 'full' }", "{ staff = 'change' }"]),
    ("deny", &["{ bob = 'write' }", "{ sales = 'full' }"]),
    (
        "snapshots",
        &[
            "{ daily = 7, method = 'copies' }",
            "{ weekly = 2, method = 'copies' }",
            "{ daily = 60000 }",
        ],
    ),
];

fn one_in(rng: &mut Rng, count: u64) -> bool {
    rng.between(1, count) == 1
}

fn pick<'a>(rng: &mut Rng, from: &[&'a str]) -> &'a str {
    from[usize::try_from(rng.between(1, from.len() as u64)).unwrap() - 1]
}

fn random_file(rng: &mut Rng, directory: &Path) -> String {
    let mut file = String::new();
    let mut table = |rng: &mut Rng, head: String, keys: Keys| {
        writeln!(file, "{head}").unwrap();
        for (key, values) in keys {
            if one_in(rng, 5) {
                writeln!(file, "{key} = {}", pick(rng, values)).unwrap();
            }
        }
    };
    table(rng, "[settings]".to_owned(), SETTINGS);
    for (group, rarity) in [("staff", 1), ("sales", 2), ("bob", 20)] {
        if one_in(rng, rarity) {
            table(rng, format!("[groups.{group}]"), GROUP);
        }
    }
    for (share, rarity) in [("a", 2), ("b", 2), ("c", 2), ("A", 20)] {
        if one_in(rng, rarity) {
            let other = pick(rng, &["a", "b", "a/inner", "missing"]);
            let path = directory.join(if one_in(rng, 6) { other } else { share });
            let head = format!("[shares.{share}]\npath = '{}'", path.display());
            table(rng, head, SHARE);
        }
    }
    file
}

/// The exit code, and the result without its field `dry_run` or the text of the refusal.
async fn apply(cluster: &Cluster, words: &[&str]) -> (Option<i32>, Value) {
    let words = [&["apply", "--json"], words].concat();
    let (code, said) = cluster.command(0, &words).await.unwrap();
    if code != Some(0) {
        return (code, said.into());
    }
    let mut values = serde_json::Deserializer::from_str(&said).into_iter::<Value>();
    let mut result = values.next().unwrap().unwrap();
    result["dry_run"].take();
    (code, result)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_of_a_random_file_agrees_with_its_real_run() {
    let seed = std::env::var(SEED_VARIABLE).map_or(1, |seed| seed.parse().unwrap());
    let options = ClusterOptions {
        nodes: 1,
        users: ["ann", "bob"]
            .map(|name| format!("{name}:{PASSWORD}"))
            .into(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let directory = cluster.directory().join("random");
    for name in ["a/inner", "b", "c"] {
        std::fs::create_dir_all(directory.join(name)).unwrap();
    }
    let (mut rng, path) = (Rng::new(seed), directory.join("cluster.toml"));
    let (mut before, mut refused) = (operator(&cluster, 0, "export").await, 0);
    for number in 0..FILES {
        let file = random_file(&mut rng, &directory);
        std::fs::write(&path, &file).unwrap();
        let mut words = vec![path.to_str().unwrap()];
        words.extend(one_in(&mut rng, 3).then_some("--prune"));
        let replay = format!(
            "file {number} of `{SEED_VARIABLE}={seed} make test ARGS=dry_run::`, {words:?}:\n{file}\non:\n{before}"
        );
        let dry_words = [&words[..], &["--dry-run"]].concat();

        let dry = apply(&cluster, &dry_words).await;
        assert_eq!(operator(&cluster, 0, "export").await, before, "{replay}");
        let real = apply(&cluster, &words).await;
        assert_eq!(real, dry, "{replay}");
        let after = operator(&cluster, 0, "export").await;
        if real.0 == Some(0) {
            let (_, again) = apply(&cluster, &dry_words).await;
            assert_eq!(again["changes"], Value::Array(Vec::new()), "{replay}");
        } else {
            assert_eq!((real.0, &after), (Some(65), &before), "{replay}");
            refused += 1;
        }
        before = after;
    }
    let enough = FILES / 8..=FILES - FILES / 8;
    assert!(enough.contains(&refused), "{refused} files were refused");
    cluster.stop().await.unwrap();
}
