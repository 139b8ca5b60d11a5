//! Queries of tree buckets: those of mounts, and S3's. Like `lookups`, they can be answered on another thread.

use std::collections::BTreeSet;

use proto::ask::{self, ObjectView, TreeAnswer, TypedQuery, View};
use proto::operations::{Ask, Query};
use proto::query::AskObject;
use proto::tree::errno::Errno;
use proto::tree::lease::UnitFacts;
use proto::tree::query::{AskMap, AskTree, FileMap, Question, TreeView};
use tree::rows::{Result, TreeError};
use tree::{operations, subtree};

use super::lookups;
use crate::apply::trees::{inspect, inspect_in};
use crate::apply::txn::Txn;
use crate::apply::{export_rows, nfs_opens};
use crate::store::FrozenState;

/// An answer, and the units on which it depends.
pub(super) struct TreeRead {
    pub view: View,
    pub units: Vec<u64>,
}

pub(super) fn answer(state: &dyn FrozenState, query: &Query, now_ms: u64) -> Result<TreeRead> {
    let mut txn = Txn::gathering_units(state);
    // The bucket may have gone since the reactor looked.
    let view = match (lookups::refusal(&txn, query)?, &query.ask) {
        (Some(refusal), _) => refusal,
        (None, Some(Ask::Tree(ask))) => {
            let mut answer = of_mount(&mut txn, ask, now_ms)?;
            // Not in `txn`: facts about a delegated unit are left out, and revoke nothing.
            answer.tree.get_or_insert_default().facts = facts(state, ask, now_ms)?;
            ask::Tree::view(answer)
        }
        (None, Some(Ask::Object(ask))) => ask::Object::view(object(&mut txn, ask, now_ms)?),
        (None, Some(Ask::Objects(ask))) => {
            ask::Objects::view(inspect_in(&mut txn, ask.bucket(), now_ms, |tree| tree::listing::list(tree, ask))?)
        }
        (None, Some(Ask::Path(ask))) => {
            ask::Path::view(Some(inspect_in(&mut txn, ask.bucket(), now_ms, |tree| tree::paths::answer(tree, ask))?))
        }
        _ => unreachable!("`queries` passes on no other kind"),
    };
    Ok(TreeRead { view, units: txn.take_read_units() })
}

fn facts(state: &dyn FrozenState, ask: &AskTree, now_ms: u64) -> Result<Vec<UnitFacts>> {
    let Some((wanted, question)) = ask.facts.zip(ask.question.as_ref()) else { return Ok(Vec::new()) };
    // A standby's rows change without a recall, so its mounts cache nothing.
    let read = |tree: &mut tree::store::Tree<'_>| match tree.head().is_read_only {
        true => Ok(Vec::new()),
        false => tree::units::read(tree, question, wanted.page_after),
    };
    match inspect(state, ask.bucket(), now_ms, read) {
        Err(TreeError::Errno(_)) => Ok(Vec::new()),
        facts => facts,
    }
}

fn of_mount(txn: &mut Txn<'_>, ask: &AskTree, now_ms: u64) -> Result<TreeAnswer> {
    let root = match ask.caller.export {
        0 => None,
        export => Some(export_rows::root_of(txn, export, ask.bucket(), false)?),
    };
    let answer = inspect_in(txn, ask.bucket(), now_ms, |tree| {
        if ask.sees_hidden_snapshots {
            tree.reveal_snapshots();
        }
        let question = ask.question.as_ref().ok_or(Errno::Unsupported)?;
        match root {
            Some(root) => subtree::answer(tree, root?, &ask.caller, question),
            None => operations::answer(tree, &ask.caller, question),
        }
    });
    let has_remote_spans = |map: &FileMap| map.spans.iter().any(|span| span.remote.is_some());
    let mut answer = match answer {
        Ok(view) if !ask.takes_remote_spans && view.map.as_ref().is_some_and(has_remote_spans) => {
            TreeView::failed(Errno::Io)
        }
        Err(TreeError::Errno(errno)) => TreeView::failed(errno),
        answer => answer?,
    };
    if let (Some(caller), Some(Question::Stat(_))) = (ask.caller.nfs, &ask.question)
        && tree::mode::is_file(answer.attributes.mode)
    {
        answer.opens = Some(Box::new(nfs_opens::of_file(txn, ask.bucket(), &answer.attributes, caller.client)?));
    }
    let extents = answer.map.iter().flat_map(|map| &map.spans).flat_map(|span| &span.extents);
    let chunks = lookups::chunks(txn, extents.map(|extent| extent.chunk).collect::<BTreeSet<u64>>())?;
    Ok(TreeAnswer { tree: Some(Box::new(answer)), chunks })
}

/// A file as an object, with the first page of its map.
fn object(txn: &mut Txn<'_>, ask: &AskObject, now_ms: u64) -> Result<ObjectView> {
    let found = inspect_in(txn, ask.bucket(), now_ms, |tree| {
        if tree::objects::is_in_place(tree, &ask.key)? { tree::objects::head(tree, &ask.key) } else { Ok(None) }
    })?;
    let Some((inode, row)) = found else {
        return Ok(ObjectView::default());
    };
    let question = Some(Question::Map(AskMap { inode, offset: 0, len: row.size }));
    let map = AskTree { bucket: ask.bucket, question, takes_remote_spans: true, ..AskTree::default() };
    let TreeAnswer { tree, chunks } = if row.size == 0 { TreeAnswer::default() } else { of_mount(txn, &map, now_ms)? };
    Ok(ObjectView { object: Some(row), chunks, tree, ..ObjectView::default() })
}
