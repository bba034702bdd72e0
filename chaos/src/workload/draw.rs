//! Which request comes next. Each seed has a random subset of the features, so that rare pairs of
//! requests meet often.

use raftstore::environment::Random;

use super::INNER;
use super::operations::{self, Drawn};
use crate::checker::linear::namespace::{
    DELETE, DIRECTORIES, Disposition, FILES, Handle, Input, Opening, Path, READ, Replace, Request,
    SLOTS, STREAM, WRITE,
};

/// A kind of request that a run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Feature {
    /// Directories, created and deleted
    Directories,
    /// Renames, also of directories and over files
    Renames,
    /// Hard links
    Links,
    /// Named streams
    Streams,
    /// Delete on close, and marks for deletion
    Deletes,
    /// POSIX semantics for deleting and replacing
    Posix,
    /// Exclusive, shared, stacked and waiting byte-range locks
    Locks,
    /// Oplocks, leases and directory leases
    Caching,
    /// Two requests in flight
    Pairs,
    /// Names in upper case, too
    Spellings,
    /// Paths of 3,500 bytes
    LongPaths,
    /// A share within the share
    NestedShares,
    /// Files that are renamed and created outside SMB
    Outside,
    /// Attributes, sizes, listings and resiliency
    Others,
    /// All clients prefer one node, which then holds the delegation of all files
    OneNode,
    /// Shares with a recycle bin, auditing, Apple's extensions, name patterns, limits and DFS links
    ShareOptions,
    /// Opens with the SMB3 POSIX context
    PosixOpens,
    /// One client is a guest, who only reads
    Guests,
    /// Zeroing, trim, server-side copies, clones, ODX, ACLs and reparse points
    Operations,
    /// Persistent handles, on continuously available shares
    Persistent,
    /// Durable handles
    Durable,
    /// Sessions with two channels
    Channels,
    /// Clients leave a live node in the middle of a request, with or without closing the connection
    Leaving,
    /// Breaks are acknowledged late, or never
    LateAcks,
    /// One client loses power now and then
    ClientPower,
    /// An operator drains nodes, changes share options, and adds and removes a share; simulated only
    Operator,
}

/// Tells whether handles of a run may outlive their session. Resiliency is among the others.
pub(super) fn keeps_handles(features: &Features) -> bool {
    [Feature::Persistent, Feature::Durable, Feature::Others]
        .into_iter()
        .any(|feature| features.has(feature))
}

/// The features of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Features(pub Vec<Feature>);

impl Features {
    /// About half of them.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(crate::simulation::digest(seed, b"features"));
        let all = <Feature as clap::ValueEnum>::value_variants()
            .iter()
            .copied();
        Self(all.filter(|_| random.one_in(2)).collect())
    }

    /// Tells whether a run has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// Takes a feature away.
    pub fn remove(&mut self, feature: Feature) {
        self.0.retain(|other| *other != feature);
    }
}

/// Draws the requests of one client.
pub(super) struct Draw<'a> {
    pub(super) random: Random,
    pub(super) features: &'a Features,
    /// A guest cannot end its previous session, so it changes nothing.
    pub(super) is_guest: bool,
}

impl Draw<'_> {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap_or(0)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// True once in `n` times, in runs that have the feature.
    pub(super) fn sometimes(&mut self, feature: Feature, n: u64) -> bool {
        self.features.has(feature) && self.random.one_in(n)
    }

    fn parent(&mut self) -> Path {
        let mut path = Path::new();
        if self.sometimes(Feature::NestedShares, 2) {
            path.push(INNER);
        }
        if self.sometimes(Feature::Directories, 2) {
            path.push(self.one_of(&DIRECTORIES[1..]));
        }
        path
    }

    fn directory(&mut self) -> Path {
        let mut path = if self.random.one_in(3) {
            self.parent()
        } else {
            Path::new()
        };
        path.push(self.one_of(&DIRECTORIES[1..]));
        path
    }

    pub(super) fn file(&mut self) -> Path {
        let mut path = self.parent();
        let names = if path.is_empty() {
            &FILES[..]
        } else {
            &FILES[..2]
        };
        path.push(self.one_of(names));
        path
    }

    pub(super) fn opening(&mut self, handle: Handle) -> Opening {
        let is_directory = self.sometimes(Feature::Directories, 4);
        let mut path = if is_directory {
            self.directory()
        } else {
            self.file()
        };
        if !is_directory && self.sometimes(Feature::Streams, 3) {
            path.push(STREAM);
        }
        // Overwriting a file removes its streams under their opens.
        let keeps_data =
            is_directory || (self.features.has(Feature::Streams) && !path.ends_with(&[STREAM]));
        let disposition = match self.below(8) {
            0..3 => Disposition::Open,
            3..5 => Disposition::Create,
            5 if !keeps_data => Disposition::OverwriteIf,
            _ => Disposition::OpenIf,
        };
        let mut access = READ;
        if !is_directory && (disposition == Disposition::OverwriteIf || !self.random.one_in(4)) {
            access |= WRITE;
        }
        if self.sometimes(Feature::Renames, 2) || self.sometimes(Feature::Deletes, 3) {
            access |= DELETE;
        }
        let (disposition, access) = if self.is_guest {
            (Disposition::Open, READ)
        } else {
            (disposition, access)
        };
        Opening {
            is_posix: !path.ends_with(&[STREAM]) && self.sometimes(Feature::PosixOpens, 2),
            handle,
            path,
            disposition,
            access,
            share: self.one_of(&[0, READ, READ | WRITE, 7, 7, 7, 7]),
            deletes: access & DELETE != 0 && self.sometimes(Feature::Deletes, 5),
        }
    }

    pub(super) fn outside(&mut self, handle: Handle) -> Input {
        if self.random.one_in(2) {
            Input::MoveOutside(self.file(), self.file())
        } else {
            Input::CreateOutside(handle, self.file())
        }
    }

    /// A request that an open may make; `value` is unique.
    pub(super) fn request(&mut self, open: &Opening, value: u64) -> Request {
        let last = open.path.last().copied().unwrap_or_default();
        let (is_directory, is_file) = (DIRECTORIES.contains(&last), FILES.contains(&last));
        let (deletes, writes) = (open.access & DELETE != 0, open.access & WRITE != 0);
        let (features, is_guest) = (self.features, self.is_guest);
        // The model has no advisory locks, and to a POSIX open a colon is part of a name.
        let has = |feature| match feature {
            Feature::Locks | Feature::Streams if open.is_posix => false,
            _ => features.has(feature) && !is_guest,
        };
        loop {
            let slot = self.below(SLOTS);
            return match self.below(18) {
                // A deletion would not know which stream it has meant, if the outcome is unknown.
                2 if deletes
                    && !is_directory
                    && !open.deletes
                    && has(Feature::Streams)
                    && has(Feature::Renames) =>
                {
                    Request::RenameStream {
                        to_unnamed: !is_file,
                        number: u32::try_from(value).unwrap_or(0),
                    }
                }
                0..3 => Request::Close,
                3..5 if !is_directory => Request::Read(slot),
                5..7 if writes => Request::Write(slot, value),
                7..9 if !is_directory && has(Feature::Locks) => Request::Lock {
                    slot,
                    exclusive: self.random.one_in(2),
                    waits: self.random.one_in(10),
                },
                9 if !is_directory && has(Feature::Locks) => Request::Unlock(slot),
                10..12 if deletes && is_directory && has(Feature::Renames) => {
                    Request::Rename(self.directory(), Replace::Never)
                }
                10..12 if deletes && is_file && has(Feature::Renames) => {
                    Request::Rename(self.file(), self.replace(open))
                }
                12 if is_file && has(Feature::Links) => Request::Link(
                    self.file(),
                    self.one_of(&[Replace::Never, Replace::IfClosed]),
                ),
                13 if deletes && has(Feature::Deletes) && self.random.one_in(5) => {
                    Request::Undelete
                }
                13 if deletes && has(Feature::Deletes) => Request::Delete {
                    posix: self.sometimes(Feature::Posix, 2) || open.is_posix,
                },
                14 if writes && self.sometimes(Feature::Others, 3) => Request::Truncate,
                15 if has(Feature::Others) => {
                    Request::Other(self.below(super::wire::RESILIENCY + 1))
                }
                16 if writes && has(Feature::Operations) => Request::Zero(slot),
                17 if has(Feature::Operations) => {
                    let all: Vec<_> = operations::all(Drawn::OnHandle).collect();
                    Request::Operation(self.one_of(&all))
                }
                _ => continue,
            };
        }
    }

    fn replace(&mut self, open: &Opening) -> Replace {
        if self.sometimes(Feature::Posix, 2) || open.is_posix {
            Replace::Posix
        } else {
            self.one_of(&[Replace::Never, Replace::IfClosed, Replace::IfClosed])
        }
    }
}
