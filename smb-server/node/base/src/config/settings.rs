//! Every setting with its value and where that comes from, and the key that was meant by one that
//! does not exist.

use std::path::Path;

use serde::Serialize;
use toml::{Table, Value};

use super::Config;
use crate::{
    exit::{CONFIG, Failure},
    process::logging,
};

/// Keys that differ more are not meant.
const LIKENESS_MIN: f64 = 0.75;

/// A setting as it is in force.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Setting {
    /// With its tables: `listen.smb`.
    pub key: String,
    /// As the file would say it.
    pub value: Value,
    /// The file says so; otherwise it is the default.
    pub in_file: bool,
}

impl Config {
    /// Reads a file; all settings by key.
    ///
    /// # Errors
    /// As [`Config::read`].
    pub fn settings(path: &Path) -> Result<Vec<Setting>, Failure> {
        let config = Self::read(path)?;
        let unusable = |e: String| Failure::new(CONFIG, format!("{}: {e}", path.display()));
        let given: Table = Self::text(path)?
            .parse()
            .map_err(|e: toml::de::Error| unusable(e.to_string()))?;
        let all = config.whole_table().map_err(|e| unusable(e.to_string()))?;
        let mut settings = Vec::new();
        flatten("", &all, Some(&given), &mut settings);
        Ok(settings)
    }

    /// With the tables that are left out of a file where they say nothing.
    fn whole_table(&self) -> Result<Table, toml::ser::Error> {
        let mut all = Table::try_from(self)?;
        let log = self.log.clone();
        all.entry("log")
            .or_insert_with(|| log.unwrap_or_else(|| logging::FILTER.to_owned()).into());
        all.insert("voter_only".to_owned(), self.voter_only.into());
        let mut hooks = Table::try_from(&self.hooks)?;
        hooks
            .entry("directory")
            .or_insert_with(|| self.hooks_dir().display().to_string().into());
        all.insert("hooks".to_owned(), hooks.into());
        if let Some(Value::Table(takeover)) = all.get_mut("takeover") {
            takeover.insert(
                "quarantine_s".to_owned(),
                self.takeover.quarantine_s.cast_signed().into(),
            );
        }
        let limits = Table::try_from(&self.smb.limits)?;
        if let Some(Value::Table(smb)) = all.get_mut("smb") {
            smb.insert("announce".to_owned(), self.smb.announce.into());
            smb.insert("change_notify".to_owned(), self.smb.change_notify.into());
            smb.insert("direct".to_owned(), self.smb.direct.into());
            smb.insert(
                "direct_memory_mib".to_owned(),
                i64::from(self.smb.direct_memory_mib).into(),
            );
            smb.insert(
                "buffer_memory_mib".to_owned(),
                i64::from(self.smb.buffer_memory_mib).into(),
            );
            smb.insert("limits".to_owned(), limits.into());
        }
        Ok(all)
    }
}

fn flatten(above: &str, all: &Table, given: Option<&Table>, settings: &mut Vec<Setting>) {
    for (name, value) in all {
        let key = if above.is_empty() {
            name.clone()
        } else {
            format!("{above}.{name}")
        };
        let said = given.and_then(|given| given.get(name));
        match value {
            Value::Table(inner) => {
                flatten(&key, inner, said.and_then(Value::as_table), settings);
            }
            value => settings.push(Setting {
                key,
                value: value.clone(),
                in_file: said.is_some(),
            }),
        }
    }
}

/// The known key that an unknown one was probably meant to be, from serde's words about it.
pub(super) fn meant(error: &str) -> Option<&str> {
    let (_, about) = error.split_once("unknown field `")?;
    let mut quoted = about.split('`').step_by(2);
    let unknown = quoted.next()?.to_lowercase();
    let likeness = |known: &str| strsim::jaro_winkler(&unknown, known);
    let known = quoted.filter(|known| likeness(known) >= LIKENESS_MIN);
    known.max_by(|a, b| likeness(a).total_cmp(&likeness(b)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::good;

    #[test]
    fn settings_say_where_they_come_from() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("holdfast.toml");
        let mut text = toml::to_string_pretty(&good()).unwrap();
        text = text.replace("[silence]\nconnection_ms = 20000\n", "[silence]\n");
        text += "\n[smb.limits]\nconnections = 300\n";
        std::fs::write(&file, text).unwrap();
        let settings = Config::settings(&file).unwrap();
        let of = |key: &str| {
            let found = settings.iter().find(|setting| setting.key == key);
            let found = found.unwrap_or_else(|| panic!("{key} is there"));
            (found.value.to_string(), found.in_file)
        };
        assert_eq!(of("name"), ("\"node-1\"".to_owned(), true));
        assert_eq!(of("smb.limits.connections"), ("300".to_owned(), true));
        assert_eq!(of("smb.limits.opens"), ("1048576".to_owned(), false));
        assert_eq!(of("silence.connection_ms"), ("20000".to_owned(), false));
        assert_eq!(of("hooks.timeout_ms"), ("30000".to_owned(), false));
        assert!(!of("log").1);
    }

    #[test]
    fn a_key_that_was_meant_is_found() {
        let say = |unknown: &str| {
            format!("unknown field `{unknown}`, expected one of `lease_ms`, `fence`, `margin`")
        };
        assert_eq!(meant(&say("lease-ms")), Some("lease_ms"));
        assert_eq!(meant(&say("Fences")), Some("fence"));
        assert_eq!(meant(&say("colour")), None);
        assert_eq!(meant("invalid type"), None);
    }
}
