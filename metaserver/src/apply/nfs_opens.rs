//! The stored opens of NFS clients, and the deleted files that they keep.
//!
//! A gateway stores opens late, so it may do so after its client has moved on. Invariant: an open that the client has closed at a later
//! gateway is not stored again. A closed row holds the place until the client has settled, and from then on former gateways are ignored.

use platform::injected::InjectedBug;
use proto::counter::StoredCounter;
use proto::keys::{self, nfs as key};
use proto::nfs::NfsClientRow;
use proto::nfs_opens::{
    FileOpens, ForgetNfsOpens, KeptFileRow, NfsOpen, NfsOpenKey, NfsOpenRow, OPENS_OF_ACCOUNT_MAX, OpenChange,
    OpenUpdate, RecordNfsOpens, Shares,
};
use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use types::ids::BucketId;

use super::context::Applied;
use super::nfs_clients::{account_row, is_alive, save_account};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

const SCAN_PAGE: usize = 64;
/// The most denials of one file that a `stat` reads.
const DENIALS_MAX: usize = 256;

pub(super) fn record(txn: &mut Txn<'_>, body: &RecordNfsOpens) -> Applied {
    body.updates.iter().try_for_each(|update| record_one(txn, update))
}

fn record_one(txn: &mut Txn<'_>, update: &OpenUpdate) -> Applied {
    let OpenUpdate { open, .. } = *update;
    let is_confirmation = update.change() == OpenChange::Confirm;
    let skip = |errno| if is_confirmation { Err(Refusal::Tree(errno).into()) } else { Ok(()) };
    let client = txn.get::<NfsClientRow>(&key::client(open.client))?;
    let Some(client) = client.filter(|client| client.holder == open.key.holder) else { return skip(Errno::Stale) };
    let stored = txn.get::<NfsOpenRow>(&key::open(key::OPENS, &open.key))?;
    let newest = stored.as_ref().map_or(0, |row| row.open.generation).max(client.settled_generation);
    if open.generation < newest && !txn.injected(InjectedBug::NfsClosedOpenStored) {
        return skip(Errno::Stale);
    }
    if is_confirmation
        && any_open(txn, open.key, |other| other.key != open.key && other.shares.conflict_with(open.shares))?
    {
        return skip(Errno::WouldBlock);
    }
    let before = stored.as_ref().map_or(Shares::default(), |row| row.open.shares);
    let shares = match update.change() {
        OpenChange::Resume if stored.is_some() => return Ok(()),
        OpenChange::Add | OpenChange::Confirm => before.with(open.shares),
        OpenChange::Replace | OpenChange::Resume => open.shares,
        OpenChange::Announce | OpenChange::Withdraw => before,
        OpenChange::Close => Shares::default(),
    };
    let announced = if update.change() == OpenChange::Announce { open.shares.denied } else { 0 };
    let is_closed = shares.access == 0 && announced == 0;
    if is_closed && client.is_settled() {
        return Ok(stored.map_or(Ok(()), |row| delete(txn, &row))?);
    }
    let account = stored.as_ref().map_or(&client.account, |row| &row.account).clone();
    if stored.is_none() {
        let mut counts = account_row(txn, &account)?;
        if counts.nfs_opens >= OPENS_OF_ACCOUNT_MAX {
            return skip(Errno::NoLocks);
        }
        counts.nfs_opens = txn.counters.raised(StoredCounter::NfsState, counts.nfs_opens, 1);
        save_account(txn, &account, counts);
    }
    let row = NfsOpenRow { open: NfsOpen { shares, announced, ..open }, is_closed, account };
    txn.put(key::open(key::OPENS, &open.key), &row);
    if is_denial(&row) {
        txn.put(key::open(key::DENIALS, &open.key), &row);
    } else if stored.as_ref().is_some_and(is_denial) {
        txn.delete(key::open(key::DENIALS, &open.key));
    }
    if !is_closed && !client.may_hold_locks {
        txn.put(key::client(client.id), &NfsClientRow { may_hold_locks: true, ..client });
    }
    Ok(())
}

pub(super) fn forget(txn: &mut Txn<'_>, body: &ForgetNfsOpens) -> Applied {
    for open in &body.opens {
        if let Some(row) = txn.get::<NfsOpenRow>(&key::open(key::OPENS, open))?
            && has_ended(txn, &row)?
        {
            delete(txn, &row)?;
        }
    }
    for file in &body.kept_files {
        if is_purged(txn, file)? {
            txn.delete(key::kept_file(file));
        }
    }
    Ok(())
}

/// Whether the row has no effect any more.
pub(crate) fn has_ended(txn: &Txn<'_>, NfsOpenRow { open, is_closed, .. }: &NfsOpenRow) -> Result<bool, StoreFault> {
    if is_gone(txn, open.key.bucket, open.key.inode)? || !is_alive(txn, open.key.holder, open.key.export)? {
        return Ok(true);
    }
    let client = txn.get::<NfsClientRow>(&key::client(open.client))?;
    // A row without access has only an announcement. It is left over if its gateway died before the confirmation.
    Ok(client.is_none_or(|client| match is_closed {
        true => client.settled_generation >= open.generation,
        false => open.shares.access == 0 && client.settled_generation > open.generation,
    }))
}

pub(crate) fn is_purged(txn: &Txn<'_>, file: &KeptFileRow) -> Result<bool, StoreFault> {
    is_gone(txn, file.bucket, file.inode)
}

fn is_gone(txn: &Txn<'_>, bucket: u64, inode: u64) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::tree_row(BucketId(bucket), &tree::inode::key_of_existence(inode)))?.is_none())
}

pub(crate) fn is_open(txn: &Txn<'_>, bucket: BucketId, inode: u64) -> Result<bool, StoreFault> {
    let file = NfsOpenKey { bucket: bucket.0, inode, ..NfsOpenKey::default() };
    Ok(!txn.injected(InjectedBug::NfsOpenFilePurged) && any_open(txn, file, |_| true)?)
}

pub(crate) fn of_file(
    txn: &Txn<'_>,
    bucket: BucketId,
    file: &Attributes,
    client: u64,
) -> Result<FileOpens, StoreFault> {
    let holder = txn.get::<NfsClientRow>(&key::client(client))?.map_or(0, |client| client.holder);
    let mut denials = Vec::new();
    for (_, value) in txn.scan_prefix(&key::opens_of_file(key::DENIALS, bucket.0, file.inode), DENIALS_MAX)? {
        let mut open = NfsOpenRow::from_bytes(&value)?.open;
        let has_moved = |client: NfsClientRow| client.session_generation > open.generation;
        if open.announced != 0 && txn.get::<NfsClientRow>(&key::client(open.client))?.is_none_or(has_moved) {
            open.announced = 0;
        }
        denials.extend(is_alive(txn, open.key.holder, open.key.export)?.then_some(open));
    }
    Ok(FileOpens {
        keeps_deleted_file: file.links == 0 && is_open(txn, bucket, file.inode)?,
        has_row_of_caller: !txn
            .scan_prefix(&key::opens_of_holder(key::OPENS, bucket.0, file.inode, holder), 1)?
            .is_empty(),
        denials,
    })
}

pub(super) fn kept_bytes(txn: &Txn<'_>, bucket: BucketId, directory: u64) -> Result<u64, StoreFault> {
    let mut sum = 0u64;
    for (_, value) in txn.scan_prefix(&key::kept_below(bucket.0, directory), usize::MAX)? {
        let file = KeptFileRow::from_bytes(&value)?;
        sum = sum.saturating_add(if is_purged(txn, &file)? { 0 } else { file.bytes });
    }
    Ok(sum)
}

/// Returns whether the row has changed.
pub(super) fn set_kept(txn: &mut Txn<'_>, file: KeptFileRow) -> Result<bool, StoreFault> {
    let has_changed = txn.get::<KeptFileRow>(&key::kept_file(&file))?.map_or(0, |stored| stored.bytes) != file.bytes;
    if has_changed {
        txn.put(key::kept_file(&file), &file);
    }
    Ok(has_changed)
}

/// Whether one of the live opens of the same file as `file` passes the test.
fn any_open(txn: &Txn<'_>, file: NfsOpenKey, test: impl Fn(&NfsOpen) -> bool) -> Result<bool, StoreFault> {
    let prefix = key::opens_of_file(key::OPENS, file.bucket, file.inode);
    let mut from = prefix.clone();
    loop {
        let page = txn.scan_prefix_from(&prefix, &from, SCAN_PAGE)?;
        for (_, value) in &page {
            let NfsOpenRow { open, is_closed, .. } = NfsOpenRow::from_bytes(value)?;
            if !is_closed && test(&open) && is_alive(txn, open.key.holder, open.key.export)? {
                return Ok(true);
            }
        }
        let Some((last, _)) = page.get(SCAN_PAGE - 1) else { return Ok(false) };
        from = keys::after(last);
    }
}

fn is_denial(row: &NfsOpenRow) -> bool {
    row.open.shares.denied | row.open.announced != 0
}

fn delete(txn: &mut Txn<'_>, row: &NfsOpenRow) -> Result<(), StoreFault> {
    txn.delete(key::open(key::OPENS, &row.open.key));
    if is_denial(row) {
        txn.delete(key::open(key::DENIALS, &row.open.key));
    }
    let mut counts = account_row(txn, &row.account)?;
    counts.nfs_opens = txn.counters.lowered(StoredCounter::NfsState, counts.nfs_opens, 1);
    save_account(txn, &row.account, counts);
    Ok(())
}
