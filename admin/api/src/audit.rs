//! The audit log of one server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One request, or the start or stop of the server. It holds no secrets and no contents of objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditRecord {
    /// Its position in the log, from 1.
    pub sequence: u64,
    /// When the request arrived, ISO 8601 in UTC.
    pub time: String,
    /// The sender's account; empty unless the sender was authenticated.
    pub account: String,
    /// The sender's ARN; empty unless the sender was authenticated.
    pub principal: String,
    /// The name of the person, if the sender has signed in by OpenID Connect or LDAP.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub person: String,
    /// The key that the request named, if such a key exists.
    pub access_key: String,
    /// The IP address of the connection.
    pub source: String,
    /// Such as `s3:PutObject`, `iam:CreateUser`, `admin:CreateVolume` or `console:SignIn`.
    pub action: String,
    /// The resource that the request acted on.
    pub resource: String,
    /// Further parameters.
    pub details: BTreeMap<String, Vec<String>>,
    /// Whether the action only reads and changes nothing.
    pub read_only: bool,
    /// The HTTP status; 0 if there was no response.
    pub status: u16,
    /// The error's code; empty on success.
    pub error: String,
    /// The same as the header `x-amz-request-id`.
    pub request_id: String,
}

/// Requests a page of records, newest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListAudit {
    /// `next_cursor` of the previous page.
    pub cursor: Option<u64>,
    /// The most records, from 1 to 1,000; default 50.
    pub limit: Option<usize>,
    /// Leave out reads, unless access was denied.
    pub changes_only: bool,
}

/// A page of records. It may be short or empty although more follow.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditPage {
    /// This server keeps an audit log.
    pub enabled: bool,
    /// Newest first.
    pub records: Vec<AuditRecord>,
    /// Null on the last page.
    pub next_cursor: Option<u64>,
}

/// Checks the hash chain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyAudit {
    /// The `anchor` of an earlier check, which the log must still contain.
    pub anchor: Option<String>,
}

/// The result of a check.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditCheck {
    /// Version of this document: 1.
    pub schema: u32,
    /// The records that were read.
    pub records: u64,
    /// The oldest record that is kept.
    pub first: u64,
    /// `SEQUENCE:HASH` of the newest record, to be kept on another machine.
    pub anchor: String,
    /// The first 100 problems; empty if the log is intact.
    pub problems: Vec<String>,
}
