//! Finds a share by its name.

use axum::http::StatusCode;

use crate::{Admin, Problem};

pub(crate) fn named(admin: &Admin, name: &str) -> Result<persistence_model::Share, Problem> {
    let share = admin
        .store
        .with_state(|state| state.share_by_name(name).cloned());
    share.ok_or_else(|| no_such_share(name))
}

pub(super) fn no_such_share(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no share {name:?}"))
}
