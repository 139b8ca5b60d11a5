//! Writes the rows of objects and uploads so that snapshots go on seeing the old ones.
//!
//! A flat bucket that has never had a snapshot pays nothing for this.

use proto::level;
use proto::rows::{BucketKind, BucketRow, ObjectRow};
use tree::s3_rows;
use tree::store::Fate;
use types::ids::BucketId;

use super::context::{Applied, Env};
use super::tree_rows::TreeRows;
use super::txn::Txn;

/// Where the changes of a bucket's rows go.
#[derive(Clone, Copy)]
pub(super) enum History {
    /// The bucket keeps no history, so rows are written directly to their tables.
    Off,
    /// Rows are written through the snapshot code of the bucket with this number, which keeps the old rows that
    /// snapshots see.
    Of(BucketId),
}

impl History {
    /// For a bucket that requests can reach.
    pub fn of(bucket: &BucketRow, env: &Env) -> History {
        let is_on = match bucket.kind() {
            BucketKind::Flat => bucket.has_history,
            BucketKind::Tree => env.level >= level::BUCKET_SNAPSHOTS,
        };
        if is_on { History::Of(bucket.id()) } else { History::Off }
    }

    /// Writes a row that names no blobs, or one whose place is free.
    pub fn put(self, txn: &mut Txn<'_>, env: &Env, place: Vec<u8>, row: Vec<u8>) -> Applied {
        match self {
            History::Off => txn.put_bytes(place, row),
            History::Of(bucket) => {
                TreeRows::new(txn, env, bucket).run(|tree| tree.put_bytes(&s3_rows::key_of(&place), &row))?;
            }
        }
        Ok(())
    }

    /// A row that is kept takes its references to blobs along.
    pub fn delete(self, txn: &mut Txn<'_>, env: &Env, place: Vec<u8>) -> Applied<Fate> {
        let History::Of(bucket) = self else {
            txn.delete(place);
            return Ok(Fate::Dropped);
        };
        Ok(TreeRows::new(txn, env, bucket).run(|tree| tree.take_out(&s3_rows::key_of(&place)))?)
    }

    /// See [`s3_rows::count_removed`].
    pub fn count_removed(self, txn: &mut Txn<'_>, env: &Env, place: &[u8], version: &ObjectRow) -> Applied<u64> {
        let History::Of(bucket) = self else { return Ok(0) };
        Ok(TreeRows::new(txn, env, bucket)
            .run(|tree| s3_rows::count_removed(tree, &s3_rows::key_of(place), version))?)
    }
}
