//! Samba's configuration file (smb.conf(5)) as shares of ours: what each becomes, and what has no
//! equivalent. Reads text only; asks neither the machine nor the cluster.
//!
//! An import never lets more people in than Samba did: a setting that is not known to be harmless
//! refuses its share, unless the operator has named it.

mod equivalents;
mod error;
mod features;
mod hosts;
pub(crate) mod sharesec;
mod syntax;

use std::collections::BTreeSet;

use admin_api::{policy::PolicyChange, shares::ShareFeatures};
use serde::Serialize;

pub use self::syntax::is_sambas;
use self::{
    equivalents::{Effect, effect},
    syntax::{Section, Sections, Settings, canonical, is_demanded, is_yes, unquoted, words},
};

pub use error::{SambaError, SyntaxError};

/// A share that can be made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SambaShare {
    /// Its name.
    pub name: String,
    /// Its directory.
    pub path: String,
    /// For people.
    pub comment: String,
    /// Nothing is changed through it.
    pub read_only: bool,
    /// Listings leave out what the client may not read.
    pub access_based_enumeration: bool,
    /// Sessions must encrypt.
    pub encrypt: bool,
    /// The system's user to whom new files belong.
    pub force_user: Option<String>,
    /// Users and groups that may connect.
    pub valid_users: Vec<String>,
    /// The names in the lists of users that are groups.
    pub groups: BTreeSet<String>,
    /// Users and groups that may not connect.
    pub invalid_users: Vec<String>,
    /// Those that may only read.
    pub read_list: Vec<String>,
    /// Those that may write although the share is read-only.
    pub write_list: Vec<String>,
    /// The system's user that guests are, if it is not `nobody`.
    #[serde(skip)]
    pub guest_account: Option<String>,
    /// The group of `force_user`.
    pub force_group: Option<String>,
    /// Permission bits of new files, in octal.
    pub file_mode: Option<String>,
    /// Those of new directories.
    pub directory_mode: Option<String>,
    /// Networks from which clients may connect, as ADDRESS/BITS.
    pub hosts_allow: Vec<String>,
    /// Its further options.
    #[serde(flatten)]
    pub features: ShareFeatures,
}

/// Something that was not taken over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// The section.
    pub share: String,
    /// The setting; empty: the whole section.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub setting: String,
    /// Why, and what to do.
    pub because: String,
}

/// What a file says.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SambaConf {
    /// The shares.
    pub shares: Vec<SambaShare>,
    /// What has no equivalent.
    pub left_out: Vec<LeftOut>,
    /// Shares that would let more people in than before.
    pub refused: Vec<LeftOut>,
    /// The settings of the cluster that it asks for.
    pub policy: PolicyChange,
}

impl SambaConf {
    /// Reads a file's text.
    ///
    /// # Errors
    /// A line is neither a section nor a setting: its number, and what it should be.
    pub fn parse(text: &str) -> Result<Self, SambaError> {
        Self::parse_ignoring(text, &[])
    }

    /// The same; these settings and VFS modules refuse no share.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_ignoring(text: &str, ignored: &[String]) -> Result<Self, SambaError> {
        let Sections { global, shares } = Sections::parse(text)?;
        let ignored: &[String] = &ignored
            .iter()
            .map(|name| canonical(name))
            .collect::<Vec<_>>();
        let mut conf = Self {
            policy: features::policy(&global),
            ..Self::default()
        };
        conf.list_without_equivalent("global", &global, ignored);
        for section in &shares {
            let of = Of {
                section,
                global: &global,
                ignored,
            };
            let because = match section.name.to_ascii_lowercase().as_str() {
                "ipc$" => "it is built in",
                "printers" | "print$" => "printers are not supported",
                _ if !of.is_on("available", true) || of.is_on("printable", false) => {
                    "it is disabled or a printer share"
                }
                _ => {
                    conf.add(&of);
                    continue;
                }
            };
            conf.left_out.push(of.left_out("", because.to_owned()));
        }
        Ok(conf)
    }

    fn add(&mut self, of: &Of<'_>) {
        let mut share = of.share();
        let mut refused = of.restrictions();
        refused.extend(of.directory(&mut share));
        refused.extend(of.users(&mut share));
        refused.extend(of.modes(&mut share).err());
        refused.extend(
            of.features()
                .map(|features| share.features = features)
                .err(),
        );
        match hosts::allowed(of.global, &of.section.settings) {
            Ok(networks) => share.hosts_allow = networks,
            Err((setting, because)) => refused.push(of.left_out(setting, because)),
        }
        if !refused.is_empty() {
            self.refused.append(&mut refused);
            return;
        }
        self.list_without_equivalent(&share.name, &of.section.settings, of.ignored);
        self.shares.push(share);
    }

    fn list_without_equivalent(&mut self, section: &str, settings: &Settings, ignored: &[String]) {
        for (setting, value) in settings {
            // One that is not safe has refused its shares.
            if let Effect::Differs(because) = effect(setting, value, ignored) {
                self.left_out.push(LeftOut {
                    share: section.to_owned(),
                    setting: setting.clone(),
                    because,
                });
            }
        }
    }
}

/// A section with what counts for all.
struct Of<'a> {
    section: &'a Section,
    global: &'a Settings,
    ignored: &'a [String],
}

impl Of<'_> {
    /// An empty value takes a default back.
    fn said(&self, key: &str) -> Option<&str> {
        let Section {
            settings, defaults, ..
        } = self.section;
        let said = settings.get(key).or_else(|| defaults.get(key));
        said.map(String::as_str).filter(|value| !value.is_empty())
    }

    fn is_on(&self, key: &str, default: bool) -> bool {
        self.said(key).map_or(default, is_yes)
    }

    fn left_out(&self, setting: &str, because: String) -> LeftOut {
        LeftOut {
            share: self.section.name.clone(),
            setting: setting.to_owned(),
            because,
        }
    }

    fn share(&self) -> SambaShare {
        let text = |key| self.said(key).map(|value| unquoted(value).to_owned());
        // A server that demands encryption does so for every share.
        let of_server = self.global.get("smbencrypt").map(String::as_str);
        let is_guest_only = self.is_on("guestok", false) && self.is_on("guestonly", false);
        let encrypt = [of_server, self.said("smbencrypt")];
        let guest_account = self
            .global
            .get("guestaccount")
            .map(|name| unquoted(name).to_owned());
        SambaShare {
            guest_account: guest_account.filter(|name| !name.is_empty() && name != "nobody"),
            name: self.section.name.clone(),
            comment: text("comment").unwrap_or_default(),
            read_only: self.is_on("readonly", true),
            access_based_enumeration: self.is_on("hideunreadable", false),
            encrypt: encrypt.into_iter().flatten().any(is_demanded),
            force_user: text("forceuser").or_else(|| {
                is_guest_only.then(|| text("guestaccount").unwrap_or_else(|| "nobody".to_owned()))
            }),
            force_group: self.forced_group().map(str::to_owned),
            ..SambaShare::default()
        }
    }

    /// `+GROUP` is forced only on its members.
    fn forced_group(&self) -> Option<&str> {
        let group = self.said("forceuser").and(self.said("forcegroup"));
        group.map(unquoted).filter(|group| !group.starts_with('+'))
    }

    /// Global settings that follow the section count too: many are those of the whole server.
    fn restrictions(&self) -> Vec<LeftOut> {
        let mut all = self.global.clone();
        all.extend(self.section.settings.clone());
        if self.forced_group().is_some() {
            all.remove("forcegroup");
        }
        let refusal =
            |(setting, value): (&String, &String)| match effect(setting, value, self.ignored) {
                Effect::Unsafe(because) => Some(self.left_out(setting, because)),
                Effect::Same | Effect::Differs(_) => None,
            };
        all.iter().filter_map(refusal).collect()
    }

    /// smb.conf(5): the mask is applied first, then the forced bits are added.
    fn modes(&self, share: &mut SambaShare) -> Result<(), LeftOut> {
        let has_acls = self
            .said("vfsobjects")
            .is_some_and(|all| words(all).contains(&"acl_xattr".to_owned()));
        if self.is_on("inheritpermissions", false)
            || (has_acls && self.is_on("acl_xattr:ignoresystemacls", false))
        {
            return Ok(());
        }
        let bits = |setting: &str, default: u32| match self.said(setting) {
            None => Ok(default),
            Some(text) => u32::from_str_radix(text, 8)
                .map_err(|_| self.left_out(setting, format!("{text:?} is not an octal number"))),
        };
        let file = 0o666 & bits("createmask", 0o744)? | bits("forcecreatemode", 0)?;
        let directory = bits("directorymask", 0o755)? | bits("forcedirectorymode", 0)?;
        share.file_mode = Some(format!("{:04o}", file & 0o777));
        share.directory_mode = Some(format!("{:04o}", directory & 0o3777));
        Ok(())
    }

    fn directory(&self, share: &mut SambaShare) -> Option<LeftOut> {
        let because = match self.parent_of_homes().or(self.said("path").map(unquoted)) {
            Some(_) if self.is_homes() && self.parent_of_homes().is_none() => {
                "its path does not end with %S or %U".to_owned()
            }
            // `%S` is the name of the share.
            Some(path) if !path.replace("%S", "").contains('%') => {
                share.path = path.replace("%S", &share.name);
                return None;
            }
            Some(path) => format!("{path} is a different directory for each client"),
            None => "it has no directory".to_owned(),
        };
        Some(self.left_out("path", because))
    }

    /// The lists of users and groups.
    fn users(&self, share: &mut SambaShare) -> Vec<LeftOut> {
        let mut refused = Vec::new();
        let lists = [
            ("validusers", &mut share.valid_users, true),
            ("invalidusers", &mut share.invalid_users, true),
            (
                "readlist",
                &mut share.read_list,
                !share.read_only || self.said("writelist").is_some(),
            ),
            ("writelist", &mut share.write_list, true),
        ];
        for (setting, list, _) in lists.into_iter().filter(|(.., matters)| *matters) {
            let mut names = words(self.said(setting).unwrap_or_default());
            // A home folder admits its own user only.
            let is_own = |name: &String| ["%S", "%U", "%u", "%D%w%S"].contains(&name.as_str());
            if setting == "validusers"
                && self.parent_of_homes().is_some()
                && names.iter().any(is_own)
            {
                names.clear();
            }
            for word in names {
                let plain = word.trim_start_matches(['@', '+', '&']);
                if plain.contains('%') {
                    let because = format!("{word} is a different user for each client");
                    refused.push(self.left_out(setting, because));
                } else if plain.len() < word.len() {
                    share.groups.insert(plain.to_owned());
                }
                list.push(plain.to_owned());
            }
        }
        refused
    }
}

#[cfg(test)]
mod tests;
