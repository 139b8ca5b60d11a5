//! Queries of tree buckets: those of mounts, and S3's. Like `lookups`, they can be answered on another thread.

use std::collections::BTreeSet;

use proto::ask::{self, ObjectView, TreeAnswer, TypedQuery, View};
use proto::operations::{Ask, Query};
use proto::query::AskObject;
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, AskTree, Question, TreeView};
use tree::operations;
use tree::rows::{Result, TreeError};

use super::lookups;
use crate::apply::trees::inspect;
use crate::apply::txn::Txn;
use crate::store::FrozenState;

pub(super) fn answer(state: &dyn FrozenState, query: &Query, now_ms: u64) -> Result<View> {
    // The bucket may have gone since the reactor looked.
    if let Some(view) = lookups::refusal(&Txn::new(state), query)? {
        return Ok(view);
    }
    Ok(match &query.ask {
        Some(Ask::Tree(ask)) => ask::Tree::view(of_mount(state, ask, now_ms)?),
        Some(Ask::Object(ask)) => ask::Object::view(object(state, ask, now_ms)?),
        Some(Ask::Objects(ask)) => {
            ask::Objects::view(inspect(state, ask.bucket, now_ms, |tree| tree::listing::list(tree, ask))?)
        }
        _ => unreachable!("`queries` passes on no other kind"),
    })
}

fn of_mount(state: &dyn FrozenState, ask: &AskTree, now_ms: u64) -> Result<TreeAnswer> {
    let mut facts = Vec::new();
    let answer = inspect(state, ask.bucket, now_ms, |tree| {
        if ask.sees_hidden_snapshots {
            tree.reveal_snapshots();
        }
        let question = ask.question.as_ref().ok_or(Errno::Unsupported)?;
        if let Some(wanted) = ask.facts {
            facts = tree::units::read(tree, question, wanted.page_after)?;
        }
        operations::answer(tree, &ask.caller, question)
    });
    let answer = match answer {
        Err(TreeError::Errno(errno)) => TreeView { facts, ..TreeView::failed(errno) },
        answer => TreeView { facts, ..answer? },
    };
    let extents = answer.map.iter().flat_map(|map| &map.spans).flat_map(|span| &span.extents);
    let chunks = lookups::chunks(&Txn::new(state), extents.map(|extent| extent.chunk).collect::<BTreeSet<u64>>())?;
    Ok(TreeAnswer { tree: Some(Box::new(answer)), chunks })
}

/// A file as an object, with the first page of its map.
fn object(state: &dyn FrozenState, ask: &AskObject, now_ms: u64) -> Result<ObjectView> {
    let found = inspect(state, ask.bucket, now_ms, |tree| {
        if tree::objects::is_in_place(tree, &ask.key)? { tree::objects::head(tree, &ask.key) } else { Ok(None) }
    })?;
    let Some((inode, row)) = found else {
        return Ok(ObjectView::default());
    };
    let question = Some(Question::Map(AskMap { inode, offset: 0, len: row.size }));
    let map = AskTree { bucket: ask.bucket, question, ..AskTree::default() };
    let TreeAnswer { tree, chunks } =
        if row.size == 0 { TreeAnswer::default() } else { of_mount(state, &map, now_ms)? };
    Ok(ObjectView { object: Some(row), blobs: Vec::new(), chunks, tree })
}
