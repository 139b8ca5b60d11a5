//! How versions get and change their object lock. `BucketRows::destroy` enforces it.

use proto::bucket::{SettingKind, UsageRow};
use proto::keys;
use proto::lock::{DefaultRetention, LockRow};
use proto::refusal::Refusal;
use proto::rows::{BucketRow, MetaRow};
use proto::version::ObjectUpdate;
use types::ids::BucketId;

use super::context::{Env, Stop, refuse};
use super::txn::Txn;

/// The metadata of a command as it is stored: its retention runs from now.
pub(super) fn started(env: &Env, bucket: &BucketRow, meta: &MetaRow) -> Result<MetaRow, Stop> {
    let mut meta = meta.clone();
    if let Some(lock) = &mut meta.lock {
        require_enabled(bucket)?;
        lock.retention = lock.retention.started(env.clock_ms);
    }
    Ok(meta)
}

/// Gives a new version the bucket's default retention, unless it has its own.
pub(super) fn add_default(txn: &Txn<'_>, env: &Env, bucket: &BucketRow, meta: &mut MetaRow) -> Result<(), Stop> {
    if bucket.has_lock && !meta.lock.is_some_and(|lock| lock.retention.is_set()) {
        let default: Option<DefaultRetention> = txn.get(&keys::setting(bucket.id(), SettingKind::ObjectLock as u8))?;
        let retention = default.unwrap_or_default().request(env.now_ms).started(env.clock_ms);
        if retention.is_set() {
            meta.lock.get_or_insert_default().retention = retention;
        }
    }
    Ok(())
}

/// A version's lock after an update.
pub(super) fn updated(
    env: &Env,
    bucket: &BucketRow,
    old: Option<LockRow>,
    update: &ObjectUpdate,
) -> Result<Option<LockRow>, Stop> {
    if update.encryption.is_some() && old.is_some_and(|lock| lock.protects(env.clock_ms, false)) {
        return refuse(Refusal::Locked, "the key of a locked version cannot be changed");
    }
    if update.retention.is_none() && update.legal_hold.is_none() {
        return Ok(old);
    }
    require_enabled(bucket)?;
    let mut lock = old.unwrap_or_default();
    lock.legal_hold = update.legal_hold.or(lock.legal_hold);
    if let Some(wanted) = update.retention {
        match lock.retention.changed(wanted, env.now_ms, env.clock_ms, update.bypass_governance) {
            Some(retention) => lock.retention = retention,
            None => return refuse(Refusal::Locked, "the retention cannot be weakened"),
        }
    }
    Ok(Some(lock))
}

/// Refuses while the bucket may hold a locked version. The check is conservative: it may still refuse after the last
/// lock has ended, but never passes before.
pub(super) fn require_none(txn: &Txn<'_>, env: &Env, bucket: BucketId) -> Result<(), Stop> {
    let totals: UsageRow = txn.get(&keys::usage(bucket))?.unwrap_or_default();
    if totals.holds > 0 || env.clock_ms < totals.locked_until_clock_ms {
        return refuse(Refusal::Trash, "the bucket holds versions under object lock");
    }
    Ok(())
}

fn require_enabled(bucket: &BucketRow) -> Result<(), Stop> {
    if bucket.has_lock { Ok(()) } else { refuse(Refusal::Malformed, "Bucket is missing Object Lock Configuration") }
}
