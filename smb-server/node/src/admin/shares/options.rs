//! What the options of a share, and changes of its access list, make of its settings.

use std::mem::discriminant;

use admin_api::shares::{
    AclStep, BreakTimeoutChoice, CA_TIMEOUT_S_MAX, EntryView, ShareOptions, ShareView, mode_of,
};
use persistence_model::{
    Command, Network, OnBreakTimeout, ShareId, ShareOption, ShareSettings, State as Records,
    UnixUser,
};
use smb_server::{
    access::share_acl::{ShareAcl, ShareEntry, ShareRights},
    principal::sid_of,
};

use super::features;
use crate::admin::policy::switches;

const fn record_of(choice: BreakTimeoutChoice) -> OnBreakTimeout {
    match choice {
        BreakTimeoutChoice::Default => OnBreakTimeout::ByShare,
        BreakTimeoutChoice::Downgrade => OnBreakTimeout::Downgrade,
        BreakTimeoutChoice::Revoke => OnBreakTimeout::Revoke,
    }
}

pub(super) const fn view_of(record: OnBreakTimeout) -> Option<BreakTimeoutChoice> {
    match record {
        OnBreakTimeout::ByShare => None,
        OnBreakTimeout::Downgrade => Some(BreakTimeoutChoice::Downgrade),
        OnBreakTimeout::Revoke => Some(BreakTimeoutChoice::Revoke),
    }
}

/// The options of a share that is to be added.
pub(super) fn of_new(share: &ShareView, valid_users: Vec<String>) -> ShareOptions {
    ShareOptions {
        path: None,
        comment: Some(share.comment.clone()),
        ca: Some(share.ca),
        scaleout: Some(share.scaleout),
        encrypt: Some(share.encrypt),
        read_only: Some(share.read_only),
        valid_users: Some(valid_users),
        hosts_allow: Some(share.hosts_allow.clone()),
        access_based_enumeration: Some(share.access_based_enumeration),
        map: Some(share.map),
        force_user: share.force_user.clone(),
        on_break_timeout: share.on_break_timeout,
        ca_timeout: share.ca_timeout,
        trim_all: Some(share.trim_all),
        force_identity: Some(share.force_identity),
        file_mode: share.file_mode.clone(),
        directory_mode: share.directory_mode.clone(),
        features: share.features.as_change(),
    }
}

/// The changes of those options that have a record of their own. `share`: None for a new one.
pub(super) fn added_later(
    options: &ShareOptions,
    records: &Records,
    share: Option<ShareId>,
    settings: &ShareSettings,
) -> Result<Vec<(ShareOption, bool)>, String> {
    let present: Vec<ShareOption> = share
        .iter()
        .flat_map(|id| records.options_of(*id).cloned())
        .collect();
    let mut wanted = vec![];
    wanted.extend(options.trim_all.map(|on| (ShareOption::TrimAll, on)));
    wanted.extend(
        options
            .force_identity
            .map(|on| (ShareOption::ForceIdentity, on)),
    );
    let file_mode: fn(u16) -> ShareOption = ShareOption::FileMode;
    let modes = [
        (&options.file_mode, file_mode),
        (&options.directory_mode, ShareOption::DirectoryMode),
    ];
    for (text, option) in modes {
        let is_old = |old: &&ShareOption| discriminant(*old) == discriminant(&option(0));
        match text.as_deref().map(mode_of).transpose()? {
            Some(Some(mode)) => wanted.push((option(mode), true)),
            Some(None) => {
                wanted.extend(present.iter().find(is_old).map(|old| (old.clone(), false)))
            }
            None => {}
        }
    }
    wanted.retain(|(option, on)| present.contains(option) != *on);
    let before = features::of_records(present.iter());
    let after = before.clone().with(options.features.checked()?);
    wanted.extend(switches(
        &features::to_records(&before)?,
        &features::to_records(&after)?,
    ));
    // What lets clients in comes after what restricts them.
    wanted.sort_by_key(|(option, on)| (*option == ShareOption::Guest) == *on);
    let forces = options
        .force_identity
        .unwrap_or(present.contains(&ShareOption::ForceIdentity));
    if forces && settings.force_user.is_none() {
        return Err("force-identity needs force-user".to_owned());
    }
    let is_early = |(option, on): &(ShareOption, bool)| {
        records.level() < Command::ShareOptionSet(ShareId(0), option.clone(), *on).format()
    };
    if wanted.iter().any(is_early) {
        return Err(
            "this option can only be set when all nodes run this version; finish the upgrade first"
                .to_owned(),
        );
    }
    Ok(wanted)
}

/// The settings with these options; the directory is not among them ([`super::directory`]).
pub(super) fn applied(
    options: &ShareOptions,
    records: &Records,
    before: &ShareSettings,
) -> Result<ShareSettings, String> {
    let mut settings = before.clone();
    let switches = [
        (options.ca, &mut settings.ca),
        (options.scaleout, &mut settings.scaleout),
        (options.encrypt, &mut settings.encrypt),
        (options.read_only, &mut settings.read_only),
        (
            options.access_based_enumeration,
            &mut settings.access_based_enumeration,
        ),
        (options.map, &mut settings.map),
    ];
    for (chosen, setting) in switches {
        *setting = chosen.unwrap_or(*setting);
    }
    if let Some(choice) = options.on_break_timeout {
        settings.on_break_timeout = record_of(choice);
    }
    if let Some(seconds) = options.ca_timeout {
        // The API takes any number.
        settings.ca_timeout_ms = seconds.min(CA_TIMEOUT_S_MAX) * 1000;
    }
    if let Some(comment) = &options.comment {
        settings.comment.clone_from(comment);
    }
    if let Some(users) = &options.valid_users {
        settings.valid_users = users
            .iter()
            .map(|user| sid_of(records, user))
            .collect::<Result<_, _>>()?;
    }
    if let Some(networks) = &options.hosts_allow {
        settings.hosts_allow = networks
            .iter()
            .map(|network| network.parse())
            .collect::<Result<Vec<Network>, _>>()?;
    }
    if let Some(user) = &options.force_user {
        settings.force_user = if user.is_empty() {
            None
        } else {
            Some(on_disk(records, user)?)
        };
    }
    Ok(settings)
}

/// A user on disk: UID, UID:GID, or a user of the cluster that has a UID.
pub(in crate::admin) fn on_disk(records: &Records, text: &str) -> Result<UnixUser, String> {
    if let Some(user) = records.user_by_name(text) {
        return user.unix.ok_or_else(|| {
            format!("{text} has no Unix uid: set one with `holdfast user map {text} --uid UID`")
        });
    }
    let bad = || format!("{text:?} is neither UID, UID:GID, nor a user of the cluster");
    let (uid, gid) = text
        .split_once(':')
        .map_or((text, None), |(uid, gid)| (uid, Some(gid)));
    let gid = gid.map(str::parse).transpose().map_err(|_| bad())?;
    Ok(UnixUser {
        uid: uid.parse().map_err(|_| bad())?,
        gid,
    })
}

/// The settings after a change of the access list.
pub(super) fn acl_applied(
    step: &AclStep,
    records: &Records,
    before: &ShareSettings,
) -> Result<ShareSettings, String> {
    let stored = ShareAcl::decode(before.security.as_deref());
    let mut acl = match (stored, step) {
        (_, AclStep::Reset | AclStep::Replace(_)) => ShareAcl::default(),
        (Ok(acl), _) => acl,
        (Err(error), _) => {
            return Err(format!(
                "the share's permissions are corrupt ({error}): restore the default with `share acl reset`"
            ));
        }
    };
    let entry_of = |entry: &EntryView| {
        Ok::<_, String>(ShareEntry {
            rights: entry.rights.parse::<ShareRights>()?,
            sid: sid_of(records, &entry.who)?,
            denies: entry.denies,
        })
    };
    match step {
        AclStep::Put(entry) => acl.put(&entry_of(entry)?),
        AclStep::Replace(entries) => {
            acl = ShareAcl::of(
                &entries
                    .iter()
                    .map(entry_of)
                    .collect::<Result<Vec<_>, _>>()?,
            );
        }
        AclStep::Remove { who } => {
            if !acl.take(&sid_of(records, who)?) {
                return Err(format!("the share permissions have no entry for {who}"));
            }
        }
        AclStep::Reset => {}
    }
    Ok(ShareSettings {
        security: acl.encode(),
        ..before.clone()
    })
}
