//! The members of groups. A user lists its groups; a group does not list its users.

use super::call::{IamCall, not_found, within_quota};
use super::entities;
use crate::accounts::entity::Kind;
use crate::errors::S3Result;

const GROUPS_PER_USER_MAX: usize = 100;

pub fn get(call: &mut IamCall<'_>) -> S3Result<()> {
    entities::get(call)?;
    let users = call.account.all(Kind::User).filter(|user| user.groups.contains(&call.subject.id)).cloned().collect();
    call.list_entities("Users", users)
}

pub fn list_for_user(call: &mut IamCall<'_>) -> S3Result<()> {
    let groups = call.subject.groups.iter().filter_map(|id| call.account.with_id(id)).cloned().collect();
    call.list_entities("Groups", groups)
}

pub fn add_user(call: &mut IamCall<'_>) -> S3Result<()> {
    let group = switch_to_user(call)?;
    call.edit(|user| {
        user.groups.insert(group);
        within_quota("GroupsPerUser", user.groups.len(), GROUPS_PER_USER_MAX)
    })
}

pub fn remove_user(call: &mut IamCall<'_>) -> S3Result<()> {
    let group = switch_to_user(call)?;
    call.set(|user| user.groups.retain(|id| *id != group))
}

/// The action is authorized for the group but changes the user. Returns the group's id.
fn switch_to_user(call: &mut IamCall<'_>) -> S3Result<String> {
    let name = call.name("", Kind::User)?;
    let user = call.account.named(Kind::User, name).ok_or_else(|| not_found("user", name))?;
    Ok(std::mem::replace(&mut call.subject, user.clone()).id.clone())
}
