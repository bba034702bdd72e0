//! `holdfast keep-addresses`: a process beside the node that has the public addresses in its hands.
//! It removes them when the node's process is gone, whatever has killed it, and when the node's
//! lease has run out, though the process may be stopped. If both processes end at once, the kernel
//! removes the addresses when their lifetime expires, and a node that starts does so before.
//!
//! It reads a line of JSON for each request from standard input and answers with one. A file names
//! the addresses that it may have added: what is not in there is never removed.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use holdfast_base::exit::{Failure, UNAVAILABLE};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{PidfdFlags, getppid, pidfd_open},
};
use serde::{Deserialize, Serialize};

use super::{
    address_file::{AddressFile, Writing},
    card::{self, Card},
    netlink::{At, Netlink},
    repeats::{Burst, Repeats},
};

/// `keep-addresses`.
#[derive(Debug, Args)]
pub struct KeepArgs {
    /// The file that names them
    pub file: PathBuf,
}

/// What the node asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Says what time it is.
    Time,
    /// Adds an address; its neighbours are told, several times.
    Add {
        /// The address.
        address: IpAddr,
        /// Length of its subnet's prefix.
        prefix: u8,
        /// The interface.
        interface: String,
        /// Until when it may stay, unless that is extended.
        until_ms: u64,
    },
    /// Removes an address.
    Remove {
        /// The address.
        address: IpAddr,
    },
    /// All addresses may stay until then.
    Extend {
        /// As told by `Time`.
        until_ms: u64,
    },
    /// Ends connections to an earlier holder; repeated as the announcement is.
    Reset {
        /// The address and port that they went to.
        own: SocketAddr,
        /// The other ends.
        clients: Vec<SocketAddr>,
    },
}

/// The answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// It is done.
    Done {
        /// The time of this process.
        now_ms: u64,
        /// The addresses that are there.
        present: Vec<IpAddr>,
    },
    /// Another machine answers for the address.
    Taken {
        /// Its card.
        by: String,
    },
    /// An address was not added before the time was over.
    Late {
        /// Why.
        because: String,
    },
    /// It cannot be done.
    Failed {
        /// Why.
        because: String,
    },
}

/// The kernel takes whole seconds, and looks some seconds apart.
const LIFETIME: Duration = Duration::from_secs(4);
/// How often that is renewed.
const RENEWAL: Duration = Duration::from_secs(1);
/// Longest wait for a process that ends.
const CLOSING_MAX: Duration = Duration::from_millis(50);

struct Keeper {
    file: AddressFile,
    netlink: Netlink,
    began: Instant,
    present: BTreeMap<IpAddr, At>,
    until_ms: u64,
    renewed: Instant,
    /// Sends announcements; opened for the first one.
    announcer: Option<OwnedFd>,
    repeats: Repeats<Burst>,
}

/// Runs until standard input ends.
///
/// # Errors
/// Another such process is there, or the system refuses.
pub fn run(args: &KeepArgs) -> Result<(), Failure> {
    ignore_signals();
    let parent = getppid().and_then(|parent| pidfd_open(parent, PidfdFlags::empty()).ok());
    let failed = |what: &str, error: io::Error| {
        let because = format!("{what} {}: {error}", args.file.display());
        Failure::new(UNAVAILABLE, because)
    };
    // One process at a time removes and adds: that of a former node ends when it has removed.
    let lock = args.file.with_extension("lock");
    let lock =
        File::create(&lock).map_err(|error| failed("cannot create the lock file of", error))?;
    lock.lock().map_err(|error| failed("cannot lock", error))?;
    let now = Instant::now();
    let mut keeper = Keeper {
        file: AddressFile::start(args.file.clone())
            .map_err(|error| failed("cannot start a thread to write", error))?,
        netlink: Netlink::open()
            .map_err(|error| failed("cannot open a netlink socket for", error))?,
        began: now,
        present: BTreeMap::new(),
        until_ms: 0,
        renewed: now,
        announcer: None,
        repeats: Repeats::new(),
    };
    keeper
        .remove_former(&args.file)
        .map_err(|error| failed("cannot remove the addresses in", error))?;
    let served = keeper.serve();
    wait_for_end_of(parent.as_ref());
    keeper.remove_all();
    served.map_err(|error| failed("cannot receive requests for", error))
}

/// A process that is killed closes its files one after the other. Its clients hear that it is gone
/// only while the address is there.
fn wait_for_end_of(parent: Option<&OwnedFd>) {
    let longest = Timespec::try_from(CLOSING_MAX).ok();
    if let Some(parent) = parent {
        // Without an answer the addresses go now.
        let _ = poll(&mut [PollFd::new(parent, PollFlags::IN)], longest.as_ref());
    }
}

/// Only the end of the node ends this process: a service manager signals both at once.
fn ignore_signals() {
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
        #[expect(unsafe_code, reason = "a function of the C library")]
        // SAFETY: no handler is installed; the signal is ignored from now on.
        unsafe {
            libc::signal(signal, libc::SIG_IGN);
        }
    }
}

/// The addresses that a file names.
#[must_use]
pub fn named(file: &Path) -> Vec<IpAddr> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

impl Keeper {
    /// Removes what a former process has left.
    fn remove_former(&mut self, file: &Path) -> io::Result<()> {
        let named = named(file);
        if !named.is_empty() {
            for at in self.netlink.marked()? {
                if named.contains(&at.address) {
                    self.netlink.remove(at)?;
                }
            }
            self.name_present(None).wait(Duration::MAX)?;
        }
        Ok(())
    }

    fn serve(&mut self) -> io::Result<()> {
        // Not its buffer: what is in there, no poll sees.
        let (input, mut buffer) = (io::stdin(), Vec::new());
        loop {
            let wait = self.next_look().map(Timespec::try_from).transpose();
            let wait = wait.map_err(io::Error::other)?;
            let ready = poll(&mut [PollFd::new(&input, PollFlags::IN)], wait.as_ref())?;
            self.renew_or_remove();
            if ready == 0 {
                // One round at a time: no number of them delays a request or a removal.
                if let Some((address, burst)) = self.repeats.take_due(Instant::now()) {
                    // A later round may succeed.
                    _ = self.send(address, &burst);
                }
                continue;
            }
            let mut piece = [0; 4096];
            let length = rustix::io::read(&input, &mut piece)?;
            if length == 0 {
                return Ok(());
            }
            buffer.extend(&piece[..length]);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                let reply = match serde_json::from_slice(&line) {
                    Ok(request) => self.carry_out(request),
                    Err(error) => failed(&error),
                };
                let mut line = serde_json::to_vec(&reply)?;
                line.push(b'\n');
                io::stdout().write_all(&line)?;
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Time until the addresses have to be renewed, removed or announced.
    fn next_look(&self) -> Option<Duration> {
        let left = Duration::from_millis(self.until_ms.saturating_sub(self.now_ms()));
        let renewal = RENEWAL.saturating_sub(self.renewed.elapsed());
        let round = (self.repeats.next_due()).map_or(Duration::MAX, |due| {
            due.saturating_duration_since(Instant::now())
        });
        (!self.present.is_empty()).then(|| left.min(renewal).min(round))
    }

    fn renew_or_remove(&mut self) {
        if self.present.is_empty() {
            return;
        }
        if self.until_ms <= self.now_ms() {
            self.remove_all();
        } else if self.renewed.elapsed() >= RENEWAL {
            self.renew();
        }
    }

    fn renew(&mut self) {
        self.renewed = Instant::now();
        let all: Vec<_> = self.present.values().copied().collect();
        // It is tried again at the next renewal.
        _ = self.netlink.make_secondary(&all, LIFETIME);
        for at in &all {
            // It is tried again, and the kernel removes what is not renewed.
            _ = self.netlink.renew(*at, LIFETIME);
        }
    }

    fn remove_all(&mut self) {
        let removed = std::mem::take(&mut self.present);
        for at in removed.values() {
            self.repeats.cancel(at.address);
            // What fails here ends with its lifetime.
            _ = self.netlink.remove(*at);
        }
    }

    fn carry_out(&mut self, request: Request) -> Reply {
        let done = match request {
            Request::Time => Ok(()),
            Request::Extend { until_ms } => {
                self.until_ms = until_ms;
                self.renew_or_remove();
                Ok(())
            }
            Request::Add {
                address,
                prefix,
                interface,
                until_ms,
            } => match self.add(address, prefix, &interface, until_ms) {
                Ok(Some(reply)) => return reply,
                Ok(None) => Ok(()),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                    let because = error.to_string();
                    return Reply::Late { because };
                }
                Err(error) => Err(error),
            },
            Request::Remove { address } => self.remove(address),
            Request::Reset { own, clients } => {
                self.begin_burst(own.ip(), Burst::Resets(own.port(), clients))
            }
        };
        match done {
            Ok(()) => Reply::Done {
                now_ms: self.now_ms(),
                present: self.present.keys().copied().collect(),
            },
            Err(error) => failed(&error),
        }
    }

    fn add(
        &mut self,
        address: IpAddr,
        prefix: u8,
        interface: &str,
        until_ms: u64,
    ) -> io::Result<Option<Reply>> {
        let card = Card::find(interface)?;
        if let Some(mac) = card.other_owner(address)? {
            let by = mac.map(|byte| format!("{byte:02x}")).join(":");
            return Ok(Some(Reply::Taken { by }));
        }
        // The other addresses have to be extended or removed before the lease expires.
        let left = Duration::from_millis(until_ms.saturating_sub(self.now_ms()));
        if !left.is_zero() {
            self.until_ms = until_ms;
            self.name_present(Some(address)).wait(left / 2)?;
        }
        // The node may have been stopped since it asked, or the neighbours slow.
        if until_ms <= self.now_ms() {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the lease has expired",
            ));
        }
        let at = At {
            address,
            prefix,
            interface: card.index(),
        };
        self.netlink.add(at, LIFETIME)?;
        self.present.insert(address, at);
        // The address is there, and the answer must say so. The announcement is repeated.
        _ = self.begin_burst(address, Burst::Announcement(card));
        Ok(None)
    }

    /// Sends the first round and schedules the others, if the address is here.
    fn begin_burst(&mut self, address: IpAddr, burst: Burst) -> io::Result<()> {
        if !self.present.contains_key(&address) {
            return Ok(());
        }
        let sent = self.send(address, &burst);
        self.repeats.begin(address, burst, Instant::now());
        sent
    }

    fn send(&mut self, address: IpAddr, burst: &Burst) -> io::Result<()> {
        match burst {
            Burst::Announcement(card) => {
                let socket = self
                    .announcer
                    .take()
                    .map_or_else(card::sending_socket, Ok)?;
                card.announce(self.announcer.insert(socket), address)
            }
            Burst::Resets(port, clients) => {
                card::reset_clients(SocketAddr::new(address, *port), clients)
            }
        }
    }

    fn remove(&mut self, address: IpAddr) -> io::Result<()> {
        if let Some(at) = self.present.get(&address) {
            self.netlink.remove(*at)?;
            self.present.remove(&address);
            self.repeats.cancel(address);
            // With the first address of a subnet, the kernel removes the others.
            self.renew();
            // Until this is written the file names one address too many, as after a crash.
            drop(self.name_present(None));
        }
        Ok(())
    }

    /// Writes down what may be on an interface from now on.
    fn name_present(&self, more: Option<IpAddr>) -> Writing {
        self.file.write(self.present.keys().copied().chain(more))
    }
}

fn failed(error: &impl ToString) -> Reply {
    Reply::Failed {
        because: error.to_string(),
    }
}
