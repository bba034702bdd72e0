//! AppleDouble (RFC 1740), in which Samba's `fruit` module and Netatalk keep Finder info and resource
//! forks. macOS adds extended attributes behind the Finder info. Pure; all numbers are big-endian.

use std::ops::Range;

/// The start of a file that the decoder needs. macOS limits its table of attributes to 64 KiB.
pub(crate) const HEAD_BYTES: usize = 68 << 10;

const START: &[u8] = b"\x00\x05\x16\x07\x00\x02\x00\x00";
const COUNT_OFFSET: usize = 24;
const ENTRY_BYTES: usize = 12;
/// The format defines 15 kinds of entry, and Netatalk adds four.
const ENTRIES_MAX: usize = 32;
const RESOURCE_FORK: usize = 2;
const COMMENT: usize = 4;
const FINDER_INFO: usize = 9;
/// From the Finder info to the `ATTR` header, from that to its count of attributes, and from the
/// start of an attribute to the length of its name.
const ATTR_OFFSET: usize = 34;
const ATTR_COUNT_OFFSET: usize = 34;
const NAME_LENGTH_OFFSET: usize = 10;

/// The contents of a file or attribute. All ranges lie within its size.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AppleDouble<'a> {
    /// None: absent, or all zero.
    pub(crate) finder_info: Option<&'a [u8; 32]>,
    pub(crate) resource_fork: Range<usize>,
    /// Names and values.
    pub(crate) attributes: Vec<(&'a str, Range<usize>)>,
    /// It has a Finder comment, which the fields above leave out.
    pub(crate) has_comment: bool,
    /// It may have data that the fields above leave out.
    pub(crate) has_more: bool,
}

/// The first bytes of a file, and its size.
struct Input<'a> {
    head: &'a [u8],
    size: usize,
}

impl<'a> Input<'a> {
    fn number<const N: usize>(&self, at: usize) -> Option<usize> {
        let digits = self.head.get(at..)?.first_chunk::<N>()?;
        Some((digits.iter()).fold(0, |all, digit| all << 8 | usize::from(*digit)))
    }

    /// The part whose offset and length stand at a place.
    fn part(&self, at: usize) -> Option<Range<usize>> {
        let start = self.number::<4>(at)?;
        let end = start.checked_add(self.number::<4>(at + 4)?)?;
        (end <= self.size).then_some(start..end)
    }

    fn may_have_data(&self, part: Range<usize>) -> bool {
        !part.is_empty() && (self.head.get(part)).is_none_or(|bytes| bytes.iter().any(|b| *b != 0))
    }

    fn read_finder_info(&self, part: Range<usize>, found: &mut AppleDouble<'a>) -> Option<()> {
        if part.len() < 32 {
            found.has_more |= self.may_have_data(part);
            return Some(());
        }
        let (info, rest) = self.head.get(part.start..)?.split_first_chunk()?;
        found.finder_info = Some(info).filter(|info| **info != [0; 32]);
        if part.len() >= ATTR_OFFSET + 4 && rest.get(2..6) == Some(b"ATTR") {
            found.attributes = self.attributes(part.start + ATTR_OFFSET)?;
        } else {
            found.has_more |= self.may_have_data(part.start + 32..part.end);
        }
        Some(())
    }

    fn attributes(&self, header: usize) -> Option<Vec<(&'a str, Range<usize>)>> {
        let (mut all, mut at, mut left) = (Vec::new(), header + ATTR_COUNT_OFFSET + 2, self.size);
        for _ in 0..self.number::<2>(header + ATTR_COUNT_OFFSET)? {
            at = at.next_multiple_of(4);
            let (value, length) = (self.part(at)?, self.number::<1>(at + NAME_LENGTH_OFFSET)?);
            at += NAME_LENGTH_OFFSET + 1;
            let name = str::from_utf8(self.head.get(at..at + length)?).ok()?;
            // Values that overlap would make many large streams of a small file.
            left = left.checked_sub(value.len())?;
            all.push((name.trim_end_matches('\0'), value));
            at += length;
        }
        Some(all)
    }
}

impl<'a> AppleDouble<'a> {
    /// Decodes the first [`HEAD_BYTES`] of a file of `size` bytes. None: it is no AppleDouble, or an
    /// incomplete one.
    pub(crate) fn decode(head: &'a [u8], size: usize) -> Option<Self> {
        if !head.starts_with(START) || head.len() > size {
            return None;
        }
        let input = Input { head, size };
        let count = (input.number::<2>(COUNT_OFFSET)).filter(|count| *count <= ENTRIES_MAX)?;
        let entry = |index| COUNT_OFFSET + 2 + index * ENTRY_BYTES;
        let (mut found, mut has_finder_info, mut end) = (Self::default(), false, entry(count));
        for at in (0..count).map(entry) {
            let part = input.part(at + 4);
            end = end.max(part.as_ref().map_or(0, |part| part.end));
            match input.number::<4>(at)? {
                RESOURCE_FORK if found.resource_fork.is_empty() => found.resource_fork = part?,
                FINDER_INFO if !has_finder_info => {
                    has_finder_info = true;
                    input.read_finder_info(part?, &mut found)?;
                }
                other => {
                    let is_used = part.is_none_or(|part| input.may_have_data(part));
                    found.has_more |= is_used;
                    found.has_comment |= is_used && other == COMMENT;
                }
            }
        }
        found.has_more |= input.may_have_data(end..size);
        Some(found)
    }
}

#[cfg(test)]
#[path = "../../../fuzz/entries/apple_double.rs"]
mod fuzz_entry;

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 1740, with Finder info, one extended attribute and a resource fork.
    fn sample() -> Vec<u8> {
        let numbers = |all: &[u32]| all.iter().flat_map(|n| n.to_be_bytes()).collect::<Vec<_>>();
        let entries = numbers(&[9, 50, 88, 2, 138, 4]);
        let attribute = [&numbers(&[136, 2])[..], b"\0\0\x04tag\0\0", b"on"].concat();
        let header = [&b"\0\0ATTR"[..], &[0; 30], &[0, 1]].concat();
        [
            START,
            &[0; 16],
            &[0, 2],
            &entries,
            &[7; 32],
            &header,
            &attribute,
            b"fork",
        ]
        .concat()
    }

    #[test]
    fn all_three_parts_are_found() {
        let expected = AppleDouble {
            finder_info: Some(&[7; 32]),
            resource_fork: 138..142,
            attributes: vec![("tag", 136..138)],
            ..AppleDouble::default()
        };
        assert_eq!(AppleDouble::decode(&sample(), 142), Some(expected));
    }

    #[test]
    fn a_truncated_file_is_refused_and_a_corrupt_one_does_not_panic() {
        let whole = sample();
        for at in 0..whole.len() {
            assert_eq!(AppleDouble::decode(&whole[..at], at), None, "{at}");
            let mut corrupt = whole.clone();
            corrupt[at] = 0xFF;
            fuzz_entry::apple_double(&corrupt);
        }
    }

    #[test]
    fn data_behind_the_last_entry_is_reported() {
        let longer = [&sample()[..], b"!"].concat();
        assert!(AppleDouble::decode(&longer, 143).unwrap().has_more);
    }

    #[test]
    fn the_fuzz_corpus_passes() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/apple_double");
        let files: Vec<_> = std::fs::read_dir(folder).unwrap().collect();
        assert!(!files.is_empty());
        for file in files {
            fuzz_entry::apple_double(&std::fs::read(file.unwrap().path()).unwrap());
        }
    }
}
