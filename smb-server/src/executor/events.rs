//! The sockets that the threads wait for, all in one epoll: a thread that is free hears of the next
//! one.

use std::{
    collections::BTreeMap,
    io,
    mem::MaybeUninit,
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::RwLock;
use rustix::event::{
    EventfdFlags, Timespec,
    epoll::{self, CreateFlags, Event, EventData, EventFlags},
    eventfd,
};

use super::socket::{READABLE, Socket, WRITABLE, Watched};

/// Events that one thread takes at a time; the rest wakes the next one.
const EVENTS: usize = 16;
/// The names of what is no socket.
const BELL: u64 = 0;
const END: u64 = 1;

/// What there is to wait for.
#[derive(Debug)]
pub(super) struct Events {
    epoll: OwnedFd,
    /// Wakes one thread each time.
    bell: OwnedFd,
    /// Wakes all threads from then on.
    end: OwnedFd,
    sockets: RwLock<BTreeMap<u64, Arc<Socket>>>,
    next: AtomicU64,
    has_ended: AtomicBool,
}

impl Events {
    pub(super) fn new() -> io::Result<Self> {
        let events = Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            bell: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            end: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            sockets: RwLock::default(),
            next: AtomicU64::new(END + 1),
            has_ended: AtomicBool::new(false),
        };
        let add = |fd: &OwnedFd, name, flags| {
            epoll::add(&events.epoll, fd, EventData::new_u64(name), flags)
        };
        add(&events.bell, BELL, EventFlags::IN | EventFlags::ET)?;
        add(&events.end, END, EventFlags::IN)?;
        Ok(events)
    }

    /// Takes a socket in, and gives it a name.
    pub(super) fn add(&self, socket: &Arc<Socket>) -> io::Result<u64> {
        let name = self.next.fetch_add(1, Ordering::Relaxed);
        self.sockets.write().insert(name, Arc::clone(socket));
        let data = EventData::new_u64(name);
        let added = epoll::add(&self.epoll, socket.as_fd(), data, EventFlags::ONESHOT);
        if added.is_err() {
            self.sockets.write().remove(&name);
        }
        Ok(added.map(|()| name)?)
    }

    /// Waits for the next event that a task of this socket wants.
    pub(super) fn watch(&self, watched: &Watched) {
        if !self.is_over(watched) {
            self.ask_for(watched);
        }
    }

    /// Tells whether there will be no more events. Then the socket's tasks are woken: one that
    /// began to wait in the last moment was not among those that the end has woken.
    pub(super) fn is_over(&self, watched: &Watched) -> bool {
        let is_over = self.has_ended.load(Ordering::SeqCst);
        if is_over {
            watched.socket.happened(EventFlags::HUP);
        }
        is_over
    }

    fn ask_for(&self, watched: &Watched) {
        // Reader and writer may ask at once, and the kernel keeps what was said last.
        let _turn = watched.socket.asking.lock();
        let wanted = watched.socket.wanted();
        if wanted == 0 {
            return;
        }
        let mut flags = EventFlags::ONESHOT;
        flags.set(EventFlags::IN, wanted & READABLE != 0);
        flags.set(EventFlags::OUT, wanted & WRITABLE != 0);
        let data = EventData::new_u64(watched.name);
        // It fails when the connection has just ended.
        let _ = epoll::modify(&self.epoll, watched.socket.as_fd(), data, flags);
    }

    /// Forgets it.
    pub(super) fn remove(&self, name: u64) {
        let removed = self.sockets.write().remove(&name);
        if let Some(socket) = removed {
            // It would go by itself with the descriptor, which another thread may still look at.
            let _ = epoll::delete(&self.epoll, socket.as_fd());
        }
    }

    /// Wakes the tasks of sockets where something has happened, and waits for that if `waits`. Says
    /// whether this thread was rung for.
    pub(super) fn wait(&self, waits: bool) -> bool {
        let mut room = [const { MaybeUninit::<Event>::uninit() }; EVENTS];
        let at_once = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // Interrupted by a signal: the caller looks again.
        let Ok((happened, _)) =
            epoll::wait(&self.epoll, &mut room[..], (!waits).then_some(&at_once))
        else {
            return false;
        };
        let mut rung = false;
        for event in happened {
            let (name, flags) = (event.data.u64(), event.flags);
            match name {
                BELL => rung = true,
                END => {}
                _ => {
                    // What is woken may drop the socket, which needs the lock.
                    let socket = self.sockets.read().get(&name).cloned();
                    if let Some(socket) = socket
                        && socket.happened(flags) != 0
                    {
                        self.ask_for(&Watched { socket, name });
                    }
                }
            }
        }
        rung
    }

    /// Wakes one thread that waits.
    pub(super) fn ring(&self) {
        write_to(&self.bell);
    }

    /// Wakes all threads, and lets none wait any more. Tasks that wait for their sockets are woken,
    /// too: each is kept by the waker that it left there.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
        write_to(&self.end);
        let sockets = std::mem::take(&mut *self.sockets.write());
        for socket in sockets.values() {
            socket.happened(EventFlags::HUP);
        }
    }
}

/// Each write is an event, whatever was written before.
fn write_to(eventfd: &OwnedFd) {
    // It fails when 2^64 of them were not read: then the descriptor is ready for good.
    let _ = rustix::io::write(eventfd.as_fd(), &1_u64.to_ne_bytes());
}
