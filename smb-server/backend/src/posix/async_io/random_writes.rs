//! Recognizes a virtual disk or a database by the batches of its shared sync.
//!
//! Direct I/O serves such a file faster, because no write waits for the others. On `ceph-fuse` it
//! also ends the file's read-ahead (`ceph_cache`), so a copy or a document must not pass for one.

use crate::Range;

/// Fewer concurrent writes lose little by their shared sync.
const DEEP_BATCH: u64 = 16;
/// A batch is random if it writes less than this fraction of the range that it spans.
const SPARSENESS: u64 = 64;
/// So many deep batches in a row must be random.
const BATCHES: u8 = 8;

#[derive(Debug, Default)]
pub(super) struct RandomWrites {
    batch: Option<Batch>,
    random_batches: u8,
    /// The file's size when it was last asked for.
    size: u64,
    uses_of_size: u8,
}

#[derive(Debug)]
struct Batch {
    writes: u64,
    bytes: u64,
    start: u64,
    end: u64,
}

impl RandomWrites {
    pub(super) fn add(&mut self, Range { offset, length }: Range) {
        let batch = self.batch.get_or_insert(Batch {
            writes: 0,
            bytes: 0,
            start: offset,
            end: offset,
        });
        batch.writes += 1;
        batch.bytes = batch.bytes.saturating_add(length);
        batch.start = batch.start.min(offset);
        batch.end = batch.end.max(offset.saturating_add(length));
    }

    pub(super) fn end_batch(&mut self) {
        if let Some(batch) = self.batch.take().filter(|it| it.writes >= DEEP_BATCH) {
            let is_random = (batch.end - batch.start) / SPARSENESS > batch.bytes;
            self.random_batches = match is_random {
                true => self.random_batches.saturating_add(1),
                false => 0,
            };
        }
    }

    pub(super) const fn is_recognized(&self) -> bool {
        self.random_batches >= BATCHES
    }

    /// The size expires after 255 uses, because the file can be truncated.
    pub(super) const fn is_known_to_reach(&mut self, end: u64) -> bool {
        self.uses_of_size = self.uses_of_size.saturating_sub(1);
        self.uses_of_size > 0 && end <= self.size
    }

    pub(super) const fn set_size(&mut self, size: u64) {
        (self.size, self.uses_of_size) = (size, u8::MAX);
    }

    pub(super) const fn restart(&mut self) {
        self.random_batches = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;

    /// The writes of a batch arrive in no order.
    fn write(pattern: &mut RandomWrites, batches: u64, (depth, length, distance): (u64, u64, u64)) {
        for batch in 0..batches {
            for number in 0..depth {
                let offset = (batch * depth + number * 7 % depth) * distance;
                pattern.add(Range { offset, length });
            }
            pattern.end_batch();
        }
    }

    #[test]
    fn only_deep_random_writes_are_recognized() {
        for (what, shape, expected) in [
            ("a virtual disk", (32, 8 * KIB, 16 * MIB), true),
            ("a copy", (32, MIB, MIB), false),
            ("a copy in small writes", (32, 4 * KIB, 4 * KIB), false),
            ("a download in segments", (8, 64 * KIB, 512 * MIB), false),
            ("a small document", (32, 4 * KIB, 64 * KIB), false),
        ] {
            let mut pattern = RandomWrites::default();
            write(&mut pattern, 1000, shape);
            assert_eq!(pattern.is_recognized(), expected, "{what}");
        }
    }

    #[test]
    fn a_size_expires() {
        let mut pattern = RandomWrites::default();
        pattern.set_size(MIB);
        assert!(pattern.is_known_to_reach(MIB) && !pattern.is_known_to_reach(MIB + 1));
        assert!((0..255).any(|_| !pattern.is_known_to_reach(MIB)));
    }

    #[test]
    fn a_sequential_batch_restarts_the_count_and_a_shallow_one_does_not() {
        let (mut pattern, random) = (RandomWrites::default(), (32, 8 * KIB, 16 * MIB));
        write(&mut pattern, 7, random);
        write(&mut pattern, 1, (32, MIB, MIB));
        write(&mut pattern, 7, random);
        write(&mut pattern, 1, (1, MIB, MIB));
        assert!(!pattern.is_recognized());
        write(&mut pattern, 1, random);
        assert!(pattern.is_recognized());
    }
}
