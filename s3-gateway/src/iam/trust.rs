//! A role's trust policy: storing it with its principals bound, and showing what has become of them.

use std::rc::Rc;

use policy::binding::Bindings;
use policy::policy::PolicyKind;

use super::call::{IamCall, within_quota};
use super::parameters::Parameters;
use crate::accounts::bindings::NamedAccounts;
use crate::accounts::entity::{Document, Entity, Kind};
use crate::errors::S3Result;

const SIZE_MAX: usize = 4_096;

/// Reads the accounts that the request's trust policy names, or that of the role which it asks for.
pub async fn named_accounts(call: &IamCall<'_>) -> S3Result<NamedAccounts> {
    let document = match call.parameters.action() {
        // The action reports a bad document, once it has authorized the sender.
        "CreateRole" | "UpdateAssumeRolePolicy" => requested(call.parameters).ok(),
        "GetRole" => {
            let role = call.parameters.get("RoleName").and_then(|name| call.account.named(Kind::Role, name));
            role.map(|role| role.trust.clone())
        }
        _ => None,
    };
    let Some(policy) = document.map(|document| document.policy(PolicyKind::Trust)) else {
        return Ok(NamedAccounts::default());
    };
    Ok(NamedAccounts::load(&call.request.gateway.directory, policy.identities()).await?)
}

pub fn set(call: &mut IamCall<'_>) -> S3Result<()> {
    let trust = requested(call.parameters)?;
    let policy = trust.policy(PolicyKind::Trust);
    let bindings = call.trusted.as_ref().map(|accounts| accounts.bind(policy.identities())).unwrap_or_default();
    call.set(|role| (role.trust, role.trust_bindings) = (trust, bindings))
}

/// Returns the call's subject as the response shows it. For GetRole, the trust policy gets the current names of its
/// principals, including those in other accounts.
pub fn shown(call: &IamCall<'_>) -> Rc<Entity> {
    let role = &call.subject;
    let is_asked_for = call.parameters.action() == "GetRole";
    let Some(accounts) = call.trusted.as_ref().filter(|_| is_asked_for) else { return role.clone() };
    let trust = Document::new(&accounts.show(role.trust.text(), &role.trust_bindings));
    Rc::new(Entity { trust, trust_bindings: Bindings::new(), ..Entity::clone(role) })
}

fn requested(parameters: &Parameters) -> S3Result<Document> {
    let name = if parameters.action() == "CreateRole" { "AssumeRolePolicyDocument" } else { "PolicyDocument" };
    let trust = parameters.document(name, PolicyKind::Trust)?;
    within_quota("ACLSizePerRole", trust.size(), SIZE_MAX).map(|()| trust)
}
