//! The order in which policies and ACLs decide a request.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::acl::{Acl, Permission};
use crate::policy::{Policy, Request, Verdict};
use crate::principal::{AccountId, Caller, PrincipalMatch};

/// The policies that come with a caller.
#[derive(Clone, Debug, Default)]
pub struct CallerPolicies {
    /// The identity policies: those attached to the user and its groups, or to the role.
    pub identity: Vec<Rc<Policy>>,
    /// The permissions boundary, which limits and never grants.
    pub boundary: Option<Rc<Policy>>,
    /// The session's policies, which limit likewise. Without any, the session is not limited.
    pub session: Vec<Rc<Policy>>,
}

/// What is attached to the resource.
#[derive(Clone, Copy, Default)]
pub struct ResourcePolicies<'a> {
    /// The bucket policy and the bucket's owner. It can deny, but not allow, access to another account's object.
    pub policy: Option<(&'a Policy, AccountId)>,
    /// The resource's ACL, and the permission in it that would allow the request. `None` if ACLs are disabled.
    pub acl: Option<(&'a Acl, Permission)>,
    /// The bucket's public access block.
    pub public_block: PublicAccessBlock,
    /// The bucket policy can deny access to this object, but cannot allow it.
    pub is_withheld: bool,
}

/// A bucket's guards against public access. Stored as its JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// New public ACLs are refused.
    pub block_public_acls: bool,
    /// Public grants have no effect.
    pub ignore_public_acls: bool,
    /// A new public policy is refused.
    pub block_public_policy: bool,
    /// While the policy is public, only the bucket's own account has access.
    pub restrict_public_buckets: bool,
}

/// The answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Allowed,
    ExplicitDeny,
    /// Nothing allows it.
    ImplicitDeny,
}

/// The root user of the bucket's owner may always perform these actions, so that a bucket policy cannot lock it out
/// permanently.
const POLICY_REPAIR: [&str; 3] = ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"];

pub fn decide(request: &Request<'_>, caller: &CallerPolicies, resource: &ResourcePolicies<'_>) -> Decision {
    let account = request.caller.account();
    let is_root = matches!(request.caller, Caller::Root(_));
    let is_role_session = matches!(request.caller, Caller::Session { .. });
    let is_own = account == Some(request.owner);
    if is_root && is_own && caller.session.is_empty() && POLICY_REPAIR.contains(&request.action) {
        return Decision::Allowed;
    }
    let verdict = |policies: &[Rc<Policy>]| policies.iter().map(|policy| policy.evaluate(request)).max();
    let identity = verdict(&caller.identity).unwrap_or_default();
    let boundary = verdict(caller.boundary.as_slice());
    let session = verdict(&caller.session);
    let attached = resource.verdict(request);
    if [Some(identity), boundary, session, Some(attached)].contains(&Some(Verdict::Deny)) {
        return Decision::ExplicitDeny;
    }
    // A caller without a boundary, or without session policies, is not limited by them.
    let boundary_allows = boundary != Some(Verdict::Silent);
    let session_allows = session != Some(Verdict::Silent);
    let within_limits = boundary_allows && session_allows;
    let account_allows = (is_root || identity != Verdict::Silent) && within_limits;
    let is_allowed = match attached {
        _ if resource.shuts_out(request.caller) => false,
        // A user's session with session policies has the same ARN as the user. A grant to that ARN must not bypass the
        // session policies.
        Verdict::Allow(PrincipalMatch::Direct) if is_own => is_role_session || session_allows,
        Verdict::Allow(PrincipalMatch::Group) if is_own => within_limits,
        // The ACL does not count within the account, because the default one names the whole account.
        _ if is_own => account_allows,
        _ => {
            let has_no_account = account.is_none();
            let owner_allows = attached != Verdict::Silent || resource.acl_grants(request.caller);
            (account_allows || has_no_account) && owner_allows
        }
    };
    if is_allowed { Decision::Allowed } else { Decision::ImplicitDeny }
}

/// Decides a request for a role, whose trust policy must allow it even within the role's own account.
pub fn decide_trust(request: &Request<'_>, caller: &CallerPolicies, trust: &Policy) -> Decision {
    if trust.evaluate(request) == Verdict::Silent {
        return Decision::ImplicitDeny;
    }
    decide(request, caller, &ResourcePolicies { policy: Some((trust, request.owner)), ..ResourcePolicies::default() })
}

impl ResourcePolicies<'_> {
    fn verdict(&self, request: &Request<'_>) -> Verdict {
        let Some((policy, author)) = self.policy else { return Verdict::Silent };
        match policy.evaluate(request) {
            Verdict::Allow(_) if author != request.owner || self.is_withheld => Verdict::Silent,
            verdict => verdict,
        }
    }

    fn shuts_out(&self, caller: &Caller) -> bool {
        self.public_block.restrict_public_buckets
            && !matches!(caller, Caller::Service(_))
            && self.policy.is_some_and(|(policy, author)| caller.account() != Some(author) && policy.is_public())
    }

    fn acl_grants(&self, caller: &Caller) -> bool {
        let Some((acl, permission)) = self.acl else { return false };
        acl.granting(caller, permission).any(|grantee| !(grantee.is_public() && self.public_block.ignore_public_acls))
    }
}
