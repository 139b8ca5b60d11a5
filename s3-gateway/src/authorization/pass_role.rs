//! The right `iam:PassRole`, which a user needs to make the service act for a bucket outside of it.

use policy::context::{ConditionKey, Context, Values};
use policy::decision::{Decision, ResourcePolicies, decide};
use policy::policy::Request;
use policy::principal::AccountId;

use crate::accounts::context::GlobalContext;

const ACTION: &str = "iam:PassRole";

struct PassingContext<'a>(GlobalContext<'a>);

impl Context for PassingContext<'_> {
    fn values(&self, key: &ConditionKey) -> Values<'_> {
        if key.name == "iam:passedtoservice" { vec!["s3.amazonaws.com".into()] } else { self.0.values(key) }
    }
}

/// Whether the sender may pass the role with this ARN for a bucket of `owner`. No other account may.
pub fn allows(global: GlobalContext<'_>, owner: &str, role: &str) -> bool {
    let identity = global.identity;
    let resource = if role.is_empty() { "*" } else { role };
    let context = &PassingContext(global);
    let owner_id = AccountId::of(&identity.user);
    let request = Request { caller: &identity.caller, action: ACTION, resource, owner: owner_id, context };
    (identity.is_root || identity.user == owner)
        && decide(&request, &identity.policies, &ResourcePolicies::default()) == Decision::Allowed
}
