//! The operations that change nothing.

use bytes::Bytes;
use client::object::api::BucketInfo;
use futures_util::{StreamExt, stream};
use proto::tree::paths::{PathEntry, PathView};
use serde_json::{Value, json};

use super::call::{HdfsCall, SECOND_STEP, on_key, to_list_names};
use super::errors::{Exception, HdfsError, HdfsResult, not_a_file};
use super::json;
use crate::authorization::permissions;
use crate::errors::Code;
use crate::operations::object::get;
use crate::protocol::operation::Operation;
use crate::protocol::reply::{Reply, ReplyBody};

pub async fn status(call: &HdfsCall) -> HdfsResult<PathEntry> {
    if call.path().tree.is_empty() {
        return Ok(json::top_entry(None));
    }
    Box::pin(async { call.visible(&call.look().await?).await }).await
}

pub async fn summary(call: &mut HdfsCall) -> HdfsResult<Value> {
    if call.path().tree.is_empty() {
        return Ok(json::summary(&Box::pin(sum_of_trees(call)).await?));
    }
    let looked = call.look().await?;
    if looked.is_directory() {
        call.authorize(&looked.tree, permissions::to_list(&call.path().prefix())).await?;
    }
    Ok(json::summary(&call.visible(&looked).await?))
}

/// As in HDFS, a directory that the sender may not list fails the whole sum.
async fn sum_of_trees(call: &mut HdfsCall) -> HdfsResult<PathEntry> {
    let mut top = json::top_entry(None);
    let sum = &mut top.directory.get_or_insert_default().usage;
    for tree in call.own_trees().await? {
        call.s3.meter.pace(1, 0).await?;
        let tree = call.authorize(&tree, permissions::to_list("")).await?;
        let root = call.objects().stat_path(&tree, "").await?.found;
        let usage = root.and_then(|root| root.directory).unwrap_or_default().usage;
        sum.bytes = sum.bytes.saturating_add(usage.bytes);
        sum.files += usage.files;
        sum.directories += usage.directories + 1;
    }
    Ok(top)
}

/// Answers by the policies, since permissions do not bind the holder of a key.
pub async fn check_access(call: &HdfsCall) -> HdfsResult<Reply> {
    let is_valid = |text: &&str| matches!(text.as_bytes(), [b'r' | b'-', b'w' | b'-', b'x' | b'-']);
    let wanted = call.request.text("fsaction").filter(is_valid).ok_or_else(|| call.request.invalid("fsaction"))?;
    let looked = call.look().await?;
    call.visible(&looked).await?;
    let prefix = call.path().prefix();
    let needs = match looked.is_directory() {
        true => [to_list_names(&prefix), on_key(Operation::PutObject, &prefix)],
        false => [Operation::GetObject, Operation::PutObject].map(|operation| call.on_key(operation)),
    };
    for (need, _) in needs.into_iter().zip(wanted.chars()).filter(|(_, letter)| *letter != '-') {
        call.authorize(&looked.tree, need).await?;
    }
    Ok(Reply::ok())
}

/// `describe` takes the size of the file and the offset that was asked about.
pub async fn blocks(call: &HdfsCall, describe: fn(u64, u64) -> Value) -> HdfsResult<Value> {
    let offset = call.request.value("offset")?.unwrap_or(0);
    let entry = status(call).await?;
    if entry.directory.is_some() { Err(not_a_file()) } else { Ok(describe(entry.attributes.size, offset)) }
}

pub async fn open(call: &HdfsCall) -> HdfsResult<Reply> {
    let offset: u64 = call.request.value("offset")?.unwrap_or(0);
    let length: Option<u64> = call.request.value("length")?;
    let key = call.s3.key().map_err(|_| not_a_file())?;
    let tree = call.authorize(&call.tree().await?, call.on_key(Operation::GetObject)).await?;
    let file = match call.objects().head(&tree, &key).await.map_err(HdfsError::from) {
        Err(error) if error.exception == Exception::NotFound && call.look().await?.is_directory() => Err(not_a_file()),
        found => found,
    }?;
    if offset > file.size {
        return Err(Exception::EndOfFile.because(format!("The offset {offset} lies beyond its {} bytes.", file.size)));
    }
    // Hadoop opens a file before it seeks. An answer with bytes would begin to read the whole file in vain.
    if !call.request.flag(SECOND_STEP)? && (length.is_none() || call.request.flag("noredirect")?) {
        return call.redirect();
    }
    let len = length.unwrap_or(u64::MAX).min(file.size - offset);
    let body = match get::body(&call.s3, &file, offset..offset + len).await {
        Err(error) if error.code == Code::NoSuchKey => return Err(Code::OperationAborted.into()),
        body => body?,
    };
    let reply = Reply { body, ..Reply::ok() };
    Ok(reply.with("content-type", "application/octet-stream").with("content-length", &len.to_string()))
}

/// A directory of any size is one document, which is sent page by page. If a page cannot be read, the document breaks off, so
/// that no client takes a part for the whole.
pub async fn list(call: &mut HdfsCall) -> HdfsResult<Reply> {
    const END: &str = "]}}";
    let (tree, first) = first_page(call, "").await?;
    let user = call.request.user().map(str::to_owned);
    let entries = statuses(&first, user.as_deref());
    let beginning = format!("{{\"FileStatuses\":{{\"FileStatus\":[{}", entries.trim_start_matches(','));
    let Some(next) = first.next else { return Ok(json::with_body(ReplyBody::Whole((beginning + END).into()))) };
    let source = (call.objects().clone(), tree, call.path().key.clone(), call.s3.meter.clone(), user);
    let inode_of = |page: Option<&PathEntry>| page.map(|directory| directory.attributes.inode);
    let inode = inode_of(first.found.as_ref());
    let rest = stream::unfold((source, Some(next)), move |(source, after)| async move {
        let (objects, tree, key, meter, user) = &source;
        let after = after?;
        meter.pace(1, 0).await.ok()?;
        let page = objects.list_path(tree, key, after).await;
        let page = page.inspect_err(|error| tracing::warn!(%error, "a listing breaks off")).ok()?;
        let text = statuses(&page, user.as_deref()) + if page.next.is_none() { END } else { "" };
        (inode_of(page.found.as_ref()) == inode).then(|| (Bytes::from(text), (source, page.next)))
    });
    Ok(json::with_body(ReplyBody::Delayed(Box::pin(stream::iter([beginning.into()]).chain(rest)))))
}

/// Clients only ask whether `remainingEntries` is 0, and fail if an announced page is empty.
pub async fn list_batch(call: &mut HdfsCall) -> HdfsResult<Value> {
    let after = call.request.text("startafter").unwrap_or("").to_owned();
    let (tree, mut page) = first_page(call, &after).await?;
    if let Some(next) = page.next.take_if(|_| page.entries.len() == 1) {
        let second = call.objects().list_path(&tree, &call.path().key, next).await?;
        page.entries.extend(second.entries);
        page.next = second.next;
    }
    let held_back = page.entries.pop_if(|_| page.next.is_some());
    let entries = Vec::from_iter(page.entries.iter().map(|entry| json::file_status(entry, call.request.user())));
    Ok(json!({"DirectoryListing": {
        "partialListing": {"FileStatuses": {"FileStatus": entries}},
        "remainingEntries": held_back.iter().len(),
    }}))
}

/// The listing of a file has that file as its only entry.
async fn first_page(call: &mut HdfsCall, after: &str) -> HdfsResult<(BucketInfo, PathView)> {
    if call.path().tree.is_empty() {
        let trees = call.own_trees().await?.into_iter().filter(|tree| tree.name.as_str() > after);
        let entries = trees.map(|tree| json::top_entry(Some(&tree))).collect();
        return Ok((BucketInfo::default(), PathView { entries, ..PathView::default() }));
    }
    let looked = call.look().await?;
    if !looked.is_directory() {
        let entries = vec![call.visible(&looked).await?];
        return Ok((looked.tree, PathView { entries, ..PathView::default() }));
    }
    let tree = call.authorize(&looked.tree, to_list_names(&call.path().prefix())).await?;
    let page = call.objects().list_path(&tree, &call.path().key, after.to_owned().into()).await?;
    page.found.as_ref().and_then(|found| found.directory).ok_or(Code::OperationAborted)?;
    Ok((tree, page))
}

/// Each entry follows a comma.
fn statuses(page: &PathView, user: Option<&str>) -> String {
    page.entries.iter().flat_map(|entry| [",".to_owned(), json::file_status(entry, user).to_string()]).collect()
}
