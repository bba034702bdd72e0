//! Error answers.

use std::fmt;

use admin_api::answer;
use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use persistence::StoreError;
use persistence_model::Rejection;

/// An error answer of this server.
#[derive(Debug, Clone)]
pub struct Problem(answer::Problem);

/// The error text of a response, as an extension for the audit log.
#[derive(Clone)]
pub(super) struct ErrorText(pub(super) String);

impl Problem {
    /// Makes one.
    pub fn new(status: StatusCode, error: impl fmt::Display) -> Self {
        Self(answer::Problem {
            error: error.to_string(),
            no_majority: false,
            status,
        })
    }

    pub(super) fn status(&self) -> StatusCode {
        self.0.status
    }

    /// What was wrong and what to do.
    pub(super) fn text(&self) -> &str {
        &self.0.error
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Problem {}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let said = ErrorText(self.0.error.clone());
        let mut response = (self.0.status, Json(self.0)).into_response();
        response.extensions_mut().insert(said);
        response
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        let status = if matches!(error, StoreError::Refused(_)) {
            StatusCode::CONFLICT
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        let mut problem = Self::new(status, error.to_string());
        problem.0.no_majority = matches!(error, StoreError::NoMajority(_));
        problem
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        let missing = |kind| {
            Self::new(
                StatusCode::NOT_FOUND,
                format!("there is no {kind} of that name"),
            )
        };
        match rejection {
            Rejection::NoSuchUser => missing("user"),
            Rejection::NoSuchShare => missing("share"),
            Rejection::NoSuchGroup => missing("group"),
            Rejection::InvalidSetting => Self::new(StatusCode::BAD_REQUEST, rejection.to_string()),
            _ => Self::new(StatusCode::CONFLICT, rejection.to_string()),
        }
    }
}

pub(super) type Answer<T> = Result<Json<T>, Problem>;

pub(super) fn bad(error: impl fmt::Display) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, error)
}
