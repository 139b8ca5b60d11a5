//! Errors: an HTTP status, a stable code and a message.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of an error response.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorResponse {
    /// The error.
    pub error: ErrorDetail,
}

/// An error.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorDetail {
    /// A stable name, such as `NotFound`, `Conflict` or one of S3's codes.
    pub code: String,
    /// What failed and what to do.
    pub message: String,
    /// The same as the header `x-amz-request-id`.
    pub request_id: String,
}

/// The result of a handler.
pub type ApiResult<T> = Result<T, ApiError>;

/// Why a request was refused or failed.
#[derive(Debug)]
pub struct ApiError {
    /// The HTTP status.
    pub status: u16,
    /// See [`ErrorDetail::code`].
    pub code: &'static str,
    /// See [`ErrorDetail::message`].
    pub message: String,
}

impl ApiError {
    /// An error with a code of its own.
    pub fn new(status: u16, code: &'static str, message: impl Into<String>) -> ApiError {
        ApiError { status, code, message: message.into() }
    }

    /// The request is malformed.
    pub fn invalid(message: impl Into<String>) -> ApiError {
        ApiError::new(400, "InvalidRequest", message)
    }

    /// The request names something that does not exist.
    pub fn not_found(message: impl Into<String>) -> ApiError {
        ApiError::new(404, "NotFound", message)
    }

    /// The cluster's state does not allow the request.
    pub fn conflict(message: impl Into<String>) -> ApiError {
        ApiError::new(409, "Conflict", message)
    }

    /// The request may succeed later.
    pub fn unavailable(message: impl Into<String>) -> ApiError {
        ApiError::new(503, "Unavailable", message)
    }
}
