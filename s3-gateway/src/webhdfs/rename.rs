//! RENAME of a file or a directory, in one command. It takes the rights of a copy and of the deletion of its source.
//!
//! Hadoop has two renames. The older one moves its source into a destination that is a directory, and answers `false` to most
//! failures. The newer one, which has the parameter `renameoptions`, takes the destination literally and reports errors.

use client::object::api::BucketInfo;
use proto::tree::paths::{PathChange, RenamePath};

use super::call::{HdfsCall, Looked, on_key};
use super::errors::{Exception, HdfsResult};
use super::json;
use super::request::HdfsPath;
use crate::authorization::permissions;
use crate::authorization::required::RequiredPermissions;
use crate::errors::Code;
use crate::operations::object::rename::check_carried_rights;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

#[derive(Clone, Copy, PartialEq, Eq)]
enum RenameKind {
    Older,
    Exclusive,
    Replacing,
}

pub async fn rename(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let to = HdfsPath::parse(call.request.text("destination").ok_or_else(|| call.request.invalid("destination"))?)?;
    let kind = kind_of(call)?;
    if to.tree != call.path().tree || call.path().key.is_empty() {
        return Err(Exception::Io.because("A rename stays within one tree. Copy the files instead."));
    }
    if kind != RenameKind::Replacing {
        call.state_exclusive();
    }
    let is_quiet = [Exception::NotFound, Exception::Exists, Exception::ParentNotDirectory];
    match carry_out(call, to, kind).await {
        result if kind != RenameKind::Older => result.map(|_| Reply::ok()),
        Err(error) if is_quiet.contains(&error.exception) => {
            telemetry::audit::note::AuditNote::of(&call.s3.parts).error(error.exception.name());
            Ok(json::boolean(false))
        }
        result => result.map(json::boolean),
    }
}

fn kind_of(call: &HdfsCall) -> HdfsResult<RenameKind> {
    let Some(options) = call.request.value::<String>("renameoptions")? else { return Ok(RenameKind::Older) };
    options.split(',').try_fold(RenameKind::Exclusive, |kind, option| match option.trim() {
        "overwrite" => Ok(RenameKind::Replacing),
        "none" | "to_trash" => Ok(kind),
        _ => Err(call.request.invalid("renameoptions")),
    })
}

/// Returns whether the source is at the destination now.
async fn carry_out(call: &mut HdfsCall, mut to: HdfsPath, kind: RenameKind) -> HdfsResult<bool> {
    let from = call.path().clone();
    let source = call.look().await?;
    let Some(entry) = &source.view.found else { return call.visible(&source).await.map(|_| false) };
    let target = Looked { view: call.objects().stat_path(&source.tree, &to.key).await?, tree: source.tree.clone() };
    if kind == RenameKind::Older && target.is_directory() {
        to = HdfsPath::parse(&format!("{to}/{}", from.key.rsplit('/').next().unwrap_or_default()))?;
    }
    let tree = match source.is_directory() {
        true => authorize_directory(call, &source.tree, &to).await?,
        false => authorize_file(call, &source.tree, &to).await?,
    };
    target.require_directories_above()?;
    let is_inside = to.key.starts_with(&from.prefix());
    if kind == RenameKind::Older && (is_inside || to == from) {
        return Ok(!is_inside);
    }
    if is_inside || to.key.is_empty() {
        return Err(Exception::Io.because("It cannot move into itself, or take the place of its tree."));
    }
    let change = PathChange::Rename(RenamePath { to: to.key, replaces: kind == RenameKind::Replacing });
    call.objects().change_path(&tree, &from.key, Some(entry.attributes.inode), change).await?;
    Ok(true)
}

async fn authorize_directory(call: &HdfsCall, tree: &BucketInfo, to: &HdfsPath) -> HdfsResult<BucketInfo> {
    let writing = permissions::on_subtree(&[Operation::PutObject], &to.prefix());
    call.authorize(tree, RequiredPermissions { creates_object: Some(true), ..writing }).await?;
    let taking = permissions::on_subtree(&[Operation::GetObject, Operation::DeleteObject], &call.path().prefix());
    call.authorize(tree, taking).await
}

async fn authorize_file(call: &mut HdfsCall, tree: &BucketInfo, to: &HdfsPath) -> HdfsResult<BucketInfo> {
    let writing = on_key(Operation::PutObject, &to.key);
    call.authorize(tree, writing.clone()).await?;
    let readable = call.authorize(tree, call.on_key(Operation::GetObject)).await?;
    let file = call.objects().head_to_edit(&readable, &call.s3.key()?).await?.ok_or(Code::OperationAborted)?;
    call.s3.need = writing.into();
    check_carried_rights(&call.s3, tree, &file).await?;
    call.authorize(tree, call.on_key(Operation::DeleteObject)).await
}
