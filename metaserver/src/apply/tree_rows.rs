//! What the crate `tree` sees of a transaction: the rows of one bucket, by keys relative to it.

use platform::injected::InjectedBug;
use proto::bucket::UsageRow;
use proto::counter::{Direction, StoredCounter};
use proto::meta::NewBody;
use proto::nfs::FIRST_HOLDER;
use proto::nfs_opens::KeptFileRow;
use proto::refusal::Refusal;
use proto::rows::{BlobRow, BucketKind, SessionRow};
use proto::tree::rows::{Piece, Totals};
use proto::{keys, level};
use tree::rows::{BucketState, KeyValue, OwnerQuota, Rows, TreeError};
use tree::s3_rows;
use tree::store::Tree;
use types::ids::{BlobId, BucketId, Partition, SessionId};

use super::account_quotas::Payer;
use super::blob_queue::Releases;
use super::chunks::live_session;
use super::context::{Env, Stop};
use super::txn::Txn;
use super::{account_quotas, bucket_lookup, nfs_opens, references, settings};
use crate::store::StoreFault;

pub(super) struct TreeRows<'a, 'store> {
    txn: &'a mut Txn<'store>,
    env: &'a Env,
    bucket: BucketId,
    releases: Releases,
}

impl<'a, 'store> TreeRows<'a, 'store> {
    pub fn new(txn: &'a mut Txn<'store>, env: &'a Env, bucket: BucketId) -> Self {
        TreeRows { txn, env, bucket, releases: Releases::default() }
    }

    /// Runs an operation on a bucket that has a head. Mounts are not told of what it changes.
    pub fn run<T>(mut self, operation: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>) -> tree::rows::Result<T> {
        let now_ms = self.env.now_ms;
        Tree::run(&mut self, now_ms, operation)
    }
}

impl Rows for TreeRows<'_, '_> {
    fn get(&self, key: &[u8]) -> tree::rows::Result<Option<Vec<u8>>> {
        Ok(match s3_rows::place_of(self.bucket, key) {
            Some(place) => self.txn.get_bytes(&place)?.map(|stored| s3_rows::from_stored(&stored)),
            None => self.txn.get_bytes(&keys::tree_row(self.bucket, key))?,
        })
    }

    fn scan(&self, prefix: &[u8], from: &[u8], max: usize) -> tree::rows::Result<Vec<KeyValue>> {
        if let Some(place) = s3_rows::place_of(self.bucket, prefix) {
            let Some(from) = s3_rows::place_of(self.bucket, from.max(prefix)) else { return Ok(Vec::new()) };
            let rows = self.txn.scan_prefix_from(&place, &from, max)?.into_iter();
            return Ok(rows.map(|(place, stored)| (s3_rows::key_of(&place), s3_rows::from_stored(&stored))).collect());
        }
        let [prefix, from] = [prefix, from].map(|key| keys::tree_row(self.bucket, key));
        let mut rows = self.txn.scan_prefix_from(&prefix, &from, max)?;
        rows.iter_mut().for_each(|(key, _)| drop(key.drain(..keys::TREE_PREFIX_LEN)));
        Ok(rows)
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        match s3_rows::place_of(self.bucket, key) {
            Some(place) => self.txn.put_bytes(place, s3_rows::to_stored(&value)),
            None => self.txn.put_bytes(keys::tree_row(self.bucket, key), value),
        }
    }

    fn delete(&mut self, key: &[u8]) {
        self.txn.delete(s3_rows::place_of(self.bucket, key).unwrap_or_else(|| keys::tree_row(self.bucket, key)));
    }

    fn feature_level(&self) -> u64 {
        self.env.level
    }

    fn is_session_alive(&self, session: u64) -> tree::rows::Result<bool> {
        if session >= FIRST_HOLDER {
            return Ok(self.txn.get_bytes(&keys::nfs::holder(session))?.is_some());
        }
        match live_session(self.txn, SessionId(session)) {
            Err(Stop::Fault(fault)) => Err(fault.into()),
            checked => Ok(checked.is_ok()),
        }
    }

    fn has_export(&self, export: u64) -> tree::rows::Result<bool> {
        Ok(self.txn.get_bytes(&keys::export(export))?.is_some())
    }

    fn is_open_by_nfs(&self, inode: u64) -> tree::rows::Result<bool> {
        Ok(nfs_opens::is_open(self.txn, self.bucket, inode)?)
    }

    fn kept_bytes(&self, directory: u64) -> tree::rows::Result<u64> {
        Ok(nfs_opens::kept_bytes(self.txn, self.bucket, directory)?)
    }

    fn set_kept_bytes(&mut self, directory: u64, inode: u64, bytes: u64) -> tree::rows::Result<bool> {
        Ok(nfs_opens::set_kept(self.txn, KeptFileRow { bucket: self.bucket.0, directory, inode, bytes })?)
    }

    fn session_name(&self, session: u64) -> tree::rows::Result<String> {
        if session >= FIRST_HOLDER {
            return Ok(String::from_utf8_lossy(&self.txn.get_bytes(&keys::nfs::holder(session))?.unwrap_or_default())
                .into_owned());
        }
        Ok(self.txn.get::<SessionRow>(&keys::session(Partition(0), SessionId(session)))?.unwrap_or_default().name)
    }

    fn keep_outcomes(&mut self, session: u64, keeps_outcomes: bool) -> tree::rows::Result<()> {
        let key = keys::session(Partition(0), SessionId(session));
        if let Some(row) = self.txn.get::<SessionRow>(&key)? {
            self.txn.put(key, &SessionRow { keeps_outcomes, ..row });
        }
        Ok(())
    }

    fn create_blob(&mut self, body: &NewBody) -> tree::rows::Result<u64> {
        Ok(references::create_blob(self.txn, self.env, body)?.0)
    }

    fn blob(&self, blob: u64) -> tree::rows::Result<BlobRow> {
        Ok(self.txn.get::<BlobRow>(&keys::blob(self.env.partition, BlobId(blob)))?.unwrap_or_default())
    }

    fn split_blob(&mut self, blob: u64, offset: u64) -> tree::rows::Result<(u64, u64)> {
        let [left, right] = references::split_blob(self.txn, self.env, BlobId(blob), offset)?;
        Ok((left.0, right.0))
    }

    fn join_blobs(&mut self, pieces: &[Piece]) -> tree::rows::Result<Option<u64>> {
        Ok(references::join_blobs(self.txn, self.env, pieces)?.map(|blob| blob.0))
    }

    fn share_blob(&mut self, blob: u64) -> tree::rows::Result<()> {
        Ok(references::share_blob(self.txn, self.env, BlobId(blob))?)
    }

    fn owner_quota(&self) -> tree::rows::Result<Option<OwnerQuota>> {
        let Some(bucket) = bucket_lookup::by_number(self.txn, self.bucket)? else { return Ok(None) };
        Ok(account_quotas::of_owner(self.txn, Payer::of_bucket(&bucket))?)
    }

    fn charge_owner(&mut self, bytes: i64) -> tree::rows::Result<()> {
        if let Some(bucket) = bucket_lookup::by_number(self.txn, self.bucket)? {
            let (before, after) = if bytes < 0 { (bytes.unsigned_abs(), 0) } else { (0, bytes.unsigned_abs()) };
            // The result is not checked, because the tree has already refused any change that must not exceed the
            // quota.
            account_quotas::change_other(self.txn, Payer::of_bucket(&bucket), before, after)?;
        }
        Ok(())
    }

    fn unindexes_kept_rows(&self) -> bool {
        self.txn.injected(InjectedBug::KeptRowUnindexed)
    }

    fn counted(&self, counter: StoredCounter, direction: Direction, value: u64, amount: u64) -> u64 {
        self.txn.counters.checked(counter, direction, value, amount)
    }

    fn note_read(&self, unit: u64) {
        self.txn.note_read(unit);
    }

    fn release_blob(&mut self, blob: u64) -> tree::rows::Result<()> {
        if (level::FIRST..level::BOUNDED_FILE_DELETES).contains(&self.env.level) {
            return Ok(references::release_blob(self.txn, self.env, BlobId(blob)).map(drop)?);
        }
        self.release_blob_of_object(blob)
    }

    fn release_blob_of_object(&mut self, blob: u64) -> tree::rows::Result<()> {
        // A dry run has no level, and its releases must be bounded too.
        let env = &Env { level: self.env.level.max(level::BUCKET_SNAPSHOTS), ..*self.env };
        Ok(self.releases.release_or_queue(self.txn, env, BlobId(blob)).map(drop)?)
    }

    fn bucket_state(&self) -> tree::rows::Result<BucketState> {
        let Some(bucket) = bucket_lookup::by_number(self.txn, self.bucket)? else { return Ok(BucketState::default()) };
        let usage = self.txn.get::<UsageRow>(&keys::usage(bucket.id()))?.unwrap_or_default().usage;
        Ok(BucketState {
            settings: settings::all(self.txn, &bucket)?,
            versioning: bucket.versioning(),
            totals: (bucket.kind() == BucketKind::Flat)
                .then(|| Totals { bytes: usage.bytes, objects: usage.versions() }),
        })
    }
}

impl From<StoreFault> for TreeError {
    fn from(fault: StoreFault) -> TreeError {
        TreeError::Damaged(fault.0)
    }
}

impl From<Stop> for TreeError {
    fn from(stop: Stop) -> TreeError {
        match stop {
            Stop::Refused { refusal, text } => TreeError::Refused { refusal, text },
            Stop::Fault(fault) => fault.into(),
        }
    }
}

impl From<TreeError> for Stop {
    fn from(error: TreeError) -> Stop {
        match error {
            // Outcomes are part of the replicated state, so the wording of errors stays out of them.
            TreeError::Errno(errno) => Refusal::Tree(errno).into(),
            TreeError::Refused { refusal, text } => Stop::Refused { refusal, text },
            TreeError::Damaged(text) => Stop::Fault(StoreFault(text)),
        }
    }
}
