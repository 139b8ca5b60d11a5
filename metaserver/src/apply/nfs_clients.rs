//! The rows of NFS clients, and the count of their locks.
//!
//! Invariant: an owner has at most one client, and no operation of an earlier generation than the client's is carried out.

use platform::injected::InjectedBug;
use proto::counter::StoredCounter;
use proto::export::ExportRow;
use proto::keys::{self, nfs as key};
use proto::nfs::{
    BeginNfsSession, CLIENTS_OF_ACCOUNT_MAX, FIRST_HOLDER, LOCKS_OF_ACCOUNT_MAX, LockedFile, LockedFileRow,
    NamedNfsClient, NfsAccountRow, NfsCaller, NfsClientRow, NfsOwner, RecountNfsLocks,
};
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::rows::CounterRow;
use proto::tree::errno::Errno;
use proto::tree::rows::LocksRow;
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;

use super::context::{Applied, refuse};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

/// A client that has an earlier row is refused, because this command may come from a gateway that the client has left.
pub(super) fn register(txn: &mut Txn<'_>, row: &NfsClientRow) -> Applied<Registered> {
    if of_owner(txn, &row.owner)?.is_some() || txn.get_bytes(&key::client(row.id))?.is_some() {
        return refuse(Refusal::Replaced, "the owner has a client");
    }
    let mut account = account_row(txn, &row.account)?;
    if account.nfs_clients >= CLIENTS_OF_ACCOUNT_MAX {
        return refuse(Refusal::Quota, "the account has too many NFS clients");
    }
    account.nfs_clients = txn.counters.raised(StoredCounter::NfsState, account.nfs_clients, 1);
    save_account(txn, &row.account, account);
    Ok(Registered { id: save_with_new_holder(txn, row.clone())? })
}

/// Returns the session generation.
pub(super) fn begin_session(txn: &mut Txn<'_>, body: &BeginNfsSession) -> Applied<Registered> {
    let Some(row) = numbered(txn, body.client)?.with_session(*body) else {
        return refuse(Refusal::Replaced, "the client has begun a later session");
    };
    txn.put(key::client(row.id), &row);
    Ok(Registered { id: row.session_generation })
}

pub(super) fn settle(txn: &mut Txn<'_>, settled: &NfsCaller) -> Applied {
    let Some(row) = txn.get::<NfsClientRow>(&key::client(settled.client))? else { return Ok(()) };
    let settled_generation = settled.generation.min(row.session_generation).max(row.settled_generation);
    txn.put(key::client(row.id), &NfsClientRow { settled_generation, ..row });
    Ok(())
}

/// Its opens end too.
pub(super) fn expire_locks(txn: &mut Txn<'_>, named: &NamedNfsClient) -> Applied {
    let row = numbered(txn, named.id)?;
    txn.delete(key::holder(row.holder));
    save_with_new_holder(
        txn,
        NfsClientRow { generation: row.generation + 1, expiry_count: row.expiry_count + 1, ..row },
    )?;
    Ok(())
}

pub(super) fn end(txn: &mut Txn<'_>, named: &NamedNfsClient) -> Applied {
    let Some(row) = txn.get::<NfsClientRow>(&key::client(named.id))? else { return Ok(()) };
    txn.delete(key::client(row.id));
    txn.delete(key::holder(row.holder));
    let mut account = account_row(txn, &row.account)?;
    account.nfs_clients = txn.counters.lowered(StoredCounter::NfsState, account.nfs_clients, 1);
    save_account(txn, &row.account, account);
    Ok(())
}

pub(crate) fn of_owner(txn: &Txn<'_>, owner: &NfsOwner) -> Result<Option<NfsClientRow>, StoreFault> {
    let first = key::client(*owner.ids().start());
    for (_, value) in txn.scan_prefix(&first[..first.len() - size_of::<u32>()], usize::MAX)? {
        let row = NfsClientRow::from_bytes(&value)?;
        if row.owner == *owner {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Whether an operation may run. One without an NFS client always may.
pub(crate) fn is_current(txn: &Txn<'_>, caller: Option<NfsCaller>) -> Result<bool, StoreFault> {
    let Some(caller) = caller.filter(|_| !txn.injected(InjectedBug::NfsGenerationUnchecked)) else { return Ok(true) };
    Ok(txn.get::<NfsClientRow>(&key::client(caller.client))?.is_some_and(|row| row.generation == caller.generation))
}

/// Call it after a client has changed its locks on a file. A release fails too if it splits a range beyond the limit.
pub(super) fn note_locks(txn: &mut Txn<'_>, caller: NfsCaller, file: LockedFile) -> Applied {
    let row = numbered(txn, caller.client)?;
    if !row.may_hold_locks {
        txn.put(key::client(row.id), &NfsClientRow { may_hold_locks: true, ..row });
    }
    if recount(txn, file)? > LOCKS_OF_ACCOUNT_MAX { Err(Refusal::Tree(Errno::NoLocks).into()) } else { Ok(()) }
}

pub(super) fn recount_locks(txn: &mut Txn<'_>, body: &RecountNfsLocks) -> Applied {
    body.files.iter().try_for_each(|file| recount(txn, *file).map(drop))
}

/// Locks also end with their holder, their export, their file and its tree.
pub(crate) fn live_lock_count(txn: &Txn<'_>, file: LockedFile) -> Result<u64, StoreFault> {
    if !is_alive(txn, file.holder, file.export)? {
        return Ok(0);
    }
    let stored = txn.get_bytes(&keys::tree_row(BucketId(file.bucket), &tree::locks::key_of(file.inode)))?;
    let row: Option<LocksRow> =
        stored.map(|stored| tree::store::decode(&stored)).transpose().map_err(|error| StoreFault(error.to_string()))?;
    Ok(row
        .unwrap_or_default()
        .locks
        .iter()
        .filter(|lock| (lock.session, lock.export) == (file.holder, file.export))
        .count() as u64)
}

/// Whether what a holder has taken through an export still counts. The export 0 stands for a plain name.
pub(super) fn is_alive(txn: &Txn<'_>, holder: u64, export: u64) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&key::holder(holder))?.is_some()
        && (export == 0 || txn.get_bytes(&keys::export(export))?.is_some()))
}

/// Returns the number of locks that the file's account has.
fn recount(txn: &mut Txn<'_>, file: LockedFile) -> Applied<u64> {
    let counted = match txn.get::<LockedFileRow>(&key::locked_file(&file))? {
        Some(counted) => counted,
        None => {
            let export = txn.get::<ExportRow>(&keys::export(file.export))?;
            LockedFileRow { file, account: export.map_or(ROOT_ACCOUNT.into(), |export| export.account), range_count: 0 }
        }
    };
    let range_count = live_lock_count(txn, file)?;
    let mut account = account_row(txn, &counted.account)?;
    account.nfs_locks =
        txn.counters.replaced(StoredCounter::NfsState, account.nfs_locks, counted.range_count, range_count);
    save_account(txn, &counted.account, account);
    match range_count {
        0 => txn.delete(key::locked_file(&file)),
        _ => txn.put(key::locked_file(&file), &LockedFileRow { range_count, ..counted }),
    }
    Ok(account.nfs_locks)
}

fn numbered(txn: &Txn<'_>, id: u64) -> Applied<NfsClientRow> {
    txn.get(&key::client(id))?.ok_or_else(|| Refusal::Tree(Errno::Stale).into())
}

fn save_with_new_holder(txn: &mut Txn<'_>, row: NfsClientRow) -> Result<u64, StoreFault> {
    let holder = txn.get::<CounterRow>(&key::LAST_HOLDER)?.map_or(FIRST_HOLDER, |counter| counter.last + 1);
    txn.put(key::LAST_HOLDER.into(), &CounterRow { last: holder });
    txn.put_bytes(key::holder(holder), row.owner.origin.address.clone().into_bytes());
    txn.put(key::client(row.id), &NfsClientRow { holder, may_hold_locks: false, ..row });
    Ok(holder)
}

pub(super) fn account_row(txn: &Txn<'_>, account: &str) -> Result<NfsAccountRow, StoreFault> {
    Ok(txn.get(&key::account(account))?.unwrap_or_default())
}

pub(super) fn save_account(txn: &mut Txn<'_>, account: &str, row: NfsAccountRow) {
    if row == NfsAccountRow::default() {
        txn.delete(key::account(account))
    } else {
        txn.put(key::account(account), &row)
    }
}
