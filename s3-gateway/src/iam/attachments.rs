//! The policies of a user, group or role: inline, attached, and as its permissions boundary.

use policy::policy::PolicyKind;

use super::call::{IamCall, keyed, not_found, within_quota};
use super::render;
use crate::accounts::entity::{Document, Kind};
use crate::errors::S3Result;

const ATTACHED_MAX: usize = 20;
/// All inline policies of an entity with their white space, which AWS's quotas leave unbounded.
const INLINE_BYTES_MAX: usize = 128 << 10;

pub fn put_inline(call: &mut IamCall<'_>) -> S3Result<()> {
    let name = call.name("", Kind::Policy)?;
    let document = call.parameters.document("PolicyDocument", PolicyKind::Identity)?;
    let size_max = match call.kind {
        Kind::User => 2_048,
        Kind::Group => 5_120,
        _ => 10_240,
    };
    call.edit(|entity| {
        entity.inline.insert(name.to_owned(), document);
        within_quota("InlinePolicySize", entity.inline.values().map(Document::size).sum(), size_max)?;
        within_quota(
            "InlinePolicyBytes",
            entity.inline.values().map(|document| document.text().len()).sum(),
            INLINE_BYTES_MAX,
        )
    })
}

pub fn get_inline(call: &mut IamCall<'_>) -> S3Result<()> {
    let name = call.name("", Kind::Policy)?;
    let document = call.subject.inline.get(name).ok_or_else(|| not_found("policy", name))?;
    call.out.text(&format!("{}Name", render::title(call.kind)), &call.subject.name).text("PolicyName", name);
    render::document(&mut call.out, "PolicyDocument", document);
    Ok(())
}

pub fn delete_inline(call: &mut IamCall<'_>) -> S3Result<()> {
    let name = call.name("", Kind::Policy)?;
    call.edit(|entity| entity.inline.remove(name).map(drop).ok_or_else(|| not_found("policy", name)))
}

pub fn list_inline(call: &mut IamCall<'_>) -> S3Result<()> {
    let names = call.subject.inline.keys().map(|name| (name.clone(), name.clone())).collect();
    call.list("PolicyNames", names, |out, name: String| out.raw_text(&name))
}

pub fn attach(call: &mut IamCall<'_>) -> S3Result<()> {
    let policy = call.policy_in("PolicyArn")?;
    call.edit(|entity| {
        entity.attached.insert(policy.arn.clone());
        within_quota(&format!("PoliciesPer{}", render::title(entity.kind)), entity.attached.len(), ATTACHED_MAX)
    })
}

pub fn detach(call: &mut IamCall<'_>) -> S3Result<()> {
    let arn = call.arn_in("PolicyArn")?;
    call.edit(|entity| entity.attached.take(arn).map(drop).ok_or_else(|| not_found("attached policy", arn)))
}

pub fn list_attached(call: &mut IamCall<'_>) -> S3Result<()> {
    let policies = call.subject.attached.iter().filter_map(|arn| call.account.with_arn(Kind::Policy, arn));
    let policies = keyed(policies.filter(|policy| call.is_under_prefix(policy)).cloned().collect());
    call.list("AttachedPolicies", policies, |out, policy| {
        out.text("PolicyName", &policy.name).text("PolicyArn", &policy.arn)
    })
}

pub fn put_boundary(call: &mut IamCall<'_>) -> S3Result<()> {
    let policy = call.policy_in("PermissionsBoundary")?;
    call.set(|entity| entity.boundary = Some(policy.arn.clone()))
}

pub fn delete_boundary(call: &mut IamCall<'_>) -> S3Result<()> {
    call.set(|entity| entity.boundary = None)
}
