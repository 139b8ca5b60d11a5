//! The quotas of accounts.
//!
//! Only an account with a quota has a row, so that the others' writes change one row less. The row follows every change of the
//! account's flat buckets and, for a tenant, of its trees and volumes.

use proto::bucket::{Usage, UsageRow};
use proto::counter::StoredCounter;
use proto::keys;
use proto::refusal::Refusal;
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

/// The limit of bytes, if it covers the account's trees and volumes.
pub(super) fn of_owner(txn: &Txn<'_>, account: &str) -> Result<Option<OwnerQuota>, StoreFault> {
    let row = txn.get::<UsageRow>(&keys::account_usage(account))?;
    let row = row.filter(|row| row.other_bytes.is_some() && row.quota.bytes != 0);
    Ok(row.map(|row| OwnerQuota { limit_bytes: row.quota.bytes, used_bytes: row.limited_usage().bytes }))
}

/// Counts a change of a flat bucket.
pub(super) fn change_flat(txn: &mut Txn<'_>, account: &str, before: Usage, after: Usage) -> Result<Fit, StoreFault> {
    change(txn, account, |row, counters| {
        row.usage = counters.replaced_usage(StoredCounter::AccountUsage, row.usage, before, after);
    })
}

/// Counts that something in a tree or volume has `after` bytes in place of `before`.
pub(super) fn change_other(txn: &mut Txn<'_>, account: &str, before: u64, after: u64) -> Result<Fit, StoreFault> {
    change(txn, account, |row, counters| {
        row.other_bytes =
            row.other_bytes.map(|bytes| counters.replaced(StoredCounter::AccountUsage, bytes, before, after));
    })
}

/// Counts that a volume takes `after` bytes instead of `before` in its account's quota. Refuses growth beyond the
/// quota.
pub(super) fn charge_volume(txn: &mut Txn<'_>, volume: &str, before: u64, after: u64) -> Applied {
    let account = account_of(volume);
    let left_bytes = of_owner(txn, account)?.map_or(0, OwnerQuota::left_bytes);
    if change_other(txn, account, before, after)? == Fit::Within {
        return Ok(());
    }
    let needed = after - before;
    refuse(
        Refusal::Quota,
        format!("the quota of account {account} has {left_bytes} bytes left, and this needs {needed}"),
    )
}

/// Passes a volume on to the account of its new name, if that is another one.
pub(super) fn move_volume(txn: &mut Txn<'_>, row: &VolumeRow, new_name: &str) -> Applied {
    if account_of(&row.name) == account_of(new_name) {
        return Ok(());
    }
    charge_volume(txn, &row.name, row.charged_bytes(), 0)?;
    charge_volume(txn, new_name, 0, row.charged_bytes())
}

/// Refuses a new snapshot of a volume while its account is over quota. Writes to a volume never fail on a quota, so
/// existing snapshots can push the account over it.
pub(super) fn admit_snapshot(txn: &Txn<'_>, volume: &str) -> Applied {
    let account = account_of(volume);
    if of_owner(txn, account)?.is_some_and(OwnerQuota::is_exceeded) {
        return refuse(
            Refusal::Quota,
            format!("account {account} is over its quota; delete a snapshot or other data first"),
        );
    }
    Ok(())
}

fn change(txn: &mut Txn<'_>, account: &str, edit: impl FnOnce(&mut UsageRow, &Counters)) -> Result<Fit, StoreFault> {
    let key = keys::account_usage(account);
    let Some(mut row) = txn.get::<UsageRow>(&key)? else { return Ok(Fit::Within) };
    let before = row.limited_usage();
    edit(&mut row, &txn.counters);
    txn.put(key, &row);
    Ok(if row.quota.allows(before, row.limited_usage()) { Fit::Within } else { Fit::Beyond })
}
