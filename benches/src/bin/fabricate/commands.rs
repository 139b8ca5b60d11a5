//! Applies commands without Raft. The metaserver's own state machine makes the rows, so every index and counter is as a
//! real cluster would have it. It runs once, on the first replica; all replicas get the same batches.

use metaserver::apply::apply;
use metaserver::apply::txn::{Row, Txn};
use metaserver::store::{Batch, StateStore};
use proto::bucket::{Usage, UsageRow};
use proto::keys;
use proto::meta::{NewBody, PutObject};
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::rows::{BucketKind, BucketRow, ChunkRow, ClusterRow, MetaRow};
use types::ids::ChunkId;

use crate::Fallible;

/// The bucket that is filled. Its fixed name keeps the tool off clusters that were not prepared for it.
pub const BUCKET: &str = "fabricated";
const ROWS_PER_BATCH: usize = 1000;

pub struct Commands {
    states: Vec<StateStore>,
    bucket: BucketRow,
    now_ms: u64,
}

impl Commands {
    /// `states` are equal, and there is at least one. `now_ms` becomes the time of all objects.
    pub fn new(states: Vec<StateStore>, now_ms: u64) -> Fallible<Commands> {
        let txn = Txn::new(&states[0]);
        let Some(bucket) = txn.get::<BucketRow>(&keys::bucket(BUCKET))? else {
            return Err(format!("there is no bucket `{BUCKET}`; start the cluster and create it").into());
        };
        let usage = txn.get::<UsageRow>(&keys::usage(bucket.id()))?.unwrap_or_default().usage;
        if bucket.kind() != BucketKind::Flat || usage != Usage::default() {
            return Err(format!("the bucket `{BUCKET}` must be flat and empty").into());
        }
        Ok(Commands { states, bucket, now_ms })
    }

    pub fn cluster(&self) -> Fallible<ClusterRow> {
        Ok(Txn::new(&self.states[0]).get(&keys::cluster())?.ok_or("the cluster is not initialised")?)
    }

    /// The rows of a small table whose keys end in a number, by that number.
    pub fn numbered<R: Row>(&self, table: u8) -> Fallible<Vec<(u64, R)>> {
        let mut rows = Vec::new();
        for (key, value) in Txn::new(&self.states[0]).scan_prefix(&[table], usize::MAX)? {
            rows.push((keys::last_u64(&key).ok_or("a key is too short")?, R::from_bytes(&value)?));
        }
        Ok(rows)
    }

    /// Adds empty objects like the one at `model`, without commands. Such an object is one row, and counts in the bucket's usage.
    pub fn repeat_empty_object(&mut self, model: &str, mut names: impl Iterator<Item = String>) -> Fallible {
        let bucket = self.bucket.id();
        let key_of = |name: &str| keys::object(keys::partition_of(bucket), bucket, name);
        let txn = Txn::new(&self.states[0]);
        let row = txn.get_bytes(&key_of(model))?.ok_or("the first object has no row")?;
        let mut totals: UsageRow = txn.get(&keys::usage(bucket))?.unwrap_or_default();
        loop {
            let rows: Batch =
                names.by_ref().take(ROWS_PER_BATCH).map(|name| (key_of(&name), Some(row.clone()))).collect();
            if rows.is_empty() {
                break;
            }
            totals.usage = totals.usage.plus(Usage { objects: rows.len() as u64, ..Usage::default() });
            self.states.iter().try_for_each(|state| state.write(&rows))?;
        }
        // Written only once, so that RocksDB's files do not overlap and need no compaction.
        let usage = vec![(keys::usage(bucket), Some(proto::encode(&totals)))];
        Ok(self.states.iter().try_for_each(|state| state.write(&usage))?)
    }

    /// Runs `work`, and writes what its commands have changed to every replica.
    pub fn batch<T>(&mut self, work: impl FnOnce(&mut CommandBatch<'_>) -> Fallible<T>) -> Fallible<T> {
        let first = &self.states[0];
        let mut batch = CommandBatch { txn: Txn::new(first), bucket: &self.bucket, now_ms: self.now_ms };
        let result = work(&mut batch)?;
        let mut changes = Batch::new();
        for (key, value) in batch.txn.into_batch() {
            // Rows that were created and deleted within the batch are skipped. They would leave millions of tombstones,
            // which a real cluster has compacted away over the years.
            if value.is_some() || first.get(&key)?.is_some() {
                changes.push((key, value));
            }
        }
        for state in &self.states {
            state.write(&changes)?;
        }
        Ok(result)
    }
}

/// Commands whose changes are written together. A refusal is an error.
pub struct CommandBatch<'a> {
    txn: Txn<'a>,
    bucket: &'a BucketRow,
    now_ms: u64,
}

impl CommandBatch<'_> {
    /// Applies a command without a session, as the leader's own are.
    pub fn apply(&mut self, body: Body) -> Fallible<Outcome> {
        self.apply_with(Command::default(), body)
    }

    /// Applies the `sequence`th command of a session, and acknowledges the earlier ones.
    pub fn apply_in_session(&mut self, session: u64, sequence: u64, body: Body) -> Fallible<Outcome> {
        self.apply_with(Command { session, sequence, floor: sequence - 1, ..Command::default() }, body)
    }

    /// Changes a chunk's row without a command, so only fields that no index or counter follows may change.
    pub fn change_chunk(&mut self, chunk: ChunkId, change: impl FnOnce(&mut ChunkRow)) -> Fallible {
        let mut row: ChunkRow = self.txn.get(&keys::chunk(chunk))?.ok_or("a new chunk has no row")?;
        change(&mut row);
        self.txn.put(keys::chunk(chunk), &row);
        Ok(())
    }

    /// The command that stores an object in the bucket.
    pub fn put_object(&self, key: String, etag: String, body: NewBody) -> Body {
        let meta = MetaRow { etag, owner: self.bucket.owner.clone(), ..MetaRow::default() };
        Body::PutObject(PutObject { bucket: self.bucket.id, key, meta, body, ..PutObject::default() })
    }

    fn apply_with(&mut self, sender: Command, body: Body) -> Fallible<Outcome> {
        let is_volume = matches!(body, Body::CreateVolume(_));
        let partition =
            if is_volume { proto::home::VOLUME_PARTITION } else { keys::partition_of(self.bucket.id) }.0.into();
        let outcome = apply(&mut self.txn, &Command { partition, now_ms: self.now_ms, body: Some(body), ..sender })?;
        match outcome.refusal() {
            None => Ok(outcome),
            Some(refusal) => Err(format!("a command was refused: {refusal:?} {}", outcome.text()).into()),
        }
    }
}
