//! Errors, with the names and HTTP statuses that the AWS SDKs expect.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use redoubt_error::{PgError, code};

/// The routine name that marks a `PgError` as the Data API's own unsupported-result error, raised while a statement was
/// running.
pub(crate) const UNSUPPORTED_RESULT_ROUTINE: &str = "data_api_result";

/// The kind of an error. The variant's name followed by `Exception` is the error type sent to the client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ApiErrorKind {
    AccessDenied,
    BadRequest,
    DatabaseError,
    IncompleteSignature,
    InternalServerError,
    InvalidSignature,
    NotFound,
    StatementTimeout,
    TransactionNotFound,
    UnrecognizedClient,
    UnsupportedResult,
}

pub(crate) struct ApiError(ApiErrorKind, String);

impl ApiErrorKind {
    pub(crate) fn with_message(self, message: impl Into<String>) -> ApiError {
        ApiError(self, message.into())
    }
}

impl ApiError {
    /// Logs `error` and returns an internal server error. The AWS SDKs retry the request after such an error, so use it
    /// only before a statement has run.
    pub(crate) fn internal(error: impl std::fmt::Display) -> ApiError {
        tracing::error!(%error, "a call of the Data API has failed");
        ApiErrorKind::InternalServerError.with_message("see the server's log")
    }
}

impl From<PgError> for ApiError {
    fn from(error: PgError) -> ApiError {
        let report = error.fields();
        if report.source.routine() == Some(UNSUPPORTED_RESULT_ROUTINE) {
            return ApiErrorKind::UnsupportedResult.with_message(error.message());
        }
        let kind =
            if [code::INVALID_AUTHORIZATION_SPECIFICATION, code::INVALID_PASSWORD].contains(&report.code) {
                ApiErrorKind::AccessDenied
            } else {
                ApiErrorKind::DatabaseError
            };
        let more = [("Detail", &report.detail), ("Hint", &report.hint)];
        let more: String =
            more.iter().filter_map(|(label, text)| Some(format!("; {label}: {}", text.as_ref()?))).collect();
        kind.with_message(format!(
            "{}: {}{more}; SQLState: {}",
            report.severity.as_str(),
            report.message,
            report.code
        ))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match self.0 {
            ApiErrorKind::AccessDenied
            | ApiErrorKind::IncompleteSignature
            | ApiErrorKind::InvalidSignature
            | ApiErrorKind::UnrecognizedClient => StatusCode::FORBIDDEN,
            ApiErrorKind::NotFound | ApiErrorKind::TransactionNotFound => StatusCode::NOT_FOUND,
            ApiErrorKind::InternalServerError => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        (
            status,
            [("x-amzn-errortype", format!("{:?}Exception", self.0))],
            Json(serde_json::json!({ "message": self.1 })),
        )
            .into_response()
    }
}
