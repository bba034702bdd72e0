//! Share-relative paths. A `RelPath` holds checked components only; it knows nothing of the file
//! system.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use crate::name::{self, SET_ASIDE};
use crate::posix::mapped_names::unmapped;

/// Longest path in bytes; the kernel takes 4096 with its terminator.
pub const PATH_BYTES_MAX: usize = 4095;

/// Begins the path of a previous version, with its time. Clients cannot speak it.
const VERSION: &str = ".holdfast-volume.at.";

/// Why a name from the wire is no path.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PathError {
    /// It begins with a separator.
    #[error("the path begins with a separator")]
    Leading,
    /// A component is empty, `.` or `..`.
    #[error("a component is empty or a dot name")]
    Syntax,
    /// A component has an illegal character.
    #[error("a component has an illegal character")]
    Illegal,
    /// A component or the whole path is too long.
    #[error("a component or the path is too long")]
    TooLong,
}

/// A path below the share root: checked components joined by `/`; empty is the root itself.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct RelPath(String, Lookup);

/// How a path is looked up. No part of its identity.
#[derive(Clone, Copy, Default)]
struct Lookup {
    exact: bool,
    no_follow: bool,
    root_depth: u8,
}

impl Lookup {
    const PLAIN: Self = Self {
        exact: false,
        no_follow: false,
        root_depth: 0,
    };
}

impl PartialEq for Lookup {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Lookup {}

impl PartialOrd for Lookup {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Lookup {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl Hash for Lookup {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl RelPath {
    /// The share root.
    #[must_use]
    pub const fn root() -> Self {
        Self(String::new(), Lookup::PLAIN)
    }

    /// With `true`: a path that backends compare case-sensitively, as POSIX clients expect. Paths
    /// that are made from it are the same in that.
    #[must_use]
    pub fn exact(mut self, on: bool) -> Self {
        self.1.exact = on;
        self
    }

    /// Tells whether only this very spelling is meant.
    #[must_use]
    pub const fn is_exact(&self) -> bool {
        self.1.exact
    }

    /// With `true`: a path on which backends follow no symbolic link. A link before the last
    /// component is an error (`Escapes`), and a link at the end is the file that the path names
    /// ([`crate::Metadata::is_symlink`]). Paths that are made from this path inherit the setting.
    #[must_use]
    pub fn no_follow(mut self, on: bool) -> Self {
        self.1.no_follow = on;
        self
    }

    /// Tells whether symbolic links on this path are not followed.
    #[must_use]
    pub const fn is_no_follow(&self) -> bool {
        self.1.no_follow
    }

    /// Makes the first `depth` components the root of resolution: a symbolic link below that
    /// directory cannot leave it (`Escapes`). Links among those components are always followed.
    /// Paths that are made from this path inherit the setting.
    #[must_use]
    pub fn confined(mut self, depth: u8) -> Self {
        self.1.root_depth = depth;
        self
    }

    /// The number of components that are the root of resolution.
    pub(crate) fn root_depth(&self) -> usize {
        self.1.root_depth.into()
    }

    /// The root of resolution, and the rest of the path below it.
    pub(crate) fn split_at_root(&self) -> (&str, &str) {
        let Some(last) = self.root_depth().checked_sub(1) else {
            return ("", &self.0);
        };
        match self.0.match_indices('/').nth(last) {
            Some((at, _)) => (&self.0[..at], &self.0[at + 1..]),
            None => (&self.0, ""),
        }
    }

    /// Tells whether a symbolic link at the end of this path is the file that the path names.
    pub(crate) fn names_link_itself(&self) -> bool {
        self.is_no_follow() && !self.split_at_root().1.is_empty()
    }

    /// This path, looked up in the same way as `other`.
    #[must_use]
    pub fn looked_up_like(self, other: &Self) -> Self {
        Self(self.0, other.1)
    }

    /// This path below a directory. The snapshot of a previous version stays in front.
    pub fn below(&self, directory: &Self) -> Result<Self, PathError> {
        if let Some((time_s, path)) = self.snapshot() {
            return Ok(path.below(directory)?.in_snapshot(time_s));
        }
        let start = directory.clone().looked_up_like(self);
        self.components()
            .try_fold(start, |path, name| path.join_checked(name))
    }

    /// The rest of this path below a directory, in any spelling; None when it is not there.
    #[must_use]
    pub fn within(&self, directory: &Self) -> Option<Self> {
        let rest: Vec<&str> = self
            .components()
            .skip(directory.components().count())
            .collect();
        self.starts_with(directory)
            .then(|| Self(rest.join("/"), self.1))
    }

    /// Reads a path as SMB writes it, separated by backslashes, without a stream suffix. A trailing
    /// backslash is dropped.
    pub fn parse_smb(text: &str) -> Result<Self, PathError> {
        if text.is_empty() {
            return Ok(Self::root());
        }
        if text.starts_with('\\') {
            return Err(PathError::Leading);
        }
        Self::from_components(text.strip_suffix('\\').unwrap_or(text).split('\\'))
    }

    /// Joins components after checking each.
    pub fn from_components<'a>(
        components: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, PathError> {
        let mut path = Self::root();
        for c in components {
            path = path.join(c)?;
        }
        Ok(path)
    }

    /// Where a file goes whose name was given up while others have it open: beside everything that
    /// clients can name. `id` tells it from all others, now and later.
    #[must_use]
    pub fn set_aside(id: u64) -> Self {
        Self(format!("{SET_ASIDE}/{id:016x}"), Lookup::PLAIN).no_follow(true)
    }

    /// The directory of the files that were set aside. No symbolic link is followed there.
    #[must_use]
    pub fn of_set_aside() -> Self {
        Self(SET_ASIDE.to_owned(), Lookup::PLAIN).no_follow(true)
    }

    /// The directory of the failover journals. Its lookup lists no directory, and follows no link.
    pub(crate) fn of_journals() -> Self {
        Self(name::JOURNALS.to_owned(), Lookup::PLAIN)
            .no_follow(true)
            .exact(true)
    }

    /// Tells whether this is a failover journal.
    pub(crate) fn is_journal(&self) -> bool {
        let rest = self.0.strip_prefix(name::JOURNALS);
        rest.is_some_and(|rest| rest.starts_with('/'))
    }

    /// Tells whether this is a file that was set aside.
    #[must_use]
    pub fn is_set_aside(&self) -> bool {
        self.0
            .strip_prefix(SET_ASIDE)
            .is_some_and(|rest| rest.starts_with('/'))
    }

    /// This path in the snapshot of a time, in seconds since 1970. No backend knows such a path.
    #[must_use]
    pub fn in_snapshot(&self, time_s: u64) -> Self {
        let separator = if self.is_root() { "" } else { "/" };
        Self(format!("{VERSION}{time_s}{separator}{}", self.0), self.1)
    }

    /// The time of its snapshot and the path there; None for a path of the present.
    #[must_use]
    pub fn snapshot(&self) -> Option<(u64, Self)> {
        split_version(&self.0, '/').map(|(time_s, path)| (time_s, Self(path.to_owned(), self.1)))
    }

    /// The path as its client knows it.
    #[must_use]
    pub fn without_snapshot(self) -> Self {
        self.snapshot().map_or(self, |(_, path)| path)
    }

    /// Reads a path that the server has written down: as [`Self::parse_smb`], and where files are
    /// that were set aside.
    pub fn parse_recorded(text: &str) -> Result<Self, PathError> {
        if let Some((time_s, path)) = split_version(text, '\\') {
            return Ok(Self::parse_smb(path)?.in_snapshot(time_s));
        }
        match text
            .strip_prefix(SET_ASIDE)
            .and_then(|rest| rest.strip_prefix('\\'))
        {
            Some(name) => Self::of_set_aside().join(name),
            None => Self::parse_smb(text),
        }
    }

    /// This path with one more component.
    pub fn join(&self, component: &str) -> Result<Self, PathError> {
        check_component(component)?;
        self.join_checked(component)
    }

    /// The same for a component of a path that there is already.
    pub(crate) fn join_again(&self, component: &str) -> Result<Self, PathError> {
        if self.is_root() && [SET_ASIDE, name::JOURNALS].contains(&component) {
            return self.join_checked(component);
        }
        self.join(component)
    }

    fn join_checked(&self, component: &str) -> Result<Self, PathError> {
        let mut s = String::with_capacity(self.0.len() + 1 + component.len());
        s.push_str(&self.0);
        if !s.is_empty() {
            s.push('/');
        }
        s.push_str(component);
        if s.len() > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        Ok(Self(s, self.1))
    }

    /// Tells whether this is the share root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The components from the top.
    pub fn components(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|c| !c.is_empty())
    }

    /// The last component; None for the root.
    #[must_use]
    pub fn file_name(&self) -> Option<&str> {
        self.components().next_back()
    }

    /// The directory that holds it; None for the root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        if self.is_root() {
            return None;
        }
        Some(Self(
            self.0
                .rsplit_once('/')
                .map_or(String::new(), |(p, _)| p.to_owned()),
            self.1,
        ))
    }

    /// Tells whether `self` is `other` or lies below it, without regard to case.
    #[must_use]
    pub fn starts_with(&self, other: &Self) -> bool {
        let mut mine = self.components();
        other
            .components()
            .all(|o| mine.next().is_some_and(|m| name::eq_ignore_case(m, o)))
    }

    /// Tells whether two paths name the same place, without regard to case.
    #[must_use]
    pub fn eq_ignore_case(&self, other: &Self) -> bool {
        name::eq_ignore_case(&self.0, &other.0)
    }

    /// The path upper-cased, for maps.
    #[must_use]
    pub fn folded(&self) -> String {
        name::fold(&self.0)
    }

    /// The path with `/` between components; empty for the root.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path as SMB writes it, with backslashes.
    #[must_use]
    pub fn to_smb(&self) -> String {
        self.0.replace('/', "\\")
    }
}

fn split_version(text: &str, separator: char) -> Option<(u64, &str)> {
    let rest = text.strip_prefix(VERSION)?;
    let (time_s, path) = rest.split_once(separator).unwrap_or((rest, ""));
    Some((time_s.parse().ok()?, path))
}

/// Checks one component against what every client and the kernel can take.
fn check_component(c: &str) -> Result<(), PathError> {
    if c.is_empty() || c == "." || c == ".." {
        return Err(PathError::Syntax);
    }
    let fits_unmapped = || unmapped(c).is_some_and(|raw| raw.len() <= name::NAME_BYTES_MAX);
    if c.len() > name::NAME_BYTES_MAX && !fits_unmapped() {
        return Err(PathError::TooLong);
    }
    if !name::is_speakable(c) {
        return Err(PathError::Illegal);
    }
    Ok(())
}

impl fmt::Debug for RelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for RelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "." } else { &self.0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_wire_paths() {
        let p = RelPath::parse_smb("a\\B c\\d.txt").unwrap();
        assert_eq!(p.as_str(), "a/B c/d.txt");
        assert_eq!(p.to_smb(), "a\\B c\\d.txt");
        assert_eq!(p.file_name(), Some("d.txt"));
        assert_eq!(p.parent().unwrap().as_str(), "a/B c");
        assert_eq!(RelPath::parse_smb("dir\\").unwrap().as_str(), "dir");
        assert!(RelPath::parse_smb("").unwrap().is_root());
        assert_eq!(RelPath::root().parent(), None);
    }

    #[test]
    fn refuses_what_could_leave_the_share() {
        assert_eq!(RelPath::parse_smb("\\a"), Err(PathError::Leading));
        for bad in ["..", "a\\..\\b", ".", "a\\\\b"] {
            assert_eq!(RelPath::parse_smb(bad), Err(PathError::Syntax), "{bad}");
        }
        for bad in ["a/b", "a:b", "a\0b", "x?"] {
            assert_eq!(RelPath::parse_smb(bad), Err(PathError::Illegal), "{bad}");
        }
        assert_eq!(
            RelPath::parse_smb(&"n".repeat(256)),
            Err(PathError::TooLong)
        );
        let deep = vec!["d".repeat(200); 21].join("\\");
        assert_eq!(RelPath::parse_smb(&deep), Err(PathError::TooLong));
    }

    #[test]
    fn no_client_names_what_was_set_aside() {
        let aside = RelPath::set_aside(0x1f);
        assert_eq!(aside.as_str(), ".holdfast-volume.deleted/000000000000001f");
        assert_eq!(RelPath::parse_recorded(&aside.to_smb()), Ok(aside.clone()));
        assert_eq!(RelPath::parse_recorded("a\\b"), RelPath::parse_smb("a\\b"));
        assert_eq!(RelPath::parse_smb(&aside.to_smb()), Err(PathError::Illegal));
        assert_eq!(RelPath::root().join(SET_ASIDE), Err(PathError::Illegal));
        assert_eq!(
            RelPath::parse_recorded(".holdfast-volume.deleted\\..\\a"),
            Err(PathError::Illegal)
        );
        assert!(aside.is_set_aside() && !aside.parent().unwrap().is_set_aside());
    }

    #[test]
    fn prefix_without_case() {
        let p = |s| RelPath::parse_smb(s).unwrap();
        assert!(p("A\\b\\c").starts_with(&p("a\\B")));
        assert!(p("A").starts_with(&RelPath::root()));
        assert!(!p("ab").starts_with(&p("a")));
        assert!(p("a\\B").eq_ignore_case(&p("A\\b")));
    }
}
