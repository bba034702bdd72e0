//! Names that some storage takes for one name, although Windows does not: `ﬆ` and `st`, or `é` in
//! one character and in two (docs/design/files.md, Storage that folds names).
//!
//! Knows nothing of the directory at hand, so it joins all that Ceph, ext4 or ZFS can join.

use unicode_normalization::UnicodeNormalization as _;

/// The characters of a name in the form that all its spellings share: without case, compatibility
/// forms and invisible characters. Accents follow their letters.
pub fn loose_chars(name: &str) -> impl Iterator<Item = char> + '_ {
    // Both directions are needed: only lower case joins `ẞ` with `ß`, and only upper case `ß` with
    // `ss`.
    (name.nfkd().flat_map(char::to_lowercase))
        .flat_map(char::to_uppercase)
        .flat_map(char::to_lowercase)
        .filter(|c| !is_ignorable(*c))
        .nfkd()
}

/// The same form as a text in which a letter and its accents are one character.
#[must_use]
pub fn loose(name: &str) -> String {
    loose_chars(name).nfc().collect()
}

/// Tells whether some storage takes a name for `own`, which is ASCII in lower case.
#[must_use]
pub fn is_alike(name: &str, own: &str) -> bool {
    if name.is_ascii() {
        return name.eq_ignore_ascii_case(own);
    }
    loose_chars(name).eq(own.chars())
}

/// Tells whether some storage takes the start of a name for `own`, which is ASCII in lower case.
pub(super) fn starts_alike(name: &str, own: &str) -> bool {
    let mut pairs = name.bytes().zip(own.bytes());
    match pairs.find(|(byte, wanted)| !byte.eq_ignore_ascii_case(wanted)) {
        None => name.len() >= own.len(),
        Some((byte, _)) => !byte.is_ascii() && loose_chars(name).take(own.len()).eq(own.chars()),
    }
}

/// Unicode's Default_Ignorable_Code_Point, which ext4 drops, and the dot that `İ` leaves on an `i`.
const fn is_ignorable(c: char) -> bool {
    matches!(
        c as u32,
        0xAD | 0x307 | 0x34F | 0x61C | 0x115F..=0x1160 | 0x17B4..=0x17B5 | 0x180B..=0x180F
            | 0x200B..=0x200F | 0x202A..=0x202E | 0x2060..=0x206F | 0x3164 | 0xFE00..=0xFE0F
            | 0xFEFF | 0xFFA0 | 0xFFF0..=0xFFF8 | 0x1_BCA0..=0x1_BCA3 | 0x1_D173..=0x1_D17A
            | 0xE_0000..=0xE_0FFF
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::is_speakable;

    // Unicode: CaseFolding.txt, UnicodeData.txt and DerivedCoreProperties.txt.
    #[test]
    fn spellings_that_some_storage_joins_have_one_form() {
        for (one, other) in [
            ("Li\u{FB06}", "list"),
            ("li\u{17F}t", "LIST"),
            ("STRA\u{1E9E}E", "stra\u{DF}e"),
            ("stra\u{DF}e", "strasse"),
            ("\u{212A}ey", "key"),
            ("\u{131}d", "\u{130}D"),
            ("caf\u{E9}", "CAFE\u{301}"),
            ("\u{3C2}", "\u{3A3}"),
            ("\u{FF0E}\u{FF45}xe", ".exe"),
            ("e\u{200D}x\u{AD}e\u{FE0F}", "exe"),
        ] {
            assert_eq!(loose(one), loose(other), "{one}");
        }
        assert_ne!(loose("caf\u{E9}"), loose("cafe"));
    }

    #[test]
    fn no_spelling_of_a_hidden_name_can_be_spoken() {
        for name in [
            ".holdfa\u{FB06}-volume",
            ".HOLDFA\u{17F}T-volume.journals",
            "\u{200B}.holdfast-volume.large",
            "\u{2024}holdfast-volum\u{FF45}",
            ".nf\u{17F}000000000000000a",
            ".NFS000000000000000A",
        ] {
            assert!(!is_speakable(name), "{name}");
        }
        for name in [
            ".holdfa\u{FB06}",
            ".h\u{F6}ldfast-volume",
            "\u{E9}",
            ".nfs1",
        ] {
            assert!(is_speakable(name), "{name}");
        }
        assert!(is_alike(".\u{17F}nap", ".snap") && !is_alike(".\u{17F}naps", ".snap"));
    }
}
