//! Certificates as operators see and replace them.

use std::{sync::Arc, time::SystemTime};

use admin_api::certificates::{CertificateView, FactsView, RenewalView, Retired};
use axum::{Json, extract::State};
use persistence::{CertificateFacts, CertificateReport};

use super::{Admin, Problem};

fn facts(facts: &CertificateFacts) -> FactsView {
    let days = facts.left_s(SystemTime::now()).div_euclid(24 * 3600);
    FactsView {
        fingerprint: hex::encode(facts.fingerprint),
        until_unix_s: facts.until_unix_s,
        days,
    }
}

fn view(node: u64, report: Result<CertificateReport, String>) -> CertificateView {
    match report {
        Ok(report) => CertificateView {
            node,
            error: None,
            certificate: Some(facts(&report.certificate)),
            issuer: Some(hex::encode(report.issuer)),
            trusted: report.trusted.iter().map(facts).collect(),
            holds: report.holds.as_ref().map(hex::encode),
        },
        Err(error) => CertificateView {
            node,
            error: Some(error),
            certificate: None,
            issuer: None,
            trusted: Vec::new(),
            holds: None,
        },
    }
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<CertificateView>> {
    Json(
        admin
            .store
            .certificates()
            .await
            .into_iter()
            .map(|(node, report)| view(node.0, report))
            .collect(),
    )
}

pub(super) async fn rotate(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<CertificateView>, Problem> {
    let report = admin.store.renew_certificate().await?;
    Ok(Json(view(admin.store.node().0, Ok(report))))
}

pub(super) async fn renew_authority(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<RenewalView>, Problem> {
    let renewal = admin.store.renew_authority().await?;
    let behind = renewal.behind.iter().map(|node| node.0).collect();
    Ok(Json(RenewalView {
        active: hex::encode(renewal.active),
        former: hex::encode(renewal.former),
        behind,
    }))
}

pub(super) async fn retire_authority(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<Retired>, Problem> {
    Ok(Json(Retired {
        retired: admin.store.retire_authorities().await?,
    }))
}
