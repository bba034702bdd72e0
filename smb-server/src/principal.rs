//! Users and groups by name and SID: those of this cluster, and those that every Windows machine
//! knows.

use persistence_model::{Account, State};
use smb_types::{InvalidSid, Sid};

/// The domain of accounts that are the same on every machine.
const BUILTIN: &str = "BUILTIN";
/// The domain of what the system itself says of callers.
const AUTHORITY: &str = "NT AUTHORITY";
/// The domains of numbers on disk without an account, as Samba calls them.
const UNIX: [&str; 2] = ["Unix User", "Unix Group"];

/// Relative id of the group that accounts have when nothing else is said.
pub(crate) const RID_NONE: u32 = 513;

/// A name with its SID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// Where it belongs; empty for what belongs nowhere, as Everyone.
    pub domain: String,
    /// Its name there.
    pub name: String,
    /// Its SID.
    pub sid: Sid,
    /// What it is.
    pub kind: PrincipalKind,
}

/// What a SID stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrincipalKind {
    /// A user.
    User,
    /// A group of this cluster, or a built-in one.
    Group,
    /// A group that is in no list: who is in it is said at each logon.
    WellKnown,
}

/// Accounts that exist on every server and are in no list of accounts (MS-DTYP 2.4.2.4).
fn well_known() -> [(&'static str, &'static str, Sid); 18] {
    [
        ("", "Everyone", Sid::everyone()),
        (AUTHORITY, "Authenticated Users", Sid::authenticated_users()),
        (AUTHORITY, "Anonymous Logon", Sid::anonymous()),
        (AUTHORITY, "Network", Sid::network()),
        (AUTHORITY, "System", Sid::system()),
        (AUTHORITY, "Dialup", Sid::new(5, &[1])),
        (AUTHORITY, "Batch", Sid::new(5, &[3])),
        (AUTHORITY, "Interactive", Sid::new(5, &[4])),
        (AUTHORITY, "Service", Sid::new(5, &[6])),
        (AUTHORITY, "Self", Sid::new(5, &[10])),
        (AUTHORITY, "Restricted", Sid::new(5, &[12])),
        (AUTHORITY, "Remote Interactive Logon", Sid::new(5, &[14])),
        (AUTHORITY, "This Organization", Sid::new(5, &[15])),
        (AUTHORITY, "Local Service", Sid::new(5, &[19])),
        (AUTHORITY, "Network Service", Sid::new(5, &[20])),
        ("", "Creator Owner", Sid::creator_owner()),
        ("", "Creator Group", Sid::creator_group()),
        ("", "Owner Rights", Sid::owner_rights()),
    ]
}

fn of_account(state: &State, account: &Account<'_>) -> Principal {
    let sid = account.sid().clone();
    let domain = if sid.is_built_in() {
        BUILTIN.to_owned()
    } else {
        state
            .cluster()
            .map(|cluster| cluster.net_name.to_uppercase())
            .unwrap_or_default()
    };
    Principal {
        domain,
        name: account.name().to_owned(),
        sid,
        kind: match account {
            Account::User(_) => PrincipalKind::User,
            Account::Group(_) => PrincipalKind::Group,
        },
    }
}

fn of_well_known((domain, name, sid): (&str, &str, Sid)) -> Principal {
    Principal {
        domain: domain.to_owned(),
        name: name.to_owned(),
        sid,
        kind: PrincipalKind::WellKnown,
    }
}

/// A number on disk that no account stands for.
fn on_disk(sid: &Sid) -> Option<Principal> {
    let (kind, number) = match (sid.authority, sid.sub_authorities.as_slice()) {
        (22, [1, uid]) => (PrincipalKind::User, uid),
        (22, [2, gid]) => (PrincipalKind::Group, gid),
        _ => return None,
    };
    Some(Principal {
        domain: UNIX[usize::from(kind == PrincipalKind::Group)].to_owned(),
        name: number.to_string(),
        sid: sid.clone(),
        kind,
    })
}

/// The group of accounts that are in no other (MS-DTYP 2.4.2.4): the primary one on disk.
fn none(state: &State) -> Option<Principal> {
    let cluster = state.cluster()?;
    let mut sid = cluster.accounts_domain();
    sid.sub_authorities.push(RID_NONE);
    Some(Principal {
        domain: cluster.net_name.to_uppercase(),
        name: "None".to_owned(),
        sid,
        kind: PrincipalKind::Group,
    })
}

/// What a SID stands for.
#[must_use]
pub fn by_sid(state: &State, sid: &Sid) -> Option<Principal> {
    let known = || well_known().into_iter().find(|(.., known)| known == sid);
    state
        .account_by_sid(sid)
        .map(|account| of_account(state, &account))
        .or_else(|| known().map(of_well_known))
        .or_else(|| none(state).filter(|none| none.sid == *sid))
        .or_else(|| on_disk(sid))
}

/// What a name stands for, alone or behind `BUILTIN\`, `NT AUTHORITY\` or the cluster's own name.
#[must_use]
pub fn by_name(state: &State, text: &str) -> Option<Principal> {
    let (domain, name) = text.split_once('\\').unwrap_or(("", text));
    let own = state.account_by_name(name);
    let own = own.map(|account| of_account(state, &account));
    let known = || {
        let mut known = well_known().into_iter();
        known
            .find(|(_, known, _)| known.eq_ignore_ascii_case(name))
            .map(of_well_known)
    };
    let is_cluster = state
        .cluster()
        .is_some_and(|cluster| cluster.net_name.eq_ignore_ascii_case(domain));
    let is_known = [BUILTIN, AUTHORITY]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(domain));
    if domain.is_empty() || is_cluster || is_known {
        own.or_else(known)
    } else {
        None
    }
}

/// Why a text names no user or group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalError {
    /// No account has this name.
    #[error(
        "there is no user or group {0:?}; `holdfast user list` and `holdfast group list` show them"
    )]
    Unknown(String),
    /// It begins like a SID.
    #[error(transparent)]
    Sid(#[from] InvalidSid),
}

/// The SID that an operator means by a name or by the text of a SID.
///
/// # Errors
/// No account is called that.
pub fn sid_of(state: &State, text: &str) -> Result<Sid, PrincipalError> {
    let text = text.trim();
    if text
        .get(..2)
        .is_some_and(|start| start.eq_ignore_ascii_case("S-"))
    {
        return Ok(text.parse()?);
    }
    by_name(state, text)
        .map(|principal| principal.sid)
        .ok_or_else(|| PrincipalError::Unknown(text.to_owned()))
}

/// How a SID is shown to operators: by name where it has one.
#[must_use]
pub fn name_of(state: &State, sid: &Sid) -> String {
    by_sid(state, sid)
        .filter(|principal| !UNIX.contains(&principal.domain.as_str()))
        .map_or_else(|| sid.to_string(), |principal| principal.name)
}
