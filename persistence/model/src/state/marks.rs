//! Which names of a file are marked for deletion. A name may have a path in several shares.

use smb_types::upcase::eq_ignore_case;

use super::State;
use crate::id::{FileKey, fold_path};
use crate::record::{Link, ShareOption};
use crate::upgrade::level;

impl State {
    /// Tells whether two names of one file may be the same name.
    #[must_use]
    pub fn is_same_link(&self, key: FileKey, a: &Link, b: &Link) -> bool {
        if self.differ_in_case(key, a, b) {
            return false;
        }
        let is_nested = a.share != b.share
            && key == key.unnamed()
            && self.level() >= level::NESTED_LINKS
            && self.nested_with(a.share).any(|share| share == b.share);
        if !is_nested {
            return a.is_same(key, b);
        }
        (self.path_in(a.share, &a.path, b.share))
            .is_some_and(|path| fold_path(&path) == fold_path(&b.path))
    }

    /// POSIX clients can give one file the names `ab` and `Ab`. The last name of a recorded path is
    /// spelled as on disk, which a file system that ignores case does not guarantee.
    pub(crate) fn differ_in_case(&self, key: FileKey, a: &Link, b: &Link) -> bool {
        let [first, second] = [a, b].map(|link| link.path.rsplit('\\').next().unwrap_or_default());
        let is_posix = |link: &Link| self.share_has(link.share, &ShareOption::Posix);
        first != second
            && key == key.unnamed()
            && self.level() >= level::EXACT_LINKS
            && eq_ignore_case(first, second)
            && (is_posix(a) || is_posix(b))
    }

    /// Tells whether the name that `link` makes is marked. Most files have no mark.
    pub(crate) fn has_mark(&self, key: FileKey, link: impl FnOnce() -> Link) -> bool {
        let file = self.file(&key).filter(|file| !file.marked.is_empty());
        file.is_some_and(|file| {
            let link = link();
            (file.marked.iter()).any(|mark| self.is_same_link(key, mark, &link))
        })
    }

    /// Marks a name; false if it was marked before.
    pub(crate) fn mark(&mut self, key: FileKey, link: Link) -> bool {
        let is_new = !self.has_mark(key, || link.clone());
        self.edit_marks(key, |marks| {
            if is_new {
                marks.insert(marks.len(), link);
            }
        });
        is_new
    }

    /// Takes a mark back.
    pub(crate) fn unmark(&mut self, key: FileKey, link: &Link) {
        let marks = self.file(&key).into_iter().flat_map(|file| &file.marked);
        let same = marks.filter(|mark| self.is_same_link(key, mark, link));
        let same: Vec<Link> = same.cloned().collect();
        self.edit_marks(key, |marks| marks.retain(|mark| !same.contains(mark)));
    }
}
