//! The quotas of accounts.
//!
//! Only an account with a quota has a row, so that the others' writes change one row less. The row follows every change of the
//! account's flat buckets and, for a tenant, of its trees and volumes. What lies in a drill is counted apart.

use proto::bucket::{Usage, UsageRow};
use proto::counter::StoredCounter;
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::BucketRow;
use proto::volume::VolumeRow;
use tree::rows::OwnerQuota;
use types::volume::account_of;

use super::context::{Applied, refuse};
use super::counters::Counters;
use super::txn::Txn;
use crate::store::StoreFault;

/// What a quota says about a change that was counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Within,
    /// The change has increased the usage, and the usage is now above the limit.
    Beyond,
}

/// Whose count a bucket or a volume belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Payer<'a> {
    pub account: &'a str,
    /// See [`proto::standing::Standing::quota_count`].
    pub is_in_drill: bool,
}

/// No account has this name, so it has no count.
const NOBODY: Payer<'static> = Payer { account: "", is_in_drill: false };

impl<'a> Payer<'a> {
    pub fn of_bucket(bucket: &'a BucketRow) -> Payer<'a> {
        if bucket.is_only_history { NOBODY } else { Payer { account: &bucket.owner, is_in_drill: bucket.is_of_drill } }
    }

    pub fn of_volume(volume: &'a VolumeRow) -> Payer<'a> {
        let account = account_of(&volume.name);
        if volume.is_only_history { NOBODY } else { Payer { account, is_in_drill: volume.is_drill_clone() } }
    }

    pub fn of_new_volume(name: &'a str) -> Payer<'a> {
        Payer { account: account_of(name), is_in_drill: false }
    }

    /// Its part of the account's row. Below feature level 39 there is only one.
    fn part_of(self, row: &mut UsageRow) -> &mut UsageRow {
        if self.is_in_drill && row.in_drill.is_some() { row.in_drill.get_or_insert_default() } else { row }
    }
}

/// The payer's count and quota, if the account has a quota.
pub(super) fn usage_of(txn: &Txn<'_>, payer: Payer<'_>) -> Result<Option<UsageRow>, StoreFault> {
    let row = txn.get::<UsageRow>(&keys::account_usage(payer.account))?;
    Ok(row.map(|mut row| std::mem::take(payer.part_of(&mut row))))
}

/// Whether a change from one payer to another changes a count.
pub(super) fn are_apart(txn: &Txn<'_>, one: Payer<'_>, other: Payer<'_>) -> Result<bool, StoreFault> {
    if one.account != other.account || one.is_in_drill == other.is_in_drill {
        return Ok(one != other);
    }
    Ok(txn.get::<UsageRow>(&keys::account_usage(one.account))?.is_some_and(|row| row.in_drill.is_some()))
}

/// The limit of bytes, if it covers the account's trees and volumes.
pub(super) fn of_owner(txn: &Txn<'_>, payer: Payer<'_>) -> Result<Option<OwnerQuota>, StoreFault> {
    let row = usage_of(txn, payer)?;
    let row = row.filter(|row| row.other_bytes.is_some() && row.quota.bytes != 0);
    Ok(row.map(|row| OwnerQuota { limit_bytes: row.quota.bytes, used_bytes: row.limited_usage().bytes }))
}

/// Counts a change of a flat bucket.
pub(super) fn change_flat(txn: &mut Txn<'_>, payer: Payer<'_>, before: Usage, after: Usage) -> Result<Fit, StoreFault> {
    change(txn, payer, |row, counters| {
        row.usage = counters.replaced_usage(StoredCounter::AccountUsage, row.usage, before, after);
    })
}

/// Counts that something in a tree or volume has `after` bytes in place of `before`.
pub(super) fn change_other(txn: &mut Txn<'_>, payer: Payer<'_>, before: u64, after: u64) -> Result<Fit, StoreFault> {
    change(txn, payer, |row, counters| {
        row.other_bytes =
            row.other_bytes.map(|bytes| counters.replaced(StoredCounter::AccountUsage, bytes, before, after));
    })
}

/// Counts that a volume takes `after` bytes instead of `before` in its account's quota. Refuses growth beyond the
/// quota.
pub(super) fn charge_volume(txn: &mut Txn<'_>, payer: Payer<'_>, before: u64, after: u64) -> Applied {
    let account = payer.account;
    let left_bytes = of_owner(txn, payer)?.map_or(0, OwnerQuota::left_bytes);
    if change_other(txn, payer, before, after)? == Fit::Within {
        return Ok(());
    }
    let needed = after - before;
    refuse(
        Refusal::Quota,
        format!("the quota of account {account} has {left_bytes} bytes left, and this needs {needed}"),
    )
}

/// Passes a volume on to the account of its new name, if that is another one. With another name it leaves its drill.
pub(super) fn move_volume(txn: &mut Txn<'_>, row: &VolumeRow, new_name: &str) -> Applied {
    let next = if row.name == new_name { Payer::of_volume(row) } else { Payer::of_new_volume(new_name) };
    if !are_apart(txn, Payer::of_volume(row), next)? {
        return Ok(());
    }
    charge_volume(txn, Payer::of_volume(row), row.charged_bytes(), 0)?;
    charge_volume(txn, next, 0, row.charged_bytes())
}

/// Refuses a new snapshot of a volume while its account is over quota. Writes to a volume never fail on a quota, so
/// existing snapshots can push the account over it.
pub(super) fn admit_snapshot(txn: &Txn<'_>, volume: &VolumeRow) -> Applied {
    let account = account_of(&volume.name);
    if of_owner(txn, Payer::of_volume(volume))?.is_some_and(OwnerQuota::is_exceeded) {
        return refuse(
            Refusal::Quota,
            format!("account {account} is over its quota; delete a snapshot or other data first"),
        );
    }
    Ok(())
}

fn change(txn: &mut Txn<'_>, payer: Payer<'_>, edit: impl FnOnce(&mut UsageRow, &Counters)) -> Result<Fit, StoreFault> {
    let key = keys::account_usage(payer.account);
    let Some(mut row) = txn.get::<UsageRow>(&key)? else { return Ok(Fit::Within) };
    let part = payer.part_of(&mut row);
    let before = part.limited_usage();
    edit(part, &txn.counters);
    let fit = if part.quota.allows(before, part.limited_usage()) { Fit::Within } else { Fit::Beyond };
    txn.put(key, &row);
    Ok(fit)
}
