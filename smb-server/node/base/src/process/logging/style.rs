//! The form of log lines: text or JSON, and with the priority that systemd's journal reads.

use std::time::SystemTime;

use tracing::Level;

use super::FORMAT;
use crate::{
    clock::time_text,
    exit::{CONFIG, Failure},
};

/// How lines are written.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Style {
    /// Each line is a JSON object.
    pub(super) is_json: bool,
    /// Standard error leads to the journal.
    pub(super) is_journal: bool,
}

impl Style {
    /// As the environment says.
    pub(super) fn of_process() -> Result<Self, Failure> {
        let format = std::env::var(FORMAT).unwrap_or_default();
        let is_json = match format.trim().to_lowercase().as_str() {
            "" | "text" => false,
            "json" => true,
            _ => {
                let because = format!("{FORMAT} is {format:?}: it must be text or json");
                return Err(Failure::new(CONFIG, because));
            }
        };
        // systemd.exec(5): the variable is inherited, so device and inode must be compared.
        let own = rustix::fs::fstat(std::io::stderr());
        let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
        let is_journal = own.is_ok_and(|own| stream == format!("{}:{}", own.st_dev, own.st_ino));
        Ok(Self {
            is_json,
            is_journal,
        })
    }

    /// Gives each line of an entry its priority, as sd-daemon(3) has it.
    pub(super) fn ranked(self, level: Level, entry: &[u8]) -> Vec<u8> {
        if !self.is_journal {
            return entry.to_vec();
        }
        let priority = match level {
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        let lines = entry.split_inclusive(|byte| *byte == b'\n');
        lines
            .flat_map(|line| [priority, line])
            .flatten()
            .copied()
            .collect()
    }

    /// An entry that the log makes itself.
    pub(super) fn entry(self, level: Level, text: &str) -> String {
        if !self.is_json {
            return format!("{text}\n");
        }
        let entry = serde_json::json!({
            "timestamp": time_text(SystemTime::now()),
            "level": level.as_str(),
            "message": text,
        });
        format!("{entry}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_in_the_journal_chooses_its_own_priority() {
        let journal = Style {
            is_journal: true,
            is_json: false,
        };
        assert_eq!(
            journal.ranked(Level::WARN, b"a\n<0>b\n"),
            b"<4>a\n<4><0>b\n"
        );
        assert_eq!(Style::default().ranked(Level::WARN, b"a\n"), b"a\n");
    }

    #[test]
    fn last_words_are_json_too() {
        let json = Style {
            is_journal: false,
            is_json: true,
        };
        let entry = json.entry(Level::ERROR, "two\n\"lines\"");
        let read: serde_json::Value = serde_json::from_str(&entry).unwrap();
        assert_eq!(
            (entry.lines().count(), &read["message"]),
            (1, &"two\n\"lines\"".into())
        );
    }
}
