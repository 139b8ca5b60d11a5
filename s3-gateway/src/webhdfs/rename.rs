//! RENAME of a file or a directory, in one command. It takes the rights of a copy and of the deletion of its source.
//!
//! Hadoop has two renames. The older one moves its source into a destination that is a directory, and answers `false` to most
//! failures. The newer one, which has the parameter `renameoptions`, takes the destination literally and reports errors.

use client::object::api::{BucketInfo, ListQuery, ObjectInfo, ObjectSummary};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::tree::paths::{PathChange, RenamePath};
use types::names::ObjectKey;

use super::call::{HdfsCall, Looked, to_edit};
use super::errors::{Exception, HdfsResult};
use super::request::HdfsPath;
use super::{json, open_file};
use crate::authorization::required::RequiredPermissions;
use crate::authorization::{controls, permissions};
use crate::errors::Code;
use crate::operations::object::rename::authorize_move;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

const PAGE_FILES: usize = 1000;
const FILES_AT_ONCE: usize = 32;
/// For its account's share, looking at so many files counts as one request.
const FILES_PER_REQUEST: u64 = 100;

struct MovedPath {
    tree: BucketInfo,
    /// `None` for a directory.
    file: Option<ObjectInfo>,
}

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
    let moved = match source.is_directory() {
        true => MovedPath { tree: authorize_directory(call, &source.tree, &to).await?, file: None },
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
    let inode = entry.attributes.inode;
    match &moved.file {
        Some(file) => call.objects().change_file(&moved.tree, file, inode, change).await?,
        None => call.objects().change_path(&moved.tree, &from.key, Some(inode), change).await?,
    };
    Ok(true)
}

async fn authorize_directory(call: &HdfsCall, tree: &BucketInfo, to: &HdfsPath) -> HdfsResult<BucketInfo> {
    let writing = permissions::on_subtree(&[Operation::PutObject], &to.prefix());
    call.authorize(tree, RequiredPermissions { creates_object: Some(true), ..writing }).await?;
    let taking = permissions::on_subtree(&[Operation::GetObject, Operation::DeleteObject], &call.path().prefix());
    let tree = call.authorize(tree, taking).await?;
    let blocks_public_acls =
        controls::has_acls(&tree) && controls::public_block(&tree).is_some_and(|block| block.block_public_acls);
    let for_any_file = async {
        call.s3.authorize(tree.clone(), permissions::to_put_anything(&to.prefix()).into()).await?;
        let reading_tags = permissions::on_subtree(&[Operation::GetObjectTagging], &call.path().prefix());
        call.s3.authorize(tree.clone(), reading_tags.into()).await
    };
    match for_any_file.await {
        Ok(_) if !blocks_public_acls => {}
        Err(error) if error.code != Code::AccessDenied => return Err(error.into()),
        _ => authorize_each_file(call, &tree, to).await?,
    }
    Ok(tree)
}

/// For a sender who may not put everything there, or not read all tags. Only such a sender's rename takes longer with more files.
async fn authorize_each_file(call: &HdfsCall, tree: &BucketInfo, to: &HdfsPath) -> HdfsResult<()> {
    let mut query = ListQuery { prefix: call.path().prefix(), max_keys: PAGE_FILES, ..ListQuery::default() };
    loop {
        let page = call.objects().list(tree, &query).await?;
        call.s3.meter.pace(page.objects.len() as u64 / FILES_PER_REQUEST, 0).await?;
        let prefix = &query.prefix;
        let judge = async |listed: &ObjectSummary| {
            let Ok(key) = ObjectKey::new(&listed.key) else { return Ok(()) };
            let Some(file) = call.objects().head_to_edit(tree, &key).await? else { return Ok(()) };
            let key = &format!("{}{}", to.prefix(), file.key.strip_prefix(prefix).unwrap_or(&file.key));
            authorize_move(&call.s3, tree, &file, key).await.map(drop)
        };
        stream::iter(&page.objects).map(judge).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
        if !page.truncated {
            return Ok(());
        }
        query.after = page.next_after;
    }
}

async fn authorize_file(call: &HdfsCall, tree: &BucketInfo, to: &HdfsPath) -> HdfsResult<MovedPath> {
    call.authorize(tree, to_edit(&to.key)).await?;
    let readable = call.authorize(tree, call.on_key(Operation::GetObject)).await?;
    let file = call.objects().head_to_edit(&readable, &call.s3.key()?).await?.ok_or(Code::OperationAborted)?;
    call.authorize(tree, call.on_key(Operation::DeleteObject)).await?;
    let tree = authorize_move(&call.s3, &readable, &file, &to.key).await?;
    if open_file::is_open(call, &tree, &file).await? {
        return Err(Exception::Io.because("It is still being written. Close it before you rename it."));
    }
    Ok(MovedPath { tree, file: Some(file) })
}
