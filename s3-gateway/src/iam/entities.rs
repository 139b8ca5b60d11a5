//! Creating, reading, renaming, tagging and deleting entities.

use std::rc::Rc;

use super::call::{IamCall, within_quota};
use super::parameters::TAGS_MAX;
use super::{attachments, render, trust};
use crate::accounts::entity::{Entity, Kind};
use crate::errors::{Code, S3Error, S3Result};

/// Entities of one kind in an account.
const ENTITIES_MAX: usize = 5_000;

/// Stores the new subject, with the tags and the boundary that the request gives it.
pub fn add(call: &mut IamCall<'_>) -> S3Result<()> {
    let title = render::title(call.kind);
    check_name_is_free(call, &call.subject.name)?;
    within_quota(&format!("{title} entities"), call.account.all(call.kind).count() + 1, ENTITIES_MAX)?;
    call.set(|_| ())?;
    if call.kind != Kind::Group && !call.parameters.tags()?.is_empty() {
        call.authorize(&format!("Tag{title}"), &call.subject.arn)?;
        tag(call)?;
    }
    if matches!(call.kind, Kind::User | Kind::Role) && call.parameters.get("PermissionsBoundary").is_some() {
        attachments::put_boundary(call)?;
    }
    Ok(())
}

pub fn create(call: &mut IamCall<'_>) -> S3Result<()> {
    add(call)?;
    get(call)
}

pub fn create_role(call: &mut IamCall<'_>) -> S3Result<()> {
    add(call)?;
    trust::set(call)?;
    update_role(call)?;
    get(call)
}

pub fn get(call: &mut IamCall<'_>) -> S3Result<()> {
    let shown = trust::shown(call);
    render::entity(&mut call.out, &call.account, &shown);
    Ok(())
}

pub fn list(call: &mut IamCall<'_>) -> S3Result<()> {
    let entities = call.account.all(call.kind).filter(|entity| call.is_under_prefix(entity)).cloned().collect();
    call.list_entities(&format!("{}s", render::title(call.kind)), entities)
}

/// The sender must be allowed to act on the new name too.
pub fn rename(call: &mut IamCall<'_>) -> S3Result<()> {
    let keeps_name = call.parameters.get(&format!("New{}Name", render::title(call.kind))).is_none();
    let name = if keeps_name { &call.subject.name } else { call.name("New", call.kind)? }.to_owned();
    let path = call.parameters.path("NewPath")?.unwrap_or(&call.subject.path).to_owned();
    let arn = call.account.arn(call.kind, &path, &name);
    call.authorize(call.parameters.action(), &arn)?;
    check_name_is_free(call, &name)?;
    call.set(|entity| (entity.name, entity.path, entity.arn) = (name, path, arn))
}

pub fn update_role(call: &mut IamCall<'_>) -> S3Result<()> {
    let session_max_s = call.parameters.number("MaxSessionDuration", 3_600..=43_200)?;
    call.set(|role| role.session_max_s = session_max_s.unwrap_or(role.session_max_s.max(3_600)))?;
    set_description(call)
}

pub fn update_description(call: &mut IamCall<'_>) -> S3Result<()> {
    set_description(call)?;
    get(call)
}

/// As in AWS, nothing is deleted along with an entity: what refers to it must be removed first.
pub fn delete(call: &mut IamCall<'_>) -> S3Result<()> {
    call.check_changeable()?;
    let entity = &call.subject;
    let uses =
        |other: &Rc<Entity>| other.attached.contains(&entity.arn) || other.boundary.as_ref() == Some(&entity.arn);
    let obstacles = [
        (!entity.keys.is_empty(), "delete access keys"),
        (!entity.inline.is_empty(), "delete policies"),
        (!entity.attached.is_empty(), "detach all policies"),
        (!entity.groups.is_empty(), "remove it from its groups"),
        (entity.versions.len() > 1, "delete non-default versions"),
        (call.account.all(Kind::User).any(|user| user.groups.contains(&entity.id)), "remove users from group"),
        (call.account.identities().any(uses), "detach it from all entities"),
    ];
    if let Some((_, remedy)) = obstacles.iter().find(|(exists, _)| *exists) {
        return Err(S3Error::new(Code::DeleteConflict, format!("Cannot delete entity, must {remedy} first.")));
    }
    Rc::make_mut(&mut call.account).remove(&entity.id);
    Ok(())
}

pub fn tag(call: &mut IamCall<'_>) -> S3Result<()> {
    let tags = call.parameters.tags()?;
    call.edit(|entity| {
        entity.tags.retain(|old, _| !tags.iter().any(|(new, _)| new.eq_ignore_ascii_case(old)));
        entity.tags.extend(tags.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
        within_quota("TagsPerEntity", entity.tags.len(), TAGS_MAX)
    })
}

pub fn untag(call: &mut IamCall<'_>) -> S3Result<()> {
    let keys = call.parameters.list("TagKeys");
    call.set(|entity| entity.tags.retain(|own, _| !keys.iter().any(|key| key.eq_ignore_ascii_case(own))))
}

pub fn list_tags(call: &mut IamCall<'_>) -> S3Result<()> {
    let entity = call.subject.clone();
    call.list("Tags", entity.tags.iter().map(|tag| (tag.0.clone(), tag)).collect(), render::tag)
}

pub fn summary(call: &mut IamCall<'_>) -> S3Result<()> {
    call.out.open("SummaryMap");
    for (name, kind) in
        [("Users", Kind::User), ("Groups", Kind::Group), ("Roles", Kind::Role), ("Policies", Kind::Policy)]
    {
        for (key, value) in [(name, call.account.all(kind).count()), (&format!("{name}Quota"), ENTITIES_MAX)] {
            call.out.open("entry").text("key", key).number("value", value as u64).close("entry");
        }
    }
    call.out.close("SummaryMap");
    Ok(())
}

pub fn set_description(call: &mut IamCall<'_>) -> S3Result<()> {
    let Some(description) = call.parameters.text("Description", 1_000)? else { return Ok(()) };
    call.set(|entity| entity.description = Some(description.to_owned()))
}

fn check_name_is_free(call: &IamCall<'_>, name: &str) -> S3Result<()> {
    if call.account.named(call.kind, name).is_none_or(|other| other.id == call.subject.id) {
        return Ok(());
    }
    Err(S3Error::new(
        Code::EntityAlreadyExists,
        format!("{} with name {name} already exists.", render::title(call.kind)),
    ))
}
