//! The imports of this crate agree with the table of layers in docs/ARCHITECTURE.md.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// The layer of each module; 0 is the top.
fn layers() -> BTreeMap<String, usize> {
    let page = read("../docs/ARCHITECTURE.md");
    let rows = page
        .lines()
        .skip_while(|line| !line.starts_with("| layer "))
        .skip(2);
    let mut layers = BTreeMap::new();
    for (layer, row) in rows.take_while(|line| line.starts_with('|')).enumerate() {
        let names = row.split('|').nth(2).unwrap().split('`').skip(1).step_by(2);
        layers.extend(names.map(|name| (name.to_owned(), layer)));
    }
    layers
}

fn sources(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries
            .flat_map(|entry| sources(&entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// The first name of each path in the text after `prefix::`, which may be a group in braces.
fn first_names(rest: &str) -> Vec<&str> {
    fn name(text: &str) -> &str {
        let mut words = text
            .trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().unwrap_or_default()
    }
    if !rest.starts_with('{') {
        return vec![name(rest)];
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, c) in rest.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (c, depth) {
            (_, 0) => break,
            ('{' | ',', 1) => names.push(name(&rest[at + 1..])),
            _ => {}
        }
    }
    names
}

/// The names at the crate's root that a file uses outside comments and tests. `depth`: how many
/// `super::` lead from the file to the root.
fn imports(text: &str, depth: usize) -> BTreeSet<String> {
    let code = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let lines: Vec<_> = code
        .lines()
        .map(|line| line.split("//").next().unwrap())
        .collect();
    let code = lines
        .join("\n")
        .replace(&"super::".repeat(depth), "crate::");
    let paths = code
        .match_indices("crate::")
        .map(|(at, word)| &code[at + word.len()..]);
    paths.flat_map(first_names).map(str::to_owned).collect()
}

/// The module of each name that lib.rs re-exports.
fn reexports() -> BTreeMap<String, String> {
    let (text, mut found) = (read("src/lib.rs"), BTreeMap::new());
    for path in text.split("pub use ").skip(1) {
        let (module, rest) = path.split_once("::").unwrap();
        found.extend(
            first_names(rest)
                .into_iter()
                .map(|name| (name.to_owned(), module.to_owned())),
        );
    }
    found
}

#[test]
fn modules_import_only_their_own_layer_and_those_below() {
    let (layers, reexports) = (layers(), reexports());
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut modules, mut wrong) = (BTreeSet::new(), Vec::new());
    for file in sources(&src)
        .iter()
        .filter(|file| !file.ends_with("lib.rs"))
    {
        let path = file.strip_prefix(&src).unwrap().with_extension("");
        let parts: Vec<_> = path.iter().map(|part| part.to_str().unwrap()).collect();
        let (module, depth) = (parts[0], parts.len() - usize::from(path.ends_with("mod")));
        modules.insert(module.to_owned());
        for name in imports(&std::fs::read_to_string(file).unwrap(), depth) {
            let other = reexports.get(&name).unwrap_or(&name);
            if layers
                .get(other)
                .zip(layers.get(module))
                .is_some_and(|(other, own)| other < own)
            {
                wrong.push(format!("{} imports {other}", path.display()));
            }
        }
    }
    assert_eq!(
        modules,
        layers.keys().cloned().collect(),
        "the modules, and the table"
    );
    assert_eq!(wrong, [""; 0]);
    let above_handlers = layers
        .iter()
        .filter(|(_, layer)| **layer <= layers["receive"]);
    assert!(
        above_handlers
            .map(|(name, _)| name)
            .eq(["receive", "transport"])
    );
}

#[test]
fn imports_are_found_in_every_spelling() {
    let text = "use crate::{a::{x, y}, b,\n c::z};\nfn f() { crate::d::g(super::super::e::H) } // crate::no";
    assert!(imports(text, 2).iter().eq(["a", "b", "c", "d", "e"]));
}

/// The methods of the backend's traits that change no file.
const READING: &str = "volume probe_storage probe_again capabilities descriptor_store security \
    security_on_the_way walk lookup key_at look_again streams is_dir_empty has_symlink \
    resolve_links sync_dir snapshot quotas observer key kind read_at read_onto read_at_hand \
    flush finish metadata last_change names entry entry_by_name entry_no_follow ea_lengths_of hold \
    eas allocated_ranges extras as_any reparse_point reparse_point_of has_checksums room label \
    lock_range take_lease of next reuses_inode_numbers kernel_handle open_by_kernel_handle \
    sync_failures inner_mount reopen file_system_id may_fold_names count_entries \
    sorted_names \
    is_journaled is_locked_by_program watch_changes has_fence_locks hold_fence_lock seize_fence_lock";

#[test]
fn clippy_knows_every_method_that_changes_the_backend() {
    let (denied, mut count) = (read("../.clippy.toml"), 0);
    let text = read("backend/src/api.rs") + &read("backend/src/extras.rs");
    for declaration in text.split("\npub trait ").skip(1) {
        let (name, body) = (
            first_names(declaration)[0],
            declaration.split("\n}").next().unwrap(),
        );
        for method in body
            .split("\n    fn ")
            .skip(1)
            .map(|rest| first_names(rest)[0])
        {
            let is_denied = denied.contains(&format!("\"smb_backend::{name}::{method}\""));
            let is_reading = READING.split(' ').any(|known| known == method);
            assert!(
                is_denied != is_reading,
                "{name}::{method}: add it to .clippy.toml or READING"
            );
            count += usize::from(is_denied);
        }
    }
    assert_eq!(count, denied.matches("\"smb_backend::").count());
}

/// A handler gets its session from `Verified`, and never from the tables.
#[test]
fn handlers_look_up_no_session() {
    let receive = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/receive");
    let looks_up = |file: &PathBuf| {
        let text = std::fs::read_to_string(file).unwrap();
        let code: String = text.split_whitespace().collect();
        let lookups = ["server.session(", "connection.session(", ".sessions()"];
        lookups.iter().any(|lookup| code.contains(lookup))
    };
    let found: BTreeSet<_> = sources(&receive).into_iter().filter(looks_up).collect();
    // Decryption, verification, and the end of the same user's previous session.
    let expected = ["arrival.rs", "verify.rs", "session_setup/record.rs"];
    assert_eq!(found, expected.map(|name| receive.join(name)).into());
}
