//! What holds on every node alike: whether sessions sign and encrypt, lockout, listings for
//! anonymous clients.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    option_table::{NUMBER, SWITCH, joined},
    options::{OptionError, OptionGroup, OptionInfo, Syntax, by_group},
    policy::{Policy, PolicyChange},
};

/// Whether something is demanded of every session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Demand {
    /// Sessions without it are refused.
    Required,
    /// Clients that ask for it have it.
    Offered,
}

impl Demand {
    /// From what the records say.
    #[must_use]
    pub fn of(is_required: bool) -> Self {
        if is_required {
            Self::Required
        } else {
            Self::Offered
        }
    }

    /// As it is written.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Offered => "offered",
        }
    }
}

/// Which sessions are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Encryption {
    /// All. Clients that cannot encrypt are refused.
    Required,
    /// Those that can use AES-GCM, and those that could only sign with AES-GMAC.
    Desired,
    /// Those whose clients ask for it.
    Offered,
}

impl Encryption {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Desired => "desired",
            Self::Offered => "offered",
        }
    }

    fn parse(word: &str) -> Result<Self, OptionError> {
        let mut all = [Self::Required, Self::Desired, Self::Offered].into_iter();
        all.find(|known| known.word() == word)
            .ok_or_else(|| OptionError::Encryption(word.to_owned()))
    }
}

/// The settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingsView {
    /// Name of the cluster.
    pub net_name: String,
    /// Signatures.
    pub signing: Demand,
    /// Encryption.
    pub encryption: Encryption,
    /// Failed logons in a row that lock an account out; 0: none do.
    pub lockout_threshold: u32,
    /// How long an account is locked out, and how long failures are remembered; minutes.
    pub lockout_minutes: u32,
    /// Who has not logged on may list shares.
    pub list_anonymously: bool,
    /// Longest time to answer a lease or oplock break; 0: the specification's times.
    #[serde(default)]
    pub break_timeout_ms: u32,
    /// What is said of the server where it is listed.
    #[serde(default)]
    pub comment: String,
    /// The fence levels, in the order in which they are tried.
    #[serde(default)]
    pub fence: Vec<String>,
    /// Timeout for one fence level.
    #[serde(default)]
    pub fence_timeout_ms: u32,
    /// The further settings.
    #[serde(flatten)]
    pub policy: Policy,
}

/// Other settings; what is left out stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SettingsChange {
    /// Signatures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing: Option<Demand>,
    /// Encryption.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Failed logons in a row that lock an account out; 0: none do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lockout_threshold: Option<u32>,
    /// How long an account is locked out, and how long failures are remembered; minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lockout_minutes: Option<u32>,
    /// Who has not logged on may list shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list_anonymously: Option<bool>,
    /// Longest time to answer a lease or oplock break; 0: the specification's times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub break_timeout_ms: Option<u32>,
    /// What is said of the server where it is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The fence levels: `ceph`, or names of fence programs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<Vec<String>>,
    /// Timeout for one fence level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_timeout_ms: Option<u32>,
    /// The further settings.
    #[serde(flatten)]
    pub policy: PolicyChange,
}

/// Names of the options, as `cluster set` knows them.
pub const OPTION_NAMES: [&str; BASIC.len() + Policy::NAMES.len()] = {
    let (mut names, mut index) = ([""; BASIC.len()], 0);
    while index < names.len() {
        names[index] = BASIC[index].name;
        index += 1;
    }
    joined(&names, Policy::NAMES)
};

const DEMAND: Syntax = Syntax::Words(&["required", "offered"]);
const ENCRYPTION: Syntax = Syntax::Words(&["required", "desired", "offered"]);

/// The settings that are fields of [`SettingsChange`] itself. New ones go to [`Policy`].
#[rustfmt::skip]
const BASIC: &[OptionInfo] = &[
    OptionInfo::new("signing", DEMAND, OptionGroup::Access, "SMB signing",
        "Required: refuse unsigned sessions, which stops NTLM relays. Default: required."),
    OptionInfo::new("encryption", ENCRYPTION, OptionGroup::Access, "SMB encryption",
        "Required: refuse unencrypted sessions. Desired: encrypt the sessions that can use AES-GCM. \
         Default: desired for a new cluster."),
    OptionInfo::new("lockout-threshold", NUMBER.syntax, OptionGroup::Access, "Account lockout threshold",
        "Consecutive failed logons that lock an account. 0: never."),
    OptionInfo::new("lockout-minutes", NUMBER.syntax, OptionGroup::Access, "Account lockout duration (min)",
        "The duration of a lockout, and of the memory of failures. Default: 15."),
    OptionInfo::new("list-anonymously", SWITCH.syntax, OptionGroup::Access, "List shares without a logon",
        "Let anonymous clients list shares."),
    OptionInfo::new("break-timeout-ms", NUMBER.syntax, OptionGroup::Availability, "Lease break timeout (ms)",
        "Time for a client to answer a lease or oplock break. 0: 35 s, and for persistent handles \
         180 s (leases) and 60 s (oplocks)."),
    OptionInfo::new("comment", Syntax::Form("TEXT"), OptionGroup::General, "Comment",
        "The server's description."),
    OptionInfo::new("fence", Syntax::Form("LEVEL,...|none"), OptionGroup::Availability, "Fence levels",
        "Fence levels, tried in order: ceph, ipmi, libvirt, or a program in /etc/holdfast/fence. \
         The leader's takeover.fence comes last."),
    OptionInfo::new("fence-timeout-ms", NUMBER.syntax, OptionGroup::Availability, "Fence timeout (ms)",
        "The timeout for one fence level. Default: 30000."),
];

/// The descriptions of all settings of the cluster, by group.
#[must_use]
pub fn option_info() -> Vec<OptionInfo> {
    by_group(BASIC, Policy::INFO)
}

impl SettingsChange {
    /// Sets one option by its name.
    ///
    /// # Errors
    /// There is no such option, or it is not said like that.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        let text = value.trim();
        let value = text.to_ascii_lowercase();
        let demand = || match value.as_str() {
            "required" => Ok(Some(Demand::Required)),
            "offered" => Ok(Some(Demand::Offered)),
            _ => Err(OptionError::Demand {
                name: name.to_owned(),
                value: value.clone(),
            }),
        };
        let number = |unit: &'static str| {
            value.parse().map(Some).map_err(|_| OptionError::Number {
                name: name.to_owned(),
                value: value.clone(),
                unit,
            })
        };
        match name {
            "signing" => self.signing = demand()?,
            "encryption" => self.encryption = Some(Encryption::parse(&value)?),
            "lockout-threshold" => self.lockout_threshold = number("failed logons; 0: no lockout")?,
            "lockout-minutes" => self.lockout_minutes = number("minutes")?,
            "break-timeout-ms" => {
                self.break_timeout_ms =
                    number("1000 to 180000 milliseconds; 0: the specification's times")?
            }
            "comment" => self.comment = Some(text.to_owned()),
            "fence" => self.fence = Some(fence_levels(text)),
            "fence-timeout-ms" => self.fence_timeout_ms = number("milliseconds")?,
            "list-anonymously" => {
                self.list_anonymously = match value.as_str() {
                    "on" | "yes" | "true" => Some(true),
                    "off" | "no" | "false" => Some(false),
                    _ => {
                        return Err(OptionError::Switch {
                            name: name.to_owned(),
                            value: value.clone(),
                        });
                    }
                }
            }
            _ if self.policy.set(name, text)? => {}
            _ => {
                return Err(OptionError::Unknown {
                    name: name.to_owned(),
                    valid: OPTION_NAMES.join(", "),
                });
            }
        }
        Ok(())
    }
}

/// The levels in a list like `ceph,ipmi`; `none` is the empty one.
fn fence_levels(text: &str) -> Vec<String> {
    let names = text.split([',', ' ']);
    let names = names.filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case("none"));
    // Other names are those of files, whose case counts.
    let known = |name: &str| {
        let mut own = ["ceph", "ipmi", "libvirt"].into_iter();
        let own = own.find(|own| own.eq_ignore_ascii_case(name));
        own.unwrap_or(name).to_owned()
    };
    names.map(known).collect()
}
