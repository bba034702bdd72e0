//! Keeps a file and its metadata together when a client changes the file. A `._` file that is not
//! trusted, or invalid, is an ordinary file and is never touched.

use std::sync::Arc;

use futures::future::BoxFuture;
use smb_backend::{BackendFile, FileKey, Opened, RelPath};
use smb_types::NtStatus;

use super::{
    Obstacle,
    convert::{Conversion, Rest},
    in_place::InPlaceStream,
    source::{Contents, Sources},
};
use crate::{
    access::Verdict,
    blocking::blocking,
    error::Refusal,
    fs::{Caller, afp_info::AfpInfo, deletion::backend_key, location},
    state::{Open, Server, Share},
};

/// The sources of a file, with what is known of a `._` file that belongs to it.
struct Found {
    sources: Sources,
    companion: Option<(Verdict, Contents)>,
}

impl Found {
    /// None: the share has no Apple rules, or the path leads to another file than `expected`.
    fn at(
        share: &Share,
        (path, expected): (&RelPath, FileKey),
        judge: impl FnOnce(&Opened, &Opened) -> Result<Verdict, Refusal>,
    ) -> Result<Option<Self>, Refusal> {
        let is_current = path.snapshot().is_none() && !path.is_set_aside();
        let Some(names) = (share.names()).filter(|_| is_current && share.features().apple) else {
            return Ok(None);
        };
        blocking(|| {
            let sources = Sources::find(&*names.backend, path)?;
            let Some(sources) = sources.filter(|it| it.file.metadata.key == expected.base()) else {
                return Ok(None);
            };
            let mut companion = None;
            if let Some(opened) = &sources.companion {
                let verdict = judge(&sources.file, opened)?;
                if verdict.is_trusted {
                    companion = Contents::of_companion(&opened.file)?.map(|all| (verdict, all));
                }
            }
            Ok(Some(Self { sources, companion }))
        })
    }

    fn for_client(caller: &dyn Caller, file: (&RelPath, FileKey)) -> Result<Option<Self>, Refusal> {
        Self::at(&caller.tree()?.share, file, |file, companion| {
            let (file, companion) = (file.file.security()?, companion.file.security()?);
            Ok(Verdict::for_client(&caller.asker()?, &file, &companion))
        })
    }

    fn conversion<'a>(&'a self, server: &'a Arc<Server>, share: &'a Arc<Share>) -> Conversion<'a> {
        Conversion {
            server,
            share,
            fs: &*share.names().expect("it was found on a disk share").backend,
            sources: &self.sources,
            rest: Rest::Keep,
        }
    }

    async fn convert(&self, server: &Arc<Server>, share: &Arc<Share>) -> Result<(), Obstacle> {
        if (self.companion.as_ref()).is_some_and(|(verdict, _)| verdict.is_private) {
            return Err(Obstacle::Private);
        }
        self.conversion(server, share).run(true).await
    }
}

/// Converts a file's metadata before one of these streams is written, deleted or renamed. Does
/// nothing unless the client sees one of them in Samba's formats.
///
/// # Errors
/// SHARING_VIOLATION if a client has the `._` file open; those of the file system.
pub(crate) async fn before_stream_change(
    caller: &dyn Caller,
    file: (&RelPath, FileKey),
    streams: &[&str],
) -> Result<(), Refusal> {
    let Some(found) = Found::for_client(caller, file)? else {
        return Ok(());
    };
    let (server, share) = (caller.server(), &caller.tree()?.share);
    let has_one = |all: &Contents| streams.iter().any(|name| all.stream(name).is_some());
    let attribute = || blocking(|| Contents::of_attribute(&*found.sources.file.file));
    let result = match &found.companion {
        Some((verdict, contents)) if verdict.is_readable && has_one(contents) => {
            found.convert(server, share).await
        }
        _ if attribute()?.as_ref().is_some_and(has_one) => {
            found.conversion(server, share).run(false).await
        }
        _ => Ok(()),
    };
    result.map_err(Obstacle::into_refusal)
}

/// Tells whether an open file is a stream that was last seen in Samba's formats.
pub(crate) fn is_in_place(file: &dyn BackendFile) -> bool {
    let wrapped = file.as_any().downcast_ref::<AfpInfo>();
    let stream = wrapped.map_or(file, |info| &*info.0).as_any();
    (stream.downcast_ref::<InPlaceStream>()).is_some_and(InPlaceStream::is_in_place)
}

/// As [`before_stream_change`], for an open's own stream and the stream that it is to replace.
pub(crate) async fn before_change_through(
    caller: &dyn Caller,
    open: &Open,
    replaced: Option<&str>,
) -> Result<(), Refusal> {
    if !open.tree.share.features().apple {
        return Ok(());
    }
    let own = location::current_stream(caller.server(), open);
    let streams: Vec<_> = own.as_deref().into_iter().chain(replaced).collect();
    let path = location::current_path(caller.server(), open);
    before_stream_change(caller, (&path, backend_key(open.file)), &streams).await?;
    // This moves the handle to the converted stream, which it then follows through a rename.
    let file = open.view()?;
    Ok(blocking(|| file.metadata()).map(drop)?)
}

/// Converts a file's `._` file before the file gets another name or other permissions.
///
/// # Errors
/// SHARING_VIOLATION if a client has the `._` file open; ACCESS_DENIED if the conversion would
/// reveal data that the client may not pass on; those of the file system.
pub(crate) async fn detach(caller: &dyn Caller, open: &Open) -> Result<(), Refusal> {
    if !open.tree.share.features().apple {
        return Ok(());
    }
    let path = location::current_path(caller.server(), open);
    let file = (&path, backend_key(open.file));
    let Some(found) = Found::for_client(caller, file)?.filter(|it| it.companion.is_some()) else {
        return Ok(());
    };
    let result = found.convert(caller.server(), &caller.tree()?.share).await;
    result.map_err(Obstacle::into_refusal)
}

/// Prepares a rename or a new link. `replaced` is the file that has the new name now.
///
/// # Errors
/// As [`detach`].
pub(crate) async fn before_new_name(
    caller: &dyn Caller,
    open: &Open,
    replaced: Option<(&RelPath, FileKey)>,
) -> Result<(), Refusal> {
    detach(caller, open).await?;
    if let Some(file) = replaced {
        before_removal(caller.server(), &open.tree.share, file, Removal::Replace).await;
    }
    Ok(())
}

/// How a file loses its name or its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    Delete,
    /// Another file takes its name.
    Replace,
    /// A CREATE discards its data and streams.
    Overwrite,
}

/// Removes a file's `._` file, so that the next file of that name does not inherit it. It is
/// converted if the file may outlive the operation. One that cannot be removed without loss stays.
// Boxed, because closing the server's open may start a deletion, which comes back here.
pub(crate) fn before_removal<'a>(
    server: &'a Arc<Server>,
    share: &'a Arc<Share>,
    file: (&'a RelPath, FileKey),
    how: Removal,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        if let Err(error) = remove_companion(server, share, file, how).await {
            tracing::debug!(%error, "the ._ file of a deleted or replaced file stays");
        }
    })
}

async fn remove_companion(
    server: &Arc<Server>,
    share: &Arc<Share>,
    file: (&RelPath, FileKey),
    how: Removal,
) -> Result<(), Obstacle> {
    let found = Found::at(share, file, |file, companion| {
        let (file, companion) = (file.file.security()?, companion.file.security()?);
        Ok(Verdict::for_server(&server.accounts(), &file, &companion))
    });
    let Some(found) = found.map_err(Obstacle::Cluster)? else {
        return Ok(());
    };
    let (Some(companion), Some(_)) = (&found.sources.companion, &found.companion) else {
        return Ok(());
    };
    let file = &found.sources.file.metadata;
    // Programs that copy a tree save `._f` first, and then replace `f`.
    if how != Removal::Delete && companion.metadata.change > file.change {
        return Ok(());
    }
    // A directory may turn out not to be empty.
    let is_linked = file.is_directory() || file.links > 1;
    let is_kept = is_linked || share.features().recycle.is_on;
    if how == Removal::Replace || (how == Removal::Delete && is_kept) {
        match found.convert(server, share).await {
            // The recycle bin keeps nothing on a full disk.
            Err(Obstacle::Storage(error))
                if error.status() == NtStatus::DISK_FULL
                    && how == Removal::Delete
                    && !is_linked => {}
            result => return result,
        }
    }
    let conversion = found.conversion(server, share);
    conversion.remove_after(companion, || Ok(())).await
}
