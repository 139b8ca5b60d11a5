//! The audit record of a request in flight, which handlers fill in as they learn about the request.

use std::sync::{Arc, Mutex, PoisonError};

use admin_api::audit::AuditRecord;
use http::request::Parts;

use crate::identity::sender::Identity;
use crate::target::RequestTarget;

/// Longer values are cut. A bucket's name with the longest object key fits.
const VALUE_LEN_MAX: usize = 1_100;
/// The most values of one detail: the keys of a DeleteObjects.
const VALUES_MAX: usize = 1_000;
/// The IAM and STS parameters that are recorded.
const IAM_PARAMETERS: [&str; 13] = [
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

/// A handle on the record; it does nothing when no audit log is kept. It travels in the request's extensions, which
/// must be thread-safe, but only one thread uses it.
#[derive(Clone, Default)]
pub struct AuditNote(Option<Arc<Mutex<AuditRecord>>>);

impl AuditNote {
    pub(super) fn new(record: AuditRecord) -> AuditNote {
        AuditNote(Some(Arc::new(Mutex::new(record))))
    }

    /// The note of a request.
    pub fn of(parts: &Parts) -> AuditNote {
        parts.extensions.get().cloned().unwrap_or_default()
    }

    /// Changes the record, if there is one.
    pub fn edit(&self, change: impl FnOnce(&mut AuditRecord)) {
        if let Some(record) = &self.0 {
            change(&mut record.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Records the authenticated sender.
    pub fn sender(&self, identity: &Identity) {
        self.edit(|record| {
            if !identity.access_key.is_empty() {
                record.account.clone_from(&identity.user);
                record.access_key.clone_from(&identity.access_key);
                record.principal = identity.caller.arn();
            }
        });
    }

    /// Records what is asked for.
    pub fn action(&self, service: &str, name: &str) {
        self.edit(|record| record.action = format!("{service}:{}", bounded(name)));
    }

    /// Records what the request is aimed at.
    pub fn resource(&self, name: &str) {
        self.edit(|record| record.resource = bounded(name));
    }

    /// Records the code of an error.
    pub fn error(&self, code: &str) {
        self.edit(|record| record.error = code.to_owned());
    }

    /// Adds a value to a detail. The first one also names the resource, unless that is known.
    pub fn detail(&self, name: &str, value: &str) {
        self.edit(|record| {
            if record.resource.is_empty() {
                record.resource = bounded(value);
            }
            let values = record.details.entry(name.to_owned()).or_default();
            if values.len() < VALUES_MAX {
                values.push(bounded(value));
            }
        });
    }

    /// Records the bucket, object and version of an S3 request, and the source of a copy.
    pub fn s3_target(&self, parts: &Parts, target: &RequestTarget) {
        if self.0.is_none() {
            return;
        }
        self.resource(target.resource().trim_start_matches('/'));
        for name in ["versionId", "x-amz-copy-source"] {
            let header = parts.headers.get(name).filter(|_| name.starts_with("x-amz-"));
            if let Some(value) = header.and_then(|value| value.to_str().ok()).or(target.query.get(name)) {
                self.detail(name, value);
            }
        }
    }

    /// Records an IAM or STS action with the entities that it names.
    pub fn iam_call<'a>(&self, service: &str, action: &str, parameter: impl Fn(&str) -> Option<&'a str>) {
        self.action(service, action);
        let reads = ["Get", "List", "Simulate"].iter().any(|verb| action.starts_with(verb));
        self.edit(|record| record.read_only = reads && !action.ends_with("Token"));
        for name in IAM_PARAMETERS {
            if let Some(value) = parameter(name) {
                self.detail(name, value);
            }
        }
    }
}

fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(VALUE_LEN_MAX)].to_owned()
}
