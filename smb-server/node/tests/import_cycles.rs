//! Import cycles stay small in the node's crates, the backend, `smb-server` and the model.
//!
//! A file imports the file that defines an item it names, also through a re-export. Tests, comments
//! and calls of methods do not count.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The most files in one cycle.
const FILES_MAX: usize = 10;
/// Crates that are held at their largest cycle. Lower a bound when its cycle shrinks.
const BOUNDS: [(&str, usize); 2] = [("..", 8), ("../../persistence/model", 26)];

/// The code of each file, by its module: `crate::a::b`.
type Sources = BTreeMap<String, String>;

fn read(path: &Path, module: &str, sources: &mut Sources) {
    for entry in std::fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            "main" | "tests" => continue,
            "lib" | "mod" => module.to_owned(),
            name => format!("{module}::{name}"),
        };
        if path.is_dir() {
            read(&path, &module, sources);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = std::fs::read_to_string(path).unwrap();
            let lines = text
                .split("#[cfg(test)]\nmod tests {")
                .next()
                .unwrap()
                .lines();
            let code = lines.map(str::trim).filter(|line| !line.starts_with("//"));
            sources.insert(module, code.flat_map(|line| [line, "\n"]).collect());
        }
    }
}

/// The paths of a `use` tree, each with the name that it gets.
fn flatten(tree: &str) -> Vec<(String, String)> {
    let (mut prefixes, mut paths) = (Vec::new(), Vec::new());
    for part in tree.split_inclusive(['{', '}', ',', ';']) {
        let (word, end) = part.split_at(part.len() - 1);
        if end == "{" {
            prefixes.push(word.trim());
        } else if !word.trim().is_empty() {
            let full = (prefixes.concat() + word.trim()).replace("::self", "");
            paths.push((
                full.rsplit([':', ' ']).next().unwrap().to_owned(),
                full.split(' ').next().unwrap().to_owned(),
            ));
        }
        if end == "}" {
            prefixes.pop();
        }
    }
    paths
}

#[derive(Default)]
struct File {
    /// The path behind each imported name.
    names: BTreeMap<String, String>,
    /// The paths that its code uses.
    used: BTreeSet<String>,
}

fn parse(code: &str) -> File {
    let (mut file, mut rest) = (File::default(), code);
    while let Some((line, next)) = rest.split_once('\n') {
        let start = line.find("use ").filter(|at| {
            *at == 0
                || line[..*at] == *"pub "
                || (line.starts_with("pub(") && line[..*at].ends_with(") "))
        });
        if let Some(start) = start {
            let (tree, next) = rest.split_at(rest.find(';').unwrap() + 1);
            for (name, path) in flatten(&tree[start + 4..]) {
                if name == "_" || name == "*" {
                    file.used.insert(path);
                } else {
                    file.names.insert(name, path);
                }
            }
            rest = next;
        } else {
            let words = line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
            file.used
                .extend(words.map(|word| word.trim_end_matches(':').to_owned()));
            rest = next;
        }
    }
    file
}

/// The module that defines the item at a path. None: the path names a module.
fn resolve(files: &BTreeMap<&str, File>, module: &str, path: &str, depth: usize) -> Option<String> {
    let (first, rest) = path.split_at(path.find("::").unwrap_or(path.len()));
    let child = format!("{module}::{first}");
    let next = match first {
        "crate" => "crate",
        "self" => module,
        "super" => module.rsplit_once("::")?.0,
        _ if !rest.is_empty() && files.contains_key(&*child) => &child,
        _ => {
            return match files[module].names.get(first) {
                Some(imported) => resolve(
                    files,
                    module,
                    &format!("{imported}{rest}"),
                    depth.checked_sub(1)?,
                ),
                None => (!files.contains_key(&*child)).then(|| module.to_owned()),
            };
        }
    };
    resolve(files, next, rest.strip_prefix("::")?, depth)
}

fn largest_cycle(sources: &Sources) -> Vec<&str> {
    let files: BTreeMap<&str, File> = sources
        .iter()
        .map(|(module, code)| (&**module, parse(code)))
        .collect();
    let imports = |module| {
        BTreeSet::from_iter(
            files[module]
                .used
                .iter()
                .filter_map(|path| resolve(&files, module, path, 8)),
        )
    };
    let mut reached: BTreeMap<&str, _> = files
        .keys()
        .map(|module| (*module, imports(*module)))
        .collect();
    for through in files.keys() {
        let further = reached[through].clone();
        reached
            .values_mut()
            .filter(|all| all.contains(*through))
            .for_each(|all| all.extend(further.clone()));
    }
    let cycle = |one: &&str| {
        Vec::from_iter(
            files
                .keys()
                .copied()
                .filter(|other| reached[one].contains(*other) && reached[other].contains(*one)),
        )
    };
    files.keys().map(cycle).max_by_key(Vec::len).unwrap()
}

#[test]
fn a_cycle_is_found_through_nested_imports_and_re_exports() {
    let files = [
        ("crate", "pub use b::c::C;\n"),
        (
            "crate::a",
            "use crate::{\nb::{self as other},\n};\nother::f();\n",
        ),
        ("crate::b", "fn f(_: crate::C) {}\n"),
        ("crate::b::c", "struct C(super::super::a::A);\n"),
        ("crate::d", "struct D(crate::a::A);\n"),
    ];
    let sources = files
        .map(|(module, code)| (module.to_owned(), code.to_owned()))
        .into();
    assert_eq!(
        largest_cycle(&sources),
        ["crate::a", "crate::b", "crate::b::c"]
    );
}

#[test]
fn no_cycle_is_large() {
    let crates = [
        ".",
        "base",
        "network",
        "domain",
        "ceph",
        "storage",
        "monitor",
        "admin",
        "cli",
        "../backend",
    ];
    for (name, files_max) in crates
        .map(|name| (name, FILES_MAX))
        .into_iter()
        .chain(BOUNDS)
    {
        let mut sources = Sources::new();
        read(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(name).join("src"),
            "crate",
            &mut sources,
        );
        let cycle = largest_cycle(&sources);
        println!("{name}: {} of {} files", cycle.len(), sources.len());
        assert!(cycle.len() <= files_max, "{name}: {cycle:?}");
    }
}
