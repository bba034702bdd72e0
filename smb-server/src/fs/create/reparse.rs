//! Reparse points in the way of a CREATE (MS-FSA 2.1.5.1): the client follows a symbolic link, the
//! server a junction. The server also follows a symbolic link of the file system, unless the open
//! is a POSIX one. Unless the share follows links to directories, such a link or junction is opened
//! itself, and no path leads through it.
//!
//! A reparse point has no entries. So it is looked for only where a name is missing.

use smb_backend::{BackendError, RelPath, name::eq_ignore_case};
use smb_proto::fsctl::reparse_point::{ReparseBuffer, ReparseData};
use smb_proto::message::error_response::SymlinkError;
use smb_types::{AccessMask, NtStatus};

use super::params::CreateParams;
use crate::{
    access::SYMLINK_ON_THE_WAY,
    blocking::blocking,
    error::Refusal,
    fs::{
        Caller,
        view::{FOLDER_LINK, TreeView, check_no_link_above, follows_folder_links},
    },
    state::junction::opens_junction,
};

/// Most junctions on one path, as on Windows.
pub(super) const JUNCTIONS_MAX: usize = 63;
pub(super) const IN_THE_WAY: Refusal = Refusal::new(
    NtStatus::IO_REPARSE_TAG_NOT_HANDLED,
    "a reparse point is in the way",
);

/// The path with which a refused CREATE goes on behind a link of the file system or a junction.
///
/// # Errors
/// STOPPED_ON_SYMLINK; IO_REPARSE_TAG_NOT_HANDLED; the refusal itself without a reparse point.
pub(super) fn follow(
    caller: &dyn Caller,
    name: &str,
    params: &mut CreateParams,
    mut refusal: Refusal,
) -> Result<RelPath, Refusal> {
    params.link_target = None;
    // The record of a handle has the path behind its links and junctions.
    let is_other_path = params.reconnect.is_some() && refusal.status == NtStatus::INVALID_PARAMETER;
    if is_other_path && let Some(path) = next_recorded_path(caller, &params.target.path) {
        return Ok(path);
    }
    if refusal == SYMLINK_ON_THE_WAY && !params.target.path.is_no_follow() {
        match behind_symlinks(caller, params) {
            Ok(path) => return Ok(path),
            Err(other) => refusal = other,
        }
    }
    if refusal != IN_THE_WAY && refusal.status != NtStatus::OBJECT_PATH_NOT_FOUND && !is_other_path
    {
        return Err(refusal);
    }
    let path = &params.target.path;
    let Some((depth, bytes)) = find(caller, path) else {
        return Err(refusal);
    };
    // MS-SMB2 2.2.2.2.1
    if let Ok(ReparseData::Symlink {
        substitute_name,
        print_name,
        relative,
    }) = ReparseData::decode(&bytes)
    {
        let unparsed_path_length = unparsed_bytes(name, path.components().count() - depth);
        let link = SymlinkError {
            unparsed_path_length,
            substitute_name,
            print_name,
            relative,
        };
        return Err(Refusal::with_data(
            NtStatus::STOPPED_ON_SYMLINK,
            "a symbolic link is in the way",
            link.to_bytes(),
        ));
    }
    if params.posix_mode.is_some() {
        return Err(IN_THE_WAY);
    }
    let behind = behind_junction(caller, path, depth, &bytes)?;
    if passes_folder_links(caller, params)? {
        return Ok(behind);
    }
    if depth < path.components().count() {
        return Err(FOLDER_LINK);
    }
    params.opens_reparse_point = true;
    Ok(path.clone())
}

/// A handle is reclaimed by the path that it was opened with, whatever the option says by now.
fn passes_folder_links(caller: &dyn Caller, params: &CreateParams) -> Result<bool, Refusal> {
    Ok(params.reconnect.is_some() || follows_folder_links(caller.server(), caller.tree()?))
}

/// The path under which a file is opened after the symbolic links of the file system are followed.
/// An open that may delete or rename keeps the name of a link at the end: it acts on that name. The
/// open of a junction gets a path that names the link itself.
fn behind_symlinks(caller: &dyn Caller, params: &mut CreateParams) -> Result<RelPath, Refusal> {
    let (view, asker) = (TreeView::of(caller.tree()?), caller.asker()?);
    let path = &params.target.path;
    let file = view.resolve(&asker, path)?;
    if file == *path {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_NOT_FOUND,
            "a symbolic link has no target",
        ));
    }
    let passes = passes_folder_links(caller, params)?;
    if !passes {
        check_no_link_above(&asker, path)?;
    }
    let may_delete = params
        .access
        .intersects(AccessMask::DELETE | AccessMask::MAXIMUM_ALLOWED);
    let is_directory = || {
        let at = asker.reach(&file)?;
        match blocking(|| asker.names().lookup(&at)) {
            Err(BackendError::NotFound { .. }) => Ok::<_, Refusal>(false),
            found => Ok(found?.metadata.is_directory()),
        }
    };
    let may_be_junction = (!passes || opens_junction(params.options)) && is_directory()?;
    if !may_be_junction && (params.target.stream.is_some() || !may_delete) {
        return Ok(file);
    }
    let name = view.resolve_directories(&asker, path)?;
    // An 8.3 name or another spelling differs from the resolved path too.
    let itself = asker.reach(&name.clone().no_follow(true))?;
    let is_link = match blocking(|| asker.names().lookup(&itself)) {
        Err(BackendError::NotFound { .. }) => false,
        found => found?.metadata.is_symlink(),
    };
    if is_link && may_be_junction {
        params.opens_reparse_point = true;
        return Ok(name.no_follow(true));
    }
    params.link_target = (is_link && name != file).then_some(file);
    Ok(name)
}

/// The next path that the record of a handle may have: links before the last name are followed
/// first.
fn next_recorded_path(caller: &dyn Caller, path: &RelPath) -> Option<RelPath> {
    let (view, asker) = (TreeView::of(caller.tree().ok()?), caller.asker().ok()?);
    let differs = |other: &RelPath| !other.eq_ignore_case(path);
    let name = view.resolve_directories(&asker, path).ok().filter(differs);
    name.or_else(|| view.resolve(&asker, path).ok().filter(differs))
}

/// The place of a new name in a rename or link of the file at `from`.
///
/// # Errors
/// [`FOLDER_LINK`]; OBJECT_PATH_NOT_FOUND below any other reparse point.
pub(crate) fn through_junctions(
    caller: &dyn Caller,
    from: &RelPath,
    mut path: RelPath,
) -> Result<RelPath, Refusal> {
    let names = caller.tree()?.share.names();
    // Most names stay in their directory, which has an entry and need not be asked.
    let own = from.parent();
    let is_plain = |directory: &RelPath| {
        directory.is_root()
            || own.as_ref() == Some(directory)
            || names.is_some_and(|names| blocking(|| names.is_plain(directory)))
    };
    for _ in 0..=JUNCTIONS_MAX {
        let parent = path.parent().filter(|parent| !is_plain(parent));
        let Some((depth, bytes)) = parent.and_then(|parent| find(caller, &parent)) else {
            return Ok(path);
        };
        let Ok(behind) = behind_junction(caller, &path, depth, &bytes) else {
            break;
        };
        if !follows_folder_links(caller.server(), caller.tree()?) {
            return Err(FOLDER_LINK);
        }
        path = behind;
    }
    Err(Refusal::new(
        NtStatus::OBJECT_PATH_NOT_FOUND,
        "the new directory is a reparse point",
    ))
}

fn behind_junction(
    caller: &dyn Caller,
    path: &RelPath,
    depth: usize,
    bytes: &[u8],
) -> Result<RelPath, Refusal> {
    let rest: String = path
        .components()
        .skip(depth)
        .flat_map(|name| ["\\", name])
        .collect();
    let target = ReparseBuffer::decode(bytes)
        .ok()
        .and_then(|buffer| buffer.junction())
        .ok_or(IN_THE_WAY)?;
    let outside = Refusal::new(NtStatus::ACCESS_DENIED, "a junction leaves the share");
    let tree = caller.tree()?;
    let behind = in_share(&tree.share.name, &format!("{target}{rest}"));
    let behind = behind
        .and_then(|behind| TreeView::of(tree).below_root(behind, path.is_exact()).ok())
        .ok_or(outside)?;
    Ok(path
        .snapshot()
        .map_or_else(|| behind.clone(), |(time_s, _)| behind.in_snapshot(time_s)))
}

/// The last part of a path that exists, if it is a reparse point: its depth and its buffer.
fn find(caller: &dyn Caller, path: &RelPath) -> Option<(usize, Vec<u8>)> {
    let asker = caller.asker().ok()?;
    let read = |path: &RelPath| {
        let at = asker.reach(path).ok()?;
        blocking(|| asker.names().reparse_point(&at)).ok()
    };
    let upwards: Vec<RelPath> =
        std::iter::successors(Some(path.clone()), RelPath::parent).collect();
    let last = upwards.get(upwards.partition_point(|path| read(path).is_none()))?;
    let buffer = read(last)??;
    // A symbolic link of the file system may have led to a name that the client does not see.
    TreeView::of(caller.tree().ok()?)
        .resolve(&asker, last)
        .ok()?;
    Some((last.components().count(), buffer))
}

/// Bytes of the name, as it was sent, behind a link that has so many components after it.
fn unparsed_bytes(name: &str, components: usize) -> u16 {
    let separators = smb_proto::name::SEPARATORS;
    let mut parsed = name
        .split(':')
        .next()
        .unwrap_or(name)
        .trim_end_matches(separators);
    for _ in 0..components {
        parsed = parsed
            .rsplit_once(separators)
            .map_or("", |(above, _)| above.trim_end_matches(separators));
    }
    u16::try_from(2 * name[parsed.len()..].encode_utf16().count()).unwrap_or(u16::MAX)
}

/// Clients see the directory of a share as `C:\NAME`.
fn in_share(share: &str, target: &str) -> Option<RelPath> {
    let (drive, below) = target.strip_prefix(r"\??\")?.split_once(":\\")?;
    let mut names = below.split('\\').filter(|name| !name.is_empty());
    let is_ours = drive.eq_ignore_ascii_case("C") && eq_ignore_case(names.next()?, share);
    RelPath::from_components(names).ok().filter(|_| is_ours)
}
