//! What the manual offers to scripts: commands with their flags, exit codes, settings, routes and
//! fields of the admin API, metrics, events, hooks and variables. Hidden commands and flags, and
//! whatever only tests or the nodes themselves use, are not part of it.
//!
//! `interface.txt` has a line for each. `HOLDFAST_BLESS=1 cargo test -p holdfast --test interface`
//! adds what is new, and removes nothing.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use clap::CommandFactory as _;
use holdfast::command::cli::Cli;
use holdfast_base::config::{AdminConfig, Config, FenceConfig, Kerberos, Ports};

const KNOWN: &str = "interface.txt";
/// Parts of the admin API that are not offered: those for tests, and a field for the last
/// release's command line.
const NOT_OFFERED: [&str; 4] = [
    "route post /api/v1/faults/links",
    "field Links.cut",
    "route post /api/v1/snapshot",
    "field Status.attention",
];

fn here(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Commands, their flags, and arguments by place.
fn commands(command: &clap::Command, path: &str, lines: &mut BTreeSet<String>) {
    for argument in command.get_arguments().filter(|it| !it.is_hide_set()) {
        lines.extend((argument.get_env()).map(|name| format!("variable {}", name.display())));
        match argument.get_long() {
            // Every command has those.
            Some("help" | "version") => {}
            Some(long) => _ = lines.insert(format!("command {path} --{long}")),
            None => {
                let place = argument.get_index().unwrap_or_default();
                lines.insert(format!("command {path} argument {place}"));
            }
        }
    }
    let is_shown = |it: &&clap::Command| !it.is_hide_set() && it.get_name() != "help";
    for inner in command.get_subcommands().filter(is_shown) {
        let path = format!("{path} {}", inner.get_name());
        lines.insert(format!("command {path}"));
        commands(inner, &path, lines);
    }
}

fn settings(table: &toml::Table, path: &str, lines: &mut BTreeSet<String>) {
    for (key, value) in table {
        lines.insert(format!("setting {path}{key}"));
        if let toml::Value::Table(inner) = value {
            settings(inner, &format!("{path}{key}."), lines);
        }
    }
}

/// A configuration that says something of everything.
fn whole_configurations() -> Vec<toml::Table> {
    let ports = Ports {
        smb: 1,
        mapper: 2,
        witness: 3,
        admin: 4,
        raft: 5,
    };
    let mut config = Config::on_address("a".into(), "/a".into(), [192, 0, 2, 1].into(), ports);
    config.log = Some("info".into());
    config.smb.announce = false;
    config.smb.limits.connections += 1;
    config.hooks.directory = Some("/a".into());
    config.hooks.timeout_ms += 1;
    (config.programs.snapshot, config.programs.quota) = (Some("/a".into()), Some("/a".into()));
    config.smb.change_notify = false;
    let interface = config.smb.interfaces.entry("NAME".to_owned()).or_default();
    (interface.speed_mbit, interface.rss) = (std::num::NonZero::new(1), Some(true));
    let keytab = "/a".into();
    config.kerberos = Some(Kerberos { keytab });
    config.admin = Some(AdminConfig {
        certificate: "/a".into(),
        key: "/a".into(),
    });
    let fences = [
        FenceConfig::Command {
            program: "/a".into(),
            args: Vec::new(),
            timeout_ms: 1,
        },
        FenceConfig::Watchdog {
            device: "/a".into(),
            timeout_ms: 1,
        },
    ];
    let with = |fence| {
        config.takeover.fence = fence;
        toml::Table::try_from(&config).unwrap()
    };
    fences.map(with).to_vec()
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !["tests", "examples", "fuzz", "target", "proto"].contains(&name) {
            sources(&path, found);
        } else if name.ends_with(".rs") {
            found.push(path);
        }
    }
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'
}

fn is_name(word: &str) -> bool {
    word.contains('_') && word.chars().all(is_of_name)
}

/// The words of the operator's pages.
fn words_of_manual() -> BTreeSet<String> {
    let pages = ["operations", "reference"].into_iter();
    let pages = pages.flat_map(|part| here("../../docs").join(part).read_dir().unwrap());
    let text: String = pages
        .map(|page| std::fs::read_to_string(page.unwrap().path()).unwrap())
        .collect();
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.map(str::to_owned).collect()
}

/// The metrics that the sources name in quotation marks, and the variables that the manual has too.
fn words(code: &str, manual: &BTreeSet<String>, lines: &mut BTreeSet<String>) {
    const PREFIXES: [&str; 5] = ["holdfast_", "smb_", "witness_", "raft_", "store_"];
    for quoted in code.split('"').skip(1).step_by(2) {
        if is_name(quoted) && PREFIXES.iter().any(|prefix| quoted.starts_with(prefix)) {
            lines.insert(format!("metric {quoted}"));
        }
        if quoted.starts_with("HOLDFAST_") && manual.contains(quoted) {
            lines.insert(format!("variable {quoted}"));
        }
    }
}

/// Fields and variants of what is printed with `--json` and answered by the admin API.
fn fields(code: &str, lines: &mut BTreeSet<String>) {
    let is_import = |item: &&str| item.lines().next().is_some_and(|rest| rest.ends_with(';'));
    for item in code.split("Serialize").skip(1).filter(|it| !is_import(it)) {
        let Some((head, body)) = item.split_once('{') else {
            continue;
        };
        let name_after = |keyword| head.split_once(keyword)?.1.split(['<', ' ']).next();
        let body = body.split("\n}").next().unwrap_or_default();
        let is_derived = head.lines().take(2).any(|line| line.ends_with(")]"));
        // The last line of the head, since attributes and comments stand before it.
        let is_enum = head
            .lines()
            .last()
            .is_some_and(|line| line.contains("enum "));
        if let Some(name) = name_after("struct ") {
            let named = body.lines().filter_map(field);
            lines.extend(named.map(|field| format!("field {name}.{field}")));
        } else if let Some(name) = name_after("enum ").filter(|_| is_derived && is_enum) {
            variants(name, head, body, lines);
        }
    }
}

/// The field that a line declares.
fn field(line: &str) -> Option<&str> {
    let (declared, _) = line.trim().split_once(": ")?;
    let name = match declared.split_once(' ') {
        Some((scope, name)) if scope.starts_with("pub") => name,
        _ => declared,
    };
    (!name.is_empty() && name.chars().all(is_of_name)).then_some(name)
}

/// Variants as they are serialized, and their fields.
fn variants(name: &str, attributes: &str, body: &str, lines: &mut BTreeSet<String>) {
    let mut variant = String::new();
    for line in body.lines().map(str::trim) {
        let mut declared = vec![line];
        if line.starts_with(|c: char| c.is_ascii_uppercase()) {
            let word = line.split(|c: char| !c.is_alphanumeric()).next();
            variant = serialized(word.unwrap_or_default(), attributes);
            if !attributes.contains("untagged") {
                lines.insert(format!("variant {name}.{variant}"));
            }
            declared = line.split(['{', ',']).skip(1).collect();
        }
        let named = declared.into_iter().filter_map(field);
        lines.extend(named.map(|field| format!("field {name}.{variant}.{field}")));
    }
}

fn serialized(variant: &str, attributes: &str) -> String {
    let rule = attributes.split("rename_all = \"").nth(1);
    match rule.and_then(|rule| rule.split('"').next()) {
        None => variant.to_owned(),
        Some("lowercase") => variant.to_lowercase(),
        Some(rule @ ("snake_case" | "kebab-case")) => {
            let gap = if rule == "snake_case" { "_" } else { "-" };
            let parts = variant.char_indices().map(|(at, c)| {
                let gap = if at > 0 && c.is_uppercase() { gap } else { "" };
                format!("{gap}{}", c.to_lowercase())
            });
            parts.collect()
        }
        Some(rule) => panic!("teach this test rename_all = {rule:?}"),
    }
}

#[test]
fn fields_and_variants_are_found_in_sources() {
    let code = r#"
use serde::Serialize;
pub struct Args {
    pub output: String,
}
#[derive(Serialize)]
pub struct Times {
    /// Half of them: the median.
    pub(super) p50_us: u64,
}
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    NotFound,
    Moved { from: u64, to: u64 },
    Failed {
        because: String,
    },
}"#;
    let mut lines = BTreeSet::new();
    fields(code, &mut lines);
    let expected = [
        "field Outcome.failed.because",
        "field Outcome.moved.from",
        "field Outcome.moved.to",
        "field Times.p50_us",
        "variant Outcome.failed",
        "variant Outcome.moved",
        "variant Outcome.not_found",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}

/// The fields that option tables declare, which the sources do not show.
fn fields_of_options(lines: &mut BTreeSet<String>) {
    let document = admin_api::openapi::document();
    for name in [
        "ShareView",
        "ShareOptions",
        "SettingsView",
        "SettingsChange",
    ] {
        let fields = &document["components"]["schemas"][name]["properties"];
        let fields = fields.as_object().unwrap().keys();
        lines.extend(fields.map(|field| format!("field {name}.{field}")));
    }
}

fn today() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    commands(&Cli::command(), "holdfast", &mut lines);
    fields_of_options(&mut lines);
    // A node does not start unless each of them has a handler.
    let routes = admin_api::routes::ROUTES.iter();
    lines.extend(routes.map(|route| format!("route {} {}", route.method, route.path)));
    for config in whole_configurations() {
        settings(&config, "", &mut lines);
    }
    let mut files = Vec::new();
    for room in [
        "src",
        "base/src",
        "network/src",
        "domain/src",
        "ceph/src",
        "storage/src",
        "monitor/src",
        "admin/src",
        "cli/src",
        "admin-api/src",
        "../src",
        "../../persistence/src",
        "../../raftstore/src",
        "../../witness/src",
    ] {
        sources(&here(room), &mut files);
    }
    let shown = [
        "admin/src",
        "src/command",
        "cli/src/command",
        "base/src/config/settings.rs",
        "src/demo",
        "cli/src/input/samba_conf.rs",
        "base/src/hooks",
        "admin-api/src",
    ]
    .map(here);
    let manual = words_of_manual();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        words(code, &manual, &mut lines);

        if shown.iter().any(|room| file.starts_with(room)) {
            fields(code, &mut lines);
        }
    }
    let text = std::fs::read_to_string(here("base/src/exit.rs")).unwrap();
    for code in text.split("pub const ").skip(1) {
        let code = code.split(';').next().unwrap_or_default();
        lines.insert(format!("exit {}", code.replace(": u8 =", "")));
    }
    let events = std::fs::read_to_string(here("admin-api/src/events.rs")).unwrap();
    let kinds = events.split("const KINDS").nth(1).unwrap_or_default();
    let kinds = kinds.split("];").next().unwrap_or_default();
    let kinds = kinds.split('"').skip(1).step_by(2);
    lines.extend(kinds.map(|kind| format!("event {kind}")));
    let hooks = std::fs::read_to_string(here("base/src/hooks/mod.rs")).unwrap();
    let called = hooks.split("fn word(").nth(1).unwrap_or_default();
    let called = called.split("fn ").next().unwrap_or_default();
    let called = called.split('"').skip(1).step_by(2);
    lines.extend(called.map(|hook| format!("hook {hook}")));
    for line in NOT_OFFERED {
        assert!(
            lines.remove(line),
            "{line} is gone: delete it from NOT_OFFERED"
        );
    }
    lines
}

#[test]
fn nothing_that_is_used_goes_away() {
    let file = here("tests").join(KNOWN);
    let known = std::fs::read_to_string(&file).unwrap_or_default();
    let known: BTreeSet<String> = known.lines().map(str::to_owned).collect();
    let today = today();
    for kind in [
        "command ",
        "setting ",
        "metric ",
        "variable ",
        "route ",
        "field ",
        "variant ",
        "exit ",
        "event ",
        "hook ",
    ] {
        assert!(
            today.iter().any(|line| line.starts_with(kind)),
            "no {kind}was found"
        );
    }
    let gone: Vec<&String> = known.difference(&today).collect();
    assert!(
        gone.is_empty(),
        "the manual offers these, and scripts use them: keep them\n{gone:#?}"
    );
    let new: Vec<&String> = today.difference(&known).collect();
    if !new.is_empty() && std::env::var_os("HOLDFAST_BLESS").is_some() {
        let all: String = today.iter().map(|line| format!("{line}\n")).collect();
        std::fs::write(&file, all).unwrap();
        return;
    }
    assert!(
        new.is_empty(),
        "released from now on; add them with HOLDFAST_BLESS=1 if they are to stay\n{new:#?}"
    );
}

/// The released examples of the libraries in the README, with the beginning of their SHA-256.
const EXAMPLES: [(&str, &str); 5] = [
    ("persistence/examples/lease_break.rs", "aa7b783f7398a093"),
    ("raftstore/examples/counter.rs", "422c0a35bcef8318"),
    ("witness/dcerpc-rs/examples/greeter.rs", "b41104e8c68c7ac8"),
    ("witness/examples/ask.rs", "6648b3d7375d1fc4"),
    ("witness/examples/serve.rs", "1100dee759688720"),
];

/// `make test` compiles them: while they stay as released, programs like them compile, too.
#[test]
fn released_examples_are_not_adapted() {
    for (file, released) in EXAMPLES {
        let text = std::fs::read(here("../..").join(file)).unwrap();
        let today = hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &text));
        assert!(
            today.starts_with(released),
            "{file} has changed: keep it, and add a new example"
        );
    }
}
