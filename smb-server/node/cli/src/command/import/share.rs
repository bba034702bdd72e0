//! A share of Samba's as the cluster takes it: its lists of users become share permissions.

use admin_api::shares::{EntryView, ShareFeatures, ShareView};
use holdfast_base::exit::{DATA, Failure};
use nix::unistd::{Group, User};
use smb_types::upcase::upcase;

use super::accounts::Accounts;
use crate::input::samba_conf::{LeftOut, SambaShare, sharesec::Permissions};

struct Translation<'a, 'b> {
    share: &'a SambaShare,
    accounts: &'a mut Accounts<'b>,
    left_out: &'a mut Vec<LeftOut>,
}

/// Fails with exit code 65 if the share has to be refused.
pub(super) fn view(
    share: &SambaShare,
    permissions: Option<&Permissions>,
    accounts: &mut Accounts<'_>,
    left_out: &mut Vec<LeftOut>,
) -> Result<ShareView, Failure> {
    let force_user = force_user(share)?;
    let mut of = Translation {
        share,
        accounts,
        left_out,
    };
    let valid_users = of.names("validusers", &share.valid_users, false)?;
    if valid_users.is_empty() && !share.valid_users.is_empty() {
        return Err(Failure::new(
            DATA,
            "none of its valid users exists: import the users with --users",
        ));
    }
    let mut acl = permissions
        .map(|all| of.permissions(all))
        .transpose()?
        .flatten();
    let writers = of.names("writelist", &share.write_list, false)?;
    let mut read_only = share.read_only;
    if read_only && !writers.is_empty() {
        if acl.is_none() {
            let all = entries(&["Everyone".to_owned()], "read", false);
            (acl, read_only) = (
                Some([all, entries(&writers, "full", false)].concat()),
                false,
            );
        } else {
            let because =
                "with share permissions too, it stays read-only: see `holdfast share acl`";
            of.note("writelist", because.to_owned());
        }
    }
    let invalid = of.names("invalidusers", &share.invalid_users, true)?;
    let mut denials = entries(&invalid, "full", true);
    if !share.read_only {
        let mut readers = of.names("readlist", &share.read_list, true)?;
        readers.retain(|reader| !writers.contains(reader));
        denials.extend(entries(&readers, "write", true));
    }
    if !denials.is_empty() {
        acl.get_or_insert_with(|| vec![EntryView::everyone()])
            .extend(denials);
    }
    Ok(ShareView {
        name: share.name.clone(),
        path: share.path.clone(),
        comment: share.comment.clone(),
        access_based_enumeration: share.access_based_enumeration,
        encrypt: share.encrypt,
        hosts_allow: share.hosts_allow.clone(),
        file_mode: share.file_mode.clone(),
        directory_mode: share.directory_mode.clone(),
        map: force_user.is_none(),
        force_identity: force_user.is_some(),
        features: with_dfs_links(share),
        initial_acl: acl,
        read_only,
        valid_users,
        force_user,
        ..ShareView::default()
    })
}

/// Samba keeps DFS links as symbolic links to `msdfs:SERVER\SHARE,...`.
fn with_dfs_links(share: &SambaShare) -> ShareFeatures {
    /// A root with more entries holds data; its links are near the top.
    const ENTRIES_MAX: usize = 100_000;
    let (mut features, root) = (share.features.clone(), std::path::Path::new(&share.path));
    let mut directories =
        std::collections::VecDeque::from_iter(features.dfs_root.then(|| root.to_owned()));
    let mut seen = 0;
    while let Some(directory) = directories.pop_front().filter(|_| seen < ENTRIES_MAX) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            seen += 1;
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push_back(path);
            } else if let (Ok(link), Ok(name)) =
                (std::fs::read_link(&path), path.strip_prefix(root))
            {
                let targets = link.to_str().and_then(|link| link.strip_prefix("msdfs:"));
                let targets = targets.into_iter().flat_map(|all| all.split(','));
                features
                    .dfs_links
                    .extend(targets.map(|target| format!("{}={target}", name.display())));
            }
        }
    }
    features
}

/// BUILTIN\Guests, to which every guest session belongs.
const GUESTS: &str = "S-1-5-32-546";

/// Tells whether a name in a list stands for Samba's guest account, or for one of its groups.
fn includes_guests(share: &SambaShare, name: &str, is_group: bool) -> bool {
    let guest = share.guest_account.as_deref().unwrap_or("nobody");
    if !is_group {
        return name.eq_ignore_ascii_case(guest);
    }
    let (group, guest) = (
        Group::from_name(name).ok().flatten(),
        User::from_name(guest).ok().flatten(),
    );
    group
        .zip(guest)
        .is_some_and(|(group, guest)| group.gid == guest.gid || group.mem.contains(&guest.name))
}

fn entries(accounts: &[String], rights: &str, denies: bool) -> Vec<EntryView> {
    let entry = |who: &String| EntryView {
        who: who.clone(),
        rights: rights.to_owned(),
        denies,
    };
    accounts.iter().map(entry).collect()
}

fn force_user(share: &SambaShare) -> Result<Option<String>, Failure> {
    let Some(name) = &share.force_user else {
        return Ok(None);
    };
    let unknown =
        |what: &str, name: &str| Failure::new(DATA, format!("this machine has no {what} {name}"));
    let user = User::from_name(name)
        .ok()
        .flatten()
        .ok_or_else(|| unknown("user", name))?;
    let gid = match &share.force_group {
        Some(name) => {
            Group::from_name(name)
                .ok()
                .flatten()
                .ok_or_else(|| unknown("group", name))?
                .gid
        }
        None => user.gid,
    };
    Ok(Some(format!("{}:{gid}", user.uid)))
}

impl Translation<'_, '_> {
    fn note(&mut self, setting: &str, because: String) {
        self.left_out.push(LeftOut {
            share: self.share.name.clone(),
            setting: setting.to_owned(),
            because,
        });
    }

    /// The accounts of a list. A user that does not exist cannot log on; the members of an unknown
    /// group can.
    fn names(
        &mut self,
        setting: &str,
        names: &[String],
        denies: bool,
    ) -> Result<Vec<String>, Failure> {
        let mut accounts = Vec::new();
        for name in names {
            let is_group = self.share.groups.contains(name);
            // The import restricts guests, and grants them nothing.
            let has_guests =
                denies && self.share.features.guest && includes_guests(self.share, name, is_group);
            accounts.extend(has_guests.then(|| GUESTS.to_owned()));
            match self.accounts.of_name(name, is_group)? {
                Some(account) => accounts.push(account),
                None if has_guests => {}
                None if is_group && denies => {
                    let because = format!(
                        "{setting}: this machine has no group {name}, so its members are not known"
                    );
                    return Err(Failure::new(DATA, because));
                }
                None => self.note(setting, format!("there is no account {name}")),
            }
        }
        Ok(accounts)
    }

    /// None: everyone has full access.
    fn permissions(&mut self, all: &Permissions) -> Result<Option<Vec<EntryView>>, Failure> {
        let unknown = "its share permissions are not known: pass the output of `sharesec \
            --view-all` with --share-permissions, or `--ignore sharesec` if it has none";
        let found = all
            .get(&upcase(&self.share.name))
            .ok_or_else(|| Failure::new(DATA, unknown))?;
        if matches!(found.as_slice(), [only] if only.who == "S-1-1-0" && only.rights == "full" && !only.denies)
        {
            return Ok(None);
        }
        let mut acl = Vec::new();
        for entry in found {
            match self.accounts.of_sid(&entry.who)? {
                Some(who) => acl.push(EntryView {
                    who,
                    ..entry.clone()
                }),
                None if entry.denies => {
                    let because = format!(
                        "its share permissions deny {}, which is not an account in this cluster: \
                         remove that entry with `sharesec`, or add the share manually",
                        entry.who
                    );
                    return Err(Failure::new(DATA, because));
                }
                None => self.note("sharesec", format!("there is no account {}", entry.who)),
            }
        }
        Ok(Some(acl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::samba_conf::SambaConf;

    #[test]
    fn guests_are_the_guest_account_and_its_groups() {
        let text = "[pub]\npath = /srv\nguest ok = yes\n[global]\nguest account = root\n";
        let conf = SambaConf::parse_ignoring(text, &[]).unwrap();
        let (named, usual) = (&conf.shares[0], &SambaShare::default());
        assert!(includes_guests(named, "root", false) && includes_guests(named, "root", true));
        assert!(includes_guests(usual, "Nobody", false) && !includes_guests(usual, "root", true));
    }
}
