//! One statement of MinIO, and the rules that say the same here.

use std::collections::BTreeSet;

use policy::filled_keys;
use serde_json::{Value, json};

use super::actions::{Actions, Meant, Occasion, Scope};
use super::conditions::Conditions;
use super::resources::Resource;
use super::rules::Rule;
use super::terms::{Callers, members};

const ELEMENTS: [&str; 8] =
    ["Sid", "Effect", "Principal", "Action", "NotAction", "Resource", "NotResource", "Condition"];
/// Present exactly in the requests that upload an object.
const UPLOAD_KEY: &str = "s3:ObjectCreationOperation";

/// A statement as MinIO reads it.
pub struct Statement<'a> {
    element: &'a Value,
    callers: Callers,
    allows: bool,
    actions: Actions<'a>,
    /// Whether the resources are those of a `NotResource` element.
    excepts_resources: bool,
}

impl<'a> Statement<'a> {
    /// Reads a member of `Statement`.
    pub fn read(element: &'a Value, callers: Callers) -> Result<Statement<'a>, String> {
        let mut names = element.as_object().ok_or("it is not an object")?.keys();
        if let Some(name) = names.find(|name| !ELEMENTS.contains(&name.as_str())) {
            return Err(format!("the element {name} is unknown"));
        }
        let allows = match element["Effect"].as_str() {
            Some("Allow") => true,
            Some("Deny") => false,
            _ => return Err("its Effect is neither Allow nor Deny".into()),
        };
        let actions = Actions { named: texts(&element["Action"])?, excepted: texts(&element["NotAction"])? };
        if actions.named.is_empty() && actions.excepted.is_empty() {
            return Err("it names no action".into());
        }
        let excepts_resources = !members(&element["NotResource"]).is_empty();
        if excepts_resources && !members(&element["Resource"]).is_empty() {
            return Err("it has both Resource and NotResource".into());
        }
        Ok(Statement { element, callers, allows, actions, excepts_resources })
    }

    /// Translates the statement into Bixi's rules. Rules that differ only in their action are left for the caller to
    /// merge.
    pub fn rules(&self) -> Result<Vec<Rule>, String> {
        let meant = if self.allows { self.actions.allowed(self.callers) } else { self.actions.denied(self.callers) };
        if meant.is_empty() || !self.binds_anyone() {
            return Ok(Vec::new());
        }
        let mut resources = self.resources()?;
        let mut rules = Vec::new();
        if self.can_keep_wildcard()? {
            let kept = resources.extract_if(.., |resource| self.means_the_same_to_all_actions(resource));
            let arns: BTreeSet<String> = kept.flat_map(|one| [one.buckets(), one.objects()].concat()).collect();
            resources.retain(|other| !(other.is_bucket() && other.buckets().iter().all(|arn| arns.contains(arn))));
            rules.extend(self.rule("*", Occasion::Always, arns)?);
        }
        for action in &meant {
            rules.extend(self.rule(action.name, action.occasion, self.arns(&resources, action))?);
        }
        Ok(rules)
    }

    /// Describes what the statement allowed in MinIO and its translated rules do not allow.
    pub fn losses(&self) -> Vec<String> {
        if !self.binds_anyone() {
            return vec!["left out: it names a principal, and MinIO applies a bucket policy to none".into()];
        }
        let mut losses = Vec::new();
        let lost = self.actions.without_counterpart();
        if self.allows && !lost.is_empty() {
            losses.push(format!("no right here corresponds to {}", lost.join(", ")));
        }
        let denies = |action| !self.allows && self.actions.cover(action);
        if denies("ListBucket") != denies("ListBucketVersions") {
            losses.push("it denies s3:ListBucketVersions here even where MinIO allowed it by the other listing".into());
        }
        if denies("ListBucket") && !denies("HeadBucket") && self.callers == Callers::Signed {
            losses.push("it denies s3:HeadBucket here along with s3:ListBucket".into());
        }
        if self.narrows_object_acls() {
            losses.push("s3:GetObjectAcl and s3:PutObjectAcl go by the object here, and by its bucket in MinIO".into());
        }
        let conditions = self.element["Condition"].to_string();
        if conditions.contains("s3:versionid") && (self.actions.cover("DeleteObject") || denies("DeleteObjectVersion"))
        {
            losses.push("DeleteObjects is judged here by each key's s3:versionid, as single deletes are".into());
        }
        if ["aws:SourceIp", "aws:SecureTransport"].iter().any(|key| conditions.contains(key)) {
            losses.push("behind a proxy, its condition sees the proxy unless [s3] trusted_proxies names it".into());
        }
        losses
    }

    fn resources(&self) -> Result<Vec<Resource>, String> {
        let named = texts(&self.element[if self.excepts_resources { "NotResource" } else { "Resource" }])?;
        named.into_iter().map(Resource::read).collect()
    }

    /// Whether its rules refuse a call on an object's ACL that MinIO let pass.
    fn narrows_object_acls(&self) -> bool {
        let resources = self.resources().unwrap_or_default();
        let is_inexact = |one: &Resource| !(one.is_whole_buckets() || one.is_bucket());
        let is_about = |names: [&str; 2]| names.iter().any(|name| self.actions.cover(name));
        let by_bucket = is_about(["GetBucketPolicy", "PutBucketPolicy"])
            && resources.iter().any(|one| is_inexact(one) && !one.buckets().is_empty());
        let by_name = !self.allows && is_about(["GetObjectAcl", "PutObjectAcl"]);
        by_bucket || by_name && (self.excepts_resources || resources.iter().any(is_inexact))
    }

    /// Whether the statement applies to any caller in MinIO. MinIO compares a bucket policy's principals with the empty
    /// name of an anonymous caller, so only `*` matches.
    fn binds_anyone(&self) -> bool {
        let principal = &self.element["Principal"];
        self.callers == Callers::Signed || principal == "*" || members(&principal["AWS"]).iter().any(|one| one == "*")
    }

    /// Whether `s3:*` can stand for its actions, which keeps the policy short and readable.
    fn can_keep_wildcard(&self) -> Result<bool, String> {
        let conditions = |action| Conditions::translate(&self.element["Condition"], action, self.callers);
        let is_public = self.allows && self.callers == Callers::Anonymous;
        Ok(self.actions.is_everything()
            && !(self.excepts_resources || is_public)
            && conditions("GetObject")? == conditions("PutObject")?)
    }

    /// Whether a resource means the same for all actions, so that `s3:*` can be kept. Object ACLs are authorized by the
    /// right to the bucket, so this is not so for an Allow of only objects or a Deny of only a bucket.
    fn means_the_same_to_all_actions(&self, resource: &Resource) -> bool {
        resource.is_whole_buckets() || if self.allows { resource.is_bucket() } else { resource.is_only_objects() }
    }

    fn arns(&self, resources: &[Resource], action: &Meant) -> BTreeSet<String> {
        // The objects of a bucket pattern cannot always be written exactly: grant fewer, and withhold more.
        let grants = self.allows != self.excepts_resources;
        let arns = resources.iter().flat_map(|resource| match action.scope {
            Scope::Bucket => resource.buckets(),
            Scope::Object => resource.objects(),
            Scope::ObjectsOfBucket if !grants => resource.buckets().iter().map(|arn| format!("{arn}/*")).collect(),
            Scope::ObjectsOfBucket if resource.is_whole_buckets() => resource.objects(),
            Scope::ObjectsOfBucket if resource.is_bucket() => vec![format!("{}/*", resource.buckets().concat())],
            Scope::ObjectsOfBucket => Vec::new(),
        });
        arns.collect()
    }

    /// `None` if it would never apply.
    fn rule(&self, action: &str, occasion: Occasion, mut arns: BTreeSet<String>) -> Result<Option<Rule>, String> {
        let excepts_resources = self.excepts_resources && !arns.is_empty();
        if self.excepts_resources && arns.is_empty() {
            arns.insert("arn:aws:s3:::*".into());
        }
        let conditions = Conditions::translate(&self.element["Condition"], action, self.callers)?;
        let Some(mut conditions) = conditions.filter(|_| !arns.is_empty()) else { return Ok(None) };
        if !self.allows && !filled_keys::can_hold(&json!(conditions), &format!("s3:{action}")) {
            return Ok(None);
        }
        if occasion != Occasion::Always {
            conditions.add("Null", UPLOAD_KEY, vec![(occasion == Occasion::AfterUpload).to_string()])?;
        }
        if self.callers == Callers::Anonymous {
            conditions.add("StringEquals", "aws:PrincipalType", vec!["Anonymous".into()])?;
        }
        Ok(Some(Rule {
            sid: self.element["Sid"].as_str().unwrap_or_default().to_owned(),
            allows: self.allows,
            actions: [format!("s3:{action}")].into(),
            resources: arns,
            excepts_resources,
            conditions,
        }))
    }
}

fn texts(value: &Value) -> Result<Vec<&str>, String> {
    members(value).iter().map(|member| member.as_str().ok_or_else(|| format!("{member} is not text"))).collect()
}
