//! The options that suit a kind of use: `share add --for`.

use serde::{Deserialize, Serialize};

use super::ShareOptions;

/// What a new share is for. Only the options that it sets are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// Virtual machines.
    HyperV,
    /// Databases.
    Sql,
    /// Documents that people share.
    Office,
    /// A folder for each user.
    Homes,
    /// Backups of Macs.
    TimeMachine,
    /// The file share witness of a Windows failover cluster.
    ClusterWitness,
    /// Images of QEMU on Linux hosts.
    Qemu,
}

impl Preset {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::HyperV,
        Self::Qemu,
        Self::Sql,
        Self::Office,
        Self::Homes,
        Self::TimeMachine,
        Self::ClusterWitness,
    ];

    /// Its name on the command line, and its label.
    #[must_use]
    pub const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::HyperV => ("hyper-v", "Hyper-V"),
            Self::Qemu => ("qemu", "QEMU"),
            Self::Sql => ("sql", "SQL Server"),
            Self::Office => ("office", "Office files"),
            Self::Homes => ("homes", "Home folders"),
            Self::TimeMachine => ("time-machine", "Time Machine"),
            Self::ClusterWitness => ("cluster-witness", "Failover cluster witness"),
        }
    }

    /// The names and values of its options.
    #[must_use]
    pub const fn values(self) -> &'static [(&'static str, &'static str)] {
        match self {
            // A scale-out share grants only read leases, so no host waits for the cache of a host
            // that has lost power. The timeout is that of Windows Server.
            Self::HyperV | Self::Sql => &[
                ("ca", "on"),
                ("scaleout", "on"),
                ("ca-timeout", "180"),
                ("offline-caching", "off"),
            ],
            Self::Qemu => &[
                ("ca", "on"),
                ("scaleout", "on"),
                ("offline-caching", "off"),
                ("advisory-locks", "on"),
            ],
            // A persistent handle would keep the witness locked after its owner has lost power.
            Self::ClusterWitness => &[("ca", "off"), ("offline-caching", "off")],
            Self::Office => &[
                ("access-based-enumeration", "on"),
                ("recycle", "on"),
                ("recycle-days", "30"),
            ],
            Self::Homes => &[
                ("home-folders", "on"),
                ("recycle", "on"),
                ("recycle-days", "30"),
            ],
            Self::TimeMachine => &[("time-machine", "on"), ("home-folders", "on")],
        }
    }

    /// Tells whether its shares admit only administrators and the accounts that are named.
    #[must_use]
    pub const fn is_closed(self) -> bool {
        matches!(
            self,
            Self::HyperV | Self::Qemu | Self::Sql | Self::ClusterWitness
        )
    }

    /// Its options.
    #[must_use]
    pub fn options(self) -> ShareOptions {
        let mut options = ShareOptions::default();
        for (name, value) in self.values() {
            options.set(name, value).expect("a test sets each preset");
        }
        options
    }
}

impl super::ShareView {
    /// The options of `mount -t cifs` that the manual gives for this share.
    #[must_use]
    pub const fn linux_mount_options(&self) -> &'static str {
        match self.ca {
            true => "vers=3.1.1,hard,closetimeo=0",
            false => "vers=3.1.1,hard",
        }
    }

    /// Limits a new share to these accounts and the administrators. Without accounts it stays open
    /// to everyone, unless it is for virtual machines, databases or a witness.
    #[must_use]
    pub fn granted_to(mut self, accounts: &[String], preset: Option<Preset>) -> Self {
        self.close_directory = preset.is_some_and(Preset::is_closed) || !accounts.is_empty();
        if self.close_directory {
            let all = [smb_types::Sid::administrators().to_string()]
                .into_iter()
                .chain(accounts.iter().cloned());
            self.initial_acl = Some(
                all.map(|who| super::EntryView {
                    who,
                    ..super::EntryView::everyone()
                })
                .collect(),
            );
        }
        self
    }
}

/// A text that names no [`Preset`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a use of a share: write one of {}", Preset::ALL.map(|it| it.names().0).join(", "))]
pub struct UnknownPreset {
    text: String,
}

impl std::str::FromStr for Preset {
    type Err = UnknownPreset;

    fn from_str(text: &str) -> Result<Self, UnknownPreset> {
        let letters = |name: &str| name.replace(['-', '_', ' '], "").to_lowercase();
        let found = Self::ALL
            .into_iter()
            .find(|it| letters(it.names().0) == letters(text));
        found.ok_or_else(|| UnknownPreset {
            text: text.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_preset_is_valid_and_in_the_manual() {
        let page = include_str!("../../../../../docs/operations/shares.md");
        for preset in Preset::ALL {
            let name = preset.names().0;
            assert_eq!(name.to_uppercase().replace('-', "").parse(), Ok(preset));
            assert_ne!(preset.options(), ShareOptions::default());
            let values = preset
                .values()
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            let row = format!("| `{name}` | `{}` |", values.collect::<Vec<_>>().join(" "));
            assert!(page.contains(&row), "{row}");
        }
    }
}
