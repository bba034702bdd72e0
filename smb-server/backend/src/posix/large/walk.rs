//! All files and directories below a root, without the server's own. Follows no link.

use rustix::fs::{self, FileType, Mode, OFlags, Statx};

use super::super::{mapped_names::shown, node::Node, shared::Shared, tree};
use crate::name::{MARKER, SET_ASIDE};
use crate::{BackendError, Result};

pub(in crate::posix) trait Visitor {
    fn examine(&mut self, share: &Shared, node: &Node, stat: &Statx) -> Result<()>;

    /// An entry has failed, with all below it; the walk goes on unless this fails too.
    fn failed(&mut self, error: BackendError) -> Result<()> {
        Err(error)
    }
}

/// `path`: of the root, for messages.
pub(in crate::posix) fn walk(
    share: &Shared,
    path: String,
    visitor: &mut dyn Visitor,
) -> Result<()> {
    let root = share.root_node(true);
    visit(share, &Node { path, ..root }, 0, visitor)
}

/// The same below another directory.
pub(super) fn walk_below(share: &Shared, root: &Node, visitor: &mut dyn Visitor) -> Result<()> {
    visit(share, root, 0, visitor)
}

fn visit(share: &Shared, node: &Node, depth: usize, visitor: &mut dyn Visitor) -> Result<()> {
    let stat = node.statx()?;
    let kind = FileType::from_raw_mode(stat.stx_mode.into());
    if matches!(kind, FileType::RegularFile | FileType::Directory) {
        visitor.examine(share, node, &stat)?;
    }
    if kind != FileType::Directory {
        return Ok(());
    }
    if depth > tree::DEPTH_MAX {
        return Err(BackendError::TooLarge {
            path: node.path.clone(),
            what: "the depth",
        });
    }
    let names = tree::names(node.reopen(OFlags::RDONLY)?).map_err(|e| node.error("getdents", e))?;
    for raw in names {
        let name = shown(raw.as_bytes());
        if name.starts_with(MARKER) && name != SET_ASIDE {
            continue;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let visited = fs::openat(&node.fd, &raw, flags, Mode::empty())
            .map_err(|e| node.error("open", e))
            .map(|fd| share.node(fd, &format!("{}/{name}", node.path), false))
            .and_then(|entry| visit(share, &entry, depth + 1, visitor));
        match visited {
            Err(error) if !error.is_stale() => visitor.failed(error)?,
            _ => {}
        }
    }
    Ok(())
}
