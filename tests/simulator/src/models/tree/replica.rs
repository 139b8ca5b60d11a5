//! The real apply on a map, with one tree bucket. A vector stands in for the chunkservers.

use bytes::Bytes;
use metaserver::apply::trees;
use proto::meta::NewBody;
use proto::operations::Body;
use proto::outcome::{Outcome, Progress};
use proto::refusal::Refusal;
use proto::rows::{BucketKind, ExtentRow};
use proto::tree::change::{Action, Caller, Change, ChangeTree, MaintainTree, ManageTree};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, Question, Span, TreeView};
use proto::tree::rows::Attributes;
use tree::rows::TreeError;
use tree::store::Tree;
use types::ids::BucketId;

use crate::draw::Draw;
use crate::models::state_machine::StateMachine;
use crate::workloads::real_tree::RealTree;

pub(super) struct Replica {
    pub machine: StateMachine,
    bucket: BucketId,
    /// The bytes of all chunks: no two use the same offset.
    stored: Vec<u8>,
}

impl Replica {
    pub fn new() -> Replica {
        let mut machine = StateMachine::new(proto::level::CURRENT);
        Replica { bucket: BucketId(machine.create_bucket("tree", BucketKind::Tree)), machine, stored: Vec::new() }
    }

    /// Applies a change, repeatedly if it takes several commands.
    pub fn change(&mut self, session: u64, caller: Caller, change: Change) -> Result<(), Errno> {
        let body = Body::ChangeTree(ChangeTree {
            lost_lock_session: 0,
            if_version: None,
            after_write: None,
            bucket: self.bucket.0,
            caller,
            wants_transitions: false,
            change: Some(change),
        });
        while self.command(session, body.clone())?.changed.is_some_and(|changed| changed.is_partial) {}
        Ok(())
    }

    pub fn manage(&mut self, action: Action) -> Result<(), Errno> {
        self.command(self.machine.writer, Body::ManageTree(ManageTree { bucket: self.bucket.0, action: Some(action) }))
            .map(drop)
    }

    /// Does a page of background work. Returns whether there was any.
    pub fn maintain(&mut self) -> bool {
        self.command(self.machine.writer, Body::MaintainTree(MaintainTree { bucket: self.bucket.0 }))
            .expect("maintenance")
            .read::<Progress>()
            .has_more
    }

    /// Stores bytes inline or in a few extents.
    pub fn store_bytes(&mut self, draw: &Draw, bytes: Bytes) -> NewBody {
        let mut body = NewBody { size: bytes.len() as u64, ..NewBody::default() };
        if draw.chance(0.2) {
            return NewBody { inline: bytes, ..body };
        }
        let mut logical = 0;
        while logical < body.size {
            let offset = self.stored.len() as u64 + logical;
            let len = draw.between(1, body.size).min(body.size - logical);
            body.extents.push(ExtentRow { logical, chunk: *draw.pick(&self.machine.chunks), offset, len });
            logical += len;
        }
        self.stored.extend_from_slice(&bytes);
        body
    }

    pub fn inspect<T>(&self, read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>) -> Result<T, Errno> {
        trees::inspect(&self.machine.store, self.bucket, self.machine.now_ms, read).map_err(|error| match error {
            TreeError::Errno(errno) => errno,
            error => panic!("a query failed: {error}"),
        })
    }

    pub fn answer(&self, question: Question) -> Result<TreeView, Errno> {
        self.inspect(|tree| tree::operations::answer(tree, &Caller::default(), &question))
    }

    /// The whole map of a file. It is asked for in parts, so that pieces are cut.
    pub fn spans(&self, inode: u64) -> Result<Vec<Span>, Errno> {
        let mut spans = Vec::new();
        let mut offset = 0;
        loop {
            let view = self.answer(Question::Map(AskMap { inode, offset, len: 37 + 4 * offset }))?;
            let map = view.map.unwrap_or_default();
            spans.extend(map.spans);
            offset = map.end;
            if offset >= view.attributes.size {
                return Ok(spans);
            }
        }
    }

    fn command(&mut self, session: u64, body: Body) -> Result<Outcome, Errno> {
        let outcome = self.machine.command(session, body);
        match outcome.refusal() {
            None => Ok(outcome),
            Some(Refusal::Tree(errno)) => Err(errno),
            Some(_) => panic!("refused: {}", outcome.text()),
        }
    }
}

impl RealTree for Replica {
    async fn ask(&self, question: Question) -> Result<TreeView, Errno> {
        self.answer(question)
    }

    async fn read(&self, file: &Attributes) -> Result<Bytes, Errno> {
        let spans = self.spans(file.inode)?;
        let mut out = vec![0; file.size as usize];
        assert_eq!(spans.iter().map(|span| span.piece.len).sum::<u64>(), file.stored_bytes, "stored bytes of a file");
        let mut place = |offset: u64, bytes: &[u8]| out[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        for span in spans {
            place(span.piece.start, &span.piece.inline);
            for extent in span.extents {
                place(extent.logical, &self.stored[extent.offset as usize..][..extent.len as usize]);
            }
        }
        Ok(out.into())
    }
}
