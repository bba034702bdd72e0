//! Patterns against the other spellings of a name that some storage takes for the same name. Knows
//! no directory, and makes no system call.

use smb_backend::name::{loose, loose_chars};
use smb_proto::wildcard::Pattern;

/// The ASCII letters into which case folding turns one character, such as `ß` or `ﬁ`.
const LIGATURES: [&str; 7] = ["ss", "st", "ff", "fi", "fl", "ffi", "ffl"];

/// The patterns of a share option, in the form that all spellings share.
#[derive(Debug, Default)]
pub(crate) struct LoosePatterns(Vec<LoosePattern>);

#[derive(Debug)]
struct LoosePattern {
    whole: Pattern,
    /// With accents apart from their letters.
    parts: Vec<char>,
    /// It can match the other spelling of an ASCII name without matching that name.
    concerns_ascii: bool,
}

impl LoosePatterns {
    pub(crate) fn of(texts: &[String]) -> Self {
        let one = |text: &String| LoosePattern {
            whole: Pattern::new(&loose(text)),
            parts: loose_chars(text).collect(),
            concerns_ascii: !text.is_ascii() || text.contains('?'),
        };
        Self(texts.iter().map(one).collect())
    }

    /// Tells whether the plainest spelling of a name matches.
    pub(crate) fn matches(&self, name: &str) -> bool {
        let name = loose(name);
        self.0.iter().any(|it| it.whole.matches(&name))
    }

    /// Tells whether another spelling of a name could match. Yes is no proof.
    pub(crate) fn may_match(&self, name: &str) -> bool {
        let is_ascii = name.is_ascii();
        let concerned = |it: &&LoosePattern| it.concerns_ascii || !is_ascii;
        let mut patterns = self.0.iter().filter(concerned).peekable();
        if patterns.peek().is_none() {
            return false;
        }
        let name: Vec<char> = loose_chars(name).collect();
        patterns.any(|it| it.may_match(&name, is_ascii))
    }
}

impl LoosePattern {
    fn may_match(&self, name: &[char], is_ascii: bool) -> bool {
        // The lengths of the starts of the name that match the parts so far, in ascending order.
        let mut ends = vec![0];
        for part in &self.parts {
            let Some(&first) = ends.first() else {
                return false;
            };
            match part {
                '?' if is_ascii => {
                    ends = Vec::from_iter(ends.iter().flat_map(|at| after_one(name, *at)));
                    ends.sort_unstable();
                    ends.dedup();
                }
                // One character of another spelling can be any number of characters here.
                '*' | '?' | '<' | '>' | '"' => ends = (first..=name.len()).collect(),
                _ => {
                    ends.retain(|at| name.get(*at) == Some(part));
                    ends.iter_mut().for_each(|at| *at += 1);
                }
            }
        }
        ends.last() == Some(&name.len())
    }
}

/// Where one character of another spelling can end that begins at this place of an ASCII name.
fn after_one(name: &[char], at: usize) -> impl Iterator<Item = usize> {
    let rest = &name[at..];
    let is_next = move |it: &&&str| it.chars().eq(rest.iter().copied().take(it.len()));
    let lengths = LIGATURES.iter().filter(is_next).map(|it| it.len());
    (rest.first().map(|_| 1).into_iter().chain(lengths)).map(move |length| at + length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_matching_spelling_need_a_look_at_their_directory() {
        for (pattern, name, may_match, matches) in [
            ("*.pst", "mail.p\u{FB06}", true, true),
            ("Stra\u{DF}e", "strasse", true, true),
            ("stra?e", "strasse", true, false),
            ("gesch\u{E4}ft*", "Gescha\u{308}ftsplan", true, true),
            ("cafe*", "caf\u{E9}", true, false),
            ("*.pst", "\u{FC}ber.txt", false, false),
            ("*.do?", "list.docx", false, false),
            ("gesch\u{E4}ft", "geschaft", false, false),
        ] {
            let patterns = LoosePatterns::of(&[pattern.to_owned()]);
            let found = (patterns.may_match(name), patterns.matches(name));
            assert_eq!(found, (may_match, matches), "{pattern} and {name}");
        }
    }
}
