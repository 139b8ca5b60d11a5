//! The rights that MinIO gives to LDAP groups and users, and through OpenID's claim of policies. Each becomes a role with a mapping.

use std::collections::BTreeSet;

use admin_api::sign_in::{GroupMapping, PutGroupMapping, SignInProvider};
use serde_json::Value;

use super::export::{Export, Mapping};
use super::names::{USER_LEN_MAX, with_checksum};
use crate::translate::Findings;

pub struct ExternalGroup {
    pub provider: SignInProvider,
    pub group: String,
    /// Its policies, by their names in MinIO.
    pub policies: BTreeSet<String>,
}

/// With `has_policy_claim`, the name of each policy is also an OpenID group.
pub fn groups(export: &Export, has_policy_claim: bool, findings: &mut Findings) -> Vec<ExternalGroup> {
    let mut found: Vec<ExternalGroup> = Vec::new();
    for (name, mapping) in export.external_mappings() {
        let Some(group) = ldap::names::normalise(name) else {
            // OpenID's sessions leave such entries. Their rights come with each token.
            let warning = format!(
                "the rights of {name} are not brought: it is no LDAP entry; for OpenID give --oidc-policy-claim"
            );
            findings.warnings.extend((!has_policy_claim).then_some(warning));
            continue;
        };
        let policies = Mapping::names(mapping).filter(|name| !name.is_empty()).map(str::to_owned);
        match found.iter_mut().find(|known| known.group == group) {
            Some(known) => known.policies.extend(policies),
            None => found.push(ExternalGroup { provider: SignInProvider::Ldap, group, policies: policies.collect() }),
        }
    }
    let of_policy = |name: &String| ExternalGroup {
        provider: SignInProvider::Oidc,
        group: name.clone(),
        policies: [name.clone()].into(),
    };
    found.extend(export.policies.keys().filter(|_| has_policy_claim).map(of_policy));
    found
}

impl ExternalGroup {
    pub fn subject(&self) -> String {
        format!("{} group {}", self.provider, self.group)
    }

    /// `ldap-staff-` and a checksum, for the group `cn=staff,...`.
    pub fn role(&self) -> String {
        let short = self.group.split(',').next().and_then(|first| first.rsplit('=').next()).unwrap_or_default();
        with_checksum(&format!("{}-{short}", self.provider), &self.group, USER_LEN_MAX)
    }

    pub fn is_of(&self, mapping: &GroupMapping) -> bool {
        mapping.provider == self.provider && mapping.group == self.group
    }

    pub fn mapping(&self) -> PutGroupMapping {
        PutGroupMapping {
            provider: self.provider,
            group: self.group.clone(),
            account: None,
            role: self.role(),
            is_operator: false,
        }
    }

    /// Whether the other group has a policy with a Deny that this one lacks. In MinIO that binds a member of both.
    pub fn lacks_deny_of(&self, other: &ExternalGroup, export: &Export) -> bool {
        let is_for_s3 = |action: &Value| {
            !action.as_str().is_some_and(|name| name.starts_with("admin:") || name.starts_with("kms:"))
        };
        let policies = other.policies.difference(&self.policies).filter_map(|name| export.policies.get(name));
        let mut statements = policies.flat_map(|policy| members(&policy["Statement"]));
        statements.any(|statement| statement["Effect"] == "Deny" && members(&statement["Action"]).iter().any(is_for_s3))
    }
}

/// A policy may have one value in place of a list.
fn members(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
