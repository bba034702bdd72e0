//! Names on disk that SMB cannot say are shown with characters of the private use area, as macOS
//! and Linux clients send them (docs/design/files.md, Names that SMB cannot say).
//!
//! New names are mapped back. A name that has the stand-ins on disk goes before a mapped one.

use std::borrow::Cow;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{self, AtFlags, Mode, OFlags, ResolveFlags};

/// Control characters and bytes that are no UTF-8 are added to this.
const BASE: u32 = 0xF000;
/// From U+F020 on. The last two are mapped at the end of a name only.
const SIGNS: &[u8; 10] = b"\"*:<>?\\| .";

fn is_forbidden(byte: u8) -> bool {
    matches!(
        byte,
        0..0x20 | b'"' | b'*' | b':' | b'<' | b'>' | b'?' | b'\\' | b'|'
    )
}

fn stand_in(byte: u8) -> char {
    let sign = (0x20..).zip(SIGNS).find(|(_, sign)| **sign == byte);
    char::from_u32(BASE + sign.map_or(byte.into(), |(low, _)| low)).expect("private use area")
}

/// The byte that a character stands for.
fn byte_of(c: char) -> Option<u8> {
    match u8::try_from(u32::from(c).checked_sub(BASE)?).ok()? {
        0 => None,
        low @ 0x20..0x80 => SIGNS.get(usize::from(low - 0x20)).copied(),
        low => Some(low),
    }
}

/// The name that clients see.
pub(crate) fn shown(raw: &[u8]) -> Cow<'_, str> {
    let bad_end = raw
        .last()
        .filter(|last| b" .".contains(last) && raw != b"." && raw != b"..");
    if bad_end.is_none()
        && !raw.iter().copied().any(is_forbidden)
        && let Ok(name) = str::from_utf8(raw)
    {
        return name.into();
    }
    let mut name = String::new();
    for chunk in raw[..raw.len() - usize::from(bad_end.is_some())].utf8_chunks() {
        for c in chunk.valid().chars() {
            // A stand-in on disk is shown byte by byte, which keeps the way back unique.
            if byte_of(c).is_some() || u8::try_from(c).is_ok_and(is_forbidden) {
                name.extend(c.encode_utf8(&mut [0; 4]).bytes().map(stand_in));
            } else {
                name.push(c);
            }
        }
        name.extend(chunk.invalid().iter().copied().map(stand_in));
    }
    name.extend(bad_end.copied().map(stand_in));
    name.into()
}

pub(super) fn has_stand_ins(text: &str) -> bool {
    !text.is_ascii() && text.chars().any(|c| byte_of(c).is_some())
}

/// The other name on disk that is shown like this.
pub(crate) fn unmapped(name: &str) -> Option<Vec<u8>> {
    if !has_stand_ins(name) {
        return None;
    }
    let mut raw = Vec::new();
    for c in name.chars() {
        match byte_of(c) {
            Some(byte) => raw.push(byte),
            None => raw.extend(c.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    (shown(&raw) == name).then_some(raw)
}

/// A name as this directory has it. Makes no call for a name without stand-ins.
pub(super) fn on_disk(directory: impl AsFd, name: &str) -> Cow<'_, [u8]> {
    let exists = |name: &[u8]| fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
    match unmapped(name) {
        // No client puts a control character on disk.
        Some(raw)
            if !exists(name.as_bytes())
                && (raw.iter().all(|byte| *byte >= b' ') || exists(&raw)) =>
        {
            raw.into()
        }
        _ => name.as_bytes().into(),
    }
}

/// The same for each component of a path.
pub(super) fn path_on_disk<'a>(root: BorrowedFd<'_>, path: &'a str) -> Cow<'a, [u8]> {
    if !has_stand_ins(path) {
        return path.as_bytes().into();
    }
    let (mut found, flags) = (b".".to_vec(), OFlags::PATH | OFlags::CLOEXEC);
    for name in path.split('/') {
        let open = || {
            fs::openat2(
                root,
                &found[..],
                flags,
                Mode::empty(),
                ResolveFlags::BENEATH,
            )
        };
        let name = match has_stand_ins(name).then(open) {
            Some(Ok(directory)) => on_disk(directory, name),
            _ => name.as_bytes().into(),
        };
        found.push(b'/');
        found.extend_from_slice(&name);
    }
    found.into()
}

/// The path that clients see.
pub(super) fn shown_path(raw: &[u8]) -> String {
    raw.split(|byte| *byte == b'/')
        .map(shown)
        .collect::<Vec<_>>()
        .join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_are_those_of_services_for_macintosh() {
        assert_eq!(shown(b"a: b?"), "a\u{F022} b\u{F025}");
        assert_eq!(
            shown(b"\"*<>\\|\t"),
            "\u{F020}\u{F021}\u{F023}\u{F024}\u{F026}\u{F027}\u{F009}"
        );
        assert_eq!(shown(b"a. "), "a.\u{F028}");
        assert_eq!(shown(b"a.."), "a.\u{F029}");
        assert_eq!(shown(b"M\xFCller"), "M\u{F0FC}ller");
    }

    #[test]
    fn every_name_has_its_way_back() {
        let parts: [&[u8]; 8] = [
            b"a",
            b":",
            b".",
            b" ",
            b"\xEF",
            b"\x80",
            "\u{F022}".as_bytes(),
            "ü".as_bytes(),
        ];
        for number in 0..8_usize.pow(4) {
            let raw = [0, 3, 6, 9]
                .map(|shift| parts[number >> shift & 7])
                .concat();
            let name = shown(&raw);
            assert!(crate::name::is_speakable(&name), "{raw:?}");
            assert!(
                name.as_bytes() == raw || unmapped(&name).as_ref() == Some(&raw),
                "{raw:?}"
            );
        }
    }

    #[test]
    fn no_name_is_mapped_to_a_way_out() {
        for name in [
            ".\u{F029}",
            "\u{F029}\u{F029}",
            "\u{F029}",
            "a\u{F02F}b",
            "\u{F029}holdfast-volume",
        ] {
            assert_eq!(unmapped(name), None, "{name:?}");
        }
    }
}
