//! Clients that do what users do, on a few names: they create, rename, replace, link, lock and
//! delete files, directories and streams. The same clients run in the simulation and against real
//! nodes; `checker::linear::namespace` judges their history.
//!
//! Reading order: `draw` (which request comes next), `wire` and `operations` (its messages),
//! `client` (sessions and the history), `real` (`chaos workload`).

mod client;
mod draw;
mod operations;
pub mod real;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use self::draw::{Feature, Features};
use crate::checker::linear::namespace::{
    DIRECTORIES, Input, Name, Namespace, Output, Path, STREAM, Volume,
};
use crate::checker::linear::{History, Verdict, check};
use crate::client::ClientIdentity;

/// The share of the workload. It has the directory [`INNER_SHARE`], and [`long_directory`].
pub const SHARE: &str = "work";
/// A directory in that share, and a share of its own.
pub const INNER_SHARE: &str = "dept";
/// The DFS link of runs with [`Feature::ShareOptions`], and its target.
pub const DFS_LINK: (&str, &str) = ("moved", "elsewhere\\archive");
/// The number of that directory's name.
const INNER: Name = DIRECTORIES[0];

/// Directories within each other, 3,513 bytes in all: the root of runs with long paths.
#[must_use]
pub fn long_directory() -> Vec<String> {
    vec!["long".repeat(62) + "er"; 14]
}

/// Where the clients run.
pub trait Site: Send + Sync {
    /// The SMB addresses of the nodes.
    fn nodes(&self) -> Vec<SocketAddr>;
    /// False: the clients finish.
    fn goes_on(&self) -> bool;
    /// Is told of every answer, and of every lost session.
    fn note(&self, line: String, is_answer: bool);
    /// Renames a file to a free name (or, without `from`, creates it) as a program on the server
    /// would. Paths are those of [`SHARE`]. False: nothing was changed.
    fn change_outside(&self, from: Option<&str>, to: &str) -> bool;
}

/// One run of the workload.
pub struct Workload {
    seed: u64,
    features: Features,
    model: Namespace,
    /// A request that takes longer costs its client the session.
    patience: Duration,
    books: Mutex<Books>,
}

#[derive(Default)]
struct Books {
    history: History<(), Input, Output>,
    handles: u32,
    /// Successes by kind of request.
    successes: BTreeMap<String, u64>,
    /// The operations of the server that have succeeded.
    operations: BTreeSet<smb_server::FileOp>,
    /// Answers that no server may give.
    errors: Vec<String>,
}

impl Workload {
    /// `has_faults`: sessions may be lost.
    #[must_use]
    pub fn new(seed: u64, features: Features, has_faults: bool, patience: Duration) -> Arc<Self> {
        Arc::new(Self {
            seed,
            features,
            model: Namespace { has_faults },
            patience,
            books: Mutex::default(),
        })
    }

    /// Runs one client until the site ends the run, and every name has answered once more.
    pub async fn run_client(&self, number: u64, identity: ClientIdentity, site: &dyn Site) {
        client::Client::new(self, number, identity, site)
            .run()
            .await;
    }

    /// Tells whether the run has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    /// How often each kind of request has succeeded.
    #[must_use]
    pub fn successes(&self) -> BTreeMap<String, u64> {
        self.books.lock().successes.clone()
    }

    /// The broken promises, when all clients have ended.
    #[must_use]
    pub fn judge(&self) -> Vec<String> {
        let books = self.books.lock();
        let mut broken = books.errors.clone();
        let first = if self.features.has(Feature::NestedShares) {
            Volume::with_directory(INNER)
        } else {
            Volume::default()
        };
        for ((), operations) in books.history.records() {
            match check(&self.model, BTreeSet::from([first.clone()]), operations) {
                Verdict::Linearizable => {}
                Verdict::Violation(violation) => {
                    broken.push(format!(
                        "no single server gives these answers, with {:?}: {violation}",
                        self.features
                    ));
                }
                Verdict::Undecided(steps) => {
                    broken.push(format!("the history was not decided in {steps} steps"))
                }
            }
        }
        broken
    }

    /// A path in [`SHARE`].
    fn spell(&self, path: &Path) -> String {
        let is_long = self.features.has(Feature::LongPaths);
        let mut text = if is_long {
            long_directory().join("\\")
        } else {
            String::new()
        };
        for name in path {
            if !text.is_empty() {
                text.push(if *name == STREAM { ':' } else { '\\' });
            }
            text += match *name {
                INNER if self.features.has(Feature::NestedShares) => INNER_SHARE,
                name => ["doc", "log", "index.lock", "p", "q", "r", "zone"][usize::from(name)],
            };
        }
        text
    }
}
