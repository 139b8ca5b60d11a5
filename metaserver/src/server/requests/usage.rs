//! The usage of all buckets, and the quotas of accounts.

use proto::ask::UsageView;
use proto::bucket::{AccountQuota, Usage, UsageRow};
use proto::keys::table;
use proto::rows::BucketKind;

use crate::apply::txn::{Row, Txn};
use crate::apply::usage;
use crate::server::context::Context;
use crate::store::StoreFault;

pub(super) fn all(context: &Context) -> Result<UsageView, StoreFault> {
    let txn = Txn::new(context.replica.store());
    let mut view = UsageView { usage: usage::of_buckets(&txn)?, ..UsageView::default() };
    for entry in view.usage.iter_mut().filter(|entry| entry.bucket.kind() == BucketKind::Tree) {
        // A tree knows its totals until its purge begins.
        if let Ok(status) = context.read_tree(entry.bucket.id, |tree| tree::operations::status(tree)) {
            let usage =
                Usage { bytes: status.usage.bytes as u64, objects: status.usage.files as u64, ..Usage::default() };
            entry.row = UsageRow { usage, is_counted: true, ..UsageRow::default() };
        }
    }
    for (key, value) in txn.scan_prefix(&[table::ACCOUNT_USAGE], usize::MAX)? {
        let account = String::from_utf8_lossy(&key[1..]).into_owned();
        view.account_quotas.push(AccountQuota { account, quota: UsageRow::from_bytes(&value)?.quota });
    }
    Ok(view)
}
