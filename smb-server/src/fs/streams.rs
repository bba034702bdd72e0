//! Lists named streams, and opens them for an operation. Such an open is a CREATE like any other, so
//! permissions, share modes, leases, the audit and watchers apply to it.

use std::sync::Arc;

use futures::future::BoxFuture;
use smb_backend::{OpenHow, RelPath, StreamInfo, Want};
use smb_proto::{apple::EntryAttributes, message::create::CreateRequest};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, Dialect, FileId, NtStatus, ShareAccess,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Caller,
    apple_double::InPlace,
    close,
    create::{self, CreateParams},
    deletion::backend_key,
    location,
    parent_lease::Changes,
};
use crate::{
    access::{Asker, Reached},
    apple::{AFP_INFO, AFP_INFO_BYTES, AFP_RESOURCE, FINDER_INFO},
    blocking::blocking,
    error::Refusal,
    state::{Connection, Open, Server, Session, TreeConnect},
};

/// The named streams of an open's file, as the caller sees them.
pub(crate) fn list(caller: &dyn Caller, open: &Open) -> Result<Vec<StreamInfo>, Refusal> {
    let (file, share) = (open.view()?, &open.tree.share);
    let mut in_place = InPlace::default();
    if share.features().apple {
        let address = caller.connection().peer.ip();
        let asker = caller.server().asker(caller.session()?, share, address)?;
        let path = location::current_path(caller.server(), open);
        in_place = blocking(|| InPlace::of(&asker, &path))?.only_of(backend_key(open.file));
    }
    Ok(in_place.beside(blocking(|| file.streams())?))
}

/// What a Mac's listing shows of an entry. `any_entry`: a path in the same directory. Blocks.
pub(crate) fn apple_attributes(
    asker: &Asker,
    any_entry: &Reached,
    path: &RelPath,
) -> EntryAttributes {
    let (names, in_place) = (asker.names(), InPlace::of(asker, path).unwrap_or_default());
    let own = names.read(path, |fs, path| fs.streams(path));
    let mut shown = EntryAttributes {
        maximal_access: asker.maximal_of_entry(any_entry, path),
        ..EntryAttributes::default()
    };
    for stream in in_place.beside(own.unwrap_or_default()) {
        if stream.name.eq_ignore_ascii_case(AFP_RESOURCE) {
            shown.resource_fork_bytes = stream.size;
        } else if stream.name.eq_ignore_ascii_case(AFP_INFO) && stream.size == AFP_INFO_BYTES as u64
        {
            let (how, mut info) = (OpenHow::existing(Want::READ), [0; AFP_INFO_BYTES]);
            let own = names.read(path, |fs, path| fs.open_stream(path, AFP_INFO, &how));
            let file = own.ok().map(|opened| opened.file);
            let file = file.or_else(|| Some(Arc::new(in_place.open(names, AFP_INFO)?)));
            if file.is_some_and(|file| file.read_at(0, &mut info).is_ok()) {
                shown.finder_info.copy_from_slice(&info[FINDER_INFO]);
            }
        }
    }
    shown
}

/// An open stream that the client does not know of.
#[must_use = "it stays open until `close`"]
pub(super) struct StreamHandle {
    pub(super) open: Arc<Open>,
}

impl StreamHandle {
    /// Opens a stream of an open's file for reading.
    pub(super) async fn to_read(
        caller: &mut dyn Caller,
        file: &Open,
        name: &str,
    ) -> Result<Self, Refusal> {
        let request = CreateRequest {
            desired_access: AccessMask::READ_DATA,
            share_access: ShareAccess::ALL,
            create_disposition: CreateDisposition::Open,
            ..CreateRequest::default()
        };
        Self::open(caller, file, name, request).await
    }

    /// Opens or creates a stream of an open's file. No other client reads or writes it meanwhile.
    pub(super) async fn to_write(
        caller: &mut dyn Caller,
        file: &Open,
        name: &str,
    ) -> Result<Self, Refusal> {
        let request = CreateRequest {
            desired_access: AccessMask::WRITE_DATA,
            share_access: ShareAccess::DELETE,
            create_disposition: CreateDisposition::OpenIf,
            ..CreateRequest::default()
        };
        Self::open(caller, file, name, request).await
    }

    async fn open(
        caller: &mut dyn Caller,
        file: &Open,
        name: &str,
        request: CreateRequest,
    ) -> Result<Self, Refusal> {
        let negotiated = caller.connection().negotiated();
        let negotiated = negotiated.ok_or(Refusal::invalid("nothing is negotiated"))?;
        let mut params = CreateParams::read(&request, negotiated, &file.tree, None)?;
        let mut retries = location::Retries::default();
        params.target.path = loop {
            match location::own_path(caller.server(), file) {
                Ok(path) => break path,
                Err(refusal) => retries.after(caller, file, refusal).await?,
            }
        };
        params.target.stream = Some(name.to_owned());
        params.options |= CreateOptions::OPEN_REPARSE_POINT;
        params.options |= file.create_options & CreateOptions::APPLE;
        (params.options).set(CreateOptions::WRITE_THROUGH, file.write_through);
        let mut nested = Nested {
            caller,
            tree: &file.tree,
        };
        let open = Box::pin(create::create(&mut nested, "", &mut params))
            .await?
            .open;
        let is_same = open.file.unnamed() == file.file.unnamed();
        let stream = Self { open };
        if is_same {
            return Ok(stream);
        }
        stream.close(caller).await?;
        Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the file was renamed while its stream was opened",
        ))
    }

    pub(super) async fn close(self, caller: &mut dyn Caller) -> Result<(), Refusal> {
        if !self.open.begin_close() {
            return Ok(());
        }
        let mut nested = Nested {
            caller,
            tree: &self.open.tree,
        };
        Box::pin(close::close(&mut nested, &self.open)).await
    }
}

/// The same client through the tree connect of a file. Its handles are not those of the request.
struct Nested<'a> {
    caller: &'a mut dyn Caller,
    tree: &'a Arc<TreeConnect>,
}

impl Caller for Nested<'_> {
    fn server(&self) -> &Arc<Server> {
        self.caller.server()
    }

    fn connection(&self) -> &Arc<Connection> {
        self.caller.connection()
    }

    fn session(&self) -> Result<&Arc<Session>, Refusal> {
        self.caller.session()
    }

    fn tree(&self) -> Result<&Arc<TreeConnect>, Refusal> {
        Ok(self.tree)
    }

    fn dialect(&self) -> Dialect {
        self.caller.dialect()
    }

    fn command_name(&self) -> &'static str {
        self.caller.command_name()
    }

    fn is_replay(&self) -> bool {
        false
    }

    fn channel_sequence(&self) -> u16 {
        self.caller.channel_sequence()
    }

    fn is_signed(&self) -> bool {
        self.caller.is_signed()
    }

    fn is_encrypted(&self) -> bool {
        self.caller.is_encrypted()
    }

    fn cancelled(&self) -> CancellationToken {
        self.caller.cancelled()
    }

    fn begin_wait(&mut self) -> BoxFuture<'_, Result<(), Refusal>> {
        self.caller.begin_wait()
    }

    fn silent_until(&self) -> Option<Instant> {
        self.caller.silent_until()
    }

    fn end_silence(&mut self) -> BoxFuture<'_, ()> {
        self.caller.end_silence()
    }

    fn tell_pending(&mut self) -> BoxFuture<'_, ()> {
        self.caller.tell_pending()
    }

    fn slow_down(&mut self) {
        self.caller.slow_down();
    }

    fn opened(&mut self, _: FileId) {}

    fn leave_open(&mut self) {}

    fn directories_changed(&mut self, changes: Changes) {
        self.caller.directories_changed(changes);
    }
}
