//! Accounts. The gateway knows IAM's rules; a compare-and-set on the account's generation keeps them under races.

use proto::account::{
    AccountPage, AccountRow, AskAccount, ChangeAccount, ConsoleSession, EntityEntry, Generations, IamKeyRow, NoteKeyUse,
};
use proto::keys;
use proto::lock::DAY_MS;
use proto::refusal::Refusal;
use proto::rows::BucketRow;

use super::context::{Applied, Env, refuse};
use super::txn::Txn;
use crate::store::StoreFault;

/// A page ends with the entity that takes it past either limit.
const PAGE_ENTITIES: usize = 256;
const PAGE_BYTES: usize = 2 << 20;
/// Each revocation of a console session also deletes up to this many rows of sessions that have expired.
const EXPIRED_AT_ONCE: usize = 4;

pub(super) fn change(txn: &mut Txn<'_>, body: &ChangeAccount) -> Applied {
    let new = || AccountRow { generation: 0, ..body.expected.clone() };
    let row = txn.get(&keys::account(body.account))?.unwrap_or_else(new);
    if row != body.expected {
        return refuse(Refusal::OldGeneration, "the account has changed");
    }
    for access_key in &body.added_keys {
        if is_key_taken(txn, access_key)? {
            return refuse(Refusal::Exists, "access key exists");
        }
        txn.put(keys::iam_key(access_key), &IamKeyRow { account: body.account, ..IamKeyRow::default() });
    }
    for access_key in &body.removed_keys {
        txn.delete(keys::iam_key(access_key));
    }
    for EntityEntry { name, document } in &body.entities {
        let key = keys::entity(body.account, name);
        if document.is_empty() { txn.delete(key) } else { txn.put_bytes(key, document.to_vec()) }
    }
    txn.put(keys::account(body.account), &AccountRow { generation: row.generation + 1, ..row });
    Ok(())
}

/// Keys of accounts and keys of IAM users share one namespace.
pub(super) fn is_key_taken(txn: &Txn<'_>, access_key: &str) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::access_key(access_key))?.is_some() || txn.get_bytes(&keys::iam_key(access_key))?.is_some())
}

pub(super) fn note_key_use(txn: &mut Txn<'_>, env: &Env, body: &NoteKeyUse) -> Applied {
    let key = keys::iam_key(&body.access_key);
    if let Some(row) = txn.get::<IamKeyRow>(&key)? {
        txn.put(key, &IamKeyRow { used_ms: env.now_ms, used_service: body.service.clone(), ..row });
    }
    Ok(())
}

/// A row stays for a day beyond its session, because gateways judge expiry by their own clocks.
pub(super) fn revoke_session(txn: &mut Txn<'_>, env: &Env, body: &ConsoleSession) -> Applied {
    let first_kept = keys::revoked_session(env.now_ms.saturating_sub(DAY_MS), 0);
    for (key, _) in txn.scan_prefix(&[keys::table::REVOKED_SESSION], EXPIRED_AT_ONCE)? {
        if key < first_kept {
            txn.delete(key);
        }
    }
    txn.put_bytes(keys::revoked_session(body.expires_ms, body.nonce), Vec::new());
    Ok(())
}

/// Whether the bucket's settings and the account are still those that a gateway has judged by.
pub(crate) fn are_current(txn: &Txn<'_>, named: Option<&Generations>) -> Result<bool, StoreFault> {
    let Some(named) = named else { return Ok(true) };
    let bucket: Option<BucketRow> = txn.get(&keys::bucket(&named.bucket_name))?;
    let account: Option<AccountRow> = if named.account == 0 { None } else { txn.get(&keys::account(named.account))? };
    Ok(bucket.is_some_and(|row| (row.id, row.generation) == (named.bucket, named.of_bucket))
        && account.map_or(0, |row| row.generation) == named.of_account)
}

pub(crate) fn page(txn: &Txn<'_>, ask: &AskAccount) -> Result<AccountPage, StoreFault> {
    let mut page =
        AccountPage { row: txn.get(&keys::account(ask.account))?.unwrap_or_default(), ..AccountPage::default() };
    if page.row.generation == ask.known_generation {
        return Ok(page);
    }
    let prefix = keys::entity(ask.account, "");
    let from = keys::entity(ask.account, &format!("{}\0", ask.after));
    let mut len_bytes = 0;
    for (key, document) in txn.scan_prefix_from(&prefix, &from, PAGE_ENTITIES + 1)? {
        if page.entities.len() == PAGE_ENTITIES || len_bytes > PAGE_BYTES {
            page.truncated = true;
            break;
        }
        len_bytes += document.len();
        let name = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        page.entities.push(EntityEntry { name, document: document.into() });
    }
    Ok(page)
}
