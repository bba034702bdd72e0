//! Reads the text files that people write: UTF-8, or UTF-16 with a byte order mark. Never guesses
//! another encoding, because a wrong guess changes names and passwords without an error.

use std::{io::Read, path::Path};

use encoding_rs::{DecoderResult, UTF_8};

use crate::exit::{DATA, Failure};

/// Longest file, bytes: a list of 100,000 users, which is as many as a cluster has.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Reads a file. The result has no byte order marks, and its lines end with `\n`.
///
/// # Errors
/// The file cannot be read, is too long, or has another encoding.
pub fn read_file(path: &Path) -> Result<String, Failure> {
    let file = std::fs::File::open(path).map_err(|e| Failure::file("read", path, &e))?;
    read(file, &path.display().to_string())
}

/// Reads a file of certificates or keys. `code` is the exit code if its content is wrong.
///
/// # Errors
/// The file cannot be read, or is not a PEM file in a supported encoding.
pub fn read_pem(path: &Path, code: u8) -> Result<String, Failure> {
    const CONVERT: &str = "convert it with `openssl x509 -inform der` or `openssl pkcs12 -noenc`";
    let name = path.display().to_string();
    let file = std::fs::File::open(path).map_err(|e| Failure::file("read", path, &e))?;
    let message = match read(file, &name) {
        Ok(text) if text.contains("-----BEGIN ") => return Ok(separate_pem(&text)),
        Ok(_) => format!("{name} is not a PEM file: {CONVERT}"),
        Err(failure) => format!("{}. If it is not a PEM file, {CONVERT}", failure.message),
    };
    Err(Failure::new(code, message))
}

/// Starts each section of a PEM text on a line of its own. Joined files can lack a line break, or
/// keep a byte order mark, and a parser then drops the next section without an error.
#[must_use]
pub fn separate_pem(text: &str) -> String {
    let mut separated = String::with_capacity(text.len());
    for line in text.replace('\u{FEFF}', "").split_inclusive(['\n', '\r']) {
        if line.starts_with("-----END ") {
            separated.push_str(&line.replace("-----BEGIN ", "\n-----BEGIN "));
        } else {
            separated.push_str(line);
        }
    }
    separated
}

/// Reads an input to its end, as [`read_file`] reads a file. `what` names the input in errors.
///
/// # Errors
/// The input fails, is too long, or has another encoding.
pub fn read(input: impl Read, what: &str) -> Result<String, Failure> {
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
    decode(&bytes, what)
}

/// A hint for a syntax error, if the text has no-break spaces. They look like spaces.
#[must_use]
pub fn no_break_hint(text: &str) -> Option<&'static str> {
    text.contains('\u{A0}').then_some(
        "it contains no-break spaces, probably copied from a web page: replace them with \
         normal spaces",
    )
}

/// Errors name the line but do not quote it: the line may be a password.
fn decode(bytes: &[u8], what: &str) -> Result<String, Failure> {
    // A byte order mark switches this decoder to UTF-16. It stops at the first invalid byte.
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("the length is limited"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    // Concatenated files have marks in their middle.
    let text = (text.replace('\u{FEFF}', "").replace("\r\n", "\n")).replace('\r', "\n");
    // UTF-16 without a mark, and UTF-32, decode to NUL characters.
    let valid = match text.split_once('\0') {
        Some((valid, _)) => valid,
        None if result == DecoderResult::InputEmpty => return Ok(text),
        None => &text,
    };
    let (line, encoding) = (valid.split('\n').count(), decoder.encoding().name());
    let remedy = "save the text as UTF-8, or convert it with `iconv -f ITS-ENCODING -t UTF-8`";
    Err(Failure::new(
        DATA,
        format!("{what}: line {line} is not {encoding}: {remedy}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "ann:Żółć€𝄞\nbob:\u{FFFD}\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn utf_8_and_utf_16_with_its_mark_give_the_same_text() {
        let windows = format!("\u{FEFF}{}", TEXT.replace('\n', "\r\n"));
        for bytes in [
            TEXT.into(),
            TEXT.replace('\n', "\r").into_bytes(),
            TEXT.replace("bob", "\u{FEFF}bob").into_bytes(),
            windows.clone().into_bytes(),
            utf16(&windows, u16::to_le_bytes),
            utf16(&windows, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes, "it").as_deref(), Ok(TEXT), "{bytes:?}");
        }
        assert_eq!(decode(b"", "it").as_deref(), Ok(""));
    }

    #[test]
    fn any_other_encoding_is_refused_with_its_line_and_the_remedy() {
        let marked = |text: &str| utf16(&format!("\u{FEFF}{text}"), u16::to_le_bytes);
        for (bytes, expected) in [
            // Windows-1250, and Windows-1252 with the line ends of Windows and of old Macs.
            (b"secret\xAF\xF3\xB3\xE6".to_vec(), "line 1 is not UTF-8"),
            (b"a\r\n\r\nsecret\xFC\r\n".to_vec(), "line 3 is not UTF-8"),
            (b"a\r\xFC".to_vec(), "line 2 is not UTF-8"),
            ([TEXT.as_bytes(), b"\xC5"].concat(), "line 3 is not UTF-8"),
            // UTF-16 without a mark, and UTF-32.
            (utf16("a\nb\n", u16::to_le_bytes), "line 1 is not UTF-8"),
            (utf16(TEXT, u16::to_be_bytes), "line 1 is not UTF-8"),
            (b"\xFF\xFE\0\0a\0\0\0".to_vec(), "line 1 is not UTF-16LE"),
            // Half a character, and a surrogate without its partner.
            (
                [marked("a\n"), vec![b'b']].concat(),
                "line 2 is not UTF-16LE",
            ),
            (
                [marked("a\n"), vec![0, 0xDC]].concat(),
                "line 2 is not UTF-16LE",
            ),
        ] {
            let Failure { code, message, .. } = decode(&bytes, "users").unwrap_err();
            let start = format!("users: {expected}: save the text as UTF-8");
            assert!(message.starts_with(&start), "{bytes:?}: {message}");
            assert!(code == DATA && !message.contains("secret"), "{message}");
        }
    }

    #[test]
    fn a_pem_file_is_text_too() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_pem(file.path(), DATA).map_err(|failure| failure.message)
        };
        let marked = utf16("\u{FEFF}-----BEGIN X-----\r\n", u16::to_le_bytes);
        assert_eq!(read(&marked).as_deref(), Ok("-----BEGIN X-----\n"));
        let joined = read(b"-----END X----------BEGIN Y-----\n# -----BEGIN Z-----");
        let separated = "-----END X-----\n-----BEGIN Y-----\n# -----BEGIN Z-----";
        assert_eq!(joined.as_deref(), Ok(separated));
        for not_pem in [&b"\x30\x82\x01\x00"[..], b"MIIB"] {
            assert!(read(not_pem).unwrap_err().contains("-inform der"));
        }
    }

    #[test]
    fn a_file_that_is_too_long_is_not_cut() {
        let endless = std::io::repeat(b'a');
        let failure = read(endless, "the list").unwrap_err();
        assert!(
            failure.message.contains("the list is longer than 16 MiB"),
            "{failure}"
        );
        let longest = std::io::repeat(b'a').take(FILE_BYTES_MAX as u64);
        assert_eq!(read(longest, "it").unwrap().len(), FILE_BYTES_MAX);
    }
}
