//! The names of those who have signed in.

use async_recursion::async_recursion as boxed;
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::sign_in::{BindName, ReleaseName};
use types::ids::Partition;

use super::Accounts;
use crate::error::ObjectError;
use crate::meta::MetaError;

impl Accounts {
    /// Returns the name of another person that stands in the way, if there is one.
    #[boxed(?Send)]
    pub async fn bind_name(&self, binding: BindName) -> Result<Option<String>, ObjectError> {
        match self.0.meta.command(Partition(0), Body::BindName(binding)).await {
            Err(MetaError::Refused { refusal: Refusal::Precondition, text }) => Ok(Some(text)),
            outcome => Ok(outcome.map(|_| None)?),
        }
    }

    /// Returns whether the name had a holder.
    #[boxed(?Send)]
    pub async fn release_name(&self, name: &str) -> Result<bool, ObjectError> {
        match self.0.meta.command(Partition(0), Body::ReleaseName(ReleaseName { name: name.to_owned() })).await {
            Err(MetaError::Refused { refusal: Refusal::NoKey, .. }) => Ok(false),
            outcome => Ok(outcome.map(|_| true)?),
        }
    }
}
