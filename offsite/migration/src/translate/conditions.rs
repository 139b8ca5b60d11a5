//! MinIO's conditions in AWS's terms. They differ in what an absent key means, in negation, and in a few keys.

use std::collections::BTreeMap;

use serde_json::Value;

use super::resources::{USER_NAME_KEYS, with_variables};
use super::terms::{Callers, members};

/// The condition keys that have the same value in both stores.
const ALIKE: &str = "aws:CurrentTime aws:EpochTime aws:SecureTransport aws:SourceIp s3:LocationConstraint \
    s3:delimiter s3:max-keys s3:object-lock-legal-hold s3:object-lock-mode s3:object-lock-remaining-retention-days \
    s3:object-lock-retain-until-date s3:prefix s3:signatureAge s3:x-amz-copy-source s3:x-amz-metadata-directive \
    s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-customer-algorithm s3:x-amz-storage-class";
/// Keys that are empty in MinIO where they are absent here.
const NEVER_ABSENT: &str = "aws:Referer aws:UserAgent aws:username s3:authType s3:signatureversion s3:versionid";
/// Actions for which MinIO gives every tag key the stored object's tags. Otherwise they hold the request's.
const SEE_STORED_TAGS: &str = "DeleteObjectTagging DeleteObjectVersionTagging GetObject GetObjectTagging \
    GetObjectVersion GetObjectVersionTagging";

/// A `Condition` element: values by operator and key.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Conditions(BTreeMap<String, BTreeMap<String, Vec<String>>>);

impl Conditions {
    /// Translates an element for one of Bixi's actions. `None` if it never holds.
    pub fn translate(element: &Value, action: &str, callers: Callers) -> Result<Option<Conditions>, String> {
        let mut conditions = Conditions::default();
        let mut can_hold = true;
        for (operator, keys) in object(element)? {
            for (key, values) in object(keys)? {
                let values = members(values).iter().map(|value| value.as_str().map_or(value.to_string(), Into::into));
                can_hold &= conditions.translate_one(operator, &own_key(key, action, callers)?, values.collect())?;
            }
        }
        Ok(can_hold.then_some(conditions))
    }

    pub fn add(&mut self, operator: &str, key: &str, values: Vec<String>) -> Result<(), String> {
        match self.0.entry(operator.into()).or_default().insert(key.into(), values.clone()) {
            Some(other) if other != values => Err(format!("two of its conditions become {operator} on {key}")),
            _ => Ok(()),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the condition can hold.
    fn translate_one(&mut self, operator: &str, key: &str, values: Vec<String>) -> Result<bool, String> {
        let is_never_absent = is_listed(NEVER_ABSENT, key);
        let (qualifier, name) = operator.split_once(':').unwrap_or(("", operator));
        if name == "Null" && is_never_absent {
            return Ok(values.iter().any(|value| value.eq_ignore_ascii_case("false")));
        }
        let is_portable = |id: &String| id == "null" || id.chars().all(|letter| letter == '*' || letter == '?');
        if key == "s3:versionid" && !values.iter().all(is_portable) {
            return Err("it names a version id, and those change".into());
        }
        match name {
            "BinaryEquals" => {
                let decode = |value: &String| String::from_utf8(crypto::hash::base64_decode(value)?).ok();
                let texts = values.iter().map(decode).collect::<Option<_>>().ok_or("a binary value is not text")?;
                self.add_comparison_of_text(qualifier, "StringEquals", key, texts)?;
            }
            _ if name.starts_with("String") && !name.ends_with("IfExists") => {
                self.add_comparison_of_text(qualifier, name, key, values)?;
            }
            // MinIO refuses an absent key here, though the operator is negated.
            "NumericNotEquals" | "DateNotEquals" => self.add(&format!("ForAnyValue:{name}"), key, values)?,
            "Bool" | "IpAddress" | "NotIpAddress" | "Null" => self.add(name, key, values)?,
            _ if name.starts_with("Numeric") || name.starts_with("Date") => self.add(name, key, values)?,
            _ => return Err(format!("the operator {operator} is unknown")),
        }
        Ok(true)
    }

    fn add_comparison_of_text(
        &mut self,
        qualifier: &str,
        name: &str,
        key: &str,
        values: Vec<String>,
    ) -> Result<(), String> {
        let is_negated = name.contains("Not");
        // With a negated operator, MinIO negates the result for all of a key's values together, whereas AWS negates the
        // comparison of each value.
        let needs_all = (qualifier == "ForAllValues") != is_negated;
        let matches_empty = |value: &String| match name.ends_with("Like") {
            true => value.chars().all(|letter| letter == '*'),
            false => value.is_empty(),
        };
        let holds_if_absent =
            if is_listed(NEVER_ABSENT, key) { values.iter().any(matches_empty) != is_negated } else { needs_all };
        // For a key with one value, the qualifier decides only what its absence means.
        let operator = match (holds_if_absent, is_negated) {
            (true, false) => format!("ForAllValues:{name}"),
            (false, true) => format!("ForAnyValue:{name}"),
            _ => name.to_owned(),
        };
        self.add(&operator, key, values.iter().map(|value| with_variables(value)).collect::<Result<_, _>>()?)
    }
}

/// The condition key that has the same value in Bixi as `key` has in MinIO.
fn own_key(key: &str, action: &str, callers: Callers) -> Result<String, String> {
    let sees_stored_tags = is_listed(SEE_STORED_TAGS, action);
    match key.split_once('/') {
        Some(("s3:ExistingObjectTag" | "s3:RequestObjectTag", tag)) => {
            Ok(format!("s3:{}ObjectTag/{tag}", if sees_stored_tags { "Existing" } else { "Request" }))
        }
        None if USER_NAME_KEYS.contains(&key) => Ok("aws:username".into()),
        None if is_listed(ALIKE, key) || is_listed(NEVER_ABSENT, key) => Ok(key.into()),
        None if key == "s3:RequestObjectTagKeys" && !sees_stored_tags => Ok(key.into()),
        // A service account is an AssumedRole in MinIO and a User here.
        None if key == "aws:principaltype" && callers == Callers::Anonymous => Ok(key.into()),
        _ => Err(format!("the condition key {key} has no counterpart")),
    }
}

fn object(value: &Value) -> Result<impl Iterator<Item = (&String, &Value)>, String> {
    if value.is_object() || value.is_null() {
        Ok(value.as_object().into_iter().flatten())
    } else {
        Err("its Condition is malformed".into())
    }
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}
