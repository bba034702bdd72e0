//! Changes that programs of this machine make in the watched directories of one share, beside SMB.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use persistence_model::ShareId;
use smb_backend::{Observer, OutsideChange, OutsideKind, RelPath};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Notify,
};

use super::{
    message::{Directory, NamedChange},
    recent_names::exists_after,
    registry::Source,
    route::{Origin, route},
};
use crate::{access::Names, blocking::blocking, state::Server, store::StoreExt as _};

/// Events gather so long before they are read. Most are this node's own, and the kernel joins equal
/// ones meanwhile.
const GATHER: Duration = Duration::from_millis(25);
/// Where the kernel does not name the process, a name that SMB has reported so lately is its echo.
const ECHO_MAX: Duration = Duration::from_secs(1);

struct Kernel {
    server: Arc<Server>,
    share: ShareId,
    /// The file system that is observed; None while nothing is watched.
    names: Option<Weak<Names>>,
    observer: Option<AsyncFd<Observer>>,
}

/// Runs until it is dropped. A file system that hangs keeps one thread.
pub(super) async fn run(server: Arc<Server>, share: ShareId, wake: Arc<Notify>) {
    let mut kernel = Kernel {
        server,
        share,
        names: None,
        observer: None,
    };
    loop {
        kernel.follow_share().await;
        kernel.follow_watches();
        loop {
            tokio::select! {
                () = wake.notified() => break,
                () = kernel.report_events() => {}
            }
        }
    }
}

impl Kernel {
    /// Has an observer exactly while the share is watched and served.
    async fn follow_share(&mut self) {
        let (server, share) = (&self.server, self.share);
        let is_watched = server
            .notify
            .with(|tables| tables.directories.has_share(share));
        let name = server
            .store
            .with_state(|state| Some(state.share(share)?.name.clone()));
        let names = match name.filter(|_| is_watched) {
            Some(name) => server
                .share(&name)
                .await
                .ok()
                .and_then(|share| share.names().cloned()),
            None => None,
        };
        let now = is_watched.then(|| names.as_ref().map_or_else(Weak::new, Arc::downgrade));
        match (&self.names, &now) {
            (Some(before), Some(now)) if before.ptr_eq(now) => return,
            (Some(_), Some(_)) => drop(
                server
                    .notify
                    .with(|tables| tables.restart(Source::Kernel(share))),
            ),
            _ => {}
        }
        self.names = now;
        // The end of the former one waits for the kernel, too.
        blocking(|| {
            let observer = names.and_then(|names| names.observer());
            self.observer = observer.and_then(register);
        });
    }

    fn follow_watches(&mut self) {
        let (registry, source) = (&self.server.notify, Source::Kernel(self.share));
        loop {
            let next: Vec<(Directory, bool)> = registry.with(|tables| {
                // A first watch that has come since `follow_share` is for the next round.
                let is_early = self.names.is_none() && tables.directories.has_share(self.share);
                if is_early {
                    Vec::new()
                } else {
                    tables.next_for(source)
                }
            });
            if next.is_empty() {
                return;
            }
            if let Some(observer) = &mut self.observer {
                blocking(|| {
                    for (directory, on) in next {
                        observer
                            .get_mut()
                            .set(&directory.path, directory.recursive, on);
                    }
                });
            }
            registry.worked_off(source);
        }
    }

    /// Waits for events and reports them. Nothing is lost when the call is given up.
    async fn report_events(&mut self) {
        let Some(observer) = &mut self.observer else {
            return std::future::pending().await;
        };
        let Ok(mut ready) = observer.readable_mut().await else {
            return std::future::pending().await;
        };
        tokio::time::sleep(GATHER).await;
        let observer = ready.get_inner_mut();
        let (mount, has_echoes) = (observer.mount(), observer.has_echoes());
        let found = blocking(|| observer.read());
        if !found.has_more {
            ready.clear_ready();
        }
        for change in &found.changes {
            let changes = named(change);
            if !(has_echoes && changes.iter().all(|change| self.is_echo(change))) {
                route(
                    &self.server,
                    self.share,
                    &changes,
                    Origin {
                        remote: None,
                        mount: Some(mount),
                    },
                );
            }
        }
        if found.has_lost {
            self.server
                .notify
                .with(|tables| tables.lose_all(Source::Kernel(self.share)));
        }
    }

    fn is_echo(&self, change: &NamedChange<'_>) -> bool {
        let path = change.path.folded();
        let last = self
            .server
            .notify
            .with(|tables| tables.recent.last(self.share, &path));
        last.is_some_and(|last| {
            Some(last.exists) == exists_after(change.action) && last.at.elapsed() < ECHO_MAX
        })
    }
}

#[expect(unsafe_code, reason = "tokio has no safe way to wait for a descriptor")]
fn register(observer: Observer) -> Option<AsyncFd<Observer>> {
    // SAFETY: an observer owns one descriptor for as long as it exists, and is never replaced
    // inside the result.
    unsafe { AsyncFd::register_with_interest(observer, Interest::READABLE) }.ok()
}

/// A change as SMB says it.
fn named(change: &OutsideChange) -> Vec<NamedChange<'_>> {
    type Filter = CompletionFilter;
    const fn one(path: &RelPath, action: NotifyAction, filter: Filter) -> NamedChange<'_> {
        NamedChange {
            path,
            stream: None,
            action,
            filter,
        }
    }
    let path = &change.path;
    let name = if change.is_directory {
        Filter::DIR_NAME
    } else {
        Filter::FILE_NAME
    };
    let times = Filter::LAST_WRITE | Filter::LAST_ACCESS | Filter::CREATION;
    match &change.kind {
        OutsideKind::Added => vec![one(path, NotifyAction::Added, name)],
        OutsideKind::Removed => vec![one(path, NotifyAction::Removed, name)],
        OutsideKind::Written => vec![one(
            path,
            NotifyAction::Modified,
            Filter::SIZE | Filter::LAST_WRITE,
        )],
        OutsideKind::Attributes => {
            let any = times | Filter::ATTRIBUTES | Filter::SECURITY | Filter::EA;
            vec![one(path, NotifyAction::Modified, any)]
        }
        OutsideKind::MovedFrom(from) if from.parent() == path.parent() => {
            vec![
                one(from, NotifyAction::RenamedOldName, name),
                one(path, NotifyAction::RenamedNewName, name),
            ]
        }
        OutsideKind::MovedFrom(from) => vec![
            one(from, NotifyAction::Removed, name),
            one(path, NotifyAction::Added, name),
        ],
    }
}
