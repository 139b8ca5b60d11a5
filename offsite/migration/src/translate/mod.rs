//! Rewrites MinIO's policies so that they mean under AWS's rules what they meant there. Pure.
//!
//! The two share a grammar but not a meaning: `actions`, `resources` and `conditions` each hold the differences of one
//! element. Policies of other stores have AWS's meaning already and do not come here.
//!
//! Invariant: a translation allows no more than its original. An Allow that cannot be translated is left out and
//! named; a Deny that cannot be translated fails the whole policy.

mod actions;
mod conditions;
mod resources;
mod rules;
mod statement;
pub mod terms;

#[cfg(test)]
mod tests;

use policy::policy::{Policy, PolicyKind};
use serde_json::Value;

use self::rules::Rules;
use self::statement::Statement;
use self::terms::{Callers, Reach, members};

/// What an operator must know about a migration. Each line names its subject.
#[derive(Debug, Default)]
pub struct Findings {
    /// What was not brought.
    pub errors: Vec<String>,
    /// Rights that are narrower here, and names that change.
    pub warnings: Vec<String>,
}

/// The policy of a user, a group or a key.
pub struct IdentityPolicy {
    /// `None` if it says nothing about S3.
    pub document: Option<String>,
    rules: Rules,
}

impl IdentityPolicy {
    /// Whether its meaning depends on the name of its user.
    pub fn uses_user_name(&self) -> bool {
        self.document.as_ref().is_some_and(|document| document.contains("aws:username"))
    }

    pub fn reach(&self, action: &str) -> Reach {
        self.rules.reach(action)
    }
}

/// Translates the policy of a user, group or key. `subject` names it in `findings`.
///
/// Fails with the reason if it cannot be translated. The users that have the policy must then get no access key.
pub fn identity_policy(subject: &str, policy: &Value, findings: &mut Findings) -> Result<IdentityPolicy, String> {
    let rules = translate(subject, policy, Callers::Signed, findings)?;
    let document = rules.document(Callers::Signed)?;
    document
        .iter()
        .try_for_each(|text| Policy::parse_new(text, PolicyKind::Identity).map(drop).map_err(|why| why.0))?;
    Ok(IdentityPolicy { document, rules })
}

/// Translates a bucket's policy. `None` if the bucket is to have none.
pub fn bucket_policy(bucket: &str, document: &[u8], findings: &mut Findings) -> Option<String> {
    let subject = format!("policy of s3://{bucket}");
    let mut translated = || {
        let policy = serde_json::from_slice(document).map_err(|error| error.to_string())?;
        let document = translate(&subject, &policy, Callers::Anonymous, findings)?.document(Callers::Anonymous)?;
        document.iter().try_for_each(|text| Policy::parse_for_bucket(text, bucket).map(drop).map_err(|why| why.0))?;
        Ok(document)
    };
    translated().unwrap_or_else(|why: String| {
        findings.errors.push(format!("{subject} is not brought, so anonymous callers have no access: {why}"));
        None
    })
}

fn translate(subject: &str, policy: &Value, callers: Callers, findings: &mut Findings) -> Result<Rules, String> {
    let elements = members(policy.get("Statement").ok_or("it has no Statement")?);
    let mut rules = Rules::default();
    for (index, element) in elements.iter().enumerate() {
        let sid = element["Sid"].as_str().filter(|sid| !sid.is_empty());
        let place = format!("statement {}{}", index + 1, sid.map(|sid| format!(" ({sid})")).unwrap_or_default());
        match Statement::read(element, callers).and_then(|statement| Ok((statement.rules()?, statement.losses()))) {
            Ok((translated, losses)) => {
                rules.extend(translated);
                findings.warnings.extend(losses.iter().map(|loss| format!("{subject}, {place}: {loss}")));
            }
            Err(why) if element["Effect"] == "Allow" => {
                let actions = &element["Action"];
                let resources = &element["Resource"];
                findings.errors.push(format!("{subject}, {place}: Allow {actions} on {resources} is lost: {why}"));
            }
            Err(why) => return Err(format!("{place} denies, and {why}")),
        }
    }
    Ok(rules)
}
