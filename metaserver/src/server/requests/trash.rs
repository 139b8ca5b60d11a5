//! The list of buckets in the trash.

use proto::keys;
use proto::keys::partition_of;
use proto::rows::TrashRow;
use proto::trash::TrashEntry;

use crate::apply::trees;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::store::{FrozenState, StoreFault};

/// Objects of a bucket that are counted for a list.
const COUNT_MAX: u64 = 10_000;

/// The buckets in the trash, with what they hold, counted up to a bound.
pub(super) async fn list_trash(context: &Context) -> Result<Vec<TrashEntry>, StoreFault> {
    let now_ms = context.platform.clock().unix_ms();
    context
        .read_tables(move |txn| {
            txn.table(keys::table::TRASH)?.into_iter().map(|row| counted(txn, row, now_ms)).collect()
        })
        .await
}

fn counted(txn: &Txn<'_>, row: TrashRow, now_ms: u64) -> Result<TrashEntry, StoreFault> {
    // A tree knows its totals until its purge begins.
    if let Ok(status) = trees::inspect(txn, row.bucket.id(), now_ms, |tree| tree::operations::status(tree)) {
        return Ok(TrashEntry {
            row,
            objects: status.usage.files as u64,
            bytes: status.usage.bytes as u64,
            more: false,
        });
    }
    let prefix = keys::object(partition_of(row.bucket.id), row.bucket.id(), "");
    let start = prefix.as_slice().max(&row.purged_upto);
    let mut objects = 0;
    let mut bytes = 0;
    let mut more = false;
    let mut fault = None;
    txn.scan(start, keys::after_prefix(&prefix).as_deref(), &mut |_, value| {
        if objects == COUNT_MAX {
            more = true;
            return false;
        }
        match super::listing::listed("", value) {
            Ok(object) => {
                objects += 1;
                bytes += object.size;
                true
            }
            Err(error) => {
                fault = Some(error);
                false
            }
        }
    })?;
    match fault {
        Some(fault) => Err(fault),
        None => Ok(TrashEntry { row, objects, bytes, more }),
    }
}
