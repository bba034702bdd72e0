//! The options that are fields of [`ShareView`] and [`ShareOptions`] themselves. New options go to
//! the table in `features.rs`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smb_types::file_system::Capabilities;

use super::{
    BreakTimeoutChoice, CoherenceView, EntryView, FeatureChange, ShareFeatures, TroubleView,
    capabilities_schema,
    options::{BREAK_TIMEOUT, CA_TIMEOUT, DIRECTORY_MODE, FILE_MODE},
};
use crate::{
    option_table::{Kind, SWITCH, Shown, joined},
    options::{OptionGroup, OptionInfo, OptionValue, by_group},
};

/// The type of an option in [`ShareView`], which leaves some out while they have their default.
trait InView<T> {
    fn of(value: T) -> Self;
    fn value(&self) -> T;
}

impl<T: Clone> InView<T> for T {
    fn of(value: T) -> Self {
        value
    }

    fn value(&self) -> T {
        self.clone()
    }
}

impl<T: Clone + Default + PartialEq> InView<T> for Option<T> {
    fn of(value: T) -> Self {
        Some(value).filter(|value| *value != T::default())
    }

    fn value(&self) -> T {
        self.clone().unwrap_or_default()
    }
}

const fn text(form: &'static str) -> Kind<String> {
    Kind::form(form, |text| Ok(text.to_owned()))
}

const fn names(form: &'static str) -> Kind<Vec<String>> {
    Kind::form(form, |text| {
        let parts = text.split(',').map(str::trim);
        Ok(parts
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect())
    })
}

const UNIX_USER: Kind<String> = Kind::form("UID[:GID]|NAME", |text| Ok(text.trim().to_owned()));

/// A row is as in `option_table!`, with the type and the serde attributes of the view's field in
/// place of the default, which is off, 0 or empty.
macro_rules! basic_options {
    (options { $($(#[doc = $doc:literal])* $field:ident $name:literal: $kind:ty => $viewed:ty [$($serde:tt)*], $read:expr, $group:ident, $label:literal;)* }
     view { $($others:tt)* }) => {
        /// One share.
        #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
        pub struct ShareView {
            /// Name.
            pub name: String,
            $($(#[doc = $doc])* #[serde($($serde)*)] pub $field: $viewed,)*
            /// Its further options.
            #[serde(flatten)]
            pub features: ShareFeatures,
            $($others)*
        }

        /// Other options of a share; what is left out stays as it is.
        #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields, default)]
        pub struct ShareOptions {
            $($(#[doc = $doc])* #[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$kind>,)*
            /// The further options.
            #[serde(flatten)]
            pub features: FeatureChange,
        }

        const NAMES: &[&str] = &[$($name),*];
        const INFO: &[OptionInfo] = &[$(
            OptionInfo::new($name, $read.syntax, OptionGroup::$group, $label, concat!($($doc),*))
        ),*];

        impl ShareView {
            /// Every option with its value.
            #[must_use]
            pub fn options(&self) -> Vec<(&'static str, OptionValue)> {
                let basic = vec![$(($name, InView::<$kind>::value(&self.$field).shown())),*];
                [basic, self.features.options()].concat()
            }

            /// This share after a change.
            #[must_use]
            pub fn with(self, change: ShareOptions) -> Self {
                Self {
                    $($field: change.$field.map_or(self.$field, InView::<$kind>::of),)*
                    features: self.features.with(change.features),
                    ..self
                }
            }

            /// The change that gives these options to a share with the defaults.
            #[must_use]
            pub fn as_change(&self) -> ShareOptions {
                ShareOptions {
                    $($field: Some(InView::<$kind>::value(&self.$field)),)*
                    features: self.features.as_change(),
                }
            }
        }

        impl ShareOptions {
            /// Sets one option by its name. Lists are separated by commas.
            ///
            /// # Errors
            /// There is no such option, or the text is no value of it.
            pub fn set(&mut self, name: &str, value: &str) -> Result<(), $crate::options::OptionError> {
                let wrong = |because| $crate::options::OptionError::Value { name: name.to_owned(), value: value.to_owned(), source: because };
                match name {
                    $($name => self.$field = Some(($read.read)(value).map_err(wrong)?),)*
                    _ if self.features.set(name, value)? => {}
                    _ => return Err($crate::options::OptionError::Unknown { name: name.to_owned(), valid: OPTION_NAMES.join(", ") }),
                }
                Ok(())
            }
        }
    };
}

basic_options! {
    options {
        /// The same path on every node, on storage that they share. It can be changed while no file
        /// is open.
        path "path": String => String [], text("DIR"), General, "Directory";
        /// A description that clients see.
        comment "comment": String => String [default], text("TEXT"), General, "Comment";
        /// Continuously available: open files survive the failure of a node. For Hyper-V and SQL
        /// Server.
        ca "ca": bool => bool [default], SWITCH, General, "Continuously available";
        /// Announce the share as scale-out, so that clients may use all nodes at once.
        scaleout "scaleout": bool => bool [default], SWITCH, Availability, "Scale-out";
        /// Refuse requests that are not encrypted.
        encrypt "encrypt": bool => bool [default], SWITCH, General, "Require encryption";
        /// Refuse all changes.
        read_only "read-only": bool => bool [default], SWITCH, General, "Read-only";
        /// Only these users and groups may connect, separated by commas. Empty: all.
        valid_users "valid-users": Vec<String> => Vec<String> [default], names("NAME,..."), Access, "Valid users";
        /// Only clients from these networks may connect, like 192.0.2.0/24,2001:db8::/64. Empty: all.
        hosts_allow "hosts-allow": Vec<String> => Vec<String> [default], names("ADDRESS/BITS,..."), Access, "Allowed networks";
        /// Hide files that the user may not read.
        access_based_enumeration "access-based-enumeration": bool => bool [default], SWITCH, Access, "Access-based enumeration";
        /// New files belong on disk to their creator's uid.
        map "map": bool => bool [default], SWITCH, Unix, "Map users to Unix users";
        /// The Unix owner of other new files: UID, UID:GID, or a user that has a uid. Empty: the
        /// service's user.
        force_user "force-user": String => Option<String> [default, skip_serializing_if = "Option::is_none"], UNIX_USER, Unix, "Unix owner of new files";
        /// If a client does not answer a lease break, its handles lose their cache, or are closed.
        /// The default is revoke where ca=on. Elsewhere they stay, but cannot write once the file
        /// has changed.
        on_break_timeout "on-break-timeout": BreakTimeoutChoice => Option<BreakTimeoutChoice> [default, skip_serializing_if = "Option::is_none"], BREAK_TIMEOUT, Availability, "When a client does not answer a lease break";
        /// Seconds for which a persistent handle waits for a client that asks for no timeout. 0: the
        /// default, 60.
        ca_timeout "ca-timeout": u32 => Option<u32> [default, skip_serializing_if = "Option::is_none"], CA_TIMEOUT, Availability, "Timeout of persistent handles (s)";
        /// TRIM also frees disk space in files that are not sparse.
        trim_all "trim-all": bool => bool [default], SWITCH, Performance, "TRIM in all files";
        /// Check file permissions as force-user, like Samba's force user.
        force_identity "force-identity": bool => bool [default], SWITCH, Unix, "Check access as the Unix owner";
        /// The Unix mode of new files, like 0660. Empty: they inherit permissions.
        file_mode "file-mode": String => Option<String> [default, skip_serializing_if = "Option::is_none"], FILE_MODE, Unix, "Unix mode of new files";
        /// The Unix mode of new directories, like 0770 or 2770. Empty: they inherit permissions.
        directory_mode "directory-mode": String => Option<String> [default, skip_serializing_if = "Option::is_none"], DIRECTORY_MODE, Unix, "Unix mode of new directories";
    }
    view {
        /// One node owns it.
        #[serde(default)]
        pub asymmetric: bool,
        /// That node. To add a share without naming one lets the cluster choose.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub owner: Option<u64>,
        /// The access list with which it is added; left out: everyone has full access. Never shown.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub initial_acl: Option<Vec<EntryView>>,
        /// Create the directory if it is missing, so that all users can write to it. Never shown.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub create_directory: bool,
        /// Give an existing directory the permissions of `initial_acl`, if it is empty and has
        /// default permissions. Never shown.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub close_directory: bool,
        /// The size of its file system at the answering node. Not read when a share is added.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub space: Option<crate::health::ShareSpace>,
        /// Who may do how much through it. Not read when a share is added.
        #[serde(default)]
        pub acl: Vec<EntryView>,
        /// Where the descriptors of its files are kept: protected (only root can write
        /// them), unprotected (the owner of a file on disk can) or unsupported. Not read when a share
        /// is added.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub descriptors: Option<String>,
        /// UUID of the marker in its directory. Ignored when a share is added.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        pub marker: String,
        /// Troubles of its file system, by node. Ignored when a share is added.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub troubles: Vec<TroubleView>,
        /// What the last check whether nodes see each other's changes has found. Not read when a share
        /// is added.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub coherence: Option<CoherenceView>,
        /// Add it although nodes do not see each other's changes in time. Never shown.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub force: bool,
        /// What the file system can do at the answering node. Not read when a share is added.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(schema_with = "capabilities_schema")]
        pub file_system: Option<Capabilities>,
    }
}

/// Names of the options, as `share set` knows them.
pub const OPTION_NAMES: [&str; NAMES.len() + ShareFeatures::NAMES.len()] =
    joined(NAMES, ShareFeatures::NAMES);

/// The descriptions of all options of a share, by group.
#[must_use]
pub fn option_info() -> Vec<OptionInfo> {
    by_group(INFO, ShareFeatures::INFO)
}

impl ShareView {
    /// A new share with these options, and the defaults of the others.
    #[must_use]
    pub fn new(name: &str, options: ShareOptions) -> Self {
        let name = name.to_owned();
        Self {
            name,
            ..Self::default()
        }
        .with(options)
    }
}
