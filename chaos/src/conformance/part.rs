//! A part of the pass list. The tests mostly wait, so several parts can run at once.

use std::collections::BTreeSet;
use std::str::FromStr;

/// Tests that take minutes. No part has them.
const LONG: [&str; 7] = [
    "smb2.dir.large-files",
    "smb2.dir.many",
    "smb2.dir.sorted",
    "smb2.maxfid",
    "smb2.notify.mask",
    "smb2.persistent-open-reconnect-contended.reconnect-contended",
    "smb2.persistent-open-reconnect-contended.reconnect-contended-two",
];

/// `NUMBER/COUNT`: every COUNTth suite, from suite NUMBER on. A suite stays whole, because some
/// tests clean up after others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    number: usize,
    count: usize,
}

impl Part {
    pub(super) fn of(self, mut tests: Vec<String>, list: &BTreeSet<String>) -> Vec<String> {
        tests.retain(|test| list.contains(test) && !LONG.contains(&test.as_str()));
        let suites = tests.chunk_by(|a, b| a.split('.').take(2).eq(b.split('.').take(2)));
        let own = suites.skip(self.number - 1).step_by(self.count);
        own.flatten().cloned().collect()
    }
}

impl FromStr for Part {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.split_once('/');
        let numbers = numbers.and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
        let part = numbers.map(|(number, count)| Self { number, count });
        part.filter(|part| (1..=part.count).contains(&part.number))
            .ok_or("expected a part and the number of parts, like 2/6")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_together_are_the_list() {
        let tests: Vec<String> = ["s.a.1", "s.a.2", "s.b", "s.c", "s.d"]
            .map(str::to_owned)
            .into();
        let list = ["s.a.1", "s.a.2", "s.c", "s.d"].map(str::to_owned).into();
        let of = |part: &str| part.parse::<Part>().unwrap().of(tests.clone(), &list);
        assert_eq!(of("1/2"), ["s.a.1", "s.a.2", "s.d"]);
        assert_eq!(of("2/2"), ["s.c"]);
        assert!(
            ["0/2", "3/2", "2"]
                .iter()
                .all(|bad| bad.parse::<Part>().is_err())
        );
    }
}
