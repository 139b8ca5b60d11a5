//! The list of buckets in the trash.

use proto::keys;
use proto::keys::partition_of;
use proto::rows::TrashRow;
use proto::trash::TrashEntry;

use crate::server::context::Context;
use crate::store::StoreFault;

/// Objects of a bucket that are counted for a list.
const COUNT_MAX: u64 = 10_000;

/// The buckets in the trash, with what they hold, counted up to a bound.
pub(super) async fn list_trash(context: &Context) -> Result<Vec<TrashEntry>, StoreFault> {
    let mut entries = Vec::new();
    for row in context.trashed_buckets()? {
        entries.push(counted(context, row)?);
        platform::tasks::yield_now().await;
    }
    Ok(entries)
}

fn counted(context: &Context, row: TrashRow) -> Result<TrashEntry, StoreFault> {
    // A tree knows its totals until its purge begins.
    if let Ok(status) = context.read_tree(row.bucket.id(), |tree| tree::operations::status(tree)) {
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
    context.replica.store().scan(start, keys::after_prefix(&prefix).as_deref(), &mut |_, value| {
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
