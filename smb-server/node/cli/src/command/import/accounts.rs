//! This machine's Unix users and groups as accounts of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::CString,
};

use admin_api::{
    changes::Step,
    groups::{GroupRequest, GroupView, MemberRequest},
    routes::{GetDomain, GetGroups, GetUsers},
    users::{UserMapping, UserView},
};
use holdfast_base::exit::{DATA, Failure};
use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use smb_types::upcase::upcase;

use super::batch::{Batch, Kind};
use crate::client::AdminClient;

pub(super) struct Accounts<'a> {
    batch: &'a mut Batch,
    is_in_domain: bool,
    /// The cluster's users with their Unix groups.
    users: BTreeMap<String, Vec<Gid>>,
    /// Samba's users with their SIDs.
    sids: BTreeMap<String, String>,
    /// The cluster's groups by their gids.
    groups: BTreeMap<u32, String>,
    /// The names of all users and groups, in upper case.
    names: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
    pub(super) new_groups: Vec<String>,
}

fn groups_of(name: &str) -> Option<Vec<Gid>> {
    let user = User::from_name(name).ok()??;
    getgrouplist(&CString::new(name).ok()?, user.gid).ok()
}

impl<'a> Accounts<'a> {
    /// Gives the users that were just added their uids and their Unix groups.
    pub(super) fn new(
        client: &AdminClient,
        added: &[String],
        sids: BTreeMap<String, String>,
        batch: &'a mut Batch,
    ) -> Result<Self, Failure> {
        let users: Vec<UserView> = client.call(GetUsers)?;
        let groups: Vec<GroupView> = client.call(GetGroups)?;
        let users: BTreeSet<&String> = users.iter().map(|user| &user.name).chain(added).collect();
        let names = users
            .iter()
            .copied()
            .chain(groups.iter().map(|group| &group.name));
        let mut accounts = Self {
            batch,
            is_in_domain: client.call(GetDomain)?.is_some(),
            names: names.map(|name| upcase(name)).collect(),
            users: users
                .iter()
                .map(|name| ((*name).clone(), groups_of(name).unwrap_or_default()))
                .collect(),
            groups: groups
                .iter()
                .filter_map(|group| Some((group.gid?, group.name.clone())))
                .collect(),
            warnings: Vec::new(),
            sids,
            new_groups: Vec::new(),
        };
        for name in added {
            match accounts.map(name) {
                Err(failure) if failure.code == DATA => {
                    accounts
                        .warnings
                        .push(format!("{name} lacks its Unix user or a group: {failure}"));
                }
                mapped => mapped?,
            }
        }
        Ok(accounts)
    }

    pub(super) fn add(&mut self, subject: (Kind, &str), step: Step) -> Result<(), Failure> {
        self.batch.add(subject, step)
    }

    fn map(&mut self, name: &str) -> Result<(), Failure> {
        let Some(user) = User::from_name(name).ok().flatten() else {
            return Ok(());
        };
        let mapping = UserMapping {
            name: name.to_owned(),
            uid: Some(user.uid.as_raw()),
            gid: Some(user.gid.as_raw()),
        };
        // A share may deny one of the groups, so a refused uid does not keep the user out of them.
        let mapped = self.add((Kind::UnixUser, name), Step::UserMap(mapping));
        for gid in self.users.get(name).cloned().unwrap_or_default() {
            match self.groups.get(&gid.as_raw()).cloned() {
                Some(group) if self.new_groups.contains(&group) => {}
                Some(group) => self.add_member(&group, name)?,
                // The mapping has the primary group.
                None if gid == user.gid => {}
                None => _ = self.of_unix_group(Group::from_gid(gid).ok().flatten())?,
            }
        }
        mapped
    }

    fn add_member(&mut self, group: &str, member: &str) -> Result<(), Failure> {
        let request = MemberRequest {
            group: group.to_owned(),
            member: member.to_owned(),
            on: true,
        };
        self.add(
            (Kind::Member, &format!("{group}/{member}")),
            Step::GroupMember(request),
        )
    }

    /// The cluster's group for a Unix group; it is added with its members if it is missing.
    fn of_unix_group(&mut self, group: Option<Group>) -> Result<Option<String>, Failure> {
        let Some(Group { mut name, gid, .. }) = group else {
            return Ok(None);
        };
        if let Some(known) = self.groups.get(&gid.as_raw()) {
            return Ok(Some(known.clone()));
        }
        // Such as `users`, or a user's private group.
        if self.names.contains(&upcase(&name)) {
            name = format!("unix-{name}");
        }
        let request = GroupRequest {
            name: name.clone(),
            comment: None,
            gid: Some(gid.as_raw()),
            no_gid: false,
            sid: None,
        };
        self.add((Kind::Group, &name), Step::GroupAdd(request))?;
        let members = self.users.iter().filter(|(_, gids)| gids.contains(&gid));
        let members: Vec<String> = members.map(|(member, _)| member.clone()).collect();
        for member in &members {
            self.add_member(&name, member)?;
        }
        self.names.insert(upcase(&name));
        self.groups.insert(gid.as_raw(), name.clone());
        self.new_groups.push(name.clone());
        Ok(Some(name))
    }

    /// The account for a name in smb.conf. None: there is none.
    pub(super) fn of_name(
        &mut self,
        name: &str,
        is_group: bool,
    ) -> Result<Option<String>, Failure> {
        let is_user = !is_group && self.users.keys().any(|user| upcase(user) == upcase(name));
        if is_user || name.contains(['\\', '@']) || name.starts_with("S-1-") {
            return Ok(Some(name.to_owned()));
        }
        let group = Group::from_name(name).ok().flatten().filter(|_| is_group);
        // A group without local members may be one that winbind has shown.
        let is_local = group
            .as_ref()
            .is_some_and(|group| self.users.values().any(|gids| gids.contains(&group.gid)));
        if self.is_in_domain && !is_local {
            return Ok(Some(name.to_owned()));
        }
        self.of_unix_group(group)
    }

    /// The account for a SID in the share permissions. None: its members are not known.
    pub(super) fn of_sid(&mut self, sid: &str) -> Result<Option<String>, Failure> {
        let number = |prefix| sid.strip_prefix(prefix)?.parse::<u32>().ok();
        if let Some(gid) = number("S-1-22-2-") {
            return self.of_unix_group(Group::from_gid(gid.into()).ok().flatten());
        }
        let of_unix =
            number("S-1-22-1-").and_then(|uid| User::from_uid(Uid::from_raw(uid)).ok()?);
        let of_samba = self
            .sids
            .iter()
            .find(|(_, known)| *known == sid)
            .map(|(name, _)| name.clone());
        if let Some(name) = of_samba.or(of_unix.map(|user| user.name)) {
            return Ok(Some(name).filter(|name| self.users.contains_key(name)));
        }
        let domain = |sid: &'_ str| sid.rsplit_once('-').map(|(domain, _)| domain.to_owned());
        let is_sambas = self.sids.values().any(|known| domain(known) == domain(sid));
        let is_of_domain = self.is_in_domain && sid.starts_with("S-1-5-21-") && !is_sambas;
        // Everyone and Authenticated Users.
        Ok((is_of_domain || ["S-1-1-0", "S-1-5-11"].contains(&sid)).then(|| sid.to_owned()))
    }
}
