//! Clients that do what users do, on a few names: they create, rename, replace, link, lock and
//! delete files, directories and streams. The same clients run in the simulation and against real
//! nodes; `checker::linear::namespace` judges their history.
//!
//! Reading order: `draw` (which request comes next), `wire` and `operations` (its messages),
//! `link` (a session), `client` (handles and replays), `books` (the history), `real`
//! (`chaos workload`).

mod books;
mod client;
mod draw;
mod link;
mod operations;
pub mod real;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use self::books::Books;
pub use self::draw::{Feature, Features};
use crate::checker::linear::namespace::{
    DIRECTORIES, Input, Name, Namespace, Output, Replace, Request, STREAM, Volume,
};
use crate::checker::linear::{Operation, Verdict, check};
use crate::client::ClientIdentity;

/// The share of the workload. It has the directory [`INNER_SHARE`], and [`long_directory`].
pub const SHARE: &str = "work";
/// A directory in that share, and a share of its own.
pub const INNER_SHARE: &str = "dept";
/// The DFS link of runs with [`Feature::ShareOptions`], and its target.
pub const DFS_LINK: (&str, &str) = ("moved", "elsewhere\\archive");
/// The number of that directory's name.
const INNER: Name = DIRECTORIES[0];
/// Wrong answers that are reported.
const ERRORS_MAX: usize = 8;
/// Timeout of the handles that a client may leave behind.
const SHORT_TIMEOUT: Duration = Duration::from_millis(1500);
/// A client that retries has its handle and its answer within this time: without faults, with them,
/// and one step more at a site that may be slow.
const BOUNDS_S: [u64; 3] = [5, 15, 45];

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
    /// True: most nodes have lost power at once, or time is real and the machine may be busy.
    fn may_be_slow(&self) -> bool;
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

    fn bound(&self, site: &dyn Site) -> Duration {
        let trouble = usize::from(self.model.has_faults) + usize::from(site.may_be_slow());
        Duration::from_secs(BOUNDS_S[trouble])
    }

    /// How long the server may keep handles after the clients have ended.
    #[must_use]
    pub fn aftermath(&self) -> Duration {
        2 * SHORT_TIMEOUT * u32::from(self.books.lock().has_abandoned)
    }

    /// Tells whether nodes and links fail in this run.
    #[must_use]
    pub const fn has_faults(&self) -> bool {
        self.model.has_faults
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
        if !broken.is_empty() {
            // Requests without an answer would make the search long.
            broken.truncate(ERRORS_MAX);
            broken.push(format!("the run had {:?}", self.features));
            return broken;
        }
        let first = if self.features.has(Feature::NestedShares) {
            Volume::with_directory(INNER)
        } else {
            Volume::default()
        };
        for ((), operations) in books.history.records() {
            let operations = excuse(operations);
            match check(&self.model, BTreeSet::from([first.clone()]), &operations) {
                Verdict::Linearizable => {}
                Verdict::Violation(violation) => {
                    broken.push(format!(
                        "no single server gives these answers, with {:?}: {violation}",
                        self.features
                    ));
                }
                Verdict::Undecided(steps, best) => broken.push(format!(
                    "the history was not decided in {steps} steps: {best}"
                )),
            }
        }
        broken
    }

    /// A path in a share. With long paths, the root of each share is its [`long_directory`].
    fn spell(&self, mut path: &[Name]) -> String {
        let mut names = Vec::new();
        if let [INNER, below @ ..] = path {
            names.push(INNER_SHARE.to_owned());
            path = below;
        }
        if self.features.has(Feature::LongPaths) {
            names.extend(long_directory());
        }
        let mut text = names.join("\\");
        for name in path {
            if !text.is_empty() {
                text.push(if *name == STREAM { ':' } else { '\\' });
            }
            text += ["doc", "log", "index.lock", "p", "q", "r", "zone"][usize::from(*name)];
        }
        text
    }
}

/// Three requests are in the way of others before they have taken effect. A lock is in force on one
/// node before the next, until it is granted. A POSIX rename opens its target for deletion. A CLOSE
/// that deletes marks the name before it removes it.
fn excuse(all: &[Operation<Input, Output>]) -> Vec<Operation<Input, Output>> {
    let is_cause = |op: &Operation<_, _>, output, cause: &Operation<_, _>| {
        let (Input::Through(handle, request), Some((_, result))) = (&cause.input, cause.returned)
        else {
            return false;
        };
        match (&op.input, output, request) {
            (Input::Through(_, Request::Lock { .. }), ..) => false,
            (Input::Open(_), Output::DeletePending, Request::Close) => {
                let deletes = |it: &Operation<_, _>| match &it.input {
                    Input::Open(opening) => opening.handle == *handle && opening.deletes,
                    _ => false,
                };
                all.iter().any(deletes)
            }
            (_, Output::LockConflict, Request::Lock { .. }) => result == Output::Done,
            (Input::Open(_), Output::SharingViolation, Request::Rename(_, Replace::Posix)) => true,
            _ => false,
        }
    };
    let mut excused = all.to_vec();
    for op in &mut excused {
        let Some((
            at,
            output @ (Output::LockConflict | Output::SharingViolation | Output::DeletePending),
        )) = op.returned
        else {
            continue;
        };
        let overlaps = |it: &&Operation<_, _>| {
            it.called < at && it.returned.is_some_and(|(end, _)| op.called < end)
        };
        if all
            .iter()
            .filter(overlaps)
            .any(|cause| is_cause(op, output, cause))
        {
            op.returned = Some((at, Output::Excused));
        }
    }
    excused
}
