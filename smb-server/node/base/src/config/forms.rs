//! The forms in which people write addresses and paths: each is read, or refused with an example.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Deserializer, de::Error as _};

use super::{
    Config, FenceConfig,
    addresses::{service_address, smb_address},
    error::{ConfigError, PathError},
};

/// An address; the port is the one of the example when it is none.
pub(super) fn address<'de, const PORT: u16, D: Deserializer<'de>>(
    from: D,
) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(from)?;
    service_address(&text, PORT).map_err(D::Error::custom)
}

/// A list of addresses, or one alone.
pub(super) fn addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<SocketAddr>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "write a list of addresses in quotes, like [\"192.0.2.11:445\"]"
    )]
    enum Texts {
        One(String),
        Several(Vec<String>),
    }
    let texts = match Texts::deserialize(from)? {
        Texts::One(text) => vec![text],
        Texts::Several(texts) => texts,
    };
    let read = |text: &String| smb_address(text).map_err(D::Error::custom);
    texts.iter().map(read).collect()
}

impl Config {
    /// Paths begin at the folder of the configuration file: a service is started anywhere.
    pub(super) fn complete_paths(&mut self, file: &Path) -> Result<(), ConfigError> {
        let file = std::path::absolute(file).map_err(ConfigError::WorkingDirectory)?;
        let folder = file.parent().unwrap_or(Path::new("/"));
        let complete = |setting: &'static str, path: &mut PathBuf| {
            *path = complete_path(folder, path).map_err(|because| ConfigError::Path {
                setting,
                source: because,
            })?;
            Ok::<_, ConfigError>(())
        };
        complete("data_dir", &mut self.data_dir)?;
        if let Some(directory) = &mut self.hooks.directory {
            complete("hooks.directory", directory)?;
        }
        if let Some(kerberos) = &mut self.kerberos {
            complete("kerberos.keytab", &mut kerberos.keytab)?;
        }
        if let Some(admin) = &mut self.admin {
            complete("admin.certificate", &mut admin.certificate)?;
            complete("admin.key", &mut admin.key)?;
        }
        let programs = [&mut self.programs.snapshot, &mut self.programs.quota]
            .into_iter()
            .flatten();
        for program in programs.filter(|program| program.components().count() != 1) {
            complete("programs", program)?;
        }
        match &mut self.takeover.fence {
            // A name alone is looked for where the system's programs are.
            FenceConfig::Command { program, .. } if program.components().count() > 1 => {
                complete("takeover.fence.program", program)
            }
            FenceConfig::Watchdog { device, .. } => complete("takeover.fence.device", device),
            FenceConfig::Command { .. } | FenceConfig::None | FenceConfig::UnsafeAssumeDead => {
                Ok(())
            }
        }
    }
}

/// A path as a service can use it.
fn complete_path(folder: &Path, path: &Path) -> Result<PathBuf, PathError> {
    if path.as_os_str().is_empty() {
        return Err(PathError::Empty);
    }
    if path.starts_with("~") || path.to_string_lossy().starts_with(['~', '$']) {
        return Err(PathError::NeedsShell(path.to_owned()));
    }
    let beside = folder.join(path);
    // Before, it began where the program was started: who relies on that goes on.
    if path.is_relative() && !beside.exists() && path.exists() {
        return std::path::absolute(path).map_err(PathError::WorkingDirectory);
    }
    Ok(beside)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::tests::good, exit::CONFIG};

    /// As people write it: each of these is read, or refused with an example that is right.
    #[test]
    fn a_setting_of_another_form_is_read_or_answered_with_an_example() {
        let text = toml::to_string_pretty(&good()).unwrap();
        let changed = |from: &str, to: &str| {
            assert!(text.contains(from), "{text}");
            Config::parse(&text.replace(from, to))
        };
        assert_eq!(
            changed("\"127.0.0.11:7450\"", "\" 127.0.0.11:7450 \"").unwrap(),
            good()
        );
        assert_eq!(
            changed("smb = [\"127.0.0.11:4450\"]", "smb = \"127.0.0.11:4450\"").unwrap(),
            good()
        );
        for (from, to, words) in [
            ("\"127.0.0.11:7450\"", "\"127.0.0.11\"", "127.0.0.11:7450"),
            (
                "\"127.0.0.11:13500\"",
                "\"fs1.invalid:135\"",
                "is a host name",
            ),
            ("\"127.0.0.11:8450\"", "127.0.0.11:8450", "straight quotes"),
            ("\"node-1\"", "node-1", "name = \"fs1\""),
            ("\"node-1\"", "“node-1”", "straight quotes"),
            ("[\"127.0.0.11:4450\"]", "445", "[\"192.0.2.11:445\"]"),
        ] {
            let because = changed(from, to).unwrap_err().to_string();
            assert!(because.contains(words), "{to}: {because}");
        }
    }

    #[test]
    fn paths_begin_at_the_configuration_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("holdfast.toml");
        let read = |data_dir: &str| {
            let config = Config {
                data_dir: data_dir.into(),
                ..good()
            };
            // As Notepad saves it.
            let text = toml::to_string_pretty(&config).unwrap();
            std::fs::write(&file, format!("\u{FEFF}{text}").replace('\n', "\r\n")).unwrap();
            Config::read(&file)
        };
        assert_eq!(read("data").unwrap().data_dir, dir.path().join("data"));
        assert_eq!(
            read("/srv/a b").unwrap().data_dir,
            PathBuf::from("/srv/a b")
        );
        for shell in ["~/holdfast", "$HOME/holdfast", "~"] {
            let failure = read(shell).unwrap_err();
            let because = &failure.message;
            assert!(
                failure.code == CONFIG
                    && because.contains("data_dir")
                    && because.contains("/var/lib/holdfast"),
                "{because}"
            );
        }
    }
}
