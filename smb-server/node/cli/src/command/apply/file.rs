//! The file of `holdfast apply`: docs/operations/apply.md.

use std::collections::BTreeMap;

use admin_api::{
    groups::GroupView,
    options::OptionValue,
    shares::{EntryView, Preset, ShareView, UnknownPreset},
};
use serde::{Deserialize, Serialize};
use smb_types::Sid;

use super::{Present, users::User};

/// Rights by account.
type Entries = BTreeMap<String, String>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ClusterFile {
    /// One that is left out stays as it is.
    pub(super) settings: BTreeMap<String, OptionValue>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) storage: BTreeMap<String, super::storage::Storage>,
    #[serde(rename = "floating-ips", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) addresses: super::addresses::Addresses,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) shares: BTreeMap<String, Share>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Group {
    /// None: it stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) comment: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) gid: Option<u32>,
    /// For a group that does not exist. None: it gets a new SID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sid: Option<String>,
    pub(super) members: Vec<String>,
}

/// What is left out has its default.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Share {
    /// It gives the defaults of the options and of `allow`.
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pub(super) preset: Option<String>,
    #[serde(flatten)]
    pub(super) options: BTreeMap<String, OptionValue>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) asymmetric: bool,
    /// None: everyone has full access.
    #[serde(skip_serializing_if = "Option::is_none")]
    allow: Option<Entries>,
    #[serde(skip_serializing_if = "Entries::is_empty")]
    deny: Entries,
    #[serde(skip_serializing_if = "Schedule::is_default")]
    pub(super) snapshots: Schedule,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Schedule {
    pub(super) method: String,
    pub(super) hourly: u16,
    pub(super) daily: u16,
    pub(super) weekly: u16,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            method: "auto".to_owned(),
            hourly: 0,
            daily: 0,
            weekly: 0,
        }
    }
}

impl Schedule {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn of(present: &Present, share: &str) -> Self {
        let view = present.snapshots.iter().find(|view| view.share == share);
        view.map_or_else(Self::default, |view| Self {
            method: view.method.clone(),
            hourly: view.hourly,
            daily: view.daily,
            weekly: view.weekly,
        })
    }
}

impl Share {
    fn of(present: &Present, view: &ShareView) -> Self {
        let options = view
            .options()
            .into_iter()
            .zip(ShareView::default().options());
        let chosen = options.filter(|(option, default)| option != default);
        let entries = |denies: bool| {
            let entries = view.acl.iter().filter(|entry| entry.denies == denies);
            entries
                .map(|entry| (entry.who.clone(), entry.rights.clone()))
                .collect()
        };
        Self {
            preset: None,
            options: chosen
                .map(|((name, value), _)| (name.to_owned(), value))
                .collect(),
            asymmetric: view.asymmetric,
            allow: (view.acl != [EntryView::everyone()]).then(|| entries(false)),
            deny: entries(true),
            snapshots: Schedule::of(present, &view.name),
        }
    }

    pub(super) fn preset(&self) -> Result<Option<Preset>, UnknownPreset> {
        self.preset.as_deref().map(str::parse).transpose()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.preset()
            .is_ok_and(|it| it.is_some_and(Preset::is_closed))
    }

    /// The share's permissions.
    pub(super) fn acl(&self, present: &Present) -> Vec<EntryView> {
        let entries = |entries: &Entries, denies| {
            let entry = |(who, rights): (&String, &String)| EntryView {
                who: who.clone(),
                rights: rights.to_lowercase(),
                denies,
            };
            entries.iter().map(entry).collect::<Vec<_>>()
        };
        let allow = self.allow.as_ref().map(|allow| entries(allow, false));
        let mut default = EntryView::everyone();
        if self.is_closed() {
            let sid = Sid::administrators().to_string();
            let group = present.groups.iter().find(|it| it.sid == sid);
            default.who = group.map_or(sid.clone(), |it| it.name.clone());
        }
        [
            entries(&self.deny, true),
            allow.unwrap_or_else(|| vec![default]),
        ]
        .concat()
    }
}

impl ClusterFile {
    pub(super) fn of(present: &Present) -> Self {
        let group = |view: &GroupView| Group {
            comment: Some(view.comment.clone())
                .filter(|comment| !comment.is_empty() && !view.built_in),
            gid: view.gid,
            sid: (!view.built_in).then(|| view.sid.clone()),
            members: view.members.clone(),
        };
        let settings = present.settings.options().into_iter();
        let (groups, shares) = (present.groups.iter(), present.shares.iter());
        Self {
            settings: settings
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            storage: BTreeMap::new(),
            addresses: BTreeMap::new(),
            users: (present.users.iter())
                .map(|it| (it.name.clone(), User::of(it)))
                .collect(),
            groups: groups
                .map(|view| (view.name.clone(), group(view)))
                .collect(),
            shares: shares
                .map(|view| (view.name.clone(), Share::of(present, view)))
                .collect(),
        }
    }
}
