//! Rules of the house that a compiler does not check: the import table of docs/ARCHITECTURE.md
//! against `cargo metadata`, purity, where openraft and rocksdb may be named, live links in the
//! documents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the workspace has a root")
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// What each crate imports (normal dependencies) according to cargo.
fn imports() -> BTreeMap<String, BTreeSet<String>> {
    let out = Command::new(env!("CARGO"))
        .args([
            "metadata",
            "--no-deps",
            "--format-version",
            "1",
            "--offline",
        ])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        out.status.success(),
        "cargo metadata: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    let meta: serde_json::Value = serde_json::from_slice(&out.stdout).expect("cargo prints JSON");
    let packages = meta["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|p| {
            let deps = p["dependencies"].as_array().expect("dependencies");
            let normal = deps
                .iter()
                .filter(|d| d["kind"].is_null())
                .map(|d| d["name"].as_str().expect("name").to_owned())
                .collect();
            (p["name"].as_str().expect("name").to_owned(), normal)
        })
        .collect()
}

/// The table in docs/ARCHITECTURE.md: crate, pure or not, crates of ours that it may import.
fn table() -> BTreeMap<String, (bool, BTreeSet<String>)> {
    let text = read(root().join("docs/ARCHITECTURE.md"));
    let rows = text
        .lines()
        .skip_while(|l| !l.starts_with("| crate "))
        .skip(2)
        .take_while(|l| l.starts_with('|'));
    rows.map(|row| {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let name = cells[0].trim_matches('`').to_owned();
        let may = cells[2]
            .split(',')
            .map(|s| s.trim().trim_matches('`').to_owned())
            .filter(|s| !s.is_empty() && s != "–")
            .collect();
        (name, (cells[1] == "pure", may))
    })
    .collect()
}

#[test]
fn imports_are_those_of_the_table() {
    let (imports, table) = (imports(), table());
    assert_eq!(
        imports.keys().collect::<Vec<_>>(),
        table.keys().collect::<Vec<_>>(),
        "the crates of the workspace and of the table in docs/ARCHITECTURE.md differ"
    );
    for (name, deps) in &imports {
        let ours: BTreeSet<String> = deps
            .iter()
            .filter(|d| table.contains_key(*d))
            .cloned()
            .collect();
        let extra: Vec<_> = ours.difference(&table[name].1).collect();
        assert!(
            extra.is_empty(),
            "{name} imports {extra:?}, which the table in docs/ARCHITECTURE.md does not allow"
        );
    }
}

#[test]
fn openraft_and_rocksdb_live_in_raftstore_only() {
    for (name, deps) in imports() {
        for dep in ["openraft", "rocksdb"] {
            assert_eq!(deps.contains(dep), name == "raftstore", "{dep} in {name}");
        }
    }
}

fn sources(dir: &Path, out: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    for entry in entries {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            sources(&path, out);
        } else if path.extension().is_some_and(|e| e == "rs") {
            out.push(path);
        }
    }
}

#[test]
fn every_file_of_tests_is_run() {
    let mains = [
        "persistence",
        "persistence/model",
        "raftstore",
        "smb-server",
        "chaos",
    ]
    .map(|package| root().join(package).join("tests"));
    for dir in mains {
        let main = read(dir.join("main.rs")) + &read(dir.join("../Cargo.toml"));
        for entry in std::fs::read_dir(&dir).expect("tests") {
            let path = entry.expect("entry").path();
            let name = path
                .file_stem()
                .expect("a name")
                .to_string_lossy()
                .into_owned();
            let code = name != "main" && path.extension().is_some_and(|e| e == "rs");
            assert!(
                !code
                    || main.contains(&format!("mod {name};\n"))
                    || main.contains(&format!("\"tests/{name}.rs\"")),
                "{} is not in main.rs beside it",
                path.display()
            );
        }
    }
}

#[test]
fn pure_crates_reach_no_clock_file_socket_or_randomness() {
    let dirs = [
        ("smb-types", "smb-server/types"),
        ("smb-proto", "smb-server/proto"),
        ("smb-auth", "smb-server/auth"),
        ("smb-compression", "smb-server/compression"),
        ("smb-direct", "smb-server/direct"),
        ("persistence-model", "persistence/model"),
        ("device-owner", "persistence/device-owner"),
    ];
    let (imports, table) = (imports(), table());
    for (name, dir) in dirs {
        assert!(table[name].0, "{name} is pure, the table says otherwise");
        for dep in [
            "tokio",
            "rustix",
            "xattr",
            "getrandom",
            "rand",
            "uuid",
            "axum",
        ] {
            assert!(!imports[name].contains(dep), "{name} imports {dep}");
        }
        let mut files = Vec::new();
        sources(&root().join(dir).join("src"), &mut files);
        assert!(!files.is_empty(), "{name} has sources");
        for file in files {
            let text = read(&file);
            let code = text.split("#[cfg(test)]").next().unwrap_or_default();
            for word in [
                "std::fs",
                "TcpStream",
                "TcpListener",
                "UdpSocket",
                "ToSocketAddrs",
                "SystemTime::now",
                "Instant::now",
                "std::thread",
                "aws_lc_rs::rand",
                "SystemRandom",
            ] {
                assert!(!code.contains(word), "{} says {word}", file.display());
            }
        }
    }
    assert_eq!(
        table.values().filter(|(pure, _)| *pure).count(),
        dirs.len(),
        "a pure crate of the table is not checked here"
    );
}

/// README.md and everything below docs.
fn documents() -> Vec<PathBuf> {
    let root = root();
    let mut documents = vec![root.join("README.md")];
    let mut stack = vec![root.join("docs")];
    while let Some(dir) = stack.pop() {
        for entry in std::fs::read_dir(&dir)
            .expect("docs")
            .map(|e| e.expect("entry").path())
        {
            if entry.is_dir() {
                stack.push(entry);
            } else if entry.extension().is_some_and(|e| e == "md") {
                documents.push(entry);
            }
        }
    }
    documents
}

/// The anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        text.replace(' ', "-")
            .replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    };
    page.lines()
        .filter(|line| line.starts_with('#'))
        .map(anchor)
        .collect()
}

#[test]
fn links_in_the_documents_are_alive() {
    let (mut checked, mut dead) = (0, Vec::new());
    for document in documents() {
        for part in read(&document).split("](").skip(1) {
            let link = part.split(')').next().unwrap_or_default();
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = match target {
                _ if target.contains("://") => continue,
                "" => document.clone(),
                _ => document.with_file_name(target),
            };
            if !path.exists()
                || !(anchor.is_empty() || anchors(&read(&path)).iter().any(|known| known == anchor))
            {
                dead.push(format!("{}: {link}", document.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 0 && dead.is_empty(), "{dead:#?}");
}

/// `a/{b,c}.rs` stands for two files.
fn expanded(path: &str) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else {
        return vec![path.to_owned()];
    };
    let (choices, after) = rest.split_once('}').expect("a brace is closed");
    choices
        .split(',')
        .flat_map(|choice| expanded(&format!("{before}{choice}{after}")))
        .collect()
}

#[test]
fn files_that_the_documents_name_exist() {
    let mut files = Vec::new();
    for dir in ["smb-server", "witness", "persistence", "raftstore", "chaos"] {
        sources(&root().join(dir), &mut files);
    }
    let text: String = documents().iter().map(read).collect();
    let quoted = text
        .lines()
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let named: Vec<String> = quoted
        .filter(|quoted| quoted.ends_with(".rs") && !quoted.contains([' ', '<']))
        .flat_map(expanded)
        .map(|name| {
            if name.ends_with(".rs") {
                name
            } else {
                name + ".rs"
            }
        })
        .collect();
    assert!(named.len() > 20, "the names were not found");
    let gone: Vec<&String> = named
        .iter()
        .filter(|name| !files.iter().any(|file| file.ends_with(name)))
        .collect();
    assert!(
        gone.is_empty(),
        "the documents name files that do not exist: {gone:?}"
    );
}

/// What was found, with the file it stands in.
type Found = BTreeSet<(String, String)>;

/// Specification marks of all sources: (mark, file), and (file, deviation with its reason).
fn marks() -> (Found, Found) {
    let (mut rules, mut deviations) = (Found::new(), Found::new());
    for dir in ["smb-server", "witness", "persistence", "raftstore", "chaos"] {
        let mut files = Vec::new();
        sources(&root().join(dir), &mut files);
        for file in files {
            let name = file
                .strip_prefix(root())
                .expect("below the root")
                .display()
                .to_string();
            let text = read(&file);
            let comments: Vec<Option<&str>> = text
                .lines()
                .map(|line| line.trim_start().strip_prefix("// "))
                .collect();
            for (at, line) in comments.iter().enumerate() {
                let Some(line) = line else { continue };
                if line.starts_with("MS-") {
                    // Sections only: the rule in our words stays in the code.
                    let mut words = line.split_whitespace();
                    let document = words.next().unwrap_or_default();
                    for section in words.map(|word| word.trim_end_matches([',', ':', ';', '.'])) {
                        if !section.starts_with(|c: char| c.is_ascii_digit())
                            || !section.contains('.')
                        {
                            break;
                        }
                        rules.insert((format!("{document} {section}"), name.clone()));
                    }
                } else if let Some(reason) = deviation(line) {
                    // It goes on to the end of the comment, or to the next mark.
                    let more = comments[at + 1..]
                        .iter()
                        .map_while(|line| *line)
                        .take_while(|line| !line.starts_with("MS-") && deviation(line).is_none());
                    let words: Vec<&str> = std::iter::once(reason).chain(more).collect();
                    deviations.insert((name.clone(), words.join(" ")));
                }
            }
        }
    }
    (rules, deviations)
}

fn deviation(line: &str) -> Option<&str> {
    line.strip_prefix("deviation: ")
        .or_else(|| line.strip_prefix("windows: "))
}

/// Prose of the documents, line by line: no tables, no code.
fn prose() -> Vec<(PathBuf, String)> {
    let mut lines = Vec::new();
    for file in documents() {
        let mut is_code = false;
        for line in read(&file).lines() {
            let is_fence = line.trim_start().starts_with("```");
            is_code ^= is_fence;
            if !is_code && !is_fence && !line.trim_start().starts_with(['|', '<']) {
                lines.push((file.clone(), line.to_owned()));
            }
        }
    }
    lines
}

#[test]
fn documents_are_written_for_narrow_windows() {
    // A link is not cut.
    let is_long = |line: &str| {
        line.chars().count() > 100
            && line.trim_start_matches("- ").contains(' ')
            && !line.contains("](")
    };
    let long: Vec<_> = prose()
        .into_iter()
        .filter(|(_, line)| is_long(line))
        .collect();
    assert!(long.is_empty(), "over 100 columns: {long:#?}");
}

/// Phrases that operators do not search for, with the terms that they do.
const PLAIN_TERMS: [(&str, &str); 10] = [
    ("anew", "again"),
    ("under way", "in progress"),
    ("make room", "free disk space"),
    ("name server", "DNS"),
    ("packet filter", "firewall"),
    ("beside smb", "outside SMB"),
    ("proved", "authenticated"),
    ("makes no sense", "is invalid"),
    ("access list", "ACL"),
    ("hears", "receives"),
];

/// The reference pages contain the help texts.
#[test]
fn the_manual_uses_the_terms_of_the_field() {
    let mut found = Vec::new();
    for file in documents() {
        let is_in = |name: &str| file.iter().any(|part| part == name);
        if !["operations", "reference", "README.md", "glossary.md"]
            .into_iter()
            .any(is_in)
        {
            continue;
        }
        let text = read(&file).to_lowercase();
        let words: Vec<&str> = text
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .filter(|word| !word.is_empty())
            .collect();
        let text = format!(" {} ", words.join(" "));
        let used = PLAIN_TERMS
            .iter()
            .filter(|(phrase, _)| text.contains(&format!(" {phrase} ")));
        found
            .extend(used.map(|(phrase, term)| format!("{}: {term}, not {phrase}", file.display())));
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Files over 600 lines, and functions over 70, in sources without their tests. Lower the numbers
/// when you have split some; they never rise.
const LONG_FILES: usize = 0;
const LONG_FUNCTIONS: usize = 47;

#[test]
fn files_and_functions_only_get_shorter() {
    let (mut long_files, mut long_functions) = (Vec::new(), Vec::new());
    for dir in ["smb-server", "witness", "persistence", "raftstore", "chaos"] {
        let mut files = Vec::new();
        sources(&root().join(dir), &mut files);
        let is_test = |part: &str| part == "tests" || part == "tests.rs" || part == "vectors";
        let of_program = |file: &&PathBuf| {
            let parts: Vec<_> = file.iter().filter_map(|part| part.to_str()).collect();
            parts.contains(&"src") && !parts.iter().any(|part| is_test(part))
        };
        for file in files.iter().filter(of_program) {
            let text = read(file);
            let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
            let lines: Vec<&str> = code.lines().collect();
            if lines.len() > 600 {
                long_files.push(format!("{}: {}", file.display(), lines.len()));
            }
            for (at, line) in lines.iter().enumerate() {
                let shown = ["pub(crate)", "pub(super)", "pub(in "]
                    .iter()
                    .fold(line.to_string(), |line, scope| line.replace(scope, "pub "));
                let is_function = shown
                    .split_whitespace()
                    .take_while(|word| !word.contains(['(', '"', '/']))
                    .any(|word| word == "fn");
                let head = lines[at..]
                    .iter()
                    .find(|line| line.ends_with([';', '{', '}']));
                // A declaration has no body.
                if !is_function || !head.is_some_and(|head| head.ends_with('{')) {
                    continue;
                }
                // rustfmt puts the end where the beginning is.
                let end = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
                let length = lines[at..].iter().position(|line| *line == end);
                if let Some(length) = length.filter(|length| *length >= 70) {
                    long_functions.push(format!("{}:{}: {length}", file.display(), at + 1));
                }
            }
        }
    }
    assert_eq!(
        (long_files.len(), long_functions.len()),
        (LONG_FILES, LONG_FUNCTIONS),
        "more than the constants: split what you have made longer; fewer: lower them\n{}\n{}",
        long_files.join("\n"),
        long_functions.join("\n")
    );
}

/// The modules of a crate that each of its files names, without tests: `room/file`, or `file`.
fn module_imports(src: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let mut files = Vec::new();
    sources(src, &mut files);
    let module = |file: &Path| {
        let path = file.strip_prefix(src).expect("below the folder");
        let name = path.with_extension("").display().to_string();
        name.trim_end_matches("/mod").to_owned()
    };
    let known: BTreeSet<String> = files.iter().map(|file| module(file)).collect();
    let imports = |file: &PathBuf| {
        let text = read(file);
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        let named = code.split("crate::").skip(1).flat_map(|path| {
            let path = path.split([';', '(', '<', ' ']).next().unwrap_or_default();
            let mut parts = path.split("::");
            let room = parts.next().unwrap_or_default().to_owned();
            let inner = parts.next().unwrap_or_default().trim_matches(['{', ',']);
            [format!("{room}/{inner}"), room]
                .into_iter()
                .find(|name| known.contains(name))
        });
        (module(file), named.collect())
    };
    files.iter().map(imports).collect()
}

/// A way from a module back to itself.
fn circle(
    imports: &BTreeMap<String, BTreeSet<String>>,
    way: &mut Vec<String>,
    done: &mut BTreeSet<String>,
) -> Option<String> {
    let at = way.last().expect("it begins somewhere").clone();
    for next in imports
        .get(&at)
        .into_iter()
        .flatten()
        .filter(|next| **next != at)
    {
        if way.contains(next) {
            return Some(format!("{} → {next}", way.join(" → ")));
        }
        if !done.contains(next) {
            way.push(next.clone());
            if let Some(found) = circle(imports, way, done) {
                return Some(found);
            }
            way.pop();
        }
    }
    done.insert(at);
    None
}

/// docs/ARCHITECTURE.md draws the rooms of `persistence/src` from the top down.
#[test]
fn rooms_of_the_store_import_what_the_drawing_says() {
    let imports = module_imports(&root().join("persistence/src"));
    let mut done = BTreeSet::new();
    for module in imports.keys() {
        assert_eq!(circle(&imports, &mut vec![module.clone()], &mut done), None);
    }
    let room = |module: &str| module.split('/').next().unwrap_or_default().to_owned();
    let text = read(root().join("docs/ARCHITECTURE.md"));
    let rows: Vec<(String, BTreeSet<String>)> = text
        .lines()
        .skip_while(|line| !line.starts_with("| room "))
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .map(|row| {
            let mut names = row.split('`').skip(1).step_by(2).map(str::to_owned);
            (names.next().unwrap_or_default(), names.collect())
        })
        .collect();
    let order: Vec<&String> = rows.iter().map(|(name, _)| name).collect();
    let mut upward = 0;
    for (at, (name, drawn)) in rows.iter().enumerate() {
        let of_room = imports.iter().filter(|(module, _)| room(module) == *name);
        let found: BTreeSet<String> = of_room
            .flat_map(|(_, imports)| imports.iter().map(|module| room(module)))
            .filter(|other| other != name && order.contains(&other))
            .collect();
        assert_eq!(found, *drawn, "{name}: what it imports, and what is drawn");
        upward += order[..at]
            .iter()
            .filter(|above| found.contains(**above))
            .count();
    }
    assert!(
        rows.len() > 5 && upward <= 3,
        "{} rooms, {upward} upward arrows",
        rows.len()
    );
}

#[test]
fn the_coverage_page_is_fresh() {
    let (rules, deviations) = marks();
    assert!(rules.len() > 50, "the marks were not found");
    let mut page = String::from(
        "# Protocol coverage\n\nMade from the marks in the sources (`HOLDFAST_BLESS=1 cargo test -p holdfast --test tidy`); do\nnot edit.\n\n## Sections\n\n| section | files |\n|---|---|\n",
    );
    let mut by_section: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (section, file) in &rules {
        by_section
            .entry(section)
            .or_default()
            .push(format!("`{file}`"));
    }
    for (section, files) in by_section {
        page.push_str(&format!("| {section} | {} |\n", files.join(", ")));
    }
    page.push_str("\n## Where we differ, or follow Windows rather than the text\n\n| file | what and why |\n|---|---|\n");
    for (file, reason) in deviations {
        page.push_str(&format!("| `{file}` | {} |\n", reason.replace('|', "\\|")));
    }
    let path = root().join("docs/protocol/coverage.md");
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, &page).expect("the page can be written");
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|kept| kept == page),
        "docs/protocol/coverage.md is stale: run the test with HOLDFAST_BLESS=1"
    );
}

#[test]
fn a_node_starts_programs_only_through_its_helper() {
    let mut files = Vec::new();
    for dir in [
        "base",
        "network",
        "domain",
        "ceph",
        "storage",
        "monitor",
        "admin",
        "src/service",
    ] {
        sources(&root().join("smb-server/node").join(dir), &mut files);
    }
    for file in files
        .iter()
        .filter(|file| file.iter().all(|part| part != "programs"))
    {
        let text = read(file);
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        for call in [".spawn()", ".output()", "run_fence_program"] {
            assert!(!code.contains(call), "{}: {call}", file.display());
        }
    }
}

/// Public functions and trait methods whose error is a `String`. Programs implement or call them as
/// the last release of `raftstore` and `persistence` has them.
const RELEASED_STRING_ERRORS: &[&str] = &[
    "persistence/src/config.rs authority",
    "persistence/src/config.rs next_authority",
    "persistence/src/config.rs promote_next_authority",
    "persistence/src/config.rs save_identity",
    "persistence/src/config.rs save_next_authority",
    "persistence/src/liveness/fence.rs fence",
    "persistence/src/liveness/fence_program.rs run_fence_program",
    "persistence/src/store/members.rs certificates",
    "raftstore/src/config.rs admit",
    "raftstore/src/config.rs try_out",
    "raftstore/src/machine.rs load",
];

#[test]
fn errors_that_leave_a_crate_are_types() {
    let mut files = Vec::new();
    for dir in ["raftstore", "persistence", "smb-server", "witness"] {
        sources(&root().join(dir), &mut files);
    }
    let mut found = BTreeSet::new();
    for file in files
        .iter()
        .filter(|it| it.components().any(|part| part.as_os_str() == "src"))
    {
        let text = read(file);
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
        let (lines, mut is_in_trait) = (Vec::from_iter(code.lines()), false);
        for (at, line) in lines.iter().enumerate() {
            is_in_trait = line.starts_with("pub trait ") || (is_in_trait && *line != "}");
            let Some((before, name)) = line.trim_start().split_once("fn ") else {
                continue;
            };
            let is_method = is_in_trait && ["", "async "].contains(&before);
            let end = lines[at..].iter().position(|it| it.ends_with([';', '{']));
            let signature = lines[at..=at + end.unwrap_or(0)].concat();
            let result = signature
                .rsplit_once(") -> ")
                .map_or("", |(_, result)| result);
            let mut results = result.split("Result<").skip(1);
            let has_text_error = results.any(|it| error_type(it) == "String");
            if (before.starts_with("pub ") || is_method) && has_text_error {
                let name = name.split(['(', '<']).next().unwrap_or_default();
                found.insert(format!(
                    "{} {name}",
                    file.strip_prefix(root()).expect("in the tree").display()
                ));
            }
        }
    }
    assert_eq!(
        Vec::from_iter(found),
        RELEASED_STRING_ERRORS,
        "give each new one an error type"
    );
}

/// The second argument of `Result<`, from the text that follows it.
fn error_type(arguments: &str) -> &str {
    let (mut depth, mut start) = (0, None);
    for (at, character) in arguments.char_indices() {
        match character {
            '<' | '(' => depth += 1,
            '>' | ')' if depth > 0 => depth -= 1,
            '>' => return start.map_or("", |start| arguments[start..at].trim()),
            ',' if depth == 0 => start = Some(at + 1),
            _ => {}
        }
    }
    ""
}
