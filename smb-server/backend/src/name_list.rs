//! The names of a directory in one block of memory, in the order of their upper case, as on NTFS.
//! Knows no file system.

use std::cmp::Ordering;
use std::ops::Range;

use smb_types::upcase::{upcase, upcase_char};

/// Names in the order in which they were added. Together they are shorter than 4 GiB.
#[derive(Debug, Default)]
pub(crate) struct UnsortedNames {
    text: String,
    ends: Vec<u32>,
}

impl UnsortedNames {
    /// Has room for so many names of a usual length.
    pub(crate) fn with_capacity(names: usize) -> Self {
        const USUAL_BYTES: usize = 32;
        Self {
            text: String::with_capacity(names * USUAL_BYTES),
            ends: Vec::with_capacity(names),
        }
    }

    pub(crate) fn push(&mut self, name: &str) {
        self.text.push_str(name);
        let end = u32::try_from(self.text.len()).expect("directories have a limit");
        self.ends.push(end);
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.ends[..])
    }

    fn name(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start as usize..self.ends[index] as usize]
    }

    /// Sorts, and removes duplicates.
    pub(crate) fn sorted(self) -> NameList {
        let folded = self.folded();
        let mut order: Vec<_> = (0..self.len()).map(|index| (0, index)).collect();
        self.sort(&folded, &mut order, 0);
        let mut sorted = Self {
            text: String::with_capacity(self.text.len()),
            ends: Vec::with_capacity(self.len()),
        };
        let mut last = None;
        for name in order.into_iter().map(|(_, index)| self.name(index)) {
            if last.replace(name) != Some(name) {
                sorted.push(name);
            }
        }
        NameList(sorted)
    }

    fn folded(&self) -> Self {
        if self.text.is_ascii() {
            return Self {
                text: self.text.to_ascii_uppercase(),
                ends: self.ends.clone(),
            };
        }
        let mut folded = Self::default();
        (0..self.len()).for_each(|index| folded.push(&upcase(self.name(index))));
        folded
    }

    /// Sorts names whose upper case is equal before `offset`, by its next eight bytes. Comparing
    /// whole names would take five times as long.
    fn sort(&self, folded: &Self, order: &mut [(u64, usize)], offset: usize) {
        for (key, index) in order.iter_mut() {
            let rest = folded.name(*index).as_bytes().iter().skip(offset);
            let mut bytes = [0; 8];
            (bytes.iter_mut().zip(rest)).for_each(|(to, from)| *to = *from);
            *key = u64::from_be_bytes(bytes);
        }
        order.sort_unstable_by_key(|(key, _)| *key);
        for equal in order.chunk_by_mut(|a, b| a.0 == b.0) {
            match equal {
                [_] => {}
                [(0, _), ..] => equal.sort_unstable_by_key(|(_, index)| self.name(*index)),
                _ => self.sort(folded, equal, offset + 8),
            }
        }
    }
}

/// Sorted names. A name keeps its place if its spelling changes.
#[derive(Debug, Default)]
pub struct NameList(UnsortedNames);

impl<S: AsRef<str>> FromIterator<S> for NameList {
    fn from_iter<I: IntoIterator<Item = S>>(names: I) -> Self {
        let mut unsorted = UnsortedNames::default();
        (names.into_iter()).for_each(|name| unsorted.push(name.as_ref()));
        unsorted.sorted()
    }
}

fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars().map(upcase_char)
}

fn order(a: &str, b: &str) -> Ordering {
    folded(a).cmp(folded(b)).then_with(|| a.cmp(b))
}

impl NameList {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        self.0.name(index)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|index| self.name(index))
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        let last = self.behind(name).checked_sub(1);
        last.is_some_and(|last| self.name(last) == name)
    }

    /// The index of the first name that sorts after this one.
    pub(crate) fn behind(&self, name: &str) -> usize {
        self.count_while(|it| order(it, name).is_le())
    }

    /// The indices of the names that begin with a prefix, in any case.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Range<usize> {
        let length = prefix.chars().count();
        let compare = |name: &str| folded(name).take(length).cmp(folded(prefix));
        self.count_while(|it| compare(it).is_lt())..self.count_while(|it| compare(it).is_le())
    }

    /// The names that differ from this one in case at most.
    pub(crate) fn spellings<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let first = self.count_while(|it| folded(it).lt(folded(name)));
        (first..self.len())
            .map(|index| self.name(index))
            .take_while(|it| folded(it).eq(folded(name)))
    }

    fn count_while(&self, holds: impl Fn(&str) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if holds(self.name(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(list: &NameList, indices: Range<usize>) -> Vec<&str> {
        indices.map(|index| list.name(index)).collect()
    }

    #[test]
    fn names_sort_by_their_upper_case_and_then_by_their_spelling() {
        let list: NameList = ["b", "_", "A", "ä", "a", "Z", "ab", "a"].iter().collect();
        let expected = ["A", "a", "ab", "b", "Z", "_", "ä"];
        assert_eq!(all(&list, 0..list.len()), expected);
    }

    #[test]
    fn sorting_and_searching_agree_with_a_scan() {
        // The upper case of `ɐ` is longer in UTF-8.
        for parts in [["a", "A", "_", "1234567", ""], ["ɐ", "Ɐ", "a", "ü", "😀😀"]] {
            let name = |n: usize| [1, 5, 25, 125].map(|it| parts[n / it % 5]).concat();
            let mut names: Vec<String> = (0..700).map(name).collect();
            let list: NameList = names.iter().collect();
            names.sort_by_key(|name| (upcase(name), name.clone()));
            names.dedup();
            assert_eq!(all(&list, 0..list.len()), names);
            for (index, name) in names.iter().enumerate() {
                let scan = |fits: &dyn Fn(String) -> bool| -> Vec<&str> {
                    let all = names.iter().map(String::as_str);
                    all.filter(|it| fits(upcase(it))).collect()
                };
                let upper = upcase(name);
                let spellings: Vec<_> = list.spellings(name).collect();
                assert_eq!(spellings, scan(&|it| it == upper));
                let longer = all(&list, list.with_prefix(name));
                assert_eq!(longer, scan(&|it| it.starts_with(&upper)));
                assert_eq!(list.behind(name), index + 1);
                assert!(list.contains(name) && !list.contains(&format!("{name}!")));
            }
        }
    }
}
