//! Queries of tree buckets: those of mounts, and S3's.

use std::collections::BTreeSet;

use proto::meta::ChunkEntry;
use proto::query::{AskObject, AskObjects, View};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, AskTree, Question, TreeView};
use tree::operations;
use tree::rows::TreeError;

use crate::server::context::Context;
use crate::server::error::MetaServerError;

pub(super) fn answer(context: &Context, ask: &AskTree) -> Result<View, MetaServerError> {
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
    Ok(View { tree: Some(Box::new(answer)), chunks, ..View::default() })
}

/// A file as an object, with the first page of its map.
pub(super) fn object(context: &Context, ask: &AskObject) -> Result<View, MetaServerError> {
    let found = context.read_tree(ask.bucket, |tree| {
        if tree::objects::is_in_place(tree, &ask.key)? { tree::objects::head(tree, &ask.key) } else { Ok(None) }
    })?;
    let Some((inode, row)) = found else {
        return Ok(View::default());
    };
    let question = Some(Question::Map(AskMap { inode, offset: 0, len: row.size }));
    let map = AskTree { bucket: ask.bucket, question, ..AskTree::default() };
    let view = if row.size == 0 { View::default() } else { answer(context, &map)? };
    Ok(View { object: Some(row), ..view })
}

pub(super) fn objects(context: &Context, ask: &AskObjects) -> Result<View, MetaServerError> {
    Ok(context.read_tree(ask.bucket, |tree| tree::listing::list(tree, ask))?)
}
