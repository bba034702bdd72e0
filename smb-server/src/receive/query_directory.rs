//! QUERY_DIRECTORY (MS-SMB2 3.3.5.18): lists a directory.

use std::sync::Arc;

use smb_backend::{
    BackendError, BackendFile, DirCursor, DirEntry, Entry, Metadata, RelPath, name::to_posix,
};
use smb_proto::{
    apple::AppleCapabilities,
    fsctl::reparse_point::{TAG_MOUNT_POINT, TAG_SYMLINK},
    info::{DirectoryClass, DirectoryEntry, EntryWriter, Pushed},
    message::query_directory::{
        QueryDirectoryFlags, QueryDirectoryRequest, QueryDirectoryResponse,
    },
    posix,
    wildcard::Pattern,
};
use smb_types::{FileAttributes, NtStatus};

use super::{
    RequestContext, listing_position,
    query_info::{ea_size, file_id_128},
};
use crate::{
    access::{Asker, Reached},
    blocking::blocking,
    error::Refusal,
    fs::{self, FileOp, location, streams, view::TreeView},
    send::Response,
    state::{Enumeration, Open, enumeration::Source, junction},
};

/// "." and "..", in the order in which they come.
const DOTS: [&str; 2] = [".", ".."];

// MS-FSCC 2.1.2.1
const TAG_DFS: u32 = 0x8000_000A;

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = QueryDirectoryRequest::decode(&ctx.message)?;
    if request.output_buffer_length > ctx.negotiated().transact_bytes_max {
        return Err(Refusal::invalid("longer than MaxTransactSize"));
    }
    ctx.check_charge(0, u64::from(request.output_buffer_length))?;
    let open = ctx.open(request.file_id).await?;
    let is_posix = request.information_class == posix::CLASS && open.is_posix();
    // The POSIX class needs of an entry what this one does.
    let class = DirectoryClass::from_wire(request.information_class);
    let Some(class) = class.or(is_posix.then_some(DirectoryClass::Directory)) else {
        return Err(ctx.unknown_class("directory", request.information_class));
    };
    if !open.is_directory {
        return Err(Refusal::invalid("not a directory"));
    }
    fs::journal::lookup::for_listing(ctx, &open, &request.pattern).await?;
    let class = (class, is_posix);
    let mut retries = location::Retries::default();
    let mut response = loop {
        let list = |directory: &_| answer(ctx, &open, directory, &request, class);
        let refusal = match fs::inspect(ctx, &open, FileOp::List, list).await {
            Ok(response) => break Ok(response),
            Err(refusal) => refusal,
        };
        if let Err(refusal) = retries.after(ctx, &open, refusal).await {
            break Err(refusal);
        }
    };
    Box::pin(listing_position::record(ctx, &open, response.as_mut().ok())).await?;
    response
}

fn answer(
    ctx: &RequestContext,
    open: &Open,
    directory: &Arc<dyn BackendFile>,
    request: &QueryDirectoryRequest,
    (class, is_posix): (DirectoryClass, bool),
) -> Result<Response, Refusal> {
    if request.pattern.is_empty() || request.pattern.contains(['\\', '/']) {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_INVALID,
            "no search pattern",
        ));
    }
    let asker = ctx.asker()?;
    let path = location::current_path(&ctx.server, open);
    let session = ctx.session()?;
    let layout = match class {
        _ if is_posix => Layout::Posix,
        DirectoryClass::IdBothDirectory if session.has_apple(AppleCapabilities::READDIR_ATTR) => {
            Layout::Apple {
                any_entry: path
                    .join("x")
                    .ok()
                    .and_then(|entry| asker.reach(&entry).ok())
                    .map(Box::new),
                has_modes: session.has_apple(AppleCapabilities::NFS_ACES),
            }
        }
        _ => Layout::Plain,
    };
    let listing = Listing {
        view: match layout {
            Layout::Plain => TreeView::of_listing(open),
            Layout::Posix | Layout::Apple { .. } => TreeView::of(&open.tree),
        },
        layout,
        open,
        directory,
        asker: &asker,
        path: &path,
    };
    let (output, status) = blocking(|| listing.list(ctx, request, class))?;
    let response = QueryDirectoryResponse::new(output);
    Ok(Response::encode(status, |out| response.encode(out)))
}

/// How entries differ from those of their class.
enum Layout {
    Plain,
    Posix,
    /// READDIR_ATTR. `any_entry` has what the directory allows.
    Apple {
        any_entry: Option<Box<Reached>>,
        has_modes: bool,
    },
}

/// One call's view of the directory.
struct Listing<'a> {
    layout: Layout,
    open: &'a Open,
    view: TreeView<'a>,
    directory: &'a Arc<dyn BackendFile>,
    asker: &'a Asker,
    path: &'a RelPath,
}

impl Listing<'_> {
    fn list(
        &self,
        ctx: &RequestContext,
        request: &QueryDirectoryRequest,
        class: DirectoryClass,
    ) -> Result<(Vec<u8>, NtStatus), Refusal> {
        let is_replay = fs::Caller::is_replay(ctx);
        let restart = request
            .flags
            .intersects(QueryDirectoryFlags::RESTART_SCANS | QueryDirectoryFlags::REOPEN);
        let mut slot = self.open.enumeration.lock();
        listing_position::check_turn(ctx, self.open)?;
        let resumed = listing_position::to_resume(self.open, slot.is_some(), is_replay);
        // MS-SMB2 3.3.5.18
        // The pattern of the first call stays until the client starts anew.
        let is_new = restart || (slot.is_none() && resumed.is_none());
        if is_new {
            *slot = Some(self.start_enumeration(&request.pattern)?);
        } else if let Some((pattern, position)) = resumed {
            let enumeration = slot.insert(self.start_enumeration(&pattern)?);
            listing_position::seek(self.open, enumeration, &position);
        }
        let enumeration = slot.as_mut().expect("made above");
        if let Source::All(cursor) = &mut enumeration.source {
            cursor.resume(self.directory.as_ref())?;
        }
        let from = listing_position::of(self.open, enumeration);
        let result = self.fill_checked(enumeration, request, class);
        if let Source::All(cursor) = &mut enumeration.source {
            cursor.pause();
        }
        let to = listing_position::of(self.open, enumeration);
        listing_position::note(self.open, is_new.then_some(&request.pattern), from, to);
        if result.is_ok() {
            *self.open.optional().listed_by.lock() = Some(listing_position::request_id(ctx));
        }
        result
    }

    /// Permissions, the targets of links and Apple's attributes are looked up by path. If the
    /// directory has been renamed, they are missing or those of another one: the listing then stays
    /// where it was.
    fn fill_checked(
        &self,
        enumeration: &mut Enumeration,
        request: &QueryDirectoryRequest,
        class: DirectoryClass,
    ) -> Result<(Vec<u8>, NtStatus), Refusal> {
        let links = &self.open.optional().links_to_list;
        let before = (
            enumeration.clone_place(),
            enumeration.found,
            links.lock().clone(),
        );
        let result = self.fill(enumeration, request, class);
        let has_used_path = self.asker.hides_unreadable()
            || self.view.has_followed_link()
            || matches!(self.layout, Layout::Apple { .. });
        if has_used_path
            && let Err(refusal) = location::check_path(self.open, self.path, self.open.file)
        {
            enumeration.go_back(before.0);
            (enumeration.found, *links.lock()) = (before.1, before.2);
            return Err(refusal);
        }
        result
    }

    fn fill(
        &self,
        enumeration: &mut Enumeration,
        request: &QueryDirectoryRequest,
        class: DirectoryClass,
    ) -> Result<(Vec<u8>, NtStatus), Refusal> {
        let single = request
            .flags
            .contains(QueryDirectoryFlags::RETURN_SINGLE_ENTRY);
        let mut list = EntryWriter::new(request.output_buffer_length, 8);
        if !single {
            self.look_ahead(enumeration, class, request.output_buffer_length);
        }
        let mut status = NtStatus::SUCCESS;
        while !single || list.is_empty() {
            let mark = enumeration.clone_place();
            let pushed = match self.next(enumeration)? {
                Some(entry) => Some(self.write(entry, class, &mut list)),
                None => self.write_link(class, &mut list)?,
            };
            let Some(pushed) = pushed else { break };
            match pushed {
                Pushed::Fits => enumeration.found = true,
                Pushed::Full => {
                    enumeration.go_back(mark);
                    break;
                }
                Pushed::Cut => {
                    enumeration.go_back(mark);
                    status = NtStatus::BUFFER_OVERFLOW;
                    break;
                }
                Pushed::TooSmall => {
                    enumeration.go_back(mark);
                    return Err(Refusal::new(
                        NtStatus::INFO_LENGTH_MISMATCH,
                        "the buffer is too small for one entry",
                    ));
                }
            }
        }
        if list.is_empty() {
            let status = if enumeration.found {
                NtStatus::NO_MORE_FILES
            } else {
                NtStatus::NO_SUCH_FILE
            };
            enumeration.found = true;
            return Err(Refusal::new(status, "nothing (more) matches"));
        }
        Ok((list.finish(), status))
    }

    /// Looks at once at the entries that the reply has room for: on a network file system each has
    /// to be waited for.
    fn look_ahead(&self, enumeration: &mut Enumeration, class: DirectoryClass, room: u32) {
        let pattern = &enumeration.pattern;
        let Source::All(cursor) = &mut enumeration.source else {
            return;
        };
        let mut room = usize::try_from(room).unwrap_or(usize::MAX);
        let wanted = |name: &str| {
            if !pattern.matches(name) {
                return Some(false);
            }
            let bytes = (class.name_offset() + 2 * name.encode_utf16().count()).next_multiple_of(8);
            room = room.checked_sub(bytes)?;
            Some(true)
        };
        let is_known = cursor.membership();
        cursor.look_ahead(wanted, |name| {
            let mut entry = self.entry(name, class != DirectoryClass::Names, &is_known)?;
            if let Some(entry) = entry
                .as_mut()
                .filter(|it| has_ea_size(class) && it.ea_lengths.is_none())
            {
                entry.ea_lengths = self.directory.ea_lengths_of(&entry.name).ok();
            }
            Ok(entry)
        });
    }

    fn start_enumeration(&self, text: &str) -> Result<Enumeration, Refusal> {
        let pattern = Pattern::new(text);
        if self.open.tree.is_dfs {
            let links = self
                .view
                .dfs_links_in(self.path)
                .filter(|name| pattern.matches(name));
            *self.open.optional().links_to_list.lock() = links.map(str::to_owned).collect();
        }
        let source = if junction::is_junction(self.open) {
            Source::One(None)
        } else if pattern.has_wildcards() {
            let cursor = DirCursor::new(self.directory.as_ref(), &pattern.prefix())?;
            Source::All(Box::new(cursor))
        } else {
            // One look instead of a snapshot of what may be a large directory.
            let directory = (self.directory.as_ref(), self.path);
            let entry = self.view.find_entry(self.asker, directory, text);
            // The path may be another directory's by now.
            location::check_path(self.open, self.path, self.open.file)?;
            Source::One(entry.map(Box::new))
        };
        let dots_given = if pattern.has_wildcards() { 0 } else { 2 };
        Ok(Enumeration {
            pattern,
            source,
            dots_given,
            found: false,
        })
    }

    fn next(&self, enumeration: &mut Enumeration) -> Result<Option<DirEntry>, Refusal> {
        while let Some(name) = DOTS.get(usize::from(enumeration.dots_given)) {
            enumeration.dots_given += 1;
            if enumeration.pattern.matches(name) {
                return Ok(Some(DirEntry {
                    name: (*name).to_owned(),
                    metadata: self.dot(name)?,
                    ea_lengths: Some(Vec::new()),
                }));
            }
        }
        let pattern = &enumeration.pattern;
        match &mut enumeration.source {
            Source::One(entry) => Ok(entry.take().map(|entry| *entry)),
            Source::All(cursor) => {
                let is_known = cursor.membership();
                let look = |name: &str| {
                    if pattern.matches(name) {
                        self.entry(name, true, &is_known)
                    } else {
                        Ok(None)
                    }
                };
                Ok(cursor.next_with(look).transpose()?)
            }
        }
    }

    /// A name that has got another spelling since the listing began is listed in that one, unless
    /// the listing knows it already.
    fn entry(
        &self,
        name: &str,
        with_attributes: bool,
        is_known: &impl Fn(&str) -> bool,
    ) -> Result<Option<DirEntry>, BackendError> {
        let directory = (self.directory.as_ref(), self.path);
        let respelled = || {
            let found = self.view.find_entry(self.asker, directory, name)?;
            // The path may be another directory's by now.
            location::check_path(self.open, self.path, self.open.file).ok()?;
            (!is_known(&found.name)).then_some(found)
        };
        (self.view).entry(self.asker, directory, name, with_attributes, respelled)
    }

    /// Adds the next DFS link, which follow the entries on disk. None: there is no more.
    fn write_link(
        &self,
        class: DirectoryClass,
        list: &mut EntryWriter,
    ) -> Result<Option<Pushed>, Refusal> {
        let Some(mut links) = self
            .open
            .optional_if_used()
            .map(|state| state.links_to_list.lock())
        else {
            return Ok(None);
        };
        let Some(name) = links.last().cloned() else {
            return Ok(None);
        };
        let mut metadata = self.directory.metadata()?;
        metadata.attributes = FileAttributes::DIRECTORY;
        metadata.key.inode ^= u64::from(crc32fast::hash(name.as_bytes())) << 24;
        let pushed = if matches!(self.layout, Layout::Posix) {
            crate::posix::information(&metadata, None).write(&name, list)
        } else {
            let mut entry = self.wire_entry(
                DirEntry {
                    name,
                    metadata,
                    ea_lengths: Some(Vec::new()),
                },
                class,
            );
            entry.file_attributes |= FileAttributes::REPARSE_POINT;
            entry.reparse_tag = TAG_DFS;
            entry.write(class, list)
        };
        if matches!(pushed, Pushed::Fits) {
            links.pop();
        }
        Ok(Some(pushed))
    }

    fn write(&self, mut entry: DirEntry, class: DirectoryClass, list: &mut EntryWriter) -> Pushed {
        self.asker
            .features()
            .mark_hidden(Some(&entry.name), &mut entry.metadata);
        match &self.layout {
            Layout::Plain => self.wire_entry(entry, class).write(class, list),
            Layout::Posix => {
                let reparse_point = self.reparse_point_of(&entry.name, &entry.metadata);
                crate::posix::information(&entry.metadata, reparse_point)
                    .write(&to_posix(entry.name), list)
            }
            Layout::Apple {
                any_entry,
                has_modes,
            } => {
                let path = self
                    .path
                    .join(&entry.name)
                    .unwrap_or_else(|_| self.path.clone());
                let shown = (any_entry.as_ref())
                    .map(|any| streams::apple_attributes(self.asker, any, &path));
                let mut shown = shown.unwrap_or_default();
                if *has_modes {
                    let kind = if entry.metadata.is_directory() {
                        0o40_000
                    } else {
                        0o100_000
                    };
                    shown.mode = u16::try_from(kind | entry.metadata.mode).unwrap_or_default();
                }
                entry.ea_lengths = Some(Vec::new());
                shown.write(&self.wire_entry(entry, class), list)
            }
        }
    }

    fn reparse_point_of(&self, name: &str, metadata: &Metadata) -> Option<Vec<u8>> {
        if metadata.is_symlink() {
            // A listing needs no more of it than the header.
            let tag = if metadata.is_directory() {
                TAG_MOUNT_POINT
            } else {
                TAG_SYMLINK
            };
            return Some([tag.to_le_bytes(), [0; 4]].concat());
        }
        let is_one = metadata.attributes.contains(FileAttributes::REPARSE_POINT);
        self.directory
            .extras()
            .filter(|_| is_one)?
            .reparse_point_of(name)
            .ok()?
    }

    // MS-FSA 2.1.5.6.3.3
    fn wire_entry(&self, entry: DirEntry, class: DirectoryClass) -> DirectoryEntry {
        let metadata = &entry.metadata;
        let ea_lengths = match entry.ea_lengths {
            Some(lengths) => lengths,
            // A file whose attributes cannot be read is listed all the same.
            None if has_ea_size(class) => {
                let lengths = self.directory.ea_lengths_of(&entry.name);
                lengths.unwrap_or_default()
            }
            None => Vec::new(),
        };
        let reparse_point = self.reparse_point_of(&entry.name, metadata);
        let short_name = if has_short_name(class) {
            short_name(&entry.name)
        } else {
            String::new()
        };
        DirectoryEntry {
            file_index: 0,
            creation_time: metadata.creation,
            last_access_time: metadata.last_access,
            last_write_time: metadata.last_write,
            change_time: metadata.change,
            end_of_file: metadata.size,
            allocation_size: metadata.allocation,
            file_attributes: metadata.attributes,
            ea_size: ea_size(&ea_lengths),
            reparse_tag: crate::posix::reparse_tag(reparse_point),
            short_name,
            file_id: metadata.key.file_id(),
            file_id_128: file_id_128(metadata),
            file_name: entry.name,
        }
    }

    fn look_up(&self, path: &RelPath) -> Option<Entry> {
        let at = self.asker.reach(path).ok()?;
        self.asker.names().lookup(&at).ok()
    }

    /// Metadata of the directory, or of the one above; the root is its own parent.
    fn dot(&self, name: &str) -> Result<Metadata, Refusal> {
        let above = if name == ".." && *self.path != self.open.tree.root {
            self.path.parent()
        } else {
            None
        };
        if let Some(entry) = above.and_then(|above| self.look_up(&above)) {
            return Ok(entry.metadata);
        }
        let mut metadata = self.directory.metadata()?;
        if junction::is_junction(self.open) {
            junction::show_as_junction(&mut metadata);
        }
        Ok(metadata)
    }
}

/// A place in an enumeration to go back to.
struct ScanPosition {
    dots_given: u8,
    source: SourcePosition,
}

enum SourcePosition {
    At(usize),
    One(Option<Box<DirEntry>>),
}

impl Enumeration {
    fn clone_place(&self) -> ScanPosition {
        let source = match &self.source {
            Source::All(cursor) => SourcePosition::At(cursor.position()),
            Source::One(entry) => SourcePosition::One(entry.clone()),
        };
        ScanPosition {
            dots_given: self.dots_given,
            source,
        }
    }

    fn go_back(&mut self, place: ScanPosition) {
        self.dots_given = place.dots_given;
        match (&mut self.source, place.source) {
            (Source::All(cursor), SourcePosition::At(position)) => cursor.seek(position),
            (Source::One(entry), SourcePosition::One(before)) => *entry = before,
            (Source::All(_), SourcePosition::One(_)) | (Source::One(_), SourcePosition::At(_)) => {}
        }
    }
}

/// Tells whether a class says how large the extended attributes of a file are.
fn has_ea_size(class: DirectoryClass) -> bool {
    !matches!(class, DirectoryClass::Names | DirectoryClass::Directory)
}

fn has_short_name(class: DirectoryClass) -> bool {
    matches!(
        class,
        DirectoryClass::BothDirectory
            | DirectoryClass::IdBothDirectory
            | DirectoryClass::Id64ExtdBothDirectory
            | DirectoryClass::IdAllExtdBothDirectory
    )
}

/// The short name, if it is another than the name itself.
fn short_name(name: &str) -> String {
    if DOTS.contains(&name) {
        return String::new();
    }
    let short = smb_backend::name::short_name(name);
    if smb_backend::name::eq_ignore_case(&short, name) {
        String::new()
    } else {
        short
    }
}
