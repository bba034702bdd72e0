//! Names come from users and clients. Some characters in them would control a terminal, or reverse
//! the text around them.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Control characters other than line feed and tab, line separators, and the bidirectional
/// embeddings, overrides and isolates (Unicode Standard Annex 9).
fn is_unsafe(c: char) -> bool {
    (c.is_control() && !matches!(c, '\n' | '\t'))
        || matches!(c, '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

/// The text with such characters written as `\u202e`. JSON keeps its meaning.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut shown = String::new();
    for c in text.chars() {
        if is_unsafe(c) {
            _ = write!(shown, "\\u{:04x}", u32::from(c));
        } else {
            shown.push(c);
        }
    }
    shown.into()
}

/// [`printable`] for the text between the tags of escaped HTML. Attributes stay as they are: forms
/// send them back.
#[must_use]
pub fn printable_html(html: &str) -> String {
    let mut shown = String::with_capacity(html.len());
    for part in html.split_inclusive('>') {
        let (text, tag) = part.split_at(part.find('<').unwrap_or(part.len()));
        shown.push_str(&printable(text));
        shown.push_str(tag);
    }
    shown
}

/// Quotes text as one word of a shell command.
#[must_use]
pub fn shell_word(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible_and_other_text_stays() {
        let name = "\u{1b}[2J\u{9b}a\u{202E}gpj.exe";
        assert_eq!(printable(name), r"\u001b[2J\u009ba\u202egpj.exe");
        assert_eq!(printable("שלום\tü\n"), "שלום\tü\n");
        let json = serde_json::json!(name);
        let parsed = serde_json::from_str::<serde_json::Value>(&printable(&json.to_string()));
        assert_eq!(parsed.ok(), Some(json));
        assert_eq!(
            printable_html("<b id=\"\u{202E}\">\u{202E}</b>"),
            "<b id=\"\u{202E}\">\\u202e</b>"
        );
    }
}
