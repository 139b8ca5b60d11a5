//! The tags of a new session, which policies see as `aws:PrincipalTag`: from the request, from a web token, and from the
//! session that starts it.
//!
//! Invariant: a tag is never dropped, because a Deny may depend on it. One that cannot be read refuses the request.

use serde_json::Value;

use super::parameters::check_tags;
use super::request::QueryContext;
use crate::accounts::token::Token;
use crate::errors::{Code, S3Error, S3Result};

/// AWS's claim for tags. Providers that cannot nest claims append the rest of the path to its name.
const CLAIM: &str = "https://aws.amazon.com/tags";
const CONDITION_KEY: &str = "aws:PrincipalTag/";

#[derive(Default)]
pub struct SessionTags {
    pairs: Vec<(String, String)>,
    /// The keys of the tags that are passed on to further sessions.
    transitive: Vec<String>,
}

impl SessionTags {
    /// The tags that an AssumeRole asks for, and the transitive ones of the session that sends it.
    pub fn of_chain(sender: Option<&Token>, requested: &[(&str, &str)]) -> S3Result<SessionTags> {
        let mut tags = SessionTags::default();
        if let Some(sender) = sender {
            tags.transitive.clone_from(&sender.transitive_tags);
            let own = sender.context.iter().filter_map(|(key, value)| Some((key.strip_prefix(CONDITION_KEY)?, value)));
            let inherited = own.filter(|(key, _)| tags.is_transitive(key));
            tags.pairs = inherited.map(|(key, value)| (key.to_owned(), value.clone())).collect();
        }
        if let Some((key, _)) = requested.iter().find(|(key, _)| tags.is_transitive(key)) {
            return Err(S3Error::new(Code::InvalidInput, format!("The transitive tag {key} cannot be replaced")));
        }
        tags.pairs.extend(requested.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        Ok(tags)
    }

    /// The tags in the claims of a web token.
    pub fn of_claims(claims: &Value) -> S3Result<SessionTags> {
        let why = "The token's session tags must be at most 50 distinct keys, each with one valid value";
        let tags = read_claims(claims).filter(|tags| check_tags(&tags.borrowed()).is_ok());
        tags.ok_or_else(|| S3Error::new(Code::InvalidIdentityToken, why))
    }

    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Adds the tags to the condition keys that the trust policy sees.
    pub fn add_to(&self, context: &mut QueryContext<'_>) {
        context.add_request_tags(&self.borrowed());
        context.add("sts:TransitiveTagKeys", self.transitive.iter().map(String::as_str));
    }

    pub fn store_in(self, token: &mut Token) {
        token.context.extend(self.pairs.into_iter().map(|(key, value)| (format!("{CONDITION_KEY}{key}"), value)));
        token.transitive_tags = self.transitive;
    }

    fn is_transitive(&self, key: &str) -> bool {
        self.transitive.iter().any(|own| own.eq_ignore_ascii_case(key))
    }

    fn borrowed(&self) -> Vec<(&str, &str)> {
        self.pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
    }
}

fn read_claims(claims: &Value) -> Option<SessionTags> {
    let mut tags = SessionTags::default();
    let mut add = |key: &str, value: &Value| match members(value) {
        [Value::String(value)] => {
            tags.pairs.push((key.to_owned(), value.clone()));
            Some(())
        }
        _ => None,
    };
    let mut transitive = members(&claims[format!("{CLAIM}/transitive_tag_keys")]).to_vec();
    // Keycloak wraps the claim in a list.
    for nested in members(&claims[CLAIM]) {
        for named in members(nested.as_object()?.get("principal_tags").unwrap_or(&Value::Null)) {
            named.as_object()?.iter().try_for_each(|(key, value)| add(key, value))?;
        }
        transitive.extend_from_slice(members(&nested["transitive_tag_keys"]));
    }
    let flat = format!("{CLAIM}/principal_tags/");
    for (name, value) in claims.as_object()? {
        name.strip_prefix(&flat).map_or(Some(()), |key| add(key, value))?;
    }
    tags.transitive = transitive.iter().map(|key| key.as_str().map(str::to_owned)).collect::<Option<_>>()?;
    Some(tags)
}

/// The members of a list, a single value, or nothing for an absent claim.
fn members(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(members) => members,
        single => std::slice::from_ref(single),
    }
}
