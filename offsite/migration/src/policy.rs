//! Brings a bucket's policy.
//!
//! Invariant: its Allow statements never open objects that clients wrote here before the migration. Only the server can
//! tell those from copies, and does so at the end of a copy. So in a bucket that holds objects, they wait until then.

use admin_api::migration::Expiry;
use bytes::Bytes;
use s3_client::client::Call;
use serde_json::Value;

use super::settings::BucketSettings;
use super::translate::terms::members;
use super::translate::{self, Findings};
use super::untranslated::is_same;

/// The id under which the server is asked for objects that were written here. No lifecycle rule has an empty one.
pub const QUESTION: &str = "";

#[derive(Default)]
pub struct WantedPolicy {
    /// The policy to set before the objects are copied.
    pub now: Option<Bytes>,
    /// The whole policy, if its Allow statements must wait.
    pub waiting: Option<Bytes>,
}

/// Builds pseudo lifecycle rules that would remove every version. The server's check of them reveals whether clients
/// have written any version here.
pub fn question() -> [Expiry; 2] {
    [false, true].map(|noncurrent| Expiry { rule: QUESTION.into(), prefix: String::new(), noncurrent })
}

impl BucketSettings<'_> {
    /// Decides which policy to set. An existing policy in this store is kept, unless an earlier run has left it
    /// untranslated or without its Allow statements.
    pub async fn wanted_policy(&mut self) -> WantedPolicy {
        let Some((source, own)) = self.both_policies().await else { return WantedPolicy::default() };
        let mut found = Findings::default();
        let whole = if self.old.is_minio() {
            translate::bucket_policy(self.bucket, &source, &mut found).map(Bytes::from)
        } else {
            Some(source.clone())
        };
        let is_here = |policy: Option<&Bytes>| own.as_ref().zip(policy).is_some_and(|(own, one)| is_same(own, one));
        let is_untranslated = self.old.is_minio() && is_here(Some(&source));
        let denials = whole.as_ref().and_then(without_allows);
        if is_here(whole.as_ref()) || own.is_some() && !is_untranslated && !is_here(denials.as_ref()) {
            return WantedPolicy::default();
        }
        if is_untranslated {
            let what = format!("policy of s3://{} is an untranslated copy of MinIO's", self.bucket);
            if whole.is_none() {
                self.findings.errors.push(format!("{what} and has no translation; rewrite or delete it here"));
                return WantedPolicy::default();
            }
            found.warnings.push(format!("{what}; its translation replaces it"));
        }
        self.findings.errors.append(&mut found.errors);
        self.findings.warnings.append(&mut found.warnings);
        if is_untranslated || denials == whole || self.is_empty().await {
            WantedPolicy { now: whole, waiting: None }
        } else {
            WantedPolicy { now: denials, waiting: whole }
        }
    }

    pub async fn store_policy(&mut self, policy: Bytes) {
        if let Err(failure) = self.send("PUT", "policy", policy).await {
            self.failed("policy", &failure);
        }
    }

    /// Stores a policy that has waited, unless another one was set here during the copy.
    pub async fn complete_policy(&mut self, whole: Bytes) {
        let Some(own) = self.own_policy().await else { return };
        if own.is_none_or(|own| without_allows(&whole).is_some_and(|denials| is_same(&own, &denials))) {
            self.store_policy(whole).await;
        }
    }

    /// Reports that the policy's Allow statements are left out.
    pub fn withhold_allows(&mut self, why: &str) {
        self.left("policy", &format!("its Allow statements, {why}"));
    }

    /// The old store's policy, and the one here. `None` if there is none to bring, or either cannot be read.
    async fn both_policies(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        let source = match self.exported.0.get(&format!("{}/policy.json", self.bucket)) {
            Some(exported) => Bytes::from(exported.clone()),
            None => self.old.policy(self.bucket).await.inspect_err(|failure| self.failed("policy", failure)).ok()??,
        };
        Some((source, self.own_policy().await?))
    }

    /// Reads the bucket's policy in this store. The outer `None` means that it cannot be read, and the inner one that
    /// there is none.
    async fn own_policy(&mut self) -> Option<Option<Bytes>> {
        match self.send("GET", "policy", Bytes::new()).await {
            Err(failure) if failure.is_not_found() => Some(None),
            answer => answer.inspect_err(|failure| self.failed("policy", failure)).ok().map(|own| Some(own.body)),
        }
    }

    /// Whether the bucket here is known to hold no version. The totals of the admin API may lag.
    async fn is_empty(&self) -> bool {
        let query = [("max-keys", "1"), ("versions", "")];
        let listing = Call { method: "GET", path: self.bucket, query: &query, headers: &[] };
        match self.new.call(&listing, Bytes::new()).await {
            Ok(page) => {
                page.document().is_ok_and(|page| page.child("Version").or(page.child("DeleteMarker")).is_none())
            }
            Err(failure) => failure.is_not_found(),
        }
    }
}

/// The policy itself if it only denies; `None` if it denies nothing.
fn without_allows(document: &Bytes) -> Option<Bytes> {
    let mut policy: Value = serde_json::from_slice(document).ok()?;
    let all = members(policy.get("Statement")?);
    let denials: Vec<Value> = all.iter().filter(|statement| statement["Effect"] == "Deny").cloned().collect();
    if denials.len() == all.len() {
        return Some(document.clone());
    }
    if denials.is_empty() {
        return None;
    }
    policy["Statement"] = denials.into();
    Some(policy.to_string().into())
}
