//! Keeps buffered and direct writes to the same part of a file apart.
//!
//! A buffered write reads the rest of its page from the disk. If a direct write to that page is in
//! progress, the cache gets the old bytes, and later writes them over the new ones. The kernel
//! leaves this to programs (open(2), O_DIRECT).

use std::ops::Range;

use parking_lot::{Condvar, Mutex};

use crate::FileKey;

/// The largest folio: the page cache reads and drops so much at once.
const FOLIO_BYTES: u64 = 2 << 20;
const STRIPES: usize = 256;

/// The writes in progress of all shares, since a file may be in two.
static WRITES: [Stripe; STRIPES] = [const { Stripe::new() }; STRIPES];

struct Stripe {
    /// The next ticket, and the writes in the order of their tickets.
    writes: Mutex<(u64, Vec<Write>)>,
    has_ended: Condvar,
}

impl Stripe {
    const fn new() -> Self {
        Self {
            writes: Mutex::new((0, Vec::new())),
            has_ended: Condvar::new(),
        }
    }
}

#[derive(Clone)]
struct Write {
    ticket: u64,
    inode: u64,
    folios: Range<u64>,
    is_direct: bool,
}

impl Write {
    fn waits_for(&self, other: &Self) -> bool {
        other.ticket < self.ticket
            && other.is_direct != self.is_direct
            && other.inode == self.inode
            && other.folios.start < self.folios.end
            && self.folios.start < other.folios.end
    }
}

/// A write is in progress until this is dropped.
pub(in crate::posix) struct Writing {
    stripe: &'static Stripe,
    ticket: u64,
}

impl Writing {
    /// Waits for the earlier writes of the other kind that overlap.
    pub(super) fn begin(file: FileKey, bytes: Range<u64>, is_direct: bool) -> Self {
        let stripe = &WRITES[usize::from(file.inode.to_le_bytes()[0])];
        let mut writes = stripe.writes.lock();
        let ticket = writes.0;
        let own = Write {
            ticket,
            inode: file.inode,
            folios: bytes.start / FOLIO_BYTES..bytes.end.div_ceil(FOLIO_BYTES),
            is_direct,
        };
        writes.0 += 1;
        writes.1.push(own.clone());
        (stripe.has_ended).wait_while(&mut writes, |(_, all)| {
            all.iter().any(|it| own.waits_for(it))
        });
        Self { stripe, ticket }
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        let writes = &mut self.stripe.writes.lock().1;
        if let Ok(at) = writes.binary_search_by_key(&self.ticket, |write| write.ticket) {
            writes.remove(at);
        }
        self.stripe.has_ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_earlier_ones_of_the_other_kind_in_its_folios() {
        let write = |ticket, inode, folios, is_direct| Write {
            ticket,
            inode,
            folios,
            is_direct,
        };
        let own = write(5, 1, 2..4, false);
        assert!(own.waits_for(&write(4, 1, 3..9, true)));
        for other in [
            write(6, 1, 3..9, true),
            write(4, 2, 3..9, true),
            write(4, 1, 4..9, true),
            write(4, 1, 3..9, false),
        ] {
            assert!(!own.waits_for(&other));
        }
    }
}
