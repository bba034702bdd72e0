//! What the cluster is: members, certificates, format level, owners of shares.

pub(crate) mod admission;
pub(crate) mod authority_renewal;
pub(crate) mod certificates;
pub(crate) mod config_record;
pub(crate) mod dates;
pub(crate) mod drain;
pub(crate) mod format_level;
mod key_copies;
pub(crate) mod member_rules;
pub(crate) mod membership;
pub(crate) mod newcomer;
pub(crate) mod share_placement;
