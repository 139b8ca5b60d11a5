//! Maps errors of the metaserver and the chunk layer to [`VolumeError`].

use proto::refusal::Refusal;

use super::error::{StopReason, VolumeError};
use crate::chunk::reader::ReadError;
use crate::chunk::writer::WriteError;
use crate::meta::MetaError;

/// Maps a metaserver error to what the caller of a volume operation does next.
pub(crate) fn meta_error(error: MetaError) -> VolumeError {
    match error {
        MetaError::Refused { refusal: Refusal::NoVolume | Refusal::NoExport, text } => VolumeError::NotFound(text),
        MetaError::Refused { refusal: Refusal::VolumeBusy | Refusal::Exists, text } => VolumeError::Busy(text),
        MetaError::Refused { refusal: Refusal::VolumeFenced, text } => VolumeError::Fenced(text),
        MetaError::Refused { refusal: Refusal::Quota, text } => VolumeError::OverQuota(text),
        MetaError::Refused { refusal: Refusal::NotPrimary, text } => VolumeError::NotPrimary(text),
        MetaError::Refused { text, .. } => VolumeError::Refused(text),
        MetaError::Failed(failure) => VolumeError::Refused(failure.text),
        error => VolumeError::Unavailable(error.to_string()),
    }
}

pub(crate) fn read_error(error: ReadError) -> VolumeError {
    VolumeError::Unavailable(error.to_string())
}

impl From<WriteError> for VolumeError {
    fn from(error: WriteError) -> VolumeError {
        match error {
            WriteError::NoSpace(text) => VolumeError::NoSpace(text),
            WriteError::SessionEnded => VolumeError::Fenced("the session has ended".into()),
            WriteError::Unavailable(text) => VolumeError::Unavailable(text),
        }
    }
}

/// Sets the stop reason if `error` means that this process has lost ownership.
pub(crate) fn note_fenced(stop_reason: &StopReason, error: &MetaError) {
    let why = match error {
        MetaError::SessionEnded => VolumeError::Fenced("the session has ended".into()),
        MetaError::Refused { refusal: Refusal::VolumeFenced | Refusal::NoVolume, text } => {
            VolumeError::Fenced(text.clone())
        }
        _ => return,
    };
    stop_reason.borrow_mut().get_or_insert(why);
}
