//! Findings about the settings of SMB over QUIC.

use admin_api::health::{Code, Finding};
use holdfast_base::policy;
use holdfast_network::quic::{access::Unmatched, keys};

use super::{CERTIFICATE_LOW_DAYS, Facts};

pub(super) fn findings(facts: &Facts<'_>) -> impl Iterator<Item = Finding> {
    [certificate(facts), deny_list(facts), pipes(facts)]
        .into_iter()
        .flatten()
}

fn certificate(facts: &Facts<'_>) -> Option<Finding> {
    let days = keys::view_of_records(facts.records)?.certificate.days;
    let (code, message) = match days {
        ..0 => (Code::QuicCertificateExpired, "has expired".to_owned()),
        0..CERTIFICATE_LOW_DAYS => (
            Code::QuicCertificateExpiring,
            format!("expires in {days} days"),
        ),
        _ => return None,
    };
    Some(Finding::new(
        code,
        format!("the certificate of SMB over QUIC {message}"),
        "install a new one with `holdfast quic set`",
    ))
}

fn deny_list(facts: &Facts<'_>) -> Option<Finding> {
    let keys = keys::of_records(facts.records)?;
    policy::of_records(facts.records)
        .quic_deny
        .iter()
        .find_map(|entry| {
            let (cause, remedy) = Unmatched::of(entry, keys)?.explained();
            let message = format!("quic-deny={entry} {cause}");
            Some(Finding::new(Code::QuicDenyUnmatched, message, remedy))
        })
}

fn pipes(facts: &Facts<'_>) -> Option<Finding> {
    keys::of_records(facts.records)?;
    facts.records.quic_pipes().is_none().then(|| {
        Finding::new(
            Code::QuicPipesOpen,
            "QUIC clients can open the named pipes that manage shares, sessions and accounts"
                .to_owned(),
            "run `holdfast cluster set quic-pipes=off`, or `quic-pipes=on` to keep them open",
        )
    })
}
