//! MinIO's users, groups, policies and service accounts, made in the caller's account through IAM.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use super::archive::Archive;
use crate::cli::failure::Failure;
use crate::cli::iam::{Iam, field};

/// The fields of a user, a group, a service account or a policy mapping.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ExportedEntry {
    secret_key: String,
    status: String,
    members: Option<Vec<String>>,
    /// Names, separated by commas.
    policy: String,
    parent: String,
    session_policy: Value,
    expiration: Option<String>,
}

impl ExportedEntry {
    fn is_enabled(&self) -> bool {
        ["enabled", "on"].contains(&self.status.as_str())
    }
}

/// Imports an archive, and collects what could not be brought.
pub struct UserImport<'a> {
    pub iam: Iam,
    pub archive: &'a Archive,
    pub errors: &'a mut Vec<String>,
}

impl UserImport<'_> {
    /// A user gets no keys unless all its policies arrived: one that is missing may be a Deny.
    pub async fn run(mut self, old_root: &str) -> Result<(), Failure> {
        if !self.archive.0.contains_key("iam-assets/users.json") {
            return Err(Failure::usage("--iam-export is not an archive of `mc admin cluster iam export`"));
        }
        let (policies, users) = (self.policies().await?, self.entries("users")?);
        let (mappings, mut whole) = (self.entries("user_mappings")?, BTreeSet::new());
        for name in users.keys() {
            if self.create("User", name, mappings.get(name), &policies).await {
                whole.insert(name.clone());
            }
        }
        let mappings = self.entries("group_mappings")?;
        for (name, group) in self.entries("groups")? {
            let is_whole =
                self.create("Group", &name, mappings.get(&name).filter(|_| group.is_enabled()), &policies).await;
            for member in group.members.iter().flatten() {
                if !(self.call("AddUserToGroup", &[("UserName", member), ("GroupName", &name)]).await && is_whole) {
                    whole.remove(member);
                }
            }
        }
        for (id, key) in users.iter().chain(&self.entries("svcaccts")?) {
            let owner = if key.parent.is_empty() { id } else { &key.parent };
            match users.get(owner) {
                Some(user) if whole.contains(owner) => self.import_key(id, key, Some(owner), user.is_enabled()).await,
                None if owner == old_root => self.import_key(id, key, None, true).await,
                _ => self.errors.push(format!("key {id}: its user {owner} was not imported whole")),
            }
        }
        Ok(())
    }

    fn entries(&self, name: &str) -> Result<BTreeMap<String, ExportedEntry>, Failure> {
        self.archive.json(&format!("iam-assets/{name}.json"))
    }

    /// Creates the policies that are about S3. Returns their ARNs by name; none for one that was refused.
    async fn policies(&mut self) -> Result<BTreeMap<String, Option<String>>, Failure> {
        let mut arns = BTreeMap::new();
        for (name, policy) in self.archive.json::<BTreeMap<String, Value>>("iam-assets/policies.json")? {
            if let Some(document) = for_s3(&policy) {
                self.call("CreatePolicy", &[("PolicyName", &name), ("PolicyDocument", &document)]).await;
                arns.insert(name, None);
            }
        }
        for policy in self.iam.list("ListPolicies", &[("Scope", "Local")]).await? {
            arns.entry(field(&policy, "PolicyName").to_owned())
                .and_modify(|arn| *arn = Some(field(&policy, "Arn").to_owned()));
        }
        Ok(arns)
    }

    /// Creates a user or a group; returns whether it has all its policies.
    async fn create(
        &mut self,
        kind: &str,
        name: &str,
        mapping: Option<&ExportedEntry>,
        policies: &BTreeMap<String, Option<String>>,
    ) -> bool {
        let (parameter, attach) = (format!("{kind}Name"), format!("Attach{kind}Policy"));
        let mut is_whole = self.call(&format!("Create{kind}"), &[(&parameter, name)]).await;
        for arn in
            mapping.iter().flat_map(|mapping| mapping.policy.split(',')).filter_map(|name| policies.get(name.trim()))
        {
            let Some(arn) = arn else { return false };
            is_whole &= self.call(&attach, &[(&parameter, name), ("PolicyArn", arn)]).await;
        }
        is_whole
    }

    async fn import_key(&mut self, id: &str, key: &ExportedEntry, user: Option<&str>, may_be_active: bool) {
        let policy = for_s3(&key.session_policy);
        // MinIO writes the first second of 1970, or of year 1, for "never".
        if key.expiration.as_deref() > Some("1971") || policy.is_none() && !key.session_policy.is_null() {
            return self.errors.push(format!("key {id}: it expires, or its policy is not about S3"));
        }
        let status = if may_be_active && key.is_enabled() { "Active" } else { "Inactive" };
        let mut parameters = vec![("AccessKeyId", id), ("SecretAccessKey", &key.secret_key), ("Status", status)];
        parameters.extend(user.map(|name| ("UserName", name)));
        parameters.extend(policy.as_deref().map(|document| ("Policy", document)));
        self.call("ImportAccessKey", &parameters).await;
    }

    /// What exists already counts as done, so that the import can be repeated. Errors name the first parameter.
    async fn call(&mut self, action: &str, parameters: &[(&str, &str)]) -> bool {
        let failure = self
            .iam
            .call(action, parameters)
            .await
            .err()
            .filter(|failure| !failure.message.contains("EntityAlreadyExists"));
        self.errors.extend(failure.iter().map(|failure| format!("{action} {}: {}", parameters[0].1, failure.message)));
        failure.is_none()
    }
}

/// A policy without the statements about MinIO's own administration; `None` if nothing is left.
fn for_s3(policy: &Value) -> Option<String> {
    let is_foreign = |action: &Value| {
        action.as_str().is_some_and(|name| ["admin:", "kms:", "sts:"].iter().any(|service| name.starts_with(service)))
    };
    let mut statements = policy["Statement"].as_array()?.clone();
    statements
        .retain(|statement| !statement["Action"].as_array().is_some_and(|actions| actions.iter().all(is_foreign)));
    (!statements.is_empty()).then(|| serde_json::json!({"Version": "2012-10-17", "Statement": statements}).to_string())
}
