//! What the object layer asks of a request's authorization.

use std::fmt;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use platform::fair_budget::Holder;
use proto::account::Generations;
use proto::event::EventOrigin;

use super::metadata::ObjectMeta;
use crate::error::ObjectError;

/// Decides whether one request is allowed.
pub trait Authorizer {
    /// The generations of the bucket's settings and of the account on which the last decision was based.
    fn generations(&self) -> Generations;
    /// The sender's account.
    fn holder(&self) -> Holder;
    /// Describes the request for the event notifications that it causes; `None` if the bucket has no notifications.
    fn origin(&self) -> Option<Box<EventOrigin>>;
    /// Judges by the current settings and account; `Denied` if the request is no longer allowed.
    fn reauthorize(&self) -> LocalBoxFuture<'_, Result<(), ObjectError>>;
    /// Whether the request may have the object that was found, or learn that there is none.
    fn admits(&self, object: Option<&ObjectMeta>) -> bool;
}

/// The authorizer that goes with a `BucketInfo`. It is `None` for internal work that no client has requested.
#[derive(Clone, Default)]
pub struct Authorization(pub Option<Rc<dyn Authorizer>>);

impl Authorization {
    pub(super) fn admit(&self, object: Option<&ObjectMeta>) -> Result<(), ObjectError> {
        if self.0.as_ref().is_none_or(|authorizer| authorizer.admits(object)) {
            Ok(())
        } else {
            Err(ObjectError::Denied)
        }
    }
}

impl fmt::Debug for Authorization {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map(|authorizer| authorizer.generations()).fmt(out)
    }
}

/// Always equal, so that comparing two buckets ignores the requests that looked them up.
impl PartialEq for Authorization {
    fn eq(&self, _: &Authorization) -> bool {
        true
    }
}

impl Eq for Authorization {}
