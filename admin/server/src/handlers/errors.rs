//! Maps the errors of the client library to errors of the admin API.

use admin_api::error::ApiError;
use client::error::ObjectError;
use client::meta::MetaError;
use client::volume::VolumeError;
use proto::refusal::Refusal;
use proto::service::code;
use s3_gateway::errors::S3Error;

pub(super) fn meta_error(error: MetaError) -> ApiError {
    match error {
        MetaError::Refused { refusal: Refusal::NoDisk | Refusal::NoBackup, text } => ApiError::not_found(text),
        MetaError::Refused { refusal: Refusal::Disk, text } => ApiError::conflict(text),
        MetaError::Failed(failure) if failure.code == code::CONFLICT => ApiError::conflict(failure.text),
        error => ApiError::unavailable(error.to_string()),
    }
}

pub(super) fn volume_error(error: VolumeError) -> ApiError {
    match error {
        VolumeError::NotFound(text) => ApiError::not_found(text),
        VolumeError::Busy(_) | VolumeError::Fenced(_) | VolumeError::ReadOnly => ApiError::conflict(error.to_string()),
        VolumeError::Stored { stored, size } => ApiError::conflict(format!(
            "{stored} bytes are stored behind the first {size}; --force discards them when the volume is made smaller"
        )),
        VolumeError::OverQuota(text) => ApiError::new(409, "QuotaExceeded", text),
        VolumeError::Refused(text) => ApiError::invalid(text),
        VolumeError::OutOfRange { .. } => ApiError::invalid(error.to_string()),
        error => ApiError::unavailable(error.to_string()),
    }
}

pub(super) fn object_error(error: ObjectError) -> ApiError {
    match error {
        ObjectError::NoSuchAccessKey => ApiError::new(404, "NoSuchAccessKey", "no such access key"),
        other => S3Error::from(other).into(),
    }
}

pub(super) fn unavailable(error: MetaError) -> ApiError {
    ApiError::unavailable(error.to_string())
}
