//! The real apply on a map, with a session that owns a few chunks.

use std::collections::BTreeMap;

use metaserver::apply::apply;
use metaserver::apply::txn::Txn;
use metaserver::store::StateStore;
use metaserver::store::memory::MemoryStore;
use proto::meta::{CreateBucket, GrantChunks, PlannedChunk, RegisterSession};
use proto::operations::{Body, Command};
use proto::outcome::{Outcome, Registered};
use proto::rows::{BucketKind, ClusterRow, DiskRow, RedundancyRow};
use types::redundancy::Redundancy;

/// The account that owns every bucket.
pub(super) const OWNER: &str = "owner";
const CHUNK_CAPACITY: u64 = 1 << 26;
/// Not 0, so that a key made with the default partition is noticed.
const PARTITION: u32 = 1;

pub(super) struct StateMachine {
    pub store: StateStore,
    /// The session that owns the chunks.
    pub writer: u64,
    pub chunks: Vec<u64>,
    /// The wall clock that commands carry.
    pub now_ms: u64,
    /// The cluster clock that commands carry; 0 = none.
    pub clock_ms: u64,
    /// The last sequence number of each session.
    sequences: BTreeMap<u64, u64>,
}

impl StateMachine {
    pub fn new(feature_level: u64) -> StateMachine {
        let store = StateStore::in_memory(MemoryStore::default());
        let sequences = BTreeMap::new();
        let mut machine = StateMachine { store, writer: 0, chunks: Vec::new(), now_ms: 1000, clock_ms: 0, sequences };
        let redundancy = RedundancyRow::from(Redundancy::Copies(1));
        machine.bare(Body::InitCluster(ClusterRow {
            cluster: 1,
            feature_level,
            partitions: 4,
            redundancy,
            chunk_capacity: CHUNK_CAPACITY,
            cell_size: 4096,
            ..ClusterRow::default()
        }));
        let disk = DiskRow { store: 1, node: "n".into(), path: "/d".into(), ..DiskRow::default() };
        machine.bare(Body::RegisterDisk(disk));
        machine.writer = machine.register();
        let grant = GrantChunks {
            session: machine.writer,
            redundancy,
            cell_size: 4096,
            capacity: CHUNK_CAPACITY,
            chunks: vec![PlannedChunk { disks: vec![1] }; 3],
            ..GrantChunks::default()
        };
        machine.chunks = machine.write(Body::GrantChunks(grant)).chunks.iter().map(|entry| entry.chunk).collect();
        machine
    }

    pub fn register(&mut self) -> u64 {
        let nonce = self.sequences.len() as u64 + 1;
        let body = Body::RegisterSession(RegisterSession {
            name: format!("m{nonce}"),
            nonce,
            known_level: proto::level::CURRENT,
        });
        let session = self.bare(body).read::<Registered>().id;
        self.sequences.insert(session, 0);
        session
    }

    pub fn create_bucket(&mut self, name: &str, kind: BucketKind) -> u64 {
        let create = CreateBucket { name: name.into(), owner: OWNER.into(), kind: kind.into(), ..Default::default() };
        self.write(Body::CreateBucket(create)).bucket.expect("a bucket").id
    }

    /// Applies a command without a session. It must be accepted.
    pub fn bare(&self, body: Body) -> Outcome {
        accepted(self.run(Command { body: Some(body), ..Command::default() }))
    }

    /// Applies a command of the writer. It must be accepted.
    pub fn write(&mut self, body: Body) -> Outcome {
        accepted(self.command(self.writer, body))
    }

    pub fn command(&mut self, session: u64, body: Body) -> Outcome {
        let floor = self.sequences[&session];
        let sequence = floor + 1;
        self.sequences.insert(session, sequence);
        self.run(Command { session, sequence, floor, partition: PARTITION, body: Some(body), ..Command::default() })
    }

    fn run(&self, command: Command) -> Outcome {
        let mut txn = Txn::new(&self.store).checking_homes();
        let command = Command { now_ms: self.now_ms, clock_ms: self.clock_ms, ..command };
        let outcome = apply(&mut txn, &command).expect("rows can be read");
        metaserver::apply::homes::check(&txn, &command);
        self.store.write(&txn.into_batch()).expect("a map takes everything");
        outcome
    }
}

fn accepted(outcome: Outcome) -> Outcome {
    assert_eq!(outcome.refusal(), None, "refused: {}", outcome.text());
    outcome
}
