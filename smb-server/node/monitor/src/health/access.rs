//! Findings about settings that lock users or operators out, or leave sessions or shares unprotected.

use admin_api::{
    health::{Code, Finding},
    printable::shell_word,
};
use persistence_model::{
    Account, ClusterOption, OfflineCaching, Share, ShareOption, State as Records,
};
use smb_server::{
    access::{Token, share_acl::ShareAcl, share_rights},
    principal::name_of,
};
use smb_types::AccessMask;

use super::Facts;

/// If this group exists, its members are the operators instead of the Administrators.
pub const OPERATORS: &str = "dashboard-operators";

pub(super) fn findings(facts: &Facts<'_>) -> impl Iterator<Item = Finding> {
    logons(facts)
        .into_iter()
        .chain(operators(facts))
        .chain(gmac(facts))
        .chain(open_shares(facts.records))
}

/// Tells whether a share has the options that `--for hyper-v` and `--for sql` set.
#[must_use]
pub fn is_for_servers(records: &Records, share: &Share) -> bool {
    let uncached = ShareOption::OfflineCaching(OfflineCaching::Disabled);
    let mut options = records.options_of(share.id);
    share.settings.ca && share.settings.scaleout && options.any(|it| *it == uncached)
}

fn open_shares(records: &Records) -> Vec<Finding> {
    let anyone = Token::of_any_user();
    let is_open = |share: &&Share| {
        is_for_servers(records, share)
            && share_rights(&share.settings, &anyone).contains(AccessMask::READ_DATA)
    };
    let finding = |share: &Share| {
        let name = shell_word(&share.name);
        let acl = ShareAcl::decode(share.settings.security.as_deref()).unwrap_or_default();
        let open = acl
            .entries()
            .into_iter()
            .filter(|it| !it.denies && anyone.is(&it.sid));
        let remove = open.map(|it| {
            let who = shell_word(&name_of(records, &it.sid));
            format!("`holdfast share acl remove {name} {who}`")
        });
        let message = format!(
            "share {} has the options for virtual disks or databases, and admits every user",
            share.name
        );
        let hint = format!(
            "run `holdfast share acl allow {name} ACCOUNT full` for each server and administrator, then {}",
            Vec::from_iter(remove).join(" and ")
        );
        Finding::new(Code::ShareOpen, message, hint).of(&share.name)
    };
    records.shares().filter(is_open).map(finding).collect()
}

fn gmac(facts: &Facts<'_>) -> Vec<Finding> {
    let affected = facts
        .machines()
        .filter(|(_, it)| !it.gmac_clients.is_empty());
    let findings = affected.map(|(node, machine)| {
        let (name, clients) = (facts.name(node), machine.gmac_clients.join(", "));
        let message = format!("sessions at {name} rely on AES-GMAC signing, which can be forged: {clients}");
        let remedy = "allow AES-CMAC on these clients, or run `holdfast cluster set encryption=desired`; then reconnect them";
        Finding::new(Code::GmacSigning, message, remedy).at(node)
    });
    findings.collect()
}

fn logons(facts: &Facts<'_>) -> Option<Finding> {
    let records = facts.records;
    let is_exception = |option: &ClusterOption| {
        matches!(
            option,
            ClusterOption::NtlmUsers(_) | ClusterOption::NtlmNetworks(_)
        )
    };
    let has_ntlm = !records.cluster_has(&ClusterOption::NtlmOff)
        || records.cluster_options().any(is_exception);
    // A voter does not know whether the file servers have a keytab.
    let may_have_keytab = facts.config.kerberos.is_some() || facts.config.voter_only;
    (!has_ntlm && !may_have_keytab && records.domain().is_none()).then(|| {
        Finding::new(
            Code::NoLogonMethod,
            "no user can log on, because NTLM is off and the cluster is in no domain",
            "join a domain, or run `holdfast cluster set ntlm=on`",
        )
    })
}

fn operators(facts: &Facts<'_>) -> Option<Finding> {
    let mut members = facts.records.group_by_name(OPERATORS)?.members.iter();
    let can_log_on = |sid| match facts.records.account_by_sid(sid) {
        Some(Account::User(user)) => !user.disabled,
        Some(Account::Group(group)) => !group.members.is_empty(),
        None => true,
    };
    (!members.any(can_log_on)).then(|| {
        Finding::new(
            Code::NoDashboardOperator,
            format!("no user can make changes in the dashboard, because {OPERATORS} replaces Administrators there and has no enabled member"),
            format!("run `holdfast group member add {OPERATORS} NAME` on a node, or remove the group"),
        )
    })
}
