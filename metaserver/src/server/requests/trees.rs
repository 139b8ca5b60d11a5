//! Queries of tree buckets: those of mounts, and S3's.

use std::collections::BTreeSet;

use proto::ask::{ObjectListing, ObjectView, TreeAnswer};
use proto::meta::ChunkEntry;
use proto::query::{AskObject, AskObjects};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, AskTree, Question, TreeView};
use tree::operations;
use tree::rows::TreeError;

use crate::server::context::Context;
use crate::server::error::MetaServerError;

pub(super) fn answer(context: &Context, ask: &AskTree) -> Result<TreeAnswer, MetaServerError> {
    let answer = context.read_tree(ask.bucket, |tree| {
        if ask.sees_hidden_snapshots {
            tree.reveal_snapshots();
        }
        operations::answer(tree, &ask.caller, ask.question.as_ref().ok_or(Errno::Unsupported)?)
    });
    let answer = match answer {
        Err(TreeError::Errno(errno)) => TreeView::failed(errno),
        answer => answer?,
    };
    let extents = answer.map.iter().flat_map(|map| &map.spans).flat_map(|span| &span.extents);
    let mut chunks = Vec::new();
    for chunk in extents.map(|extent| extent.chunk).collect::<BTreeSet<u64>>() {
        chunks.extend(context.chunk(chunk)?.map(|row| ChunkEntry { chunk, row }));
    }
    Ok(TreeAnswer { tree: Some(Box::new(answer)), chunks })
}

/// A file as an object, with the first page of its map.
pub(super) fn object(context: &Context, ask: &AskObject) -> Result<ObjectView, MetaServerError> {
    let found = context.read_tree(ask.bucket, |tree| {
        if tree::objects::is_in_place(tree, &ask.key)? { tree::objects::head(tree, &ask.key) } else { Ok(None) }
    })?;
    let Some((inode, row)) = found else {
        return Ok(ObjectView::default());
    };
    let question = Some(Question::Map(AskMap { inode, offset: 0, len: row.size }));
    let map = AskTree { bucket: ask.bucket, question, ..AskTree::default() };
    let TreeAnswer { tree, chunks } = if row.size == 0 { TreeAnswer::default() } else { answer(context, &map)? };
    Ok(ObjectView { object: Some(row), blobs: Vec::new(), chunks, tree })
}

pub(super) fn objects(context: &Context, ask: &AskObjects) -> Result<ObjectListing, MetaServerError> {
    Ok(context.read_tree(ask.bucket, |tree| tree::listing::list(tree, ask))?)
}
