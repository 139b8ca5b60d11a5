//! What the parts of a translation share.

use serde_json::Value;

/// The callers that a policy binds in MinIO.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Signed requests of the users and keys that the policy is attached to.
    Signed,
    /// Anonymous requests. MinIO never consults a bucket policy for a signed request.
    Anonymous,
}

/// What policies say about an action.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Absent,
    Conditional,
    /// Allowed on some resource.
    Granted,
    /// A Deny names it.
    Restricted,
}

/// The members of a list, or the value itself; none of `null`.
pub fn members(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(list) => list,
        one => std::slice::from_ref(one),
    }
}
