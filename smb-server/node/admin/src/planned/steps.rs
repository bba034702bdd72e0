//! Turns each kind of step into commands.

use std::collections::BTreeSet;

use admin_api::{
    changes::Step,
    groups::GroupRequest,
    shares::{AclAccount, AclStep, EntryView},
    users::UserChange,
};
use persistence_model::Command;
use smb_types::upcase::upcase;

use super::Draft;
use crate::{
    Admin, Problem, change, groups, settings,
    shares::{
        planning::{self, Directory},
        rename,
    },
    snapshots,
};

/// A step, with what the node adds to it.
pub(crate) struct Item {
    pub(crate) step: Step,
    /// The share's new directory, once it is prepared.
    pub(crate) directory: Option<Directory>,
    /// The permissions of a share that is added over RPC, as a security descriptor.
    pub(crate) security: Option<Vec<u8>>,
}

impl From<Step> for Item {
    fn from(step: Step) -> Self {
        Self {
            step,
            directory: None,
            security: None,
        }
    }
}

impl Item {
    pub(super) fn plan(&self, admin: &Admin, draft: &mut Draft) -> Result<(), Problem> {
        let command = match &self.step {
            Step::Settings(change) => return settings::plan(draft, change),
            Step::ShareAdd(share) => return planning::add(admin, draft, share, self),
            Step::ShareSet(update) => {
                return planning::set(admin, draft, update, self.directory.as_ref());
            }
            Step::ShareAcl(change) => return planning::set_acl(draft, change),
            Step::ShareRename(request) => return rename::plan(admin, draft, request),
            Step::ShareRemove(share) => Command::ShareRemove {
                share: planning::id_of(&draft.records, &share.name)?,
            },
            Step::Schedule(schedule) => {
                snapshots::schedule_command(admin, &draft.records, schedule)?
            }
            Step::GroupAdd(group) => groups::add(&draft.records, group)?,
            Step::GroupSet(group) => groups::set(group)?,
            Step::GroupMember(request) => groups::member(&draft.records, request)?,
            Step::GroupRemove(group) => Command::GroupRemove {
                name: group.name.clone(),
            },
            Step::UserAdd(user) => change::add_user(admin, user)?,
            Step::UserPassword(user) => change::set_password(user)?,
            Step::UserEnable(user) => Command::UserEnable {
                name: user.name.clone(),
                enabled: user.enabled,
            },
            Step::UserMap(user) => Command::UserMap {
                name: user.name.clone(),
                unix: groups::unix_user(user.uid, user.gid)?,
            },
            Step::UserRemove(user) => Command::UserRemove {
                name: user.name.clone(),
            },
        };
        draft.run(command).map(drop)
    }

    /// The checks that read a file system.
    pub(super) async fn check_storage(&self, admin: &Admin, draft: &Draft) -> Result<(), Problem> {
        match &self.step {
            Step::Schedule(schedule) => {
                snapshots::check_schedule(admin, &draft.records, &schedule.share).await
            }
            step => planning::check_directory(admin, step).await,
        }
    }

    /// Makes a refusal name its step, if the change has several.
    pub(crate) fn blame(&self, steps: usize) -> impl FnOnce(Problem) -> Problem + use<> {
        let subject = match &self.step {
            Step::Settings(_) => "settings".to_owned(),
            Step::UserAdd(it) | Step::UserPassword(it) => format!("user {}", it.name),
            Step::UserEnable(it) => format!("user {}", it.name),
            Step::UserMap(it) => format!("user {}", it.name),
            Step::UserRemove(it) => format!("user {}", it.name),
            Step::GroupAdd(it) | Step::GroupSet(it) => format!("group {}", it.name),
            Step::GroupMember(it) => format!("group {}, member {}", it.group, it.member),
            Step::GroupRemove(it) => format!("group {}", it.name),
            Step::ShareAdd(it) => format!("share {}", it.name),
            Step::ShareSet(it) => format!("share {}", it.name),
            Step::ShareAcl(it) => format!("share {}", it.name),
            Step::ShareRename(it) => format!("share {}", it.name),
            Step::ShareRemove(it) => format!("share {}", it.name),
            Step::Schedule(it) => format!("snapshots of {}", it.share),
        };
        move |problem| match steps {
            1 => problem,
            _ => Problem::new(problem.status(), format!("{subject}: {}", problem.text())),
        }
    }
}

/// Replaces the names of domain accounts by their SIDs. An account that the change adds is local,
/// even if the domain has one of that name.
pub(super) async fn resolve_accounts(admin: &Admin, items: &mut [Item]) {
    let mut new_accounts = BTreeSet::new();
    for item in items {
        if let Step::GroupAdd(GroupRequest { name, .. }) | Step::UserAdd(UserChange { name, .. }) =
            &item.step
        {
            new_accounts.insert(upcase(name));
        }
        for who in accounts(&mut item.step) {
            if !new_accounts.contains(&upcase(who)) {
                *who = admin.meant(who).await;
            }
        }
    }
}

fn accounts(step: &mut Step) -> Vec<&mut String> {
    let (users, entries) = match step {
        Step::GroupMember(request) => return vec![&mut request.member],
        Step::ShareAdd(share) => (Some(&mut share.valid_users), share.initial_acl.as_mut()),
        Step::ShareSet(update) => (update.options.valid_users.as_mut(), update.acl.as_mut()),
        Step::ShareAcl(request) => match &mut request.change {
            AclStep::Put(EntryView { who, .. }) | AclStep::Remove(AclAccount { who }) => {
                return vec![who];
            }
            AclStep::Replace(entries) => (None, Some(entries)),
            AclStep::Reset => (None, None),
        },
        _ => (None, None),
    };
    let named = entries.into_iter().flatten().map(|entry| &mut entry.who);
    users.into_iter().flatten().chain(named).collect()
}
