//! Who may do what to which object: every right that a request needs is decided here, from MS-FSA
//! and MS-DTYP, for the object itself, for the directory that holds it, and for what it replaces.
//!
//! The file system under a share is behind [`Names`], which takes no path: only what [`Asker`] has
//! decided opens, makes, renames, links or removes anything. The calls that change anything are in
//! `fs`. Knows nothing of messages, share modes, leases and records; tokens are made from the
//! records by [`token`].

mod abandoned;
mod acl_edit;
mod apple;
mod ask;
mod audit;
mod closed_way;
mod descriptor;
mod disk_mode;
mod domain_ids;
mod explain;
mod fruit;
mod home_folder;
mod identity;
mod inherit;
mod mask;
mod modes;
mod moved;
mod names;
mod notify_rights;
mod posix;
mod propagation;
mod reach;
mod recycle_bin;
mod rules;
mod set_aside;
mod share;
pub mod share_acl;
mod spelling;
mod today;
pub mod token;
mod unix_change;
mod versions;
mod veto;
mod who;

pub use acl_edit::AclEdit;
pub(crate) use acl_edit::entries_of;
pub(crate) use ask::{Asker, Intent, New, Occupant};
pub(crate) use closed_way::Members;
pub(crate) use descriptor::{merge, needed_to_change, needed_to_read};
pub(crate) use disk_mode::kept_basis;
pub use domain_ids::{DomainIds, IdDirectory};
pub(crate) use explain::is_corrupt;
pub use explain::{Action, Decision, Rule, Source, UnixClass};
pub(crate) use fruit::Verdict;
pub(crate) use home_folder::{Evidence, HomeJudge, HomeName, home_names};
pub(crate) use identity::{Accounts, Identities};
pub(crate) use mask::{FILE_GENERIC_READ, OF_SNAPSHOT, map_generic, resolve};
pub(crate) use names::{
    Allowed, MayCreate, MayLink, MayRename, MayRenameStream, Met, Names, Reached, Unproven,
};
pub(crate) use notify_rights::NotifyRight;
pub use propagation::Obstacle;
pub(crate) use propagation::{Above, Plan, Planner};
pub(crate) use reach::{SYMLINK_ON_THE_WAY, UNFINISHED_ON_THE_WAY};
pub(crate) use recycle_bin::{BIN, BinDirectory, is_in_main_bin, is_private_bin, is_servers};
pub(crate) use set_aside::MaySetAside;
pub(crate) use share::ShareRules;
pub use share::share_rights;
pub use token::{Privileges, Token};
pub(crate) use unix_change::{UnixChange, add_nfs_entries};
pub(crate) use versions::{Versions, open_snapshot};
pub(crate) use who::Identity;
