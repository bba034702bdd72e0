//! While a handle caches writes, no other handle opens, reads or writes its file.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::checker::linear::namespace::Handle;
use crate::checker::rights::{self, Access, Holding};

/// By file id. Times are places in the history.
#[derive(Default)]
pub(super) struct WriteCaches {
    /// The end of each cache, by its file, handle and beginning.
    caches: BTreeMap<(u64, Handle, u64), u64>,
    accesses: BTreeMap<u64, Vec<Access>>,
}

impl WriteCaches {
    /// A handle has certainly had its cache throughout this time.
    pub(super) fn cached(&mut self, file: u64, handle: Handle, during: Range<u64>) {
        self.caches.insert((file, handle, during.start), during.end);
    }

    /// A CREATE, READ or WRITE has succeeded at some point of this time.
    pub(super) fn accessed(&mut self, file: u64, handle: Handle, during: Range<u64>) {
        self.accesses.entry(file).or_default().push(Access {
            client: handle,
            from: during.start,
            to: during.end,
        });
    }

    pub(super) fn violations(&self) -> impl Iterator<Item = String> {
        let found = self.caches.iter().flat_map(|(&(file, client, from), &to)| {
            let to = Some(to);
            let accesses = self.accesses.get(&file).map_or(&[][..], Vec::as_slice);
            rights::check(&[Holding { client, from, to }], accesses)
        });
        found.map(|(cache, access)| {
            format!(
                "handle {} used its file from {} to {}, while handle {} cached writes from {} to {:?}",
                access.client, access.from, access.to, cache.client, cache.from, cache.to
            )
        })
    }
}
