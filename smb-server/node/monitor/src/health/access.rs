//! Findings about settings that lock users or operators out, or leave sessions unprotected.

use admin_api::health::{Code, Finding};
use persistence_model::{Account, ClusterOption};

use super::Facts;

/// If this group exists, its members are the operators instead of the Administrators.
pub const OPERATORS: &str = "dashboard-operators";

pub(super) fn findings(facts: &Facts<'_>) -> impl Iterator<Item = Finding> {
    logons(facts)
        .into_iter()
        .chain(operators(facts))
        .chain(gmac(facts))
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
