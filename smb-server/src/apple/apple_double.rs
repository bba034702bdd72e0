//! AppleDouble (RFC 1740), in which Samba's `fruit` module and Netatalk keep Finder info and resource
//! forks. macOS adds extended attributes behind the Finder info. Pure; all numbers are big-endian.

const START: &[u8] = b"\x00\x05\x16\x07\x00\x02\x00\x00";
const COUNT_OFFSET: usize = 24;
const ENTRY_BYTES: usize = 12;
const RESOURCE_FORK: usize = 2;
const COMMENT: usize = 4;
const FINDER_INFO: usize = 9;
/// From the Finder info to the `ATTR` header, from that to its count of attributes, and from the
/// start of an attribute to the length of its name.
const ATTR_OFFSET: usize = 34;
const ATTR_COUNT_OFFSET: usize = 34;
const NAME_LENGTH_OFFSET: usize = 10;

/// What a file or attribute holds.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AppleDouble<'a> {
    /// None: absent, or all zero.
    pub(crate) finder_info: Option<&'a [u8; 32]>,
    pub(crate) resource_fork: &'a [u8],
    /// Names and values.
    pub(crate) attributes: Vec<(&'a str, &'a [u8])>,
    /// It has a Finder comment, which the fields above leave out.
    pub(crate) has_comment: bool,
    /// It has any data that the fields above leave out.
    pub(crate) has_more: bool,
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<usize> {
    let digits = bytes.get(at..)?.first_chunk::<N>()?;
    Some(
        digits
            .iter()
            .fold(0, |all, digit| all << 8 | usize::from(*digit)),
    )
}

/// The part whose offset and length stand at a place.
fn part(bytes: &[u8], at: usize) -> Option<&[u8]> {
    bytes
        .get(number::<4>(bytes, at)?..)?
        .get(..number::<4>(bytes, at + 4)?)
}

impl<'a> AppleDouble<'a> {
    /// None: it is no AppleDouble, or an incomplete one.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        if !bytes.starts_with(START) {
            return None;
        }
        let (mut found, mut has_finder_info) = (Self::default(), false);
        let has_data = |bytes: &[u8]| bytes.iter().any(|byte| *byte != 0);
        for index in 0..number::<2>(bytes, COUNT_OFFSET)? {
            let entry = COUNT_OFFSET + 2 + index * ENTRY_BYTES;
            match number::<4>(bytes, entry)? {
                RESOURCE_FORK if found.resource_fork.is_empty() => {
                    found.resource_fork = part(bytes, entry + 4)?;
                }
                FINDER_INFO if !has_finder_info => {
                    has_finder_info = true;
                    let info = part(bytes, entry + 4)?;
                    found.finder_info = info.first_chunk().filter(|info| **info != [0; 32]);
                    if info
                        .get(ATTR_OFFSET..)
                        .is_some_and(|rest| rest.starts_with(b"ATTR"))
                    {
                        found.attributes =
                            attributes(bytes, number::<4>(bytes, entry + 4)? + ATTR_OFFSET)?;
                    } else {
                        found.has_more |= has_data(info.get(32..).unwrap_or(info));
                    }
                }
                other => {
                    let is_used = part(bytes, entry + 4).is_none_or(has_data);
                    found.has_more |= is_used;
                    found.has_comment |= is_used && other == COMMENT;
                }
            }
        }
        Some(found)
    }
}

fn attributes(bytes: &[u8], header: usize) -> Option<Vec<(&str, &[u8])>> {
    let (mut all, mut at, mut value_bytes) = (Vec::new(), header + ATTR_COUNT_OFFSET + 2, 0);
    for _ in 0..number::<2>(bytes, header + ATTR_COUNT_OFFSET)? {
        at = at.next_multiple_of(4);
        let (value, length) = (
            part(bytes, at)?,
            number::<1>(bytes, at + NAME_LENGTH_OFFSET)?,
        );
        at += NAME_LENGTH_OFFSET + 1;
        let name = str::from_utf8(bytes.get(at..at + length)?).ok()?;
        all.push((name.trim_end_matches('\0'), value));
        at += length;
        value_bytes += value.len();
    }
    // Values that overlap would make many large streams of a small file.
    (value_bytes <= bytes.len()).then_some(all)
}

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
            resource_fork: b"fork",
            attributes: vec![("tag", b"on")],
            ..AppleDouble::default()
        };
        assert_eq!(AppleDouble::decode(&sample()), Some(expected));
    }

    #[test]
    fn a_truncated_file_is_refused_and_a_corrupt_one_does_not_panic() {
        let whole = sample();
        for at in 0..whole.len() {
            assert_eq!(AppleDouble::decode(&whole[..at]), None, "{at}");
            let mut corrupt = whole.clone();
            corrupt[at] = 0xFF;
            _ = AppleDouble::decode(&corrupt);
        }
    }
}
