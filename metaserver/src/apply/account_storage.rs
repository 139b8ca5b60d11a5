//! Counts what accounts own from the rows of their buckets and volumes: when a quota is set, and for reports and checks.

use std::collections::BTreeMap;

use proto::bucket::{AccountStorage, BucketUsage, Quota, Usage, UsageRow};
use proto::bucket_snapshot::CloneRow;
use proto::keys::{self, table};
use proto::level;
use proto::rows::{BucketKind, BucketRow, TrashRow};
use proto::standing::{QuotaCount, Standing};
use proto::trash::TrashedVolumeRow;
use proto::volume::VolumeRow;
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;
use types::volume::{account_of, in_account};

use super::account_quotas::Payer;
use super::context::{Applied, Env};
use super::standings::{self, FoundIn};
use super::tree_rows::TreeRows;
use super::txn::{ROWS_AT_ONCE, Row, Txn};
use super::{account_quotas, bucket_lookup, indexes, trees};
use crate::store::StoreFault;

/// Which of an account's buckets and volumes a count covers.
#[derive(Clone, Copy)]
pub(crate) enum Counted {
    /// As quotas did below feature level 39.
    All,
    OutsideDrill,
    InDrill,
}

impl Counted {
    /// What the main count of an account's row covers.
    pub(crate) fn at_level(feature_level: u64) -> Counted {
        if feature_level >= level::STANDINGS { Counted::OutsideDrill } else { Counted::All }
    }

    pub(crate) fn covers(self, standing: Standing) -> bool {
        match self {
            Counted::All => true,
            Counted::OutsideDrill => standing.quota_count() == QuotaCount::Main,
            Counted::InDrill => standing.quota_count() == QuotaCount::OfDrill,
        }
    }
}

pub(super) fn set_quota(txn: &mut Txn<'_>, env: &Env, account: &str, quota: Quota) -> Applied {
    if quota == Quota::default() {
        txn.delete(keys::account_usage(account));
        return Ok(());
    }
    let counts_all_services = env.level >= level::TENANTS && account != ROOT_ACCOUNT;
    let count = |counted: Counted| {
        let mut usage = Usage::default();
        let mut sums = StorageSums::new(counted);
        for_each_bucket_of(txn, env, account, &mut |entry| {
            if counted.covers(entry.standing()) && entry.bucket.kind() == BucketKind::Flat {
                usage = usage.plus(entry.row.usage);
            }
            if counts_all_services { sums.add_bucket(txn, &entry) } else { Ok(()) }
        })?;
        let mut row = UsageRow { usage, quota, ..UsageRow::default() };
        if counts_all_services {
            sums.add_volumes(txn, Some(account))?;
            row.other_bytes = Some(sums.by_account.get(account).map_or(0, AccountStorage::bytes));
        }
        Ok::<_, StoreFault>(row)
    };
    let mut row = count(Counted::at_level(env.level))?;
    if env.level >= level::STANDINGS {
        row.in_drill = Some(Box::new(count(Counted::InDrill)?));
    }
    txn.put(keys::account_usage(account), &row);
    Ok(())
}

/// When the cluster rises to that level: takes what lies in a drill out of each account's count, and has the leader correct what
/// the snapshots of flat buckets have counted twice.
pub(super) fn count_by_standing(txn: &mut Txn<'_>, env: &Env) -> Applied {
    let env = &Env { level: level::STANDINGS, ..*env };
    txn.update_for_each_row(&[table::ACCOUNT_USAGE], ROWS_AT_ONCE, |txn, key, value| {
        set_quota(txn, env, &String::from_utf8_lossy(&key[1..]), UsageRow::from_bytes(value)?.quota)
    })?;
    txn.update_for_each_row(&[table::BUCKET], ROWS_AT_ONCE, |txn, _, value| {
        let bucket = BucketRow::from_bytes(value)?;
        if bucket.kind() == BucketKind::Flat && trees::share(txn, bucket.id())?.snapshots > 0 {
            TreeRows::new(txn, &env.in_partition_of(bucket.id), bucket.id()).run(tree::snapshots::count_bytes_again)?;
        }
        Ok(())
    })
}

/// Makes the quotas that tenants have cover their trees and volumes, when the cluster rises to that level.
pub(super) fn cover_all_services(txn: &mut Txn<'_>) -> Applied {
    txn.update_for_each_row(&[table::ACCOUNT_USAGE], ROWS_AT_ONCE, |txn, key, value| {
        if key != keys::account_usage(ROOT_ACCOUNT) {
            txn.put(key.to_vec(), &UsageRow { other_bytes: Some(0), ..UsageRow::from_bytes(value)? });
        }
        Ok::<_, StoreFault>(())
    })?;
    for (account, storage) in count(txn, Counted::All)? {
        account_quotas::change_other(txn, Payer { account: &account, is_in_drill: false }, 0, storage.bytes())?;
    }
    Ok(())
}

/// Fills the index of buckets by account, when the cluster rises to that level.
pub(super) fn index_by_owner(txn: &mut Txn<'_>) -> Applied {
    txn.update_for_each_row(&[table::BUCKET], ROWS_AT_ONCE, |txn, _, value| {
        let row = BucketRow::from_bytes(value)?;
        txn.put_bytes(keys::owned_bucket(&row.owner, row.id()), Vec::new());
        Ok(())
    })
}

/// The trees, volumes and snapshots of each account that has any.
pub(crate) fn count(txn: &Txn<'_>, counted: Counted) -> Result<BTreeMap<String, AccountStorage>, StoreFault> {
    let mut sums = StorageSums::new(counted);
    for_each_bucket(txn, &mut |entry| sums.add_bucket(txn, &entry))?;
    sums.add_volumes(txn, None)?;
    Ok(sums.by_account)
}

struct StorageSums {
    counted: Counted,
    by_account: BTreeMap<String, AccountStorage>,
}

impl StorageSums {
    fn new(counted: Counted) -> StorageSums {
        StorageSums { counted, by_account: BTreeMap::new() }
    }

    fn add_bucket(&mut self, txn: &Txn<'_>, entry: &BucketUsage) -> Result<(), StoreFault> {
        let is_tree = entry.bucket.kind() == BucketKind::Tree;
        if self.counted.covers(entry.standing()) && (is_tree || entry.bucket.has_history) {
            let share = trees::share(txn, entry.bucket.id())?;
            let upload_bytes = if is_tree { entry.row.usage.bytes } else { 0 };
            let tree_bytes = share.files.saturating_add(upload_bytes);
            let snapshot_bytes = share.snapshots;
            self.add(&entry.bucket.owner, &AccountStorage { tree_bytes, snapshot_bytes, ..AccountStorage::default() });
        }
        Ok(())
    }

    /// Adds the volumes of one account or of all.
    fn add_volumes(&mut self, txn: &Txn<'_>, only: Option<&str>) -> Result<(), StoreFault> {
        for_each_charged_volume(txn, only, |VolumeRow { name, size, snapshot_bytes, .. }, standing| {
            if self.counted.covers(standing) {
                self.add(
                    account_of(&name),
                    &AccountStorage { volume_bytes: size, snapshot_bytes, ..AccountStorage::default() },
                );
            }
        })
    }

    fn add(&mut self, account: &str, more: &AccountStorage) {
        let sum = self.by_account.entry(account.to_owned()).or_default();
        let total = |bytes: fn(&AccountStorage) -> u64| bytes(sum).saturating_add(bytes(more));
        *sum = AccountStorage {
            account: account.to_owned(),
            tree_bytes: total(|part| part.tree_bytes),
            volume_bytes: total(|part| part.volume_bytes),
            snapshot_bytes: total(|part| part.snapshot_bytes),
        };
    }
}

/// Visits the volumes of one account or of all. A deleted one that clones still need has the size 0.
pub(crate) fn for_each_charged_volume(
    txn: &Txn<'_>,
    only: Option<&str>,
    mut visit: impl FnMut(VolumeRow, Standing),
) -> Result<(), StoreFault> {
    let mut visit =
        |row: VolumeRow, found_in| standings::of_volume(txn, &row, found_in).map(|standing| visit(row, standing));
    let volumes = keys::volume(&only.map(|account| in_account(account, "")).unwrap_or_default());
    txn.for_each_value(&volumes, ROWS_AT_ONCE, |value| {
        let row = VolumeRow::from_bytes(value)?;
        if only.is_none_or(|only| only == account_of(&row.name)) { visit(row, FoundIn::Named) } else { Ok(()) }
    })?;
    let if_still_needed = |row: VolumeRow| (row.snapshot_bytes > 0).then_some(VolumeRow { size: 0, ..row });
    if let Some(account) = only {
        indexes::TRASHED_VOLUMES_OF_ACCOUNT.for_each(txn, account, |_, row| visit(row.volume, FoundIn::Trash))?;
        return indexes::DELETED_VOLUMES_OF_ACCOUNT
            .for_each(txn, account, |_, row| if_still_needed(row).map_or(Ok(()), |row| visit(row, FoundIn::Trash)));
    }
    txn.for_each_value(&[table::TRASHED_VOLUME], ROWS_AT_ONCE, |value| {
        visit(TrashedVolumeRow::from_bytes(value)?.volume, FoundIn::Trash)
    })?;
    txn.for_each_value(&[table::DELETED_VOLUME], ROWS_AT_ONCE, |value| {
        if_still_needed(VolumeRow::from_bytes(value)?).map_or(Ok(()), |row| visit(row, FoundIn::Trash))
    })
}

/// Every bucket, in the order of [`for_each_bucket`].
pub(crate) fn of_buckets(txn: &Txn<'_>) -> Result<Vec<BucketUsage>, StoreFault> {
    let mut all = Vec::new();
    for_each_bucket(txn, &mut |entry| {
        all.push(entry);
        Ok(())
    })?;
    Ok(all)
}

type VisitBucket<'a> = dyn FnMut(BucketUsage) -> Result<(), StoreFault> + 'a;

/// Visits every bucket with its usage row and its standing. Clones and restores count from their first page, and buckets in the trash
/// until they are purged.
pub(crate) fn for_each_bucket(txn: &Txn<'_>, visit: &mut VisitBucket<'_>) -> Result<(), StoreFault> {
    let mut visit = |bucket: BucketRow, found_in: FoundIn| visit(with_usage(txn, bucket, found_in)?);
    txn.for_each_value(&[table::BUCKET], ROWS_AT_ONCE, |value| visit(BucketRow::from_bytes(value)?, FoundIn::Named))?;
    txn.for_each_value(&[table::CLONE], ROWS_AT_ONCE, |value| {
        visit(CloneRow::from_bytes(value)?.bucket, FoundIn::Filling)
    })?;
    bucket_lookup::being_restored(txn)?.into_iter().try_for_each(|bucket| visit(bucket, FoundIn::Filling))?;
    txn.for_each_value(&[table::TRASH], ROWS_AT_ONCE, |value| {
        visit(TrashRow::from_bytes(value)?.bucket, FoundIn::Trash)
    })
}

/// Like [`for_each_bucket`], for one account.
fn for_each_bucket_of(txn: &Txn<'_>, env: &Env, account: &str, visit: &mut VisitBucket<'_>) -> Result<(), StoreFault> {
    let mut visit = |bucket: BucketRow, found_in: FoundIn| {
        if bucket.owner == account { visit(with_usage(txn, bucket, found_in)?) } else { Ok(()) }
    };
    if env.level < level::OWNED_BUCKETS {
        txn.for_each_value(&[table::BUCKET], ROWS_AT_ONCE, |value| {
            visit(BucketRow::from_bytes(value)?, FoundIn::Named)
        })?;
    }
    txn.for_each_row(&keys::owned_buckets(account), ROWS_AT_ONCE, |key, _| {
        let bucket = keys::last_u64(key).map_or(Ok(None), |bucket| bucket_lookup::by_number(txn, BucketId(bucket)))?;
        bucket.map_or(Ok(()), |bucket| visit(bucket, FoundIn::Named))
    })?;
    indexes::CLONES_OF_ACCOUNT.for_each(txn, account, |_, row| visit(row.bucket, FoundIn::Filling))?;
    bucket_lookup::being_restored(txn)?.into_iter().try_for_each(|bucket| visit(bucket, FoundIn::Filling))?;
    indexes::TRASHED_BUCKETS_OF_ACCOUNT.for_each(txn, account, |_, row| visit(row.bucket, FoundIn::Trash))
}

fn with_usage(txn: &Txn<'_>, bucket: BucketRow, found_in: FoundIn) -> Result<BucketUsage, StoreFault> {
    Ok(BucketUsage {
        row: txn.get(&keys::usage(bucket.id()))?.unwrap_or_default(),
        is_trashed: matches!(found_in, FoundIn::Trash),
        standing: standings::of_bucket(txn, &bucket, found_in)?.into(),
        bucket,
    })
}
