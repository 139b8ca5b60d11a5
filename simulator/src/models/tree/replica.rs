//! The real apply on a map, with one tree bucket. A vector stands in for the chunkservers.

use std::collections::BTreeMap;

use bytes::Bytes;
use metaserver::apply::txn::Txn;
use metaserver::apply::{apply, trees};
use metaserver::store::StateStore;
use metaserver::store::memory::MemoryStore;
use proto::meta::{Body, Command, CreateBucket, GrantChunks, NewBody, Outcome, PlannedChunk, RegisterSession, refusal};
use proto::rows::{BucketKind, ClusterRow, DiskRow, ExtentRow, RedundancyRow};
use proto::tree::change::{Action, Caller, Change, ChangeTree, MaintainTree, ManageTree};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, Question, Span, TreeView};
use proto::tree::rows::Attributes;
use tree::rows::TreeError;
use tree::store::Tree;
use types::redundancy::Redundancy;

use crate::draw::Draw;
use crate::real_tree::RealTree;

const NOW_MS: u64 = 1000;
const CHUNK_CAPACITY: u64 = 1 << 26;
/// Not 0, so that a key made with the default partition is noticed.
const PARTITION: u32 = 1;

pub(super) struct Replica {
    pub store: StateStore,
    /// The session that owns the chunks.
    pub writer: u64,
    bucket: u64,
    chunks: Vec<u64>,
    /// The bytes of all chunks: no two use the same offset.
    stored: Vec<u8>,
    /// The last sequence number of each session.
    sequences: BTreeMap<u64, u64>,
}

impl Replica {
    pub fn new() -> Replica {
        let store = StateStore::Memory(MemoryStore::default());
        let mut replica =
            Replica { store, writer: 0, bucket: 0, chunks: Vec::new(), stored: Vec::new(), sequences: BTreeMap::new() };
        let redundancy = RedundancyRow::from(Redundancy::Copies(1));
        replica.bare(Body::InitCluster(ClusterRow {
            cluster: 1,
            feature_level: proto::level::CURRENT,
            partitions: 4,
            redundancy,
            chunk_capacity: CHUNK_CAPACITY,
            cell_size: 4096,
            raised_ms: 0,
            ..ClusterRow::default()
        }));
        replica.bare(Body::RegisterDisk(DiskRow {
            store: 1,
            node: "n".into(),
            path: "/d".into(),
            ..DiskRow::default()
        }));
        replica.writer = replica.register();
        let create = CreateBucket {
            name: "tree".into(),
            owner: "owner".into(),
            kind: BucketKind::Tree as i32,
            ..CreateBucket::default()
        };
        replica.bucket = replica.command(replica.writer, Body::CreateBucket(create)).expect("a bucket").number;
        let grant = GrantChunks {
            session: replica.writer,
            redundancy,
            cell_size: 4096,
            capacity: CHUNK_CAPACITY,
            chunks: vec![PlannedChunk { disks: vec![1] }; 3],
            target_redundancy: None,
            ..GrantChunks::default()
        };
        let granted = replica.command(replica.writer, Body::GrantChunks(grant)).expect("chunks");
        replica.chunks = granted.chunks.iter().map(|entry| entry.chunk).collect();
        replica
    }

    /// Begins a session.
    pub fn register(&mut self) -> u64 {
        let nonce = self.sequences.len() as u64 + 1;
        let session = self.bare(Body::RegisterSession(RegisterSession { name: format!("m{nonce}"), nonce })).number;
        self.sequences.insert(session, 0);
        session
    }

    /// Applies a command without a session.
    pub fn bare(&self, body: Body) -> Outcome {
        self.run(&Command { now_ms: NOW_MS, body: Some(body), ..Command::default() }).expect("it has no errno")
    }

    /// Applies a change, repeatedly if it takes several commands.
    pub fn change(&mut self, session: u64, caller: Caller, change: Change) -> Result<(), Errno> {
        let body = Body::ChangeTree(ChangeTree { bucket: self.bucket, caller, change: Some(change) });
        while self.command(session, body.clone())?.changed.is_some_and(|changed| changed.is_partial) {}
        Ok(())
    }

    pub fn manage(&mut self, action: Action) -> Result<(), Errno> {
        self.command(self.writer, Body::ManageTree(ManageTree { bucket: self.bucket, action: Some(action) })).map(drop)
    }

    /// Does a page of background work. Returns whether there was any.
    pub fn maintain(&mut self) -> bool {
        self.command(self.writer, Body::MaintainTree(MaintainTree { bucket: self.bucket }))
            .expect("maintenance")
            .existed
    }

    /// Stores bytes inline or in a few extents.
    pub fn store_bytes(&mut self, draw: &Draw, bytes: Bytes) -> NewBody {
        let mut body = NewBody { size: bytes.len() as u64, ..NewBody::default() };
        if draw.chance(0.2) {
            return NewBody { inline: bytes, ..body };
        }
        let mut logical = 0;
        while logical < body.size {
            let (offset, len) =
                (self.stored.len() as u64 + logical, draw.between(1, body.size).min(body.size - logical));
            body.extents.push(ExtentRow { logical, chunk: *draw.pick(&self.chunks), offset, len });
            logical += len;
        }
        self.stored.extend_from_slice(&bytes);
        body
    }

    pub fn inspect<T>(&self, read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>) -> Result<T, Errno> {
        trees::inspect(&self.store, self.bucket, NOW_MS, read).map_err(|error| match error {
            TreeError::Errno(errno) => errno,
            error => panic!("a query failed: {error}"),
        })
    }

    pub fn answer(&self, question: Question) -> Result<TreeView, Errno> {
        self.inspect(|tree| tree::operations::answer(tree, &Caller::default(), &question))
    }

    /// The whole map of a file. It is asked for in parts, so that pieces are cut.
    pub fn spans(&self, inode: u64) -> Result<Vec<Span>, Errno> {
        let (mut spans, mut offset) = (Vec::new(), 0);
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
        let floor = self.sequences[&session];
        self.sequences.insert(session, floor + 1);
        self.run(&Command {
            session,
            sequence: floor + 1,
            floor,
            partition: PARTITION,
            now_ms: NOW_MS,
            body: Some(body),
            ..Command::default()
        })
    }

    fn run(&self, command: &Command) -> Result<Outcome, Errno> {
        let mut txn = Txn::new(&self.store);
        let outcome = apply(&mut txn, command).expect("rows can be read");
        self.store.write(&txn.into_batch()).expect("a map takes everything");
        match outcome.refusal {
            refusal::NONE => Ok(outcome),
            code => Err(Errno::of_refusal(code).unwrap_or_else(|| panic!("refused: {}", outcome.text))),
        }
    }
}

impl RealTree for Replica {
    async fn ask(&self, question: Question) -> Result<TreeView, Errno> {
        self.answer(question)
    }

    async fn read(&self, file: &Attributes) -> Result<Bytes, Errno> {
        let (spans, mut out) = (self.spans(file.inode)?, vec![0; file.size as usize]);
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
