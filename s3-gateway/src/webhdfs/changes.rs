//! The operations that change one path, and carry no bytes.

use client::error::ObjectError;
use proto::tree::change::{NewTime, SetAttributes};
use proto::tree::paths::{MakeDirectories, PathChange, RemovePath};

use super::call::{EditableFile, HdfsCall, on_key};
use super::errors::{Exception, HdfsResult, not_a_file};
use super::{json, open_file};
use crate::authorization::permissions;
use crate::authorization::required::{RequiredPermissions, Right};
use crate::errors::Code;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

/// Hadoop sends these unless a program has chosen others. They leave the choice to the directory above, as S3 does.
const USUAL_PERMISSIONS: u32 = 0o755;

pub async fn make_directories(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let permissions = call.request.permissions()?.filter(|bits| *bits != USUAL_PERMISSIONS);
    if call.path().tree.is_empty() {
        return Ok(json::boolean(true));
    }
    call.state_exclusive();
    let looked = call.look().await?;
    let writable = call.authorize(&looked.tree, on_key(Operation::PutObject, &call.path().prefix())).await;
    let is_done = looked.is_explicit_directory() || looked.is_directory() && writable.is_err();
    if is_done && call.visible(&looked).await.is_ok() {
        return Ok(json::boolean(true));
    }
    let tree = writable?;
    looked.require_directories_above()?;
    if looked.view.found.is_some() && !looked.is_directory() {
        return Err(Exception::Exists.because("Path is not a directory."));
    }
    let change = PathChange::MakeDirectories(MakeDirectories { permissions });
    call.objects().change_path(&tree, &call.path().key, None, change).await?;
    Ok(json::boolean(true))
}

/// As HDFS does, it answers `false` if there is nothing to delete.
pub async fn delete(call: &HdfsCall) -> HdfsResult<Reply> {
    let is_recursive = call.request.flag("recursive")?;
    let path = call.path();
    if path.key.is_empty() {
        return Err(Exception::Io.because("WebHDFS does not delete a whole tree. Use bixi bucket delete for that."));
    }
    let looked = match call.look().await {
        Err(error) if error.exception == Exception::NotFound => return Ok(json::boolean(false)),
        looked => looked?,
    };
    let Some(entry) = &looked.view.found else {
        return match call.visible(&looked).await {
            Err(error) if error.is_denial() => {
                call.authorize(&looked.tree, call.on_key(Operation::DeleteObject)).await.map(drop)
            }
            _ => Ok(()),
        }
        .map(|()| json::boolean(false));
    };
    let need = match entry.directory {
        Some(own) if is_recursive && own.entries > 0 => {
            permissions::on_subtree(&[Operation::DeleteObject], &path.prefix())
        }
        Some(_) => on_key(Operation::DeleteObject, &path.prefix()),
        None => call.on_key(Operation::DeleteObject),
    };
    let change =
        if need.is_for_subtree { PathChange::RemoveAll(RemovePath {}) } else { PathChange::Remove(RemovePath {}) };
    let tree = call.authorize(&looked.tree, need).await?;
    match call.objects().change_path(&tree, &path.key, Some(entry.attributes.inode), change).await {
        Err(ObjectError::NoSuchKey) => Ok(json::boolean(false)),
        Err(ObjectError::BucketNotEmpty) if is_recursive => Err(Code::OperationAborted.into()),
        deleted => Ok(deleted.map(|_| json::boolean(true))?),
    }
}

pub async fn truncate(call: &HdfsCall) -> HdfsResult<Reply> {
    let size: u64 = call.request.value("newlength")?.ok_or_else(|| call.request.invalid("newlength"))?;
    let looked = call.look().await?;
    let editable = call.editable_file(&looked.tree).await?;
    if looked.is_directory() {
        return Err(not_a_file());
    }
    let (EditableFile { tree, file }, entry) = editable.zip(looked.view.found).ok_or(Code::NoSuchKey)?;
    if size > file.size {
        return Err(Exception::IllegalArgument.because(format!("It has only {} bytes, and cannot grow so.", file.size)));
    }
    let change = PathChange::SetAttributes(Box::new(SetAttributes { size: Some(size), ..SetAttributes::default() }));
    let mut left = Some(file.size);
    while left > Some(size) {
        left = call.objects().change_file(&tree, &file, entry.attributes.inode, change.clone()).await?;
    }
    Ok(json::boolean(true))
}

/// Permissions say which users of mounts may read a file, so changing them takes the right to change its ACL.
pub async fn set_permissions(call: &HdfsCall) -> HdfsResult<Reply> {
    let mode = Some(call.request.permissions()?.unwrap_or(USUAL_PERMISSIONS));
    let need = |key: &str| match key.is_empty() || key.ends_with('/') {
        true => RequiredPermissions { rights: vec![Right::new("s3:PutObjectAcl")], ..on_key(Operation::PutAcl, key) },
        false => on_key(Operation::PutAcl, key),
    };
    set_attributes(call, SetAttributes { mode, ..SetAttributes::default() }, need).await
}

/// As for an ordinary user of HDFS, it succeeds only if it changes nothing. That is enough for a copy that keeps attributes.
pub async fn set_owner(call: &HdfsCall) -> HdfsResult<Reply> {
    let now = call.visible(&open_file::look(call).await?).await?.attributes;
    let stays = |name, id: u32| call.request.text(name).is_none_or(|text| text.is_empty() || text == id.to_string());
    match (stays("owner", now.uid) || call.request.text("owner") == call.request.user()) && stays("group", now.gid) {
        true => Ok(Reply::ok()),
        false => Err(Exception::AccessControl.because("Owners and groups are changed only through a mount.")),
    }
}

/// Jobs ask for more replicas of their own files. The cluster's redundancy decides that.
pub async fn set_replication(call: &HdfsCall) -> HdfsResult<Reply> {
    let is_file =
        !call.path().tree.is_empty() && call.visible(&open_file::look(call).await?).await?.directory.is_none();
    Ok(json::boolean(is_file))
}

pub async fn set_times(call: &HdfsCall) -> HdfsResult<Reply> {
    let time = |name: &str| match call.request.value::<i64>(name)? {
        None | Some(-1) => Ok(None),
        Some(ms @ 0..) => Ok(Some(NewTime { time: Some(tree::time::of_ms(ms as u64)) })),
        Some(_) => Err(call.request.invalid(name)),
    };
    let set = SetAttributes {
        accessed: time("accesstime")?,
        modified: time("modificationtime")?,
        ..SetAttributes::default()
    };
    set_attributes(call, set, |key| on_key(Operation::PutObject, key)).await
}

/// `need` takes the key of a file, or the prefix of a directory.
async fn set_attributes(
    call: &HdfsCall,
    set: SetAttributes,
    need: fn(&str) -> RequiredPermissions,
) -> HdfsResult<Reply> {
    let mut looked = call.look().await?;
    if looked.view.found.is_none() {
        call.authorize(&looked.tree, need(&call.path().key)).await?;
        looked = open_file::look(call).await?;
    }
    let key = if looked.is_directory() { call.path().prefix() } else { call.path().key.clone() };
    let tree = call.authorize(&looked.tree, need(&key)).await?;
    let inode = looked.view.found.ok_or(Code::NoSuchKey)?.attributes.inode;
    call.objects().change_path(&tree, &call.path().key, Some(inode), PathChange::SetAttributes(set.into())).await?;
    Ok(Reply::ok())
}
