//! What is encrypted, and who holds the keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;

request_without_body! {
    /// Requests what is encrypted, and who holds the keys.
    GetEncryption
}

/// What is encrypted, and who holds the keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Encryption {}
