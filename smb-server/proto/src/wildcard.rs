//! Name patterns with `*`, `?`, `<`, `>` and `"` (MS-FSA 2.1.4.4), compared without regard to case.
//!
//! Pure text: knows nothing of directories.

use smb_types::upcase::upcase_char;

/// Tells whether `pattern` holds any wildcard.
#[must_use]
pub fn has_wildcards(pattern: &str) -> bool {
    pattern.chars().any(|c| is_wildcard(&c))
}

const fn is_wildcard(c: &char) -> bool {
    matches!(c, '*' | '?' | '<' | '>' | '"')
}

/// A pattern made ready for many names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern {
    parts: Vec<char>,
}

impl Pattern {
    /// Prepares a pattern; an empty one and `*.*` mean everything.
    #[must_use]
    pub fn new(pattern: &str) -> Self {
        // windows: "*.*" matches names without a dot, too.
        let pattern = if pattern.is_empty() || pattern == "*.*" {
            "*"
        } else {
            pattern
        };
        Self {
            parts: pattern.chars().map(upcase_char).collect(),
        }
    }

    /// Tells whether the pattern matches every name.
    #[must_use]
    pub fn matches_all(&self) -> bool {
        self.parts == ['*']
    }

    /// Tells whether the pattern holds any wildcard.
    #[must_use]
    pub fn has_wildcards(&self) -> bool {
        self.parts.iter().any(is_wildcard)
    }

    /// What every matching name begins with, in upper case.
    #[must_use]
    pub fn prefix(&self) -> String {
        self.parts.iter().take_while(|c| !is_wildcard(c)).collect()
    }

    /// Tells whether `name` matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        if self.matches_all() {
            return true;
        }
        // A name must have the pattern's characters in their order. Few do, and this takes no
        // memory.
        let mut rest = name.chars().map(upcase_char);
        let mut literals = self.parts.iter().filter(|c| !is_wildcard(c));
        if !literals.all(|literal| rest.any(|c| c == *literal)) {
            return false;
        }
        let name: Vec<char> = name.chars().map(upcase_char).collect();
        let last_dot = name.iter().rposition(|&c| c == '.');
        // `reach[i]`: the pattern read so far matches the first `i` characters. One pass per
        // pattern character, so the time is bounded by the product of the lengths whatever the
        // pattern.
        let mut reach = vec![false; name.len() + 1];
        let mut next = reach.clone();
        if let Some(first) = reach.first_mut() {
            *first = true;
        }
        for &p in &self.parts {
            step(p, &name, last_dot, &reach, &mut next);
            std::mem::swap(&mut reach, &mut next);
        }
        reach.last().copied().unwrap_or(false)
    }
}

/// Moves on by one character of the pattern.
fn step(p: char, name: &[char], last_dot: Option<usize>, reach: &[bool], next: &mut [bool]) {
    next.fill(false);
    let mut set = |i: usize| {
        if let Some(x) = next.get_mut(i) {
            *x = true;
        }
    };
    let mut running = false;
    for (i, &here) in reach.iter().enumerate() {
        let c = name.get(i).copied();
        match p {
            '*' => {
                running |= here;
                if running {
                    set(i);
                }
            }
            // DOS_STAR: any characters, up to and including the last dot of the name.
            '<' => {
                running |= here;
                if running {
                    set(i);
                }
                if running && last_dot == Some(i) {
                    set(i + 1);
                    running = false;
                }
            }
            '?' => {
                if here && c.is_some() {
                    set(i + 1);
                }
            }
            // DOS_QM: one character, or nothing at a dot or the end.
            '>' => {
                if here {
                    match c {
                        None | Some('.') => set(i),
                        Some(_) => set(i + 1),
                    }
                }
            }
            // DOS_DOT: a dot, or nothing at the end.
            '"' => {
                if here {
                    match c {
                        None => set(i),
                        Some('.') => set(i + 1),
                        Some(_) => {}
                    }
                }
            }
            _ => {
                if here && c == Some(p) {
                    set(i + 1);
                }
            }
        }
    }
}

/// Tells whether `name` matches `pattern`, without regard to case.
#[must_use]
pub fn matches(pattern: &str, name: &str) -> bool {
    Pattern::new(pattern).matches(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_on_windows() {
        // MS-FSA 2.1.4.4
        for (pattern, name, want) in [
            ("*", "anything.x", true),
            ("", "x", true),
            ("*.*", "nodot", true),
            ("*.txt", "a.TXT", true),
            ("*.txt", "a.txt.bak", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("<.txt", "a.b.txt", true),
            ("<", "a.b.txt", false),
            ("<.b", "a.b.txt", false),
            ("<txt", "a.txt", true),
            ("<xt", "a.txt", false),
            ("<\"*", "a.b", true),
            ("<\"*", "nodot", true),
            (">>>.txt", "a.txt", true),
            (">>>.txt", "abcd.txt", false),
            ("a>>", "a", true),
            ("file\"", "file", true),
            ("file\"", "file.", true),
            ("file\"", "file.x", false),
            ("ÄÖ*", "äöü", true),
            ("exact", "EXACT", true),
            ("exact", "exactly", false),
            ("*a*b*c*", "xxaxxbxxcxx", true),
        ] {
            assert_eq!(matches(pattern, name), want, "{pattern} against {name}");
        }
    }

    /// MS-FSA 2.1.4.4, one rule a line.
    fn reference(pattern: &[u8], name: &[u8]) -> bool {
        let Some((wildcard, rest)) = pattern.split_first() else {
            return name.is_empty();
        };
        let after = |taken: usize| name.get(taken..).is_some_and(|name| reference(rest, name));
        let through_last_dot = name.iter().rposition(|c| *c == b'.').map(|at| at + 1);
        match (wildcard, name.first()) {
            (b'*', _) => (0..=name.len()).any(after),
            (b'<', _) => (0..=through_last_dot.unwrap_or(name.len())).any(after),
            (b'>', None | Some(b'.')) | (b'"', None) => after(0),
            (b'?' | b'>', _) | (b'"', Some(b'.')) => after(1),
            (_, first) => first == Some(wildcard) && after(1),
        }
    }

    /// All texts of one to four of these characters.
    fn texts(characters: &str) -> Vec<String> {
        let longer = |texts: &Vec<String>| {
            let each = |text| characters.chars().map(move |c| format!("{text}{c}"));
            Some(texts.iter().flat_map(each).collect())
        };
        let by_length = std::iter::successors(Some(vec![String::new()]), longer);
        by_length.skip(1).take(4).flatten().collect()
    }

    #[test]
    fn all_short_patterns_match_as_the_specification_says() {
        let names = texts("ab.");
        for text in texts("a.*?<>\"").into_iter().filter(|text| text != "*.*") {
            let pattern = Pattern::new(&text);
            for name in &names {
                let expected = reference(text.as_bytes(), name.as_bytes());
                assert_eq!(pattern.matches(name), expected, "{text} against {name}");
                assert!(!expected || name.to_uppercase().starts_with(&pattern.prefix()));
            }
        }
    }

    #[test]
    fn many_stars_take_bounded_time() {
        let pattern = "*a".repeat(100);
        assert!(!matches(&pattern, &"a".repeat(99)));
        assert!(matches(&pattern, &"a".repeat(255)));
    }
}
