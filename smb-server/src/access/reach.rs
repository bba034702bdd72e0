//! The way to a path: may this client pass through the directories on it?

use smb_backend::{BackendError, RelPath, Security, StoredDescriptor};
use smb_types::{AccessMask, NtStatus};

use super::{
    Asker, Met, Privileges, Reached, is_private_bin,
    names::{Parent, Passed},
    posix,
    rules::{JudgedBy, depth_of},
};
use crate::{blocking::blocking, error::Refusal};

/// The refusal of a path through an unfinished directory.
pub(crate) const UNFINISHED_ON_THE_WAY: Refusal = Refusal::new(
    NtStatus::OBJECT_PATH_NOT_FOUND,
    "a directory on the way is being created",
);

/// The refusal of a path that has a symbolic link of the file system.
pub(crate) const SYMLINK_ON_THE_WAY: Refusal = Refusal::new(
    NtStatus::OBJECT_PATH_NOT_FOUND,
    "a symbolic link is on the way",
);

impl Asker {
    /// Reaches a path.
    ///
    /// # Errors
    /// ACCESS_DENIED when a directory on the way is closed; OBJECT_PATH_NOT_FOUND when one is
    /// missing.
    // MS-FSA 2.1.5.1
    // Every user has the privilege to pass through directories, as on Windows. Where Unix
    // permissions count, passing through is one of them: who closes a directory on disk closes what
    // is below it. A private recycle bin is closed in the same way.
    pub(crate) fn reach(&self, path: &RelPath) -> Result<Reached, Refusal> {
        if path.is_set_aside() {
            return Ok(Reached::set_aside(path));
        }
        self.check_veto(path)?;
        let on_the_way = blocking(|| self.names.security_on_the_way(path))?;
        self.pass(path, &on_the_way)
    }

    /// The same for who opens what is there: comes with it, if it was met on the way.
    ///
    /// # Errors
    /// As [`Self::reach`]. [`SYMLINK_ON_THE_WAY`] for any symbolic link, except one at the end of a
    /// path that follows none: the caller resolves the path, so that the rules judge the file.
    pub(crate) fn reach_and_meet(
        &self,
        path: &RelPath,
    ) -> Result<(Reached, Option<Met>, Passed), Refusal> {
        if path.is_set_aside() {
            return Ok((Reached::set_aside(path), None, Passed::default()));
        }
        self.check_veto(path)?;
        let mut walk = match blocking(|| self.names.walk(&path.clone().no_follow(true))) {
            Err(BackendError::Escapes { .. }) => return Err(SYMLINK_ON_THE_WAY),
            walk => walk?,
        };
        if let Some(end) = &mut walk.end {
            if end.metadata.is_symlink() && !path.is_no_follow() {
                return Err(SYMLINK_ON_THE_WAY);
            }
            end.path = std::mem::take(&mut end.path).looked_up_like(path);
        }
        let reached = self.pass(path, &walk.on_the_way)?;
        let passed = Passed {
            directory: walk.directory,
            is_missing: walk.is_missing,
        };
        Ok((reached, walk.end.map(Met::new), passed))
    }

    /// Passes through the directories on the way to a path.
    fn pass(&self, path: &RelPath, on_the_way: &[Security]) -> Result<Reached, Refusal> {
        let mut at = self.pass_present(path, on_the_way)?;
        let is_in_bin = at.parent.as_ref().is_some_and(|parent| parent.is_in_bin);
        at.today = self.today(path, on_the_way, is_in_bin)?;
        Ok(at)
    }

    /// The same without regard to where a snapshot or a deleted file comes from.
    pub(super) fn pass_present(
        &self,
        path: &RelPath,
        on_the_way: &[Security],
    ) -> Result<Reached, Refusal> {
        let (mut parent, mut closed_at, mut is_in_bin) = (None, None, false);
        let own = depth_of(path);
        for (depth, directory) in on_the_way.iter().enumerate() {
            // It lacks the ACL that it will pass on, and its creator has no answer yet.
            if directory.is_unfinished() {
                return Err(UNFINISHED_ON_THE_WAY);
            }
            // Most directories have inherited their permissions. Those of the root and of a home
            // folder are judged by rules of their own.
            if depth > 2 && depth + 1 != own && directory.is_like(&on_the_way[depth - 1]) {
                continue;
            }
            let is_bin = is_private_bin(directory);
            is_in_bin |= is_bin;
            let found = self.own_rights(directory, depth);
            let is_unix = found.judged_by != JudgedBy::Acl;
            let may_back_up = || is_in_bin && self.token_for(directory).holds(Privileges::BACKUP);
            if !found.rights.contains(AccessMask::EXECUTE) && !may_back_up() {
                if is_bin
                    || directory.stored == StoredDescriptor::Damaged
                    || self.unix_closes(directory, &found)
                {
                    return Err(Refusal::new(
                        NtStatus::ACCESS_DENIED,
                        "a directory on the way may not be passed through",
                    ));
                }
                closed_at = closed_at.or(Some(depth));
            }
            // Behind the path's own directories come those of a link.
            if depth + 1 == own {
                let rights = match closed_at {
                    Some(_) if is_unix => AccessMask::NONE,
                    _ => found.rights,
                };
                parent = Some(Parent {
                    security: directory.clone(),
                    rights,
                    is_sticky: is_unix && directory.mode & posix::STICKY != 0,
                    is_in_bin,
                    descriptor: found.descriptor,
                    posix: super::modes::PosixParent::of(directory),
                });
            }
        }
        Ok(Reached {
            path: path.clone(),
            parent,
            closed_at,
            today: None,
        })
    }
}
