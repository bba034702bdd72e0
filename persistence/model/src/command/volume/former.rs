//! A file system keeps its volume id when its last share is removed: another share may contain its
//! mount point, and have its files open.

use std::collections::BTreeSet;
use std::path::Path;

use crate::command::share_option::set_of_cluster;
use crate::effects::Effects;
use crate::level;
use crate::record::{ClusterOption, ShareSettings};
use crate::state::State;

/// Earlier directories are forgotten.
const FORMER_MAX: usize = 256;

/// Remembers the volume id of a directory that is no longer shared, unless a share has that id.
pub(crate) fn remember(state: &mut State, fx: &mut Effects, old: &ShareSettings) {
    let id = old.volume.id;
    // 0 is no id.
    if state.level() < level::VOLUME_IDS
        || id == 0
        || state.shares().any(|share| share.settings.volume.id == id)
    {
        return;
    }
    let earlier = recorded(state).iter().filter(|(path, _)| *path != old.path);
    let all = std::iter::once((old.path.clone(), id)).chain(earlier.cloned());
    let option = ClusterOption::FormerVolumes(all.take(FORMER_MAX).collect());
    set_of_cluster(state, fx, &option, true);
}

fn recorded(state: &State) -> &[(String, u64)] {
    let all = state.cluster_options().find_map(|option| match option {
        ClusterOption::FormerVolumes(all) => Some(&all[..]),
        _ => None,
    });
    all.unwrap_or_default()
}

impl State {
    /// The paths and volume ids of former shares that lie within a share, the latest first.
    pub fn former_volumes(&self) -> impl Iterator<Item = (&Path, u64)> {
        let former = recorded(self);
        let shares = self.shares().take_while(|_| !former.is_empty());
        let roots: BTreeSet<&Path> = shares.map(|it| Path::new(&it.settings.path)).collect();
        let former = former.iter().map(|(path, id)| (Path::new(path), *id));
        former.filter(move |(path, _)| path.ancestors().any(|above| roots.contains(above)))
    }
}
