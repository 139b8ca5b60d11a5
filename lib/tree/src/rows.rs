//! The interface to the store that holds a tree's rows and blobs.

use proto::bucket::SettingEntry;
use proto::counter::{Direction, StoredCounter};
use proto::meta::NewBody;
use proto::refusal::Refusal;
use proto::rows::{BlobRow, Versioning};
use proto::tree::errno::Errno;
use proto::tree::rows::{Piece, Totals};

/// Why an operation did not happen.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TreeError {
    /// The answer for the application.
    #[error(transparent)]
    Errno(#[from] Errno),
    /// Stored bytes were not accepted, for instance because their session has ended: store them again.
    #[error("{text}")]
    Refused { refusal: Refusal, text: String },
    /// Rows cannot be read: the replica stops.
    #[error("{0}")]
    Damaged(String),
}

/// The result of an operation.
pub type Result<T> = std::result::Result<T, TreeError>;

/// A row as it is stored.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// An account's quota, and how much of it everything that the account owns is using.
#[derive(Clone, Copy, Debug)]
pub struct OwnerQuota {
    pub limit_bytes: u64,
    pub used_bytes: u64,
}

impl OwnerQuota {
    pub fn left_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    pub fn is_exceeded(self) -> bool {
        self.used_bytes > self.limit_bytes
    }
}

/// What a snapshot records about its bucket beside the rows.
#[derive(Default)]
pub struct BucketState {
    pub settings: Vec<SettingEntry>,
    pub versioning: Versioning,
    /// Only of a flat bucket.
    pub totals: Option<Totals>,
}

/// The rows of one tree, and the blobs and sessions they refer to. Reads see earlier writes.
pub trait Rows {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;
    /// At most `max` rows whose keys begin with `prefix` and are not below `from`, in order.
    fn scan(&self, prefix: &[u8], from: &[u8], max: usize) -> Result<Vec<KeyValue>>;
    /// Writes a row.
    fn put(&mut self, key: &[u8], value: Vec<u8>);
    fn delete(&mut self, key: &[u8]);

    /// The cluster's feature level, while a command is applied.
    fn feature_level(&self) -> u64;
    /// Whether a session has begun and not ended.
    fn is_session_alive(&self, session: u64) -> Result<bool>;
    /// Whether an export has not been deleted.
    fn has_export(&self, _export: u64) -> Result<bool> {
        Ok(true)
    }
    /// Whether an NFS client has stored an open of this file.
    fn is_open_by_nfs(&self, _inode: u64) -> Result<bool> {
        Ok(false)
    }
    /// The bytes of the deleted files that NFS clients keep, and that count against this directory's quota.
    fn kept_bytes(&self, _directory: u64) -> Result<u64> {
        Ok(0)
    }
    /// Sets one file's part of that, which ends when the file is purged. Returns whether it has changed.
    fn set_kept_bytes(&mut self, _directory: u64, _inode: u64, _bytes: u64) -> Result<bool> {
        Ok(false)
    }
    /// The name under which a session was registered; empty once it is forgotten.
    fn session_name(&self, _session: u64) -> Result<String> {
        Ok(String::new())
    }
    /// Sets whether the outcomes of a session's commands outlive it.
    fn keep_outcomes(&mut self, _session: u64, _keeps: bool) -> Result<()> {
        Ok(())
    }

    /// Makes a blob of extents that the caller has stored.
    fn create_blob(&mut self, body: &NewBody) -> Result<u64>;
    /// The row of a blob; an empty one if it does not exist.
    fn blob(&self, blob: u64) -> Result<BlobRow>;
    /// Divides a blob into the bytes before a logical offset and the rest. Both halves keep their logical offsets.
    /// A blob that has several holders, or lies in a remote, stays whole and gets one more holder.
    fn split_blob(&mut self, blob: u64, offset: u64) -> Result<(u64, u64)>;
    /// Makes a blob of the bytes of these pieces, each of which becomes a holder of it and releases its own. With `None` nothing has changed.
    fn join_blobs(&mut self, _pieces: &[Piece]) -> Result<Option<u64>> {
        Ok(None)
    }
    /// Counts one more holder.
    fn share_blob(&mut self, blob: u64) -> Result<()>;
    /// Releases one reference to the blob of a piece. A blob may have thousands of extents, so the release may be deferred.
    fn release_blob(&mut self, blob: u64) -> Result<()>;
    /// The same for a blob of an S3 object, whose release may be deferred at older feature levels too.
    fn release_blob_of_object(&mut self, blob: u64) -> Result<()> {
        self.release_blob(blob)
    }

    fn bucket_state(&self) -> Result<BucketState> {
        Ok(BucketState::default())
    }

    /// Present if the quota of the tree's account covers it.
    fn owner_quota(&self) -> Result<Option<OwnerQuota>> {
        Ok(None)
    }
    /// The tree's share in that quota has changed by so much.
    fn charge_owner(&mut self, _bytes: i64) -> Result<()> {
        Ok(())
    }

    /// Whether the simulator's injected bug is on that drops a row from the index by write tick when the row is kept
    /// for a snapshot.
    fn unindexes_kept_rows(&self) -> bool {
        false
    }

    /// The result of the operation depends on this unit.
    fn note_read(&self, _unit: u64) {}

    /// Returns a stored counter after it is raised or lowered by `amount`. The metaserver also reports one that reaches a bound.
    fn counted(&self, counter: StoredCounter, direction: Direction, value: u64, amount: u64) -> u64 {
        counter.step(direction, value, amount, self.feature_level()).value
    }

    fn raised(&self, counter: StoredCounter, value: u64, amount: u64) -> u64 {
        self.counted(counter, Direction::Up, value, amount)
    }

    fn lowered(&self, counter: StoredCounter, value: u64, amount: u64) -> u64 {
        self.counted(counter, Direction::Down, value, amount)
    }

    /// Raises a counter by a positive `change`, and lowers it by a negative one.
    fn changed(&self, counter: StoredCounter, value: u64, change: i64) -> u64 {
        self.counted(counter, if change < 0 { Direction::Down } else { Direction::Up }, value, change.unsigned_abs())
    }
}

/// Fails with `errno` unless the condition holds.
pub(crate) fn require(condition: bool, errno: Errno) -> Result<()> {
    if condition { Ok(()) } else { Err(errno.into()) }
}
