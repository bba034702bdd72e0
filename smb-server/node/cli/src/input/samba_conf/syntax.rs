//! The lines of smb.conf(5) as sections and settings, read as Samba reads them. Knows no share of
//! ours.

use std::collections::BTreeMap;

use super::{SambaError, SyntaxError};

/// Names that mean the same, with the one that is used here. Written without blanks.
const SYNONYMS: [(&str, &str); 18] = [
    ("directory", "path"),
    ("public", "guestok"),
    ("onlyguest", "guestonly"),
    ("writable", "writeable"),
    ("writeok", "writeable"),
    ("allowhosts", "hostsallow"),
    ("denyhosts", "hostsdeny"),
    ("browsable", "browseable"),
    ("group", "forcegroup"),
    ("user", "username"),
    ("users", "username"),
    ("printok", "printable"),
    ("vfsobject", "vfsobjects"),
    ("serversmbencrypt", "smbencrypt"),
    ("createmode", "createmask"),
    ("directorymode", "directorymask"),
    ("casesignames", "casesensitive"),
    ("exec", "preexec"),
];
/// Settings of yes or no that decide what a share becomes: no other value is guessed at.
const SWITCHES: [&str; 6] = [
    "readonly",
    "writeable",
    "available",
    "printable",
    "hideunreadable",
    "onlyuser",
];

/// Values by the names of their settings, in lower case and without blanks.
pub(super) type Settings = BTreeMap<String, String>;

/// A section other than the global one.
pub(super) struct Section {
    pub(super) name: String,
    pub(super) settings: Settings,
    /// The global settings that stand before it: later ones are no defaults for it.
    pub(super) defaults: Settings,
}

/// A whole file.
#[derive(Default)]
pub(super) struct Sections {
    pub(super) global: Settings,
    /// In their order. One that stands twice is one.
    pub(super) shares: Vec<Section>,
}

impl Sections {
    pub(super) fn parse(text: &str) -> Result<Self, SambaError> {
        let mut all = Self::default();
        // None: the global section, with which a file begins.
        let mut current = None;
        for (number, line) in lines(text) {
            let bad = |because| SambaError::Line {
                number,
                source: because,
            };
            if let Some(name) = section_name(&line) {
                current = all.enter(name.map_err(bad)?);
                continue;
            }
            let (key, value) = setting(&line).map_err(bad)?;
            match current {
                Some(at) => all.shares[at].settings.insert(key, value),
                None => all.global.insert(key, value),
            };
        }
        Ok(all)
    }

    /// Returns the place of the section among the shares.
    fn enter(&mut self, name: String) -> Option<usize> {
        if is_global(&name) {
            return None;
        }
        let is_it = |known: &Section| known.name.eq_ignore_ascii_case(&name);
        self.shares.iter().position(is_it).or_else(|| {
            self.shares.push(Section {
                name,
                settings: Settings::new(),
                defaults: self.global.clone(),
            });
            Some(self.shares.len() - 1)
        })
    }
}

/// Tells Samba's configuration from a node's, by the settings that each must have.
#[must_use]
pub fn is_sambas(text: &str) -> bool {
    let lines = lines(text);
    let keys = lines.iter().filter_map(|(_, line)| setting(line).ok());
    let keys: Vec<String> = keys.map(|(key, _)| key).collect();
    let has = |key: &str| keys.iter().any(|known| known == key);
    let mut sections = lines
        .iter()
        .filter_map(|(_, line)| section_name(line)?.ok());
    !has("data_dir") && (has("path") || sections.any(|name| is_global(&name)))
}

/// Lines with their numbers: without comments, and continued ones put together.
fn lines(text: &str) -> Vec<(usize, String)> {
    let mut whole = Vec::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, first)) = lines.next() {
        let mut line = first.trim().to_owned();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        while let Some(begun) = line.strip_suffix('\\') {
            let next = lines.next().map_or("", |(_, next)| next.trim_end());
            line = format!("{begun}{next}");
        }
        whole.push((number, line));
    }
    whole
}

/// None: the line begins no section. Text behind the bracket is a comment.
fn section_name(line: &str) -> Option<Result<String, SyntaxError>> {
    Some(match line.strip_prefix('[')?.split_once(']') {
        Some((name, _)) => Ok(name.split_whitespace().collect::<Vec<_>>().join(" ")),
        None => Err(SyntaxError::Header),
    })
}

fn is_global(name: &str) -> bool {
    name.eq_ignore_ascii_case("global") || name.eq_ignore_ascii_case("globals")
}

fn setting(line: &str) -> Result<(String, String), SyntaxError> {
    let (name, value) = line.split_once('=').ok_or(SyntaxError::NoValue)?;
    let (key, value) = (canonical(name), value.trim());
    if SWITCHES.contains(&key.as_str()) && !is_yes(value) && !is_no(value) {
        return Err(SyntaxError::Switch {
            name: name.trim().to_owned(),
            value: value.to_owned(),
        });
    }
    // One setting with two names of opposite sense: the last line counts.
    if key == "writeable" {
        let read_only = if is_yes(value) { "no" } else { "yes" };
        return Ok(("readonly".to_owned(), read_only.to_owned()));
    }
    Ok((key, value.to_owned()))
}

/// Blanks and case mean nothing in the name of a setting.
pub(super) fn canonical(key: &str) -> String {
    let key: String = key.split_whitespace().collect::<String>().to_lowercase();
    let known = SYNONYMS.iter().find(|(other, _)| *other == key);
    known.map_or(key, |(_, name)| (*name).to_owned())
}

pub(super) fn is_one_of(value: &str, words: &[&str]) -> bool {
    words.iter().any(|word| value.eq_ignore_ascii_case(word))
}

pub(super) fn is_yes(value: &str) -> bool {
    is_one_of(value, &["yes", "true", "1", "on"])
}

pub(super) fn is_no(value: &str) -> bool {
    is_one_of(value, &["no", "false", "0", "off"])
}

/// Of signing and encryption: clients without it are refused.
pub(super) fn is_demanded(value: &str) -> bool {
    let words = ["required", "mandatory", "force", "forced", "enforced"];
    is_one_of(value, &words)
}

/// A text without the quotation marks around the whole of it.
pub(super) fn unquoted(value: &str) -> &str {
    let inner = value.strip_prefix('"').and_then(|v| v.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).unwrap_or(value)
}

/// A list: separated by blanks or commas, except between quotation marks.
pub(super) fn words(list: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = list.split(|c: char| {
        is_quoted ^= c == '"';
        !is_quoted && (c.is_whitespace() || c == ',' || c == ';')
    });
    let words = parts.map(|word| word.replace('"', ""));
    words.filter(|word| !word.is_empty()).collect()
}
