//! The users in the file of `holdfast apply`. The file has no passwords, and prunes no user.

use std::path::PathBuf;

use admin_api::{
    changes::Step,
    users::{UserChange, UserEnable, UserMapping, UserView},
};
use holdfast_base::exit::Failure;
use serde::{Deserialize, Serialize};
use smb_auth::NtHash;

use crate::input::secret;

/// What is left out stays as it is.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct User {
    #[serde(skip_serializing_if = "Option::is_none")]
    enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gid: Option<u32>,
    /// For a user that does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sid: Option<String>,
    /// For a user that does not exist. None: nobody knows its password.
    #[serde(skip_serializing_if = "Option::is_none")]
    password_file: Option<PathBuf>,
}

impl User {
    pub(super) fn of(view: &UserView) -> Self {
        Self {
            // An old export must not enable a user who was disabled since.
            enabled: view.disabled.then_some(false),
            uid: view.uid,
            gid: view.gid,
            sid: Some(view.sid.clone()),
            password_file: None,
        }
    }

    /// The steps that lead from `before` to this user, each in words.
    pub(super) fn steps(
        &self,
        name: &str,
        before: Option<&UserView>,
    ) -> Result<Vec<(String, Step)>, Failure> {
        let mut steps = Vec::new();
        match before {
            None => steps.push(self.add(name)?),
            Some(before) => {
                let (uid, gid) = (self.uid.or(before.uid), self.gid.or(before.gid));
                if (uid, gid) != (before.uid, before.gid) {
                    let mapping = UserMapping {
                        name: name.to_owned(),
                        uid,
                        gid,
                    };
                    steps.push((
                        format!("set the Unix ids of user {name}"),
                        Step::UserMap(mapping),
                    ));
                }
            }
        }
        let is_enabled = before.is_none_or(|it| !it.disabled);
        if let Some(enabled) = self.enabled.filter(|wanted| *wanted != is_enabled) {
            let verb = if enabled { "enable" } else { "disable" };
            let request = UserEnable {
                name: name.to_owned(),
                enabled,
            };
            steps.push((format!("{verb} user {name}"), Step::UserEnable(request)));
        }
        Ok(steps)
    }

    fn add(&self, name: &str) -> Result<(String, Step), Failure> {
        let (hash, remark) = match &self.password_file {
            Some(file) => (NtHash::of_password(secret::of_file(file)?.expose()), ""),
            None => (
                NtHash::of_password(&uuid::Uuid::new_v4().to_string()),
                ", who can log on after `holdfast user passwd`",
            ),
        };
        let request = UserChange {
            name: name.to_owned(),
            nt_hash: hex::encode(hash.expose()),
            sid: self.sid.clone(),
            uid: self.uid,
            gid: self.gid,
        };
        Ok((format!("add user {name}{remark}"), Step::UserAdd(request)))
    }
}
