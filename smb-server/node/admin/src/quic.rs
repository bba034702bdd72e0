//! Sets and shows the certificate of SMB over QUIC.

use std::sync::Arc;

use admin_api::{
    answer::Done,
    quic::{QuicSet, QuicView},
};
use axum::{Json, extract::State, http::StatusCode};
use holdfast_base::policy;
use holdfast_network::quic::{
    keys::{self, view_of_records},
    server_name::KnownNames,
};
use persistence_model::{ClusterOption, Command, QuicKeys, State as Records};

use super::{Admin, Problem, change::carry_out, problem::Answer};

/// The PEM text of one setting.
const PEM_BYTES_MAX: usize = 32 << 10;

pub(super) async fn show(State(admin): State<Arc<Admin>>) -> Json<Option<QuicView>> {
    Json(admin.store.with_state(view_of_records))
}

pub(super) async fn set(
    State(admin): State<Arc<Admin>>,
    Json(new): Json<QuicSet>,
) -> Answer<QuicView> {
    let bad = |because: String| Problem::new(StatusCode::BAD_REQUEST, because);
    let (old, port) = admin.store.with_state(|records| {
        let port = policy::of_records(records).quic_port;
        (keys::of_records(records).cloned(), port)
    });
    let previous = admin.store.with_state(view_of_records).map(|old| old.names);
    let mut reset_secret = [0; 32];
    aws_lc_rs::rand::fill(&mut reset_secret).expect("the system has random numbers");
    let old_authorities = old.as_ref().map(|old| old.client_authorities.clone());
    let keys = QuicKeys {
        chain: new.certificate,
        key: new.key,
        client_authorities: new.client_ca.or(old_authorities).unwrap_or_default(),
        reset_secret: old.map_or(reset_secret, |old| old.reset_secret),
    };
    let texts = [&keys.chain, &keys.key, &keys.client_authorities];
    if texts.iter().any(|text| text.len() > PEM_BYTES_MAX) {
        return Err(bad(
            "a PEM file has more than 32 KiB: leave out unneeded certificates".into(),
        ));
    }
    let view = keys::check(&keys, port).map_err(|error| bad(error.to_string()))?;
    if view.names.is_empty() {
        return Err(bad(
            "the certificate has no DNS name in its subject alternative names, so no \
            client accepts it: have one issued for the cluster's name"
                .into(),
        ));
    }
    let known = KnownNames {
        stated: new.name.as_deref(),
        previous: &previous.unwrap_or_default(),
        net_name: &admin.cluster_name(),
        aliases: &admin.config.smb.aliases,
    };
    known
        .verify(&keys.chain)
        .map_err(|error| bad(error.to_string()))?;
    let command = Command::ClusterOptionSet(ClusterOption::Quic(Box::new(keys)), true);
    // Without a stored choice, the pipes would be open.
    let close = Command::ClusterOptionSet(ClusterOption::QuicPipes(false), true);
    let is_first =
        |records: &Records| records.quic_pipes().is_none() && keys::of_records(records).is_none();
    if admin.store.with_state(is_first) {
        _ = carry_out(&admin, close).await?;
    }
    _ = carry_out(&admin, command).await?;
    Ok(Json(view))
}

pub(super) async fn off(State(admin): State<Arc<Admin>>) -> Answer<Done> {
    match admin
        .store
        .with_state(|records| keys::of_records(records).cloned())
    {
        Some(keys) => {
            let option = ClusterOption::Quic(Box::new(keys));
            carry_out(&admin, Command::ClusterOptionSet(option, false)).await
        }
        None => Ok(Json(Done { done: true })),
    }
}
