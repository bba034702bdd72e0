//! Runs the entry of a fuzz target on its corpus, and on seeded mutations of that corpus.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

/// Replaces a test's number of mutations, for a longer search without a fuzzer.
const ROUNDS_VARIABLE: &str = "HOLDFAST_FUZZ_ROUNDS";
/// Numbers at which lengths, counts and pointers change their meaning.
const EDGES: [u64; 12] = [
    0,
    1,
    2,
    3,
    0x7f,
    0xffff,
    0x2_0000,
    0x7fff_ffff,
    0xffff_ffff,
    i64::MAX as u64,
    u64::MAX - 1,
    u64::MAX,
];

/// Calls `entry` with each file in a directory, and then with `rounds` mutations of these files.
///
/// # Panics
/// The corpus is empty, or the entry has panicked. The message has the input, for the corpus.
pub fn replay(corpus: impl AsRef<Path>, rounds: usize, entry: impl Fn(&[u8])) {
    let corpus = corpus.as_ref();
    let files = std::fs::read_dir(corpus).expect("the corpus is in the repository");
    let mut paths: Vec<_> = files.flatten().map(|file| file.path()).collect();
    paths.sort();
    let read = |path| std::fs::read(path).expect("the corpus is readable");
    let seeds: Vec<_> = paths.into_iter().map(read).collect();
    assert!(!seeds.is_empty(), "{} is empty", corpus.display());
    let asked = std::env::var(ROUNDS_VARIABLE).ok();
    let rounds = asked.map_or(rounds, |text| text.parse().expect("a number of rounds"));
    let mut random = Random(1);
    let mutations = (0..rounds).map(|_| random.mutation(&seeds));
    for input in seeds.iter().cloned().chain(mutations) {
        if catch_unwind(AssertUnwindSafe(|| entry(&input))).is_err() {
            let hex: Vec<_> = input.iter().map(|byte| format!("{byte:02x}")).collect();
            panic!("add this input to {}: {}", corpus.display(), hex.concat());
        }
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).expect("less than the limit")
    }

    fn mutation(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut input = seeds[self.below(seeds.len())].clone();
        for _ in 0..=self.below(4) {
            let at = self.below(input.len() + 1);
            let (removed, new) = match self.below(8) {
                0 => (input.len(), Vec::new()),
                1 => (self.below(9), Vec::new()),
                2 => {
                    let other = &seeds[self.below(seeds.len())];
                    let part = other.iter().skip(self.below(other.len() + 1));
                    (0, part.take(self.below(64)).copied().collect())
                }
                3 | 4 => (1, vec![self.below(256).to_le_bytes()[0]]),
                _ => {
                    let (edge, width) = (EDGES[self.below(EDGES.len())], 1 << self.below(4));
                    (width, edge.to_le_bytes()[..width].to_vec())
                }
            };
            input.splice(at..input.len().min(at + removed), new);
        }
        input
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "add this input")]
    fn a_failure_next_to_the_corpus_is_found() {
        let corpus = tempfile::tempdir().expect("a directory");
        std::fs::write(corpus.path().join("seed"), [1; 8]).expect("a file");
        replay(corpus, 1000, |data| assert!(!data.ends_with(&[0xff; 4])));
    }
}
