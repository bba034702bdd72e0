//! Where the other nodes are, as an operator says it when all got new addresses while they were
//! off. Without that none would find the others, and nothing could be decided.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use persistence::Store;

use crate::{
    data::sealed,
    exit::{DATA, Failure},
};

/// Beside the identity.
const FILE: &str = "moved.toml";

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

/// The nodes that were said to have moved.
///
/// # Errors
/// The file is corrupt, or a restored copy.
pub fn read(data_dir: &Path) -> Result<BTreeMap<u64, String>, Failure> {
    let file = file(data_dir);
    let damaged = |because: String| {
        let again = "delete it, or rewrite it with `holdfast store address`";
        Failure::new(
            DATA,
            format!("{} cannot be used: {because}; {again}", file.display()),
        )
    };
    let text = match sealed::read(&file) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(e) if e.kind() == io::ErrorKind::InvalidData => return Err(damaged(e.to_string())),
        Err(e) => return Err(Failure::file("read", &file, &e)),
    };
    let nodes: BTreeMap<String, String> =
        toml::from_str(&text).map_err(|e| damaged(e.to_string()))?;
    let node = |(id, at): (String, String)| Ok((id.parse().map_err(|_| damaged(id.clone()))?, at));
    nodes.into_iter().map(node).collect()
}

/// Keeps them for the next start, in place of what was said before.
///
/// # Errors
/// The disk.
pub fn write(data_dir: &Path, nodes: &BTreeMap<u64, SocketAddr>) -> Result<(), Failure> {
    let text: String = nodes
        .iter()
        .map(|(id, at)| format!("{id} = \"{at}\"\n"))
        .collect();
    let file = file(data_dir);
    sealed::write(&file, &text).map_err(|e| Failure::file("write", &file, &e))
}

/// Forgets them when this node serves: the nodes have found each other, and have told each other
/// where they are.
pub async fn forget_when_serving(store: Store, data_dir: PathBuf) {
    if !file(&data_dir).exists() {
        return;
    }
    let mut service = store.watch_service();
    if service.wait_for(|service| service.serving).await.is_ok()
        && let Err(error) = fs::remove_file(file(&data_dir))
    {
        tracing::warn!(%error, file = %file(&data_dir).display(), "delete this file: it only holds former addresses of nodes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read(dir.path()).unwrap().is_empty());
        let nodes = BTreeMap::from([
            (2, "192.0.2.12:7450".parse().unwrap()),
            (13, "[2001:db8::13]:7450".parse().unwrap()),
        ]);
        write(dir.path(), &nodes).unwrap();
        let known = nodes.iter().map(|(id, at)| (*id, at.to_string())).collect();
        assert_eq!(read(dir.path()).unwrap(), known);
    }
}
