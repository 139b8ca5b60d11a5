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
use super::txn::{Row, Txn};
use super::{account_quotas, indexes, trees};
use crate::store::StoreFault;

const VOLUMES_AT_ONCE: usize = 256;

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
    let buckets = of_account(txn, env, account)?;
    let count = |counted: Counted| {
        let covered = buckets.iter().filter(|entry| counted.covers(entry.standing()));
        let flat = covered.filter(|entry| entry.bucket.kind() == BucketKind::Flat);
        let usage = flat.map(|entry| entry.row.usage).fold(Usage::default(), Usage::plus);
        let mut row = UsageRow { usage, quota, ..UsageRow::default() };
        if env.level >= level::TENANTS && account != ROOT_ACCOUNT {
            let storage = count_with(txn, &buckets, Some(account), counted)?;
            row.other_bytes = Some(storage.get(account).map_or(0, AccountStorage::bytes));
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
    for (key, value) in txn.scan_prefix(&[table::ACCOUNT_USAGE], usize::MAX)? {
        set_quota(txn, env, &String::from_utf8_lossy(&key[1..]), UsageRow::from_bytes(&value)?.quota)?;
    }
    for bucket in txn.table::<BucketRow>(table::BUCKET)? {
        if bucket.kind() == BucketKind::Flat && trees::share(txn, bucket.id())?.snapshots > 0 {
            TreeRows::new(txn, &env.in_partition_of(bucket.id), bucket.id()).run(tree::snapshots::count_bytes_again)?;
        }
    }
    Ok(())
}

/// Makes the quotas that tenants have cover their trees and volumes, when the cluster rises to that level.
pub(super) fn cover_all_services(txn: &mut Txn<'_>) -> Applied {
    for (key, value) in txn.scan_prefix(&[table::ACCOUNT_USAGE], usize::MAX)? {
        if key != keys::account_usage(ROOT_ACCOUNT) {
            txn.put(key, &UsageRow { other_bytes: Some(0), ..UsageRow::from_bytes(&value)? });
        }
    }
    for (account, storage) in count(txn, Counted::All)? {
        account_quotas::change_other(txn, Payer { account: &account, is_in_drill: false }, 0, storage.bytes())?;
    }
    Ok(())
}

/// Fills the index of buckets by account, when the cluster rises to that level.
pub(super) fn index_by_owner(txn: &mut Txn<'_>) -> Applied {
    for row in txn.table::<BucketRow>(table::BUCKET)? {
        txn.put_bytes(keys::owned_bucket(&row.owner, row.id()), Vec::new());
    }
    Ok(())
}

/// The trees, volumes and snapshots of each account that has any.
pub(crate) fn count(txn: &Txn<'_>, counted: Counted) -> Result<BTreeMap<String, AccountStorage>, StoreFault> {
    count_with(txn, &of_buckets(txn)?, None, counted)
}

/// Counts these buckets, and the volumes of one account or of all.
fn count_with(
    txn: &Txn<'_>,
    buckets: &[BucketUsage],
    only: Option<&str>,
    counted: Counted,
) -> Result<BTreeMap<String, AccountStorage>, StoreFault> {
    let mut all: BTreeMap<String, AccountStorage> = BTreeMap::new();
    let mut add = |account: &str, more: AccountStorage| {
        let sum = all.entry(account.to_owned()).or_default();
        let total = |bytes: fn(&AccountStorage) -> u64| bytes(sum).saturating_add(bytes(&more));
        *sum = AccountStorage {
            account: account.to_owned(),
            tree_bytes: total(|part| part.tree_bytes),
            volume_bytes: total(|part| part.volume_bytes),
            snapshot_bytes: total(|part| part.snapshot_bytes),
        };
    };
    for entry in buckets.iter().filter(|entry| counted.covers(entry.standing())) {
        let is_tree = entry.bucket.kind() == BucketKind::Tree;
        if is_tree || entry.bucket.has_history {
            let share = trees::share(txn, entry.bucket.id())?;
            let upload_bytes = if is_tree { entry.row.usage.bytes } else { 0 };
            let tree_bytes = share.files.saturating_add(upload_bytes);
            let snapshot_bytes = share.snapshots;
            add(&entry.bucket.owner, AccountStorage { tree_bytes, snapshot_bytes, ..AccountStorage::default() });
        }
    }
    for_each_charged_volume(txn, only, |VolumeRow { name, size, snapshot_bytes, .. }, standing| {
        if counted.covers(standing) {
            add(account_of(&name), AccountStorage { volume_bytes: size, snapshot_bytes, ..AccountStorage::default() });
        }
    })?;
    Ok(all)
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
    txn.for_each_value(&volumes, VOLUMES_AT_ONCE, |value| {
        let row = VolumeRow::from_bytes(value)?;
        if only.is_none_or(|only| only == account_of(&row.name)) { visit(row, FoundIn::Named) } else { Ok(()) }
    })?;
    let if_still_needed = |row: VolumeRow| (row.snapshot_bytes > 0).then_some(VolumeRow { size: 0, ..row });
    if let Some(account) = only {
        let trashed = indexes::TRASHED_VOLUMES_OF_ACCOUNT.find(txn, account)?.into_iter().map(|row| row.volume);
        let deleted = indexes::DELETED_VOLUMES_OF_ACCOUNT.find(txn, account)?.into_iter().filter_map(if_still_needed);
        return trashed.chain(deleted).try_for_each(|row| visit(row, FoundIn::Trash));
    }
    txn.for_each_value(&[table::TRASHED_VOLUME], VOLUMES_AT_ONCE, |value| {
        visit(TrashedVolumeRow::from_bytes(value)?.volume, FoundIn::Trash)
    })?;
    txn.for_each_value(&[table::DELETED_VOLUME], VOLUMES_AT_ONCE, |value| {
        if_still_needed(VolumeRow::from_bytes(value)?).map_or(Ok(()), |row| visit(row, FoundIn::Trash))
    })
}

/// Every bucket with its usage row and its standing. Clones and restores count from their first page, and buckets in the trash until they are purged.
pub(crate) fn of_buckets(txn: &Txn<'_>) -> Result<Vec<BucketUsage>, StoreFault> {
    with_usage(txn, txn.table(table::BUCKET)?, txn.table(table::CLONE)?, txn.table(table::TRASH)?)
}

/// Like [`of_buckets`], for one account.
fn of_account(txn: &Txn<'_>, env: &Env, account: &str) -> Result<Vec<BucketUsage>, StoreFault> {
    let mut named = if env.level < level::OWNED_BUCKETS { txn.table(table::BUCKET)? } else { Vec::new() };
    for bucket in
        txn.scan_prefix(&keys::owned_buckets(account), usize::MAX)?.iter().filter_map(|(key, _)| keys::last_u64(key))
    {
        named.extend(super::bucket_lookup::by_number(txn, BucketId(bucket))?);
    }
    let clones = indexes::CLONES_OF_ACCOUNT.find(txn, account)?;
    let trashed = indexes::TRASHED_BUCKETS_OF_ACCOUNT.find(txn, account)?;
    Ok(with_usage(txn, named, clones, trashed)?.into_iter().filter(|entry| entry.bucket.owner == account).collect())
}

/// These buckets and those that are being restored, each with its usage row.
fn with_usage(
    txn: &Txn<'_>,
    named: Vec<BucketRow>,
    clones: Vec<CloneRow>,
    trashed: Vec<TrashRow>,
) -> Result<Vec<BucketUsage>, StoreFault> {
    let named = named.into_iter().map(|bucket| (bucket, FoundIn::Named));
    let filling = clones.into_iter().map(|row| row.bucket).chain(super::bucket_lookup::being_restored(txn)?);
    let trashed = trashed.into_iter().map(|row| (row.bucket, FoundIn::Trash));
    let mut all = Vec::new();
    for (bucket, found_in) in named.chain(filling.map(|bucket| (bucket, FoundIn::Filling))).chain(trashed) {
        all.push(BucketUsage {
            row: txn.get(&keys::usage(bucket.id()))?.unwrap_or_default(),
            is_trashed: matches!(found_in, FoundIn::Trash),
            standing: standings::of_bucket(txn, &bucket, found_in)?.into(),
            bucket,
        });
    }
    Ok(all)
}
