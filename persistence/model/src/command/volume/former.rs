//! A file system keeps its volume id when its last share is removed: another share may contain its
//! mount point, and have its files open.

use std::collections::BTreeSet;
use std::path::Path;

use crate::record::ShareSettings;
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// Earlier directories are forgotten.
const FORMER_MAX: usize = 256;

/// Remembers the volume id of a directory that is no longer shared, unless a share has that id.
pub(crate) fn remember(state: &mut State, old: &ShareSettings) {
    let id = old.volume.id;
    // 0 is no id.
    if state.level() < level::VOLUME_IDS
        || id == 0
        || state.shares().any(|share| share.settings.volume.id == id)
    {
        return;
    }
    let all = &mut state.former_volumes;
    all.retain(|(path, _)| *path != old.path);
    all.insert(0, (old.path.clone(), id));
    all.truncate(FORMER_MAX);
    state.touch(RecordKey::FormerVolumes);
}

impl State {
    /// The paths and volume ids of former shares that lie within a share, the latest first.
    pub fn former_volumes(&self) -> impl Iterator<Item = (&Path, u64)> {
        let former = &self.former_volumes;
        let shares = self.shares().take_while(|_| !former.is_empty());
        let roots: BTreeSet<&Path> = shares.map(|it| Path::new(&it.settings.path)).collect();
        let former = former.iter().map(|(path, id)| (Path::new(path), *id));
        former.filter(move |(path, _)| path.ancestors().any(|above| roots.contains(above)))
    }
}
