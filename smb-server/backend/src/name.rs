//! Names of files and streams: what is one, how two are compared (NTFS's table,
//! [`smb_types::upcase`]), their 8.3 form.

mod alike;

/// Longest name of a file or stream, in UTF-16 units.
pub const NAME_UNITS_MAX: usize = 255;
/// Longest name a POSIX directory can hold, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

use alike::starts_alike;
pub use alike::{is_alike, loose, loose_chars};
pub use smb_types::upcase::{eq_ignore_case, upcase as fold};

/// Name of the marker file in a share's root. Names with this prefix are hidden from clients.
pub const MARKER: &str = ".holdfast-volume";
/// Directory in a share's root for files that were deleted or replaced while others have them open;
/// hidden as the marker is.
pub const SET_ASIDE: &str = ".holdfast-volume.deleted";
/// The directory of a share's failover journals.
pub const JOURNALS: &str = ".holdfast-volume.journals";

/// Fewest digits in the name of a deleted file that is still open.
const DELETED_DIGITS: usize = 16;

pub(crate) fn is_marker(name: &str) -> bool {
    starts_alike(name, MARKER)
}

/// Tells whether the kernel's NFS client or libfuse gave this name to a deleted file that is still
/// open. It goes with the last handle; until then it is a name on disk only.
fn is_deleted(name: &str) -> bool {
    [".nfs", ".fuse_hidden"].iter().any(|start| {
        starts_alike(name, start) && {
            let rest: Vec<char> = loose_chars(name).skip(start.len()).collect();
            rest.len() >= DELETED_DIGITS && rest.iter().all(char::is_ascii_hexdigit)
        }
    })
}

/// Tells whether a client can speak this name: `name` is one component, not a path.
#[must_use]
pub fn is_speakable(name: &str) -> bool {
    !name.is_empty()
        && name != "."
        && name != ".."
        // No character has more units than bytes.
        && (name.len() <= NAME_UNITS_MAX || name.encode_utf16().count() <= NAME_UNITS_MAX)
        && !name.bytes().any(|byte| {
            matches!(
                byte,
                ..b' ' | b'"' | b'/' | b'\\' | b':' | b'|' | b'<' | b'>' | b'*' | b'?'
            )
        })
        && !is_marker(name)
        && !is_deleted(name)
}

/// Tells whether a client can speak this name of a stream, which may have more characters than that
/// of a file.
// MS-FSCC 2.1.5.3
#[must_use]
pub fn is_speakable_stream(name: &str) -> bool {
    !name.is_empty()
        && name.encode_utf16().count() <= NAME_UNITS_MAX
        && !name.contains(['\0', '/', '\\', ':'])
}

/// The name by which backends know a name of a POSIX client: characters that SMB forbids are
/// replaced by those of the private use area.
#[must_use]
pub fn from_posix(name: &str) -> std::borrow::Cow<'_, str> {
    crate::posix::mapped_names::shown(name.as_bytes())
}

/// The reverse of [`from_posix`]. A name that is not UTF-8 on disk keeps its replacements.
#[must_use]
pub fn to_posix(name: String) -> String {
    let raw = crate::posix::mapped_names::unmapped(&name);
    let raw = raw.and_then(|raw| String::from_utf8(raw).ok());
    raw.filter(|raw| !raw.contains('\\')).unwrap_or(name)
}

/// Letters of a long name that its short name keeps in front of the tilde.
const SHORT_PREFIX: usize = 3;
/// Characters behind the tilde: a hash, so that every node makes the same name without a table.
const SHORT_HASH: usize = 4;

/// The 8.3 name of a file (MS-FSCC 2.4.5): the name itself in capitals if it is one, else one made
/// from the name. Lookup finds files by it.
#[must_use]
pub fn short_name(name: &str) -> String {
    let folded = fold(name);
    if is_8_3(&folded) {
        return folded;
    }
    let (base, extension) = folded.rsplit_once('.').unwrap_or((&folded, ""));
    let prefix: String = base
        .chars()
        .filter(|c| is_short_char(*c))
        .take(SHORT_PREFIX)
        .collect();
    let extension: String = extension
        .chars()
        .filter(|c| is_short_char(*c))
        .take(3)
        .collect();
    let mut short = prefix + "~";
    short.extend(short_hash(folded.bytes()));
    if extension.is_empty() {
        short
    } else {
        short + "." + &extension
    }
}

/// FNV-1a of a name's upper case, in base 36.
fn short_hash(folded: impl Iterator<Item = u8>) -> impl Iterator<Item = char> {
    let mut hash = folded.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    (0..SHORT_HASH).map(move |_| {
        let digit = char::from_digit(hash % 36, 36).unwrap_or('0');
        hash /= 36;
        digit.to_ascii_uppercase()
    })
}

/// A test for the long names that have the 8.3 name `wanted`. It is quick for other ASCII names.
/// None: no long name can have it.
pub(crate) fn has_short_name(wanted: &str) -> Option<impl Fn(&str) -> bool> {
    let base = wanted.split('.').next().filter(|_| may_be_short(wanted))?;
    let hash = base[base.len() - SHORT_HASH..].to_ascii_uppercase();
    Some(move |name: &str| {
        let folded = name.bytes().map(|byte| byte.to_ascii_uppercase());
        (!name.is_ascii() || short_hash(folded).eq(hash.chars()))
            && short_name(name).eq_ignore_ascii_case(wanted)
    })
}

/// Tells whether a name looks like one that `short_name` makes for a long name.
#[must_use]
pub fn may_be_short(name: &str) -> bool {
    let base = name.split('.').next().unwrap_or_default();
    name.is_ascii()
        && base
            .rfind('~')
            .is_some_and(|at| at <= SHORT_PREFIX && base.len() == at + 1 + SHORT_HASH)
}

fn is_8_3(folded: &str) -> bool {
    let (base, extension) = folded.split_once('.').unwrap_or((folded, "X"));
    (1..=8).contains(&base.len())
        && (1..=3).contains(&extension.len())
        && base.chars().chain(extension.chars()).all(is_short_char)
}

fn is_short_char(c: char) -> bool {
    c.is_ascii_uppercase() || c.is_ascii_digit() || "!#$%&'()-@^_`{}~".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspeakable_names() {
        for bad in [
            "",
            ".",
            "..",
            "a/b",
            "a\\b",
            "a:b",
            "x*",
            "q?",
            "\u{1}",
            ".Holdfast-Volume",
            ".holdfast-volume.1",
            ".fuse_hidden0000014800000009",
            ".nfs00000000000a3f2100000012",
            &"n".repeat(256),
        ] {
            assert!(!is_speakable(bad), "{bad:?}");
        }
        for good in [
            "a",
            ".a",
            "a b",
            "ü",
            ".nfs",
            ".fuse_hidden notes",
            &"n".repeat(255),
        ] {
            assert!(is_speakable(good), "{good:?}");
        }
    }

    #[test]
    fn names_of_streams() {
        for bad in ["", "a/b", "a\\b", "a:b", "\0"] {
            assert!(!is_speakable_stream(bad), "{bad:?}");
        }
        for good in ["\u{5}Summary", "a\nb", "?*<>|\""] {
            assert!(is_speakable_stream(good), "{good:?}");
        }
    }

    #[test]
    fn short_names() {
        assert_eq!(short_name("readme.txt"), "README.TXT");
        assert_eq!(short_name("a"), "A");
        for long in [
            "a long name.html",
            "x.y.z",
            "ninechars",
            "ärger",
            ".profile",
            "a.b c",
            "~$report.docx",
            "a~b~c~d~e",
            "~~~~~~~~~",
        ] {
            let short = short_name(long);
            assert!(
                is_8_3(&short) && may_be_short(&short),
                "{long:?} became {short:?}"
            );
            assert_eq!(
                short_name(&long.to_uppercase()),
                short,
                "spelling does not matter"
            );
        }
        assert_ne!(short_name("a long name 1"), short_name("a long name 2"));
        assert!(!may_be_short("backup~") && !may_be_short("plain.txt"));
    }
}
