//! The files that a tree connect sees: its home folder as the root, no vetoed names, DFS links, and
//! symbolic links (docs/design/files.md, Symbolic links).
//!
//! A POSIX open sees a symbolic link as a link. For other opens the server follows a link to a
//! file, and a link to a directory if the share asks for that. Every rule judges the file behind
//! the link. Paths that leave this module carry those lookup rules, and the backend enforces them
//! in each call.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use persistence_model::{ShareId, ShareOption};
use smb_backend::{BackendError, BackendFile, DirEntry, RelPath, name::eq_ignore_case};
use smb_types::{CreateOptions, NtStatus};

use crate::{
    access::{Asker, SYMLINK_ON_THE_WAY},
    blocking::blocking,
    error::Refusal,
    state::{
        Open, Server, TreeConnect,
        features::Features,
        junction::{opens_junction, show_as_junction},
    },
    store::StoreExt as _,
};

/// Gives a path of a share the lookup rules of a client.
pub(crate) fn with_lookup_rules(features: &Features, path: RelPath, is_posix: bool) -> RelPath {
    let home_depth = features.home_folders.into();
    path.confined(home_depth)
        .exact(is_posix)
        .no_follow(is_posix)
}

/// The refusal of a path through a link to a directory.
pub(crate) const FOLDER_LINK: Refusal = Refusal::new(
    NtStatus::ACCESS_DENIED,
    "a link to a folder is on the way, and the share has follow-folder-links=off",
);

/// Tells whether paths lead through symbolic links and junctions to directories. Many clients take
/// such a link for a directory, and delete the files in its target when they delete its parent.
pub(crate) fn follows_folder_links(server: &Server, tree: &TreeConnect) -> bool {
    // The option cannot be set during an upgrade, and clients move between old and new nodes.
    tree.share.features().follows_folder_links
        || !server.store.with_state(|state| state.is_upgrade_finished())
}

/// Refuses a path that has a symbolic link before its last name.
///
/// # Errors
/// [`FOLDER_LINK`]; the client may not reach the path.
pub(crate) fn check_no_link_above(asker: &Asker, path: &RelPath) -> Result<(), Refusal> {
    match asker.reach_and_meet(&path.clone().no_follow(true)) {
        Err(refusal) if refusal == SYMLINK_ON_THE_WAY => Err(FOLDER_LINK),
        reached => reached.map(drop),
    }
}

/// Refuses to rename or delete a directory that the configuration names: the root of a nested
/// share, the folder of a DFS link, or a directory above one of them.
///
/// # Errors
/// ACCESS_DENIED.
pub(crate) fn check_not_configured(
    server: &Server,
    share: ShareId,
    directory: &RelPath,
) -> Result<(), Refusal> {
    let has_any = server.store.with_state(|state| {
        state.nested_with(share).next().is_some() || state.share_has(share, &ShareOption::DfsRoot)
    });
    let served = has_any.then(|| server.share_by_id(share)).flatten();
    let path = match served.as_ref().and_then(|share| share.names()) {
        Some(names) if !directory.as_str().is_ascii() => blocking(|| names.as_listed(directory))?,
        _ => directory.clone(),
    };
    let path = path.to_smb();
    let is_configured = server.store.with_state(|state| {
        let has_link = |(share, path): (ShareId, String)| {
            let features = Features::of(state, share);
            // Links are named from the client's root.
            let names = path.split('\\').skip(features.home_folders.into());
            let here = RelPath::from_components(names)
                .ok()
                .filter(|it| !it.is_root());
            let mut links = features.dfs_links.iter().map(|(link, _)| link);
            here.is_some_and(|here| {
                links.any(|it| it.parent().is_some_and(|it| it.starts_with(&here)))
            })
        };
        let is_dfs_root = |it: &(ShareId, String)| state.share_has(it.0, &ShareOption::DfsRoot);
        state.shares_at_or_below(share, &path).next().is_some()
            || (state.paths_of(share, &path).filter(is_dfs_root)).any(has_link)
    });
    if is_configured {
        let because = "the directory holds the root of another share, or a DFS link";
        return Err(Refusal::new(NtStatus::ACCESS_DENIED, because));
    }
    Ok(())
}

/// What one tree connect sees of its share.
pub(crate) struct TreeView<'a> {
    tree: &'a TreeConnect,
    features: Arc<Features>,
    /// The entry of a symbolic link to a directory is a directory, and keeps the mode of a link.
    lists_junctions: bool,
    has_followed_link: AtomicBool,
}

impl<'a> TreeView<'a> {
    pub(crate) fn of(tree: &'a TreeConnect) -> Self {
        Self {
            tree,
            features: tree.share.features(),
            lists_junctions: false,
            has_followed_link: AtomicBool::new(false),
        }
    }

    /// The view of a listing through an open. A junction stops a recursive deletion by Windows.
    pub(crate) fn of_listing(open: &'a Open) -> Self {
        Self {
            lists_junctions: opens_junction(
                open.create_options | CreateOptions::OPEN_REPARSE_POINT,
            ),
            ..Self::of(&open.tree)
        }
    }

    /// The path in the share that a client means.
    ///
    /// # Errors
    /// PATH_NOT_COVERED at and below a DFS link; OBJECT_NAME_INVALID.
    pub(crate) fn path_in_share(&self, typed: RelPath, is_posix: bool) -> Result<RelPath, Refusal> {
        if self.is_covered_by_dfs(&typed) {
            return Err(Refusal::new(
                NtStatus::PATH_NOT_COVERED,
                "a DFS link leads elsewhere",
            ));
        }
        self.below_root(typed, is_posix)
    }

    /// The path in the share for a path that begins at the client's root.
    ///
    /// # Errors
    /// OBJECT_NAME_INVALID.
    pub(crate) fn below_root(&self, mut path: RelPath, is_posix: bool) -> Result<RelPath, Refusal> {
        if !self.tree.root.is_root() {
            path = path.below(&self.tree.root).map_err(|_| TOO_LONG)?;
        }
        Ok(with_lookup_rules(&self.features, path, is_posix))
    }

    /// A path in the share as the client knows it.
    pub(crate) fn path_for_client(&self, path: RelPath) -> RelPath {
        let path = path.without_snapshot();
        path.within(&self.tree.root).unwrap_or(path)
    }

    /// The path of a file after every symbolic link is followed. A last name that is missing, or is
    /// a dangling link, stays.
    ///
    /// # Errors
    /// The client may not reach the path, or the path behind its links.
    pub(crate) fn resolve(&self, asker: &Asker, path: &RelPath) -> Result<RelPath, Refusal> {
        asker.reach(path)?;
        match blocking(|| asker.names().behind_links(path)) {
            Err(BackendError::NotFound { .. }) => self.resolve_directories(asker, path),
            found => self.check_resolved(asker, path, found?.path),
        }
    }

    /// The path of a name after the symbolic links before it are followed, with its directories
    /// spelled as on disk.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub(crate) fn resolve_directories(
        &self,
        asker: &Asker,
        path: &RelPath,
    ) -> Result<RelPath, Refusal> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(path.clone());
        };
        asker.reach(path)?;
        let directory = blocking(|| asker.names().behind_links(&parent))?.path;
        let real = directory.join(name).map_err(|_| TOO_LONG)?;
        self.check_resolved(asker, path, real)
    }

    fn check_resolved(
        &self,
        asker: &Asker,
        typed: &RelPath,
        real: RelPath,
    ) -> Result<RelPath, Refusal> {
        let real = real.looked_up_like(typed);
        if real.eq_ignore_case(typed) {
            return Ok(real);
        }
        asker.reach(&real)?;
        if self.hides(&real) {
            return Err(Refusal::new(
                NtStatus::OBJECT_NAME_NOT_FOUND,
                "a symbolic link leads to a name that clients do not see",
            ));
        }
        Ok(real)
    }

    /// The target of a symbolic link as the client knows it; None if the client cannot see it.
    /// Blocks.
    ///
    /// # Errors
    /// Failures of the storage.
    pub(crate) fn junction_target(&self, link: RelPath) -> Result<Option<RelPath>, BackendError> {
        let Some(names) = self.tree.share.names() else {
            return Ok(None);
        };
        match names.behind_links(&link.no_follow(false)) {
            Ok(target) if !self.hides(&target.path) => Ok(Some(self.path_for_client(target.path))),
            Err(error) if error.is_failure_of_storage() => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Tells whether a veto or a DFS link hides a path that is spelled as on disk.
    fn hides(&self, real: &RelPath) -> bool {
        let path = self.path_for_client(real.clone());
        self.is_covered_by_dfs(&path)
            || path
                .components()
                .any(|name| self.features.veto.matches(name))
    }

    fn is_covered_by_dfs(&self, typed: &RelPath) -> bool {
        self.tree.is_dfs && self.features.link_over(typed).is_some()
    }

    /// The names of the DFS links in a directory.
    pub(crate) fn dfs_links_in(&self, directory: &RelPath) -> impl Iterator<Item = &str> {
        let here = (self.tree.is_dfs)
            .then(|| directory.within(&self.tree.root))
            .flatten();
        let is_here = move |link: &&RelPath| {
            let mut here = here.iter();
            here.any(|here| {
                link.parent()
                    .is_some_and(|parent| parent.eq_ignore_case(here))
            })
        };
        let links = self.features.dfs_links.iter().map(|(link, _)| link);
        links.filter(is_here).filter_map(RelPath::file_name)
    }

    /// Tells whether a name on disk is listed. A DFS link covers an entry of the same name. Blocks.
    pub(crate) fn lists(&self, asker: &Asker, directory: &RelPath, name: &str) -> bool {
        !self
            .dfs_links_in(directory)
            .any(|link| eq_ignore_case(link, name))
            && asker.may_see(directory, name)
    }

    /// An entry of an open directory as the listing shows it; None if it is hidden or gone. `gone`
    /// may find an entry in the place of one that is gone. Blocks.
    ///
    /// # Errors
    /// Those of the file system.
    pub(crate) fn entry(
        &self,
        asker: &Asker,
        (directory, path): (&dyn BackendFile, &RelPath),
        name: &str,
        with_attributes: bool,
        gone: impl FnOnce() -> Option<DirEntry>,
    ) -> Result<Option<DirEntry>, BackendError> {
        if !self.lists(asker, path, name) {
            return Ok(None);
        }
        match directory.entry_no_follow(name, with_attributes)? {
            Some(link) if link.metadata.is_symlink() && !path.is_no_follow() => {
                self.has_followed_link.store(true, Ordering::Relaxed);
                self.target_of(asker, path, link)
            }
            entry => Ok(entry.or_else(gone)),
        }
    }

    /// Tells whether [`Self::entry`] has looked for the target of a link, which it does by path.
    pub(crate) fn has_followed_link(&self) -> bool {
        self.has_followed_link.load(Ordering::Relaxed)
    }

    /// The entry that a name without wildcards finds, in any spelling. Blocks.
    pub(crate) fn find_entry(
        &self,
        asker: &Asker,
        (file, directory): (&dyn BackendFile, &RelPath),
        name: &str,
    ) -> Option<DirEntry> {
        let at = asker.reach(&directory.join(name).ok()?).ok()?;
        let found = asker.names().lookup(&at).ok()?;
        let entry = DirEntry {
            name: found.path.file_name()?.to_owned(),
            metadata: found.metadata,
            ea_lengths: None,
        };
        if !self.lists(asker, directory, &entry.name) {
            return None;
        }
        if self.lists_junctions
            && entry.metadata.is_directory()
            && let Some(link) = file.entry_no_follow(&entry.name, false).ok()?
            && link.metadata.is_symlink()
        {
            return self.target_of(asker, directory, link).ok()?;
        }
        if directory.is_no_follow() || (self.features.veto.is_empty() && !self.tree.is_dfs) {
            return Some(entry);
        }
        self.target_of(asker, directory, entry).ok()?
    }

    /// The entry of a symbolic link: a junction, or with the metadata of its target. None if the
    /// client cannot see the target.
    fn target_of(
        &self,
        asker: &Asker,
        directory: &RelPath,
        mut link: DirEntry,
    ) -> Result<Option<DirEntry>, BackendError> {
        let Ok(path) = directory.join(&link.name) else {
            return Ok(None);
        };
        match asker.names().behind_links(&path) {
            Ok(target) if self.hides(&target.path) => Ok(None),
            Ok(target) if asker.check_veto(&target.path).is_err() => Ok(None),
            Ok(target) => {
                let mut target = target.metadata;
                let is_to_folder = link.metadata.is_symlink() && target.is_directory();
                if is_to_folder && self.lists_junctions {
                    show_as_junction(&mut link.metadata);
                    return Ok(Some(link));
                }
                if is_to_folder && !self.features.follows_folder_links {
                    // An open of the name gets the link.
                    target.key = link.metadata.key;
                }
                link.metadata = target;
                Ok(Some(link))
            }
            Err(error) if error.is_failure_of_storage() => Err(error),
            Err(_) => Ok(None),
        }
    }
}

const TOO_LONG: Refusal = Refusal::new(NtStatus::OBJECT_NAME_INVALID, "the path is too long");
