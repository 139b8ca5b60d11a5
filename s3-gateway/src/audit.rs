//! What the audit log says about S3, IAM and STS requests. Parameters are copied only from lists of names that hold
//! no secrets.

use http::Request;
use http::request::Parts;
use platform::clock::Clock;
use telemetry::audit::note::AuditNote;
use telemetry::audit::trail::PendingRecord;
use types::ids::RequestId;

use crate::accounts::peer::Peer;
use crate::accounts::sender::Identity;
use crate::config::Config;
use crate::errors::{Code, S3Error, S3Result};
use crate::protocol::headers::{RENAME_SOURCE, WRITE_OFFSET};
use crate::protocol::target::RequestTarget;

const IAM_PARAMETERS: [&str; 14] = [
    "LDAPUsername",
    "UserName",
    "GroupName",
    "RoleName",
    "RoleArn",
    "RoleSessionName",
    "PolicyName",
    "PolicyArn",
    "PolicyDocument",
    "OpenIDConnectProviderArn",
    "NewUserName",
    "AccessKeyId",
    "Status",
    "BixiAccount",
];

/// Starts the record of a request; `None` if no log is kept.
///
/// # Errors
/// The log cannot be written, so the request must not run.
pub fn begin<B>(
    config: &Config,
    request: &mut Request<B>,
    id: RequestId,
    clock: &Clock,
) -> S3Result<Option<PendingRecord>> {
    let source = request.extensions().get::<Peer>().and_then(|peer| peer.address);
    let pending = config.audit.trail.begin(request, source, id, clock);
    pending.map_err(|error| S3Error::new(Code::ServiceUnavailable, error.to_string()))
}

pub fn note_sender(note: &AuditNote, identity: &Identity) {
    note.edit(|record| {
        if !identity.access_key.is_empty() {
            record.account.clone_from(&identity.user);
            record.access_key.clone_from(&identity.access_key);
            record.principal = identity.caller.arn();
            record.person = identity.person().unwrap_or_default().to_owned();
        }
    });
}

/// Records the bucket, object and version of an S3 request, the source of a copy or a rename, and the offset of an append.
pub fn note_target(note: &AuditNote, parts: &Parts, target: &RequestTarget) {
    if !note.is_kept() {
        return;
    }
    note.resource(target.resource().trim_start_matches('/'));
    for name in ["versionId", "x-amz-copy-source", RENAME_SOURCE, WRITE_OFFSET] {
        let header = parts.headers.get(name).filter(|_| name.starts_with("x-amz-"));
        if let Some(value) = header.and_then(|value| value.to_str().ok()).or(target.query.get(name)) {
            note.detail(name, value);
        }
    }
}

/// Records an IAM or STS action with the entities that it names.
pub fn note_iam_call<'a>(note: &AuditNote, service: &str, action: &str, parameter: impl Fn(&str) -> Option<&'a str>) {
    note.action(service, action);
    let reads = ["Get", "List", "Simulate"].iter().any(|verb| action.starts_with(verb));
    note.edit(|record| record.read_only = reads && !action.ends_with("Token"));
    for name in IAM_PARAMETERS {
        if let Some(value) = parameter(name) {
            note.detail(name, value);
        }
    }
}
