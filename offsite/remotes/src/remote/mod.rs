//! A remote: a prefix in a bucket of any S3 store. This folder knows nothing of what lies there.

pub mod abilities;
mod failure;
pub(crate) mod listing;
pub mod location;
pub(crate) mod owner;
pub(crate) mod secrets;
pub(crate) mod store;
pub mod times;
