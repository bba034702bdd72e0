//! Text as people save it: with a byte-order mark, as UTF-16, with the line ends of Windows or old
//! Macs, in the letters that Windows had before Unicode. Readers get plain lines.

use std::{io::Read, path::Path};

use crate::exit::{DATA, Failure};

/// Longest file, bytes: a list of 100,000 users, which is as many as a cluster has.
const FILE_BYTES_MAX: usize = 16 << 20;
/// The letters of Windows-1252 from 0x80 to 0x9F; a blank where there is none.
const WINDOWS_1252: &str = "€ ‚ƒ„…†‡ˆ‰Š‹Œ Ž  ‘’“”•–—˜™š›œ žŸ";

/// What a file says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text {
    /// Its lines end with `\n`.
    pub text: String,
    /// It is no Unicode, and was taken for Windows-1252, which contains Latin-1.
    pub is_latin: bool,
}

impl Text {
    /// Reads it to its end.
    ///
    /// # Errors
    /// The input fails, is too long, or is no text. `what` names it.
    pub fn read(input: impl Read, what: &str) -> Result<Self, Failure> {
        let mut bytes = Vec::new();
        let failed = |e| Failure::new(DATA, format!("{what} cannot be read: {e}"));
        let max = FILE_BYTES_MAX as u64 + 1;
        input.take(max).read_to_end(&mut bytes).map_err(failed)?;
        if bytes.len() > FILE_BYTES_MAX {
            let max_mib = FILE_BYTES_MAX >> 20;
            return Err(Failure::new(
                DATA,
                format!("{what} is longer than {max_mib} MiB and was not read; split it"),
            ));
        }
        Self::decode(&bytes)
            .ok_or_else(|| Failure::new(DATA, format!("{what} is not text: save it as UTF-8")))
    }

    /// Reads a file.
    ///
    /// # Errors
    /// As [`Text::read`].
    pub fn of_file(path: &Path) -> Result<Self, Failure> {
        let file = std::fs::File::open(path).map_err(|e| Failure::file("read", path, &e))?;
        Self::read(file, &path.display().to_string())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (text, is_latin) = match bytes {
            [0xFF, 0xFE, rest @ ..] => (utf16(rest, u16::from_le_bytes)?, false),
            [0xFE, 0xFF, rest @ ..] => (utf16(rest, u16::from_be_bytes)?, false),
            // Without a mark: what is not Asian has a zero in every pair.
            [first, 0, ..] if *first != 0 => (utf16(bytes, u16::from_le_bytes)?, false),
            [0, first, ..] if *first != 0 => (utf16(bytes, u16::from_be_bytes)?, false),
            _ => match std::str::from_utf8(bytes) {
                Ok(text) => (text.to_owned(), false),
                Err(_) => (windows_1252(bytes)?, true),
            },
        };
        // Files that were put together have marks in their middle.
        let text = text
            .replace('\u{FEFF}', "")
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        (!text.contains('\0')).then_some(Self { text, is_latin })
    }
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = pairs.iter().map(|pair| unit(*pair));
    let text: Result<String, _> = char::decode_utf16(units).collect();
    text.ok().filter(|_| rest.is_empty())
}

fn windows_1252(bytes: &[u8]) -> Option<String> {
    let letter = |byte: &u8| match byte {
        0x80..=0x9F => WINDOWS_1252
            .chars()
            .nth(usize::from(byte - 0x80))
            .filter(|letter| *letter != ' '),
        _ => Some(char::from(*byte)),
    };
    bytes.iter().map(letter).collect()
}

#[cfg(test)]
mod tests {
    use crate::text_file::*;

    fn text(bytes: &[u8]) -> Option<(String, bool)> {
        Text::decode(bytes).map(|text| (text.text, text.is_latin))
    }

    #[test]
    fn every_way_of_saving_says_the_same() {
        let said = "ann:Grün€\nbob:x\n";
        let utf16 = |mark: &[u8], bytes: fn(u16) -> [u8; 2], text: &str| {
            let units = text.encode_utf16().flat_map(bytes);
            mark.iter().copied().chain(units).collect::<Vec<u8>>()
        };
        let windows = said.replace('\n', "\r\n");
        for (what, bytes, is_latin) in [
            ("UTF-8", said.as_bytes().to_vec(), false),
            ("a mark", [b"\xEF\xBB\xBF", said.as_bytes()].concat(), false),
            ("CRLF", windows.clone().into_bytes(), false),
            ("CR", said.replace('\n', "\r").into_bytes(), false),
            (
                "Notepad's Unicode",
                utf16(&[0xFF, 0xFE], u16::to_le_bytes, &windows),
                false,
            ),
            (
                "big endian",
                utf16(&[0xFE, 0xFF], u16::to_be_bytes, said),
                false,
            ),
            ("without a mark", utf16(&[], u16::to_le_bytes, said), false),
            (
                "Windows-1252",
                b"ann:Gr\xFCn\x80\r\nbob:x\r\n".to_vec(),
                true,
            ),
        ] {
            assert_eq!(text(&bytes), Some((said.to_owned(), is_latin)), "{what}");
        }
    }

    #[test]
    fn what_is_no_text_is_refused() {
        for bytes in [
            &b"a\0b\0c"[..],
            b"\x7FELF\x02\x01\0\0",
            b"\x81\xFF",
            b"\0\0a",
        ] {
            assert_eq!(text(bytes), None, "{bytes:?}");
        }
        assert_eq!(text(b""), Some((String::new(), false)));
    }

    #[test]
    fn a_file_that_is_too_long_is_not_cut() {
        let endless = std::io::repeat(b'a');
        let failure = Text::read(endless, "the list").unwrap_err();
        assert!(
            failure.message.contains("the list is longer than 16 MiB"),
            "{failure}"
        );
        let longest = std::io::repeat(b'a').take(FILE_BYTES_MAX as u64);
        assert_eq!(
            Text::read(longest, "it").unwrap().text.len(),
            FILE_BYTES_MAX
        );
    }
}
