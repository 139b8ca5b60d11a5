//! The usage of all buckets, and the quotas, trees and volumes of accounts.

use proto::ask::UsageView;
use proto::bucket::{AccountQuota, Usage, UsageRow};
use proto::keys::table;
use proto::rows::BucketKind;
use proto::rows::ClusterRow;

use crate::apply::txn::{Row, Txn};
use crate::apply::{account_storage, trees};
use crate::server::context::Context;
use crate::store::StoreFault;

pub(super) async fn all(context: &Context) -> Result<UsageView, StoreFault> {
    let now_ms = context.platform.clock().unix_ms();
    context.read_tables(move |txn| read(txn, now_ms)).await
}

fn read(txn: &Txn<'_>, now_ms: u64) -> Result<UsageView, StoreFault> {
    let feature_level = txn.get::<ClusterRow>(&proto::keys::cluster())?.unwrap_or_default().feature_level;
    let account_storage =
        account_storage::count(txn, account_storage::Counted::at_level(feature_level))?.into_values().collect();
    let mut view = UsageView { usage: account_storage::of_buckets(txn)?, account_storage, ..UsageView::default() };
    for entry in view.usage.iter_mut().filter(|entry| entry.bucket.kind() == BucketKind::Tree) {
        // A tree knows its totals until its purge begins.
        if let Ok(status) = trees::inspect(txn, entry.bucket.id(), now_ms, |tree| tree::operations::status(tree)) {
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
