//! The quotas of users on a share's file system, which enforces them.

use std::sync::Arc;

use admin_api::{
    answer::{Done, Named},
    quotas::{QuotaSet, QuotaView, QuotasView},
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::may_hang;
use smb_backend::{BackendError, Quota, Quotas};

use super::{
    Admin, Problem,
    problem::{Answer, bad},
    shares::{lookup::named, user_on_disk},
};

/// Users in a list.
const USERS_MAX: usize = 1000;

/// Does something with the quotas of a share. None: it has none.
async fn with_quotas<T: Send + 'static>(
    admin: &Admin,
    name: &str,
    work: impl FnOnce(&dyn Quotas) -> Result<T, BackendError> + Send + 'static,
) -> Result<Option<T>, Problem> {
    let unavailable = |because: &str| {
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{name}: {because}"),
        )
    };
    let (record, server) = (named(admin, name)?, admin.current.read().clone());
    let not_served = || unavailable("this node does not serve the share: use another node");
    let server = server.filter(|server| server.share_health.is_served(record.id));
    let share = server.ok_or_else(not_served)?.share(name).await;
    let share = share.map_err(|_| not_served())?;
    let done =
        may_hang::briefly(move || share.quotas().map(|quotas| work(&*quotas)).transpose()).await;
    let done = done.ok_or_else(|| unavailable("its file system does not answer"))?;
    done.map_err(|error| unavailable(&error.to_string()))
}

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    Query(share): Query<Named>,
) -> Answer<QuotasView> {
    let read = |quotas: &dyn Quotas| {
        let (mut all, mut from) = (Vec::new(), Some(0));
        while let Some(uid) = from.filter(|_| all.len() < USERS_MAX)
            && let Some(quota) = quotas.next(uid)?
        {
            from = quota.uid.checked_add(1);
            all.push(quota);
        }
        Ok(all)
    };
    let all = with_quotas(&admin, &share.name, read).await?;
    Ok(Json(admin.store.with_state(|state| {
        let view = |quota: Quota| QuotaView {
            uid: quota.uid,
            user: state.user_by_uid(quota.uid).map(|user| user.name.clone()),
            used_bytes: quota.used,
            soft_bytes: quota.soft,
            hard_bytes: quota.hard,
        };
        QuotasView {
            supported: all.is_some(),
            users: all.into_iter().flatten().map(view).collect(),
        }
    })))
}

pub(super) async fn set(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<QuotaSet>,
) -> Answer<Done> {
    let user = admin
        .store
        .with_state(|state| user_on_disk(state, &body.user));
    let (uid, soft, hard) = (user.map_err(bad)?.uid, body.soft_bytes, body.hard_bytes);
    if soft.zip(hard).is_some_and(|(soft, hard)| soft > hard) {
        return Err(bad("the soft limit is above the hard limit"));
    }
    let set = with_quotas(&admin, &body.share, move |quotas| {
        quotas.set(uid, soft, hard)
    })
    .await?;
    set.ok_or_else(|| {
        bad("the share's file system has no quotas enabled: see docs/operations/quotas.md")
    })?;
    Ok(Json(Done { done: true }))
}
