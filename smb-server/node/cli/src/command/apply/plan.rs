//! The requests that make a cluster match a file. Pure.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::{
    addresses::AddressAdd,
    answer::Named,
    groups::{GroupRequest, GroupView, MemberRequest},
    options::OptionValue,
    routes::{
        PostGroups, PostGroupsMember, PostGroupsRemove, PostGroupsSet, PostSettings, PostShares,
        PostSharesAcl, PostSharesRemove, PostSharesSet, PostSharesSnapshotsSchedule,
    },
    settings::SettingsChange,
    shares::{AclChange, AclStep, EntryView, Preset, ShareOptions, ShareUpdate, ShareView},
    snapshots::{METHODS, SnapshotSchedule},
};
use persistence_model::Network;
use serde::Serialize;
use smb_types::{Sid, upcase::upcase};

use super::{
    Present,
    error::PlanError,
    file::{ClusterFile, Group, Schedule, Share},
};

/// A step of the change.
#[derive(Serialize)]
pub(super) struct Request {
    /// Its changes in words.
    #[serde(skip)]
    pub(super) texts: Vec<String>,
    pub(super) route: String,
    pub(super) body: serde_json::Value,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) requests: Vec<Request>,
    pub(super) not_in_file: Vec<String>,
    /// The floating IPs to add afterwards.
    pub(super) addresses: Vec<AddressAdd>,
    /// The new and the changed shares as they will be, each with whether it exists.
    pub(super) shares: Vec<(ShareView, bool)>,
}

/// Names in any case and order.
fn folded<'a>(names: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    names.into_iter().map(|name| upcase(name)).collect()
}

fn by_name<T>(all: &[T], name: fn(&T) -> &String) -> BTreeMap<String, &T> {
    all.iter().map(|one| (upcase(name(one)), one)).collect()
}

impl Plan {
    pub(super) fn new(
        file: &ClusterFile,
        present: &Present,
        prunes: bool,
    ) -> Result<Self, PlanError> {
        let (named_groups, named_shares) = (folded(file.groups.keys()), folded(file.shares.keys()));
        if named_groups.len() < file.groups.len()
            || named_shares.len() < file.shares.len()
            || folded(file.users.keys()).len() < file.users.len()
        {
            return Err(PlanError::SameName);
        }
        let groups = by_name(&present.groups, |group| &group.name);
        let shares = by_name(&present.shares, |share| &share.name);
        let mut plan = Self::default();
        plan.settings(file, present)?;
        plan.users(file, present, true)?;
        // A new SID must not be one that a later group brings.
        let (with_sid, others): (Vec<_>, Vec<_>) =
            file.groups.iter().partition(|(_, it)| it.sid.is_some());
        for (name, group) in with_sid.into_iter().chain(others) {
            plan.group(name, group, groups.get(&upcase(name)).copied());
        }
        plan.users(file, present, false)?;
        let mut accounts = folded(
            present
                .users
                .iter()
                .map(|user| &user.name)
                .chain(file.users.keys()),
        );
        accounts.extend(groups.keys().chain(&named_groups).cloned());
        for (name, group) in &file.groups {
            let before = groups
                .get(&upcase(name))
                .map_or(&[][..], |group| &group.members);
            plan.members(name, &group.members, before, &accounts)?;
        }
        for (name, share) in &file.shares {
            let planned = plan.share(name, share, shares.get(&upcase(name)).copied(), present);
            planned.map_err(|because| PlanError::Share {
                name: name.clone(),
                source: because.into(),
            })?;
        }
        plan.others(file, present, prunes)?;
        Ok(plan)
    }

    /// The users that bring their SID, or the others.
    fn users(
        &mut self,
        file: &ClusterFile,
        present: &Present,
        with_sid: bool,
    ) -> Result<(), PlanError> {
        let known = by_name(&present.users, |user| &user.name);
        for (name, user) in file
            .users
            .iter()
            .filter(|(_, it)| it.sid.is_some() == with_sid)
        {
            let steps = user.steps(name, known.get(&upcase(name)).copied());
            let steps = steps.map_err(|failure| PlanError::User {
                name: name.clone(),
                because: failure.message,
            })?;
            for (text, step) in steps {
                let (route, body) = step.request();
                self.add(text, &route, &body);
            }
        }
        Ok(())
    }

    /// The shares and groups that the file does not name.
    fn others(
        &mut self,
        file: &ClusterFile,
        present: &Present,
        prunes: bool,
    ) -> Result<(), PlanError> {
        let (named_groups, named_shares) = (folded(file.groups.keys()), folded(file.shares.keys()));
        let groups = by_name(&present.groups, |group| &group.name);
        let shares = by_name(&present.shares, |share| &share.name);
        let shares = shares
            .iter()
            .filter(|(key, _)| !named_shares.contains(*key));
        let shares = shares.map(|(_, share)| ("share", PostSharesRemove::PATH, &share.name));
        let groups = groups
            .iter()
            .filter(|(key, group)| !named_groups.contains(*key) && !group.built_in);
        if prunes {
            let used = used_accounts(file, present)?;
            if let Some((group, place)) = groups
                .clone()
                .find_map(|(key, group)| Some((&group.name, used.get(key)?)))
            {
                return Err(PlanError::GroupInUse {
                    place: place.clone(),
                    group: group.clone(),
                });
            }
        }
        let groups = groups.map(|(_, group)| ("group", PostGroupsRemove::PATH, &group.name));
        for (kind, route, name) in shares.chain(groups) {
            if prunes {
                self.add(
                    format!("remove {kind} {name}"),
                    route,
                    &Named { name: name.clone() },
                );
            } else {
                self.not_in_file.push(format!("{kind} {name}"));
            }
        }
        Ok(())
    }

    /// The body for the routes that plan and commit.
    pub(super) fn change(&self) -> serde_json::Value {
        serde_json::json!({ "steps": self.requests })
    }

    fn add(&mut self, text: String, route: &str, body: &impl Serialize) {
        let body = serde_json::json!(body);
        let texts = vec![text];
        let route = route.to_owned();
        self.requests.push(Request { texts, route, body });
    }

    fn settings(&mut self, file: &ClusterFile, present: &Present) -> Result<(), PlanError> {
        let of = |name: &str, value: &OptionValue| {
            let mut change = SettingsChange::default();
            change.set(name, &value.to_string()).map(|()| change)
        };
        let (before, mut change, mut texts) = (
            present.settings.options(),
            SettingsChange::default(),
            Vec::new(),
        );
        for (name, value) in &file.settings {
            let wanted = of(name, value).map_err(PlanError::Setting)?;
            if let Some((_, old)) = before.iter().find(|(known, _)| known == name)
                && of(name, old) != Ok(wanted)
            {
                change.set(name, &value.to_string())?;
                texts.push(format!("{name}={value} (was {old})"));
            }
        }
        if !texts.is_empty() {
            self.add(
                format!("set {}", texts.join(", ")),
                PostSettings::PATH,
                &change,
            );
        }
        Ok(())
    }

    fn group(&mut self, name: &str, group: &Group, before: Option<&GroupView>) {
        let request = GroupRequest {
            name: name.to_owned(),
            comment: group.comment.clone(),
            gid: group.gid,
            no_gid: before.is_some() && group.gid.is_none(),
            sid: group.sid.clone().filter(|_| before.is_none()),
        };
        let Some(before) = before else {
            return self.add(format!("add group {name}"), PostGroups::PATH, &request);
        };
        if before.gid != group.gid
            || group
                .comment
                .as_ref()
                .is_some_and(|new| *new != before.comment)
        {
            self.add(
                format!("change group {name}"),
                PostGroupsSet::PATH,
                &request,
            );
        }
    }

    fn members(
        &mut self,
        group: &str,
        wanted: &[String],
        before: &[String],
        accounts: &BTreeSet<String>,
    ) -> Result<(), PlanError> {
        // Removals come first: a member may be named in another way than before.
        for (these, others, on) in [
            (before, folded(wanted), false),
            (wanted, folded(before), true),
        ] {
            for member in these
                .iter()
                .filter(|member| !others.contains(&upcase(member)))
            {
                let is_foreign = member.contains(['\\', '@']) || member.parse::<Sid>().is_ok();
                if on && !is_foreign && !accounts.contains(&upcase(member)) {
                    return Err(PlanError::NoSuchMember {
                        group: group.to_owned(),
                        member: member.clone(),
                    });
                }
                let text = if on {
                    format!("add {member} to group {group}")
                } else {
                    format!("remove {member} from group {group}")
                };
                let (group, member) = (group.to_owned(), member.clone());
                self.add(
                    text,
                    PostGroupsMember::PATH,
                    &MemberRequest { group, member, on },
                );
            }
        }
        Ok(())
    }

    fn share(
        &mut self,
        name: &str,
        share: &Share,
        before: Option<&ShareView>,
        present: &Present,
    ) -> Result<(), PlanError> {
        let (wanted, planned) = (view_of(name, share, present)?, self.requests.len());
        match before {
            None => self.add(
                format!("add share {name}: {}", wanted.path),
                PostShares::PATH,
                &wanted,
            ),
            Some(before) if before.asymmetric != wanted.asymmetric => {
                return Err(PlanError::Asymmetric);
            }
            Some(before) => self.change_share(before, &wanted, share.acl(present))?,
        }
        if self.requests.len() > planned {
            self.shares.push((wanted, before.is_some()));
        }
        let Schedule {
            method,
            hourly,
            daily,
            weekly,
        } = &share.snapshots;
        if !METHODS.contains(&method.as_str()) {
            return Err(PlanError::SnapshotMethod);
        }
        if share.snapshots != Schedule::of(present, before.map_or(name, |before| &before.name)) {
            let schedule = SnapshotSchedule {
                share: name.to_owned(),
                method: Some(method.clone()),
                hourly: Some(*hourly),
                daily: Some(*daily),
                weekly: Some(*weekly),
            };
            let text = format!(
                "keep {hourly} hourly, {daily} daily and {weekly} weekly snapshots of {name} ({method})"
            );
            self.add(text, PostSharesSnapshotsSchedule::PATH, &schedule);
        }
        Ok(())
    }

    /// One request, so that the share never has its new permissions with its old options.
    fn change_share(
        &mut self,
        before: &ShareView,
        wanted: &ShareView,
        acl: Vec<EntryView>,
    ) -> Result<(), PlanError> {
        let (name, of_acl) = (before.name.clone(), permissions_text(before, &acl));
        let Some((text, options)) = changed_options(before, wanted)? else {
            if let Some(text) = of_acl {
                let change = AclStep::Replace(acl);
                self.add(text, PostSharesAcl::PATH, &AclChange { name, change });
            }
            return Ok(());
        };
        let update = ShareUpdate::new(name, options, of_acl.is_some().then_some(acl));
        self.requests.push(Request {
            texts: of_acl.into_iter().chain([text]).collect(),
            route: PostSharesSet::PATH.to_owned(),
            body: serde_json::json!(update),
        });
        Ok(())
    }
}

/// The accounts in the file's members and permissions, each with a group or share that names it.
fn used_accounts(
    file: &ClusterFile,
    present: &Present,
) -> Result<BTreeMap<String, String>, PlanError> {
    let mut used = BTreeMap::new();
    for (name, group) in &file.groups {
        let members = group.members.iter();
        used.extend(members.map(|who| (upcase(who), format!("group {name}"))));
    }
    for (name, share) in &file.shares {
        let valid_users = view_of(name, share, present)?.valid_users;
        let entries = share.acl(present).into_iter().map(|entry| entry.who);
        let named = entries.chain(valid_users);
        used.extend(named.map(|who| (upcase(&who), format!("share {name}"))));
    }
    Ok(used)
}

/// None: the share has these permissions.
fn permissions_text(before: &ShareView, wanted: &[EntryView]) -> Option<String> {
    let lines = |entries: &[EntryView]| {
        let line = |entry: &EntryView| {
            let kind = if entry.denies { "deny" } else { "allow" };
            format!("{kind} {} {}", entry.who, entry.rights)
        };
        entries.iter().map(line).collect::<Vec<_>>()
    };
    let (old, new, name) = (lines(&before.acl), lines(wanted), &before.name);
    (folded(&old) != folded(&new)).then(|| {
        let (old, new) = (old.join(", "), new.join(", "));
        format!("set the permissions of {name}: {new} (were {old})")
    })
}

/// The options that differ, in words and as a change.
fn changed_options(
    before: &ShareView,
    wanted: &ShareView,
) -> Result<Option<(String, ShareOptions)>, PlanError> {
    let (mut options, mut texts) = (ShareOptions::default(), Vec::new());
    for ((name, old), (_, new)) in before.options().into_iter().zip(wanted.options()) {
        let is_same = match (&old, &new) {
            (OptionValue::List(old), OptionValue::List(new)) => folded(old) == folded(new),
            (_, OptionValue::Text(new)) if name == "provisioning" && new == "default" => true,
            _ if name == "path" => {
                std::path::Path::new(&before.path) == std::path::Path::new(&wanted.path)
            }
            _ => old == new,
        };
        if !is_same {
            options.set(name, &new.text_for(name))?;
            texts.push(format!("{name}={new} (was {old})"));
        }
    }
    let text = format!("change share {}: {}", before.name, texts.join(", "));
    Ok((!texts.is_empty()).then_some((text, options)))
}

/// A share of the file, with its values written as the cluster shows them.
fn view_of(name: &str, share: &Share, present: &Present) -> Result<ShareView, PlanError> {
    let mut options = share.preset()?.map(Preset::options).unwrap_or_default();
    for (option, value) in &share.options {
        if option.ends_with("-mode") && matches!(value, OptionValue::Number(_)) {
            return Err(PlanError::UnquotedMode(option.clone()));
        }
        options.set(option, &value.text_for(option))?;
    }
    if options.path.is_none() {
        return Err(PlanError::NoPath);
    }
    let mut view = ShareView::new(name, options);
    for network in &mut view.hosts_allow {
        *network = network
            .parse::<Network>()
            .map_err(PlanError::Network)?
            .to_string();
    }
    let forced = view.force_user.as_deref().map(upcase);
    if let Some(user) = present
        .users
        .iter()
        .find(|user| forced == Some(upcase(&user.name)))
        && let Some(uid) = user.uid
    {
        view.force_user = Some(
            user.gid
                .map_or_else(|| uid.to_string(), |gid| format!("{uid}:{gid}")),
        );
    }
    Ok(ShareView {
        ca: view.ca || share.asymmetric,
        scaleout: view.scaleout || share.asymmetric,
        asymmetric: share.asymmetric,
        close_directory: share.is_closed(),
        initial_acl: Some(share.acl(present)).filter(|acl| *acl != [EntryView::everyone()]),
        ..view
    })
}
