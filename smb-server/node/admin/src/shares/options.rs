//! What the options of a share, and changes of its access list, make of its settings.

use admin_api::shares::{
    AclAccount, AclStep, BreakTimeoutChoice, CA_TIMEOUT_S_MAX, EntryView, ShareOptions, ShareView,
};
use persistence_model::{
    Network, OnBreakTimeout, ShareConfig, ShareSettings, State as Records, UnixUser,
};
use smb_server::{
    access::share_acl::{ShareAcl, ShareEntry, ShareRights},
    principal::sid_of,
};

use super::{error::ShareError, features};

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

/// A share with these options and, unless `acl` is None, these share permissions. The directory is
/// left as it is ([`super::directory`]).
pub(super) fn applied(
    options: &ShareOptions,
    acl: Option<&[EntryView]>,
    records: &Records,
    before: &ShareConfig,
) -> Result<ShareConfig, ShareError> {
    let mut settings = settings_with(options, records, &before.settings)?;
    if let Some(entries) = acl {
        settings = acl_applied(&AclStep::Replace(entries.to_vec()), records, &settings)?;
    }
    let mut change = options.features.checked()?;
    change.provisioning.take_if(|word| word == "default");
    let share = features::of_records(ShareView::default(), &before.options).with(ShareOptions {
        features: change,
        ..options.clone()
    });
    if share.force_identity && settings.force_user.is_none() {
        return Err(ShareError::NoForcedUser);
    }
    Ok(ShareConfig::new(settings, features::to_records(&share)?))
}

/// The options that are stored in the share's own record.
fn settings_with(
    options: &ShareOptions,
    records: &Records,
    before: &ShareSettings,
) -> Result<ShareSettings, ShareError> {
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
            .collect::<Result<Vec<Network>, _>>()
            .map_err(ShareError::Network)?;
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
pub(crate) fn on_disk(records: &Records, text: &str) -> Result<UnixUser, ShareError> {
    if let Some(user) = records.user_by_name(text) {
        return user.unix.ok_or_else(|| ShareError::NoUid(text.to_owned()));
    }
    let bad = || ShareError::UnknownUser(text.to_owned());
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
) -> Result<ShareSettings, ShareError> {
    let stored = ShareAcl::decode(before.security.as_deref());
    let mut acl = match (stored, step) {
        (_, AclStep::Reset | AclStep::Replace(_)) => ShareAcl::default(),
        (Ok(acl), _) => acl,
        (Err(error), _) => {
            return Err(ShareError::CorruptAcl(error.into()));
        }
    };
    let entry_of = |entry: &EntryView| {
        Ok::<_, ShareError>(ShareEntry {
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
        AclStep::Remove(AclAccount { who }) => {
            if !acl.take(&sid_of(records, who)?) {
                return Err(ShareError::NoEntry(who.clone()));
            }
        }
        AclStep::Reset => {}
    }
    Ok(ShareSettings {
        security: acl.encode(),
        ..before.clone()
    })
}
