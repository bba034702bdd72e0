//! The bytes of a deletion label (docs/formats/records.md). Knows nothing of bins or accounts.

use smb_backend::RelPath;
use smb_types::Sid;

/// The lines of a label.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LabelText {
    pub(super) deleter: Sid,
    /// The name of the deleter's bin.
    pub(super) bin: String,
    pub(super) acting_as: Sid,
    /// The file's home folder, and its path.
    pub(super) place: Option<(RelPath, RelPath)>,
}

impl LabelText {
    pub(super) fn encode(&self) -> String {
        let mut text = format!("{}\n{}\n{}", self.deleter, self.bin, self.acting_as);
        if let Some((home, path)) = &self.place {
            text.extend(["\n", home.as_str(), "\n", path.as_str()]);
        }
        text
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.split('\n');
        let path = |text: &str| RelPath::parse_smb(&text.replace('/', "\\")).ok();
        Some(Self {
            deleter: lines.next()?.parse().ok()?,
            bin: lines.next()?.to_owned(),
            acting_as: lines.next()?.parse().ok()?,
            place: match lines.next() {
                None => None,
                Some(home) => Some((path(home)?, path(lines.next()?)?)),
            },
        })
    }
}

#[cfg(test)]
#[path = "../../../fuzz/entries/recycle_label.rs"]
mod fuzz_entry;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_that_other_versions_read() {
        let text = "S-1-5-21-1-2-3-1000\nann\nS-1-5-18\nann\nann/docs/a.txt";
        let label = LabelText::decode(text.as_bytes()).unwrap();
        assert_eq!((&*label.bin, &label.acting_as), ("ann", &Sid::system()));
        assert_eq!(label.place.as_ref().unwrap().1.to_smb(), r"ann\docs\a.txt");
        assert_eq!(label.encode(), text);
    }

    #[test]
    fn the_fuzz_corpus_passes() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/recycle_label");
        lab::fuzz::replay(corpus, 2000, fuzz_entry::recycle_label);
    }
}
