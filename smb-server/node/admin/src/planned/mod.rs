//! Every change of settings, groups and shares: it runs on a copy of the records, its consequences
//! are computed, and it is committed whole if the configuration is still the same. A dry run is the
//! same code without the commit.

mod consequences;
mod draft;
mod lost_access;
mod steps;

use std::sync::Arc;

use admin_api::{
    changes::{Change, ChangePlan, Planned, RefusedStep, Step},
    shares::Added,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::future::BoxFuture;
use persistence_model::Rejection;
use serde::de::DeserializeOwned;

use super::{Admin, Problem, file_acl::advice, problem::Answer, shares::planning};

pub(super) use self::{draft::Draft, steps::Item};

/// How often a change is planned again because another one came between.
const TRIES: usize = 16;

/// The route of one kind of step.
pub(super) fn post<T: DeserializeOwned + Send + 'static>(
    step: fn(T) -> Step,
) -> impl Fn(State<Arc<Admin>>, Query<Planned>, Json<T>) -> Committing + Clone {
    move |State(admin), Query(planned), Json(body)| Box::pin(commit_one(admin, step(body), planned))
}

async fn commit_one(admin: Arc<Admin>, step: Step, planned: Planned) -> Answer<Added> {
    let plan = commit(&admin, vec![step.into()], planned).await?;
    Ok(Json(Added {
        done: true,
        warnings: [plan.consequences, plan.warnings].concat(),
    }))
}

/// POST /api/v1/changes/plan.
pub(super) async fn post_plan(
    State(admin): State<Arc<Admin>>,
    Json(change): Json<Change>,
) -> Answer<ChangePlan> {
    let mut items: Vec<_> = change.steps.into_iter().map(Item::from).collect();
    check(&admin, &mut items, None).await.map(Json)
}

/// POST /api/v1/changes/refusals.
pub(super) async fn post_refusals(
    State(admin): State<Arc<Admin>>,
    Json(change): Json<Change>,
) -> Answer<Vec<RefusedStep>> {
    let mut items: Vec<_> = change.steps.into_iter().map(Item::from).collect();
    steps::resolve_accounts(&admin, &mut items).await;
    let (mut draft, mut refused) = (draft(&admin, &[], None)?, Vec::new());
    for (step, item) in items.iter().enumerate() {
        let checked = item.check_storage(&admin, &draft).await;
        match checked.and_then(|()| item.plan(&admin, &mut draft)) {
            Err(problem) if problem.status().is_client_error() => {
                let because = problem.text().to_owned();
                refused.push(RefusedStep { step, because });
            }
            planned => planned?,
        }
    }
    Ok(Json(refused))
}

/// POST /api/v1/changes.
pub(super) async fn post_commit(
    State(admin): State<Arc<Admin>>,
    Query(planned): Query<Planned>,
    Json(change): Json<Change>,
) -> Answer<ChangePlan> {
    let items = change.steps.into_iter().map(Item::from).collect();
    commit(&admin, items, planned).await.map(Json)
}

/// Runs the steps on a copy of the records.
fn draft(admin: &Admin, items: &[Item], version: Option<u32>) -> Result<Draft, Problem> {
    let mut draft = admin.store.with_state(Draft::new);
    if version.is_some_and(|version| version != draft.version) {
        let because =
            "the configuration was changed after this change was planned: check it, and try again";
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    for item in items {
        item.plan(admin, &mut draft)
            .map_err(item.blame(items.len()))?;
    }
    if draft.needs_transaction && !draft.fits_transaction() {
        let because = "the change is too large to be committed at once: rename shares separately";
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    Ok(draft)
}

/// The dry run. It writes nothing, neither to the records nor to the storage.
pub(super) async fn check(
    admin: &Admin,
    items: &mut [Item],
    version: Option<u32>,
) -> Result<ChangePlan, Problem> {
    steps::resolve_accounts(admin, items).await;
    let mut draft = draft(admin, items, version)?;
    if items.len() > 1 {
        draft.warn_of_steps();
    }
    for item in &*items {
        item.check_storage(admin, &draft)
            .await
            .map_err(item.blame(items.len()))?;
    }
    let for_handles = consequences::for_handles(admin, &draft);
    Ok(ChangePlan {
        needs_confirmation: !for_handles.is_empty(),
        consequences: [for_handles, consequences::of(admin, &draft)].concat(),
        version: draft.version,
        warnings: draft.warnings,
    })
}

/// Makes a change. The version of a plan, which an operator has seen, confirms it too.
pub(super) async fn commit(
    admin: &Admin,
    mut items: Vec<Item>,
    Planned { version, confirmed }: Planned,
) -> Result<ChangePlan, Problem> {
    let mut plan = check(admin, &mut items, version).await?;
    if plan.needs_confirmation && !confirmed && version.is_none() {
        let because = format!(
            "nothing was changed, because {}. Close them first, or confirm the change: on a terminal, with HOLDFAST_YES=1, or with `confirmed=true` in the API",
            plan.consequences.join("; ")
        );
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    plan.warnings
        .extend(planning::prepare_storage(admin, &mut items).await?);
    for _ in 0..TRIES {
        let turn = admin.committing.lock().await;
        let needed = planning::confirm_volume_ids(admin, &mut items).await?;
        let draft = draft(admin, &items, version)?;
        let is_exact = version.is_some() || needed.is_some();
        if needed.is_none_or(|needed| needed == draft.version)
            && draft.commit(&admin.store, is_exact).await?
        {
            drop(turn);
            plan.warnings
                .extend(planning::after_commit(admin, &items).await);
            plan.warnings
                .extend(advice::after_change(admin, &items).await);
            return Ok(plan);
        }
    }
    Err(Problem::new(
        StatusCode::CONFLICT,
        Rejection::Changed.to_string(),
    ))
}

type Committing = BoxFuture<'static, Answer<Added>>;
