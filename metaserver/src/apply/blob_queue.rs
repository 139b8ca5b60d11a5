//! Bounds what one command releases. An object of 5 TiB has millions of extents, and each changes its chunk's row.
//!
//! Blobs beyond the bound wait in a queue, from which the leader has them released page by page. A queued blob keeps its
//! row, its references and its count, as if the deleted row still named it.

use proto::counter::StoredCounter;
use proto::meta::ReleaseBlobs;
use proto::rows::{BodyRow, QueuedBlobRow};
use proto::{keys, level};
use types::ids::BlobId;

use super::context::{Applied, Env, Stop};
use super::references::release_blob;
use super::txn::Txn;

/// After so many blobs and extents a command releases no further blob.
pub(super) const RELEASED_ROWS_MAX: usize = 4096;

/// What one step of a command has released so far. From [`level::BOUNDED_FILE_DELETES`] on, all its steps are counted together.
#[derive(Default)]
pub(super) struct Releases {
    rows: usize,
}

impl Releases {
    /// Gives a body's bytes back, now or later. Returns how many extents were released and blobs queued.
    pub fn release(&mut self, txn: &mut Txn<'_>, env: &Env, body: &BodyRow) -> Result<usize, Stop> {
        body.blobs.iter().map(|part| self.release_or_queue(txn, env, BlobId(part.blob))).sum()
    }

    fn is_spent(&self, txn: &Txn<'_>, env: &Env) -> bool {
        let rows = if env.level >= level::BOUNDED_FILE_DELETES { txn.released_rows } else { self.rows };
        rows >= RELEASED_ROWS_MAX
    }

    pub fn release_or_queue(&mut self, txn: &mut Txn<'_>, env: &Env, blob: BlobId) -> Result<usize, Stop> {
        if self.is_spent(txn, env) && env.level >= level::BOUNDED_DELETES {
            let key = keys::queued_blob(env.partition, blob);
            let queued: QueuedBlobRow = txn.get(&key)?.unwrap_or_default();
            let references = txn.counters.raised(StoredCounter::BlobReferences, queued.references, 1);
            txn.put(key, &QueuedBlobRow { references });
            return Ok(1);
        }
        let extent_count = release_blob(txn, env, blob)?;
        self.rows += 1 + extent_count;
        txn.released_rows += 1 + extent_count;
        Ok(extent_count)
    }
}

/// Releases each blob once. One that is not queued is skipped, so a command that comes late or twice does no harm.
pub(super) fn release_queued(txn: &mut Txn<'_>, env: &Env, body: &ReleaseBlobs) -> Applied {
    let mut releases = Releases::default();
    for blob in body.blobs.iter().copied().map(BlobId) {
        if releases.is_spent(txn, env) {
            break;
        }
        let key = keys::queued_blob(env.partition, blob);
        match txn.get::<QueuedBlobRow>(&key)?.map(|row| row.references) {
            None => continue,
            Some(..=1) => txn.delete(key),
            Some(references) => txn.put(key, &QueuedBlobRow { references: references - 1 }),
        }
        releases.release_or_queue(txn, env, blob)?;
    }
    Ok(())
}
