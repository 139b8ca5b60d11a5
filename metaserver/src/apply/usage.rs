//! The commands that set quotas and suspend accounts, and the first count of buckets that are older than the usage table.

use proto::bucket::{CountUsage, Quota, SetQuota, Usage, UsageRow};
use proto::keys::{self, table};
use proto::outcome::Progress;
use proto::refusal::Refusal;
use proto::rows::{BucketKind, ObjectRow, PartRow, TrashRow};
use proto::tenant::{NEW_ACCOUNTS, SuspendAccount};
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;

use super::account_storage;
use super::bucket_rows::{BucketRows, StoredVersion};
use super::buckets::bucket_row;
use super::context::{Applied, Env, refuse};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

/// Rows that one command counts. The parts of an upload are counted together.
const PAGE_ROWS: usize = 1000;

pub(super) fn set_quota(txn: &mut Txn<'_>, env: &Env, body: &SetQuota) -> Applied {
    if body.bucket != 0 {
        if bucket_row(txn, env, body.bucket())?.kind() == BucketKind::Tree {
            return refuse(Refusal::BucketState, "a tree bucket has quotas on its directories: bixi fs quota");
        }
        let row = txn.get(&keys::usage(body.bucket()))?.unwrap_or_default();
        txn.put(keys::usage(body.bucket()), &UsageRow { quota: body.quota, ..row });
        return Ok(());
    }
    let is_suspended = quota_of(txn, &body.account)?.is_suspended;
    account_storage::set_quota(txn, env, &body.account, Quota { is_suspended, ..body.quota })
}

pub(super) fn suspend(txn: &mut Txn<'_>, env: &Env, body: &SuspendAccount) -> Applied {
    if ["", ROOT_ACCOUNT, NEW_ACCOUNTS].contains(&body.account.as_str()) {
        return refuse(Refusal::Malformed, "only a tenant's account can be suspended");
    }
    let quota = Quota { is_suspended: body.is_suspended, ..quota_of(txn, &body.account)? };
    account_storage::set_quota(txn, env, &body.account, quota)
}

pub(crate) fn quota_of(txn: &Txn<'_>, account: &str) -> Result<Quota, StoreFault> {
    Ok(txn.get::<UsageRow>(&keys::account_usage(account))?.unwrap_or_default().quota)
}

pub(super) fn count(txn: &mut Txn<'_>, env: &Env, body: &CountUsage) -> Applied<Progress> {
    let bucket = match txn.get::<TrashRow>(&keys::trash(env.partition, body.bucket()))? {
        Some(trashed) => trashed.bucket,
        None => bucket_row(txn, env, body.bucket())?,
    };
    BucketRows::change(txn, env, &bucket, |rows| {
        if let Some(from) = rows.uncounted_from() {
            let (found, next) = count_page(rows.txn, body.bucket(), &from)?;
            rows.note_counted(found, next);
        }
        Ok(Progress { has_more: rows.uncounted_from().is_some() })
    })
}

/// The usage of a page of rows, and the key at which the next page begins.
fn count_page(txn: &Txn<'_>, bucket: BucketId, from: &[u8]) -> Result<(Usage, Option<Vec<u8>>), StoreFault> {
    let mut found = Usage::default();
    let mut read = 0;
    for table in keys::CONTENT_TABLES {
        for (place, value) in txn.scan_prefix_from(&keys::content(table, bucket, ""), from, PAGE_ROWS + 1)? {
            if read >= PAGE_ROWS {
                return Ok((found, Some(place)));
            }
            read += 1;
            if table != table::UPLOAD {
                found = found.plus(StoredVersion { place, row: ObjectRow::from_bytes(&value)? }.usage());
                continue;
            }
            let parts = keys::parts(keys::partition_of(bucket), keys::upload_of(&place).unwrap_or(0));
            for (_, value) in txn.scan_prefix(&parts, usize::MAX)? {
                found = found.plus(Usage { bytes: PartRow::from_bytes(&value)?.size, ..Usage::default() });
                read += 1;
            }
        }
    }
    Ok((found, None))
}
