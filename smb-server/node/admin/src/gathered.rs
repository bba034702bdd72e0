//! A response that is put together from several nodes, with the nodes that it lacks.

use admin_api::{answer::MISSING_NODE, witness::Silent};
use axum::{
    Json,
    response::{AppendHeaders, IntoResponse, Response},
};
use serde::Serialize;

/// The missing nodes are headers, because an empty list has no field that could name them.
pub(super) struct Gathered<T> {
    value: T,
    missing: Vec<u64>,
}

impl<T> Gathered<T> {
    pub(super) fn new(missing: &[Silent], value: T) -> Self {
        Self::without(missing.iter().map(|silent| silent.node).collect(), value)
    }

    pub(super) const fn without(missing: Vec<u64>, value: T) -> Self {
        Self { value, missing }
    }
}

impl<T: Serialize> IntoResponse for Gathered<T> {
    fn into_response(self) -> Response {
        let headers = self.missing.into_iter().map(|node| (MISSING_NODE, node));
        (AppendHeaders(headers), Json(self.value)).into_response()
    }
}
