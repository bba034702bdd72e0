//! What a run consists of. Each seed has a random subset of the features, so that rare pairs of
//! requests meet often.

use raftstore::environment::Random;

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
    /// An operator drains nodes, changes share options, and adds and removes a share
    Operator,
    /// Paths that lead through symbolic links of the file system
    Symlinks,
    /// Files that clients only append to
    Appends,
    /// Clients reach the files as their home folder
    HomeFolders,
    /// Shares with shared-use
    SharedUse,
    /// Continuously available shares are scale-out shares
    ScaleOut,
    /// Shares that need encryption
    Encryption,
    /// Shares with force-user and force-identity
    ForcedIdentity,
    /// Handles stay open on few files, and mostly lock, read and write
    Database,
    /// The storage is slow to confirm a change of names; simulated only
    SlowStorage,
    /// Clients that are told to try again stay at their node
    Staying,
    /// Write times and allocation are set and read; not together with streams, whose writes move them
    Times,
    /// Listings of one entry for each request
    Listings,
    /// Opens with an AppInstanceId, which close those of other clients
    AppInstances,
    /// Many handles on one file, and a parent disk that all clients only read
    Crowd,
    /// Persistent handles are used by their old FileId, before a reclaim or without one
    OldIds,
}

impl Feature {
    /// One seed in so many has it. The rare ones take caches, guests or variety away.
    const fn rarity(self) -> u64 {
        match self {
            Self::HomeFolders | Self::SharedUse | Self::ScaleOut | Self::Encryption => 5,
            Self::Database | Self::Crowd => 4,
            _ => 2,
        }
    }
}

/// Tells whether handles of a run may outlive their session, or be taken from it. Resiliency is
/// among the others.
pub(super) fn keeps_handles(features: &Features) -> bool {
    [
        Feature::Persistent,
        Feature::Durable,
        Feature::Others,
        Feature::AppInstances,
    ]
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
        Self(all.filter(|it| random.one_in(it.rarity())).collect())
    }

    /// Tells whether a run has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// Tells whether one client is a guest. A guest has no home folder and no keys.
    #[must_use]
    pub fn has_guest(&self) -> bool {
        self.has(Feature::Guests)
            && !self.has(Feature::HomeFolders)
            && !self.has(Feature::Encryption)
    }

    /// The share through which clients reach all files.
    #[must_use]
    pub fn outer_share(&self) -> &'static str {
        if self.has(Feature::HomeFolders) {
            super::HOMES_SHARE
        } else {
            super::SHARE
        }
    }
}
