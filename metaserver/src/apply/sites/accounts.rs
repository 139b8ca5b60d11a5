//! The dataset `accounts`: users, policies, access keys, quotas, and which KMS keys there are.
//!
//! Those rows carry no tick. So the primary keeps a copy of each under the number of a bucket without a name, where snapshots,
//! diffs and the history work as for any bucket. A standby receives the copies and makes its own rows equal to them in one command.
//! A copy reads the same at both sites, but for its sealed secrets. The versions of KMS keys travel apart, and are only ever added.

use std::collections::{BTreeMap, BTreeSet};

use proto::Encodable;
use proto::account::{AccountRow, IamKeyRow};
use proto::bucket::{Quota, UsageRow};
use proto::encryption::KmsKeyRow;
use proto::keys::{self, table};
use proto::refusal::Refusal;
use proto::remote::archive::ArchivedRow;
use proto::rows::AccessKeyRow;
use proto::site::change::StoreKeys;
use proto::site::rows::{ACCOUNTS, DatasetKind, DatasetRow, Role, Verification};
use tree::keys::ACCOUNT_ROW;
use types::checksum::crc64;
use types::ids::{BucketId, Partition};
use types::names::ROOT_ACCOUNT;

use super::datasets;
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::kms;
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::{Row, Txn};
use crate::apply::{account_storage, buckets, indexes};

/// The prefixes of the rows that are copied.
const PREFIXES: [&[u8]; 6] = [
    &[table::ACCOUNT_USAGE],
    &[table::ACCESS_KEY],
    &[table::ACCOUNT],
    &[table::ENTITY],
    &[table::IAM_KEY],
    keys::KMS_KEYS,
];

/// A page for a backup ends once its rows have so many bytes.
const PAGE_BYTES: usize = 512 << 10;

/// Copies by their keys in the metadata.
type Copies = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) fn create(txn: &mut Txn<'_>, env: &Env, peer: u64, role: Role) -> Applied {
    let env = &Env { partition: Partition(0), ..*env };
    let local = buckets::next_number(txn, env)?;
    tree::operations::begin_history(&mut TreeRows::new(txn, env, BucketId(local)), env.now_ms);
    txn.put_bytes(keys::flat_with_history(BucketId(local)), Vec::new());
    let dataset = DatasetRow {
        id: ACCOUNTS.0,
        kind: DatasetKind::Accounts.into(),
        local,
        role: role.into(),
        epoch: if role == Role::Primary { datasets::next_epoch(txn, peer, 0)? } else { 0 },
        peer,
        verification: Verification { ended_ms: env.now_ms, ..Verification::default() },
        ..DatasetRow::default()
    };
    datasets::insert(txn, &dataset);
    if role == Role::Primary { copy_all(txn, env, &dataset) } else { Ok(()) }
}

/// At the primary: copies the rows that a command has changed.
pub(super) fn follow(txn: &mut Txn<'_>, env: &Env, changed: Vec<Vec<u8>>) -> Applied {
    let dataset = datasets::row(txn, ACCOUNTS)?;
    if dataset.role() == Role::Primary { copy(txn, env, &dataset, changed) } else { Ok(()) }
}

/// Makes all copies equal to the rows, when this site becomes the primary.
pub(super) fn copy_all(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied {
    let all = copies(txn, env, dataset)?.into_keys().chain(own_rows(txn)?.into_keys()).collect::<BTreeSet<_>>();
    copy(txn, env, dataset, all.into_iter().collect())
}

/// Makes this site's account rows equal to the mirrored copies. With `retires`, a KMS key that the copies lack is
/// deleted once the history period has passed. Otherwise such a key stays.
pub(super) fn install(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, retires: bool) -> Applied {
    let wanted = copies(txn, env, dataset)?;
    let present = own_rows(txn)?;
    let own = datasets::cluster(txn)?.cluster;
    let mut changed_accounts = BTreeSet::new();
    for key in wanted.keys().chain(present.keys().filter(|key| !wanted.contains_key(*key))) {
        let wanted = wanted.get(key).map(Vec::as_slice);
        let present = present.get(key).map(Vec::as_slice);
        match key.first().copied().filter(|_| PREFIXES.iter().any(|prefix| key.starts_with(prefix))) {
            None => return refuse(Refusal::Malformed, "no row of the accounts"),
            Some(table::KMS) => install_kms_key(txn, env, key, wanted.map(decode).transpose()?, retires)?,
            Some(_) if wanted == present => {}
            Some(table::ACCOUNT_USAGE) => {
                let quota: Quota = wanted.map(decode).transpose()?.unwrap_or_default();
                account_storage::set_quota(txn, env, &String::from_utf8_lossy(&key[1..]), quota)?;
            }
            Some(table::ACCESS_KEY) => {
                let [wanted, present] = [wanted, present].map(|row| row.map(decode::<AccessKeyRow>).transpose());
                let wanted = wanted?;
                let present = present?;
                if wanted.iter().chain(&present).all(|row| row.root_of != own) {
                    install_access_key(txn, key, wanted)?;
                }
            }
            Some(table::IAM_KEY) => {
                set(txn, key, wanted.map(decode::<IamKeyRow>).transpose()?.map(|row| proto::encode(&row)))
            }
            Some(table::ENTITY) => {
                changed_accounts.extend(keys::account_of_entity(key));
                set(txn, key, wanted.map(<[u8]>::to_vec));
            }
            Some(_) if txn.get_bytes(key)?.is_none() => changed_accounts.extend(keys::last_u64(key)),
            Some(_) => {}
        }
    }
    // Gateways know an account by its generation, and policies are bound to it, so it only ever rises.
    for key in changed_accounts.into_iter().map(keys::account) {
        let here: AccountRow = txn.get(&key)?.unwrap_or_default();
        let row = wanted.get(&key).map(|row| decode::<AccountRow>(row)).transpose()?.unwrap_or_else(|| here.clone());
        txn.put(key, &AccountRow { generation: row.generation.max(here.generation.saturating_add(1)), ..row });
    }
    Ok(())
}

/// A page of this site's rows for a backup, from the key `from` on, and where the next begins. KMS keys are left out.
pub(crate) fn page_of_rows(txn: &Txn<'_>, from: &[u8], max: usize) -> Applied<(Vec<ArchivedRow>, Option<Vec<u8>>)> {
    let mut rows = Vec::new();
    let mut len_bytes = 0;
    for prefix in
        PREFIXES.into_iter().filter(|prefix| prefix[0] != table::KMS && prefix[..] >= from[..from.len().min(1)])
    {
        for (key, value) in txn.scan_prefix_from(prefix, from.max(prefix), max + 1)? {
            if rows.len() == max || len_bytes >= PAGE_BYTES {
                return Ok((rows, Some(key)));
            }
            len_bytes += value.len();
            let value = as_copy(txn, &key, value)?.unwrap_or_default().into();
            rows.push(ArchivedRow { key: [&[ACCOUNT_ROW], &key[..]].concat().into(), value });
        }
    }
    Ok((rows, None))
}

/// Names what this site has of its own: IAM entities, or access keys other than its root's.
pub(super) fn existing(txn: &Txn<'_>) -> Applied<Option<&'static str>> {
    // An account remembers the names that its users have had.
    let entities = txn.scan_prefix(&[table::ENTITY], 256)?;
    if entities.iter().any(|(key, _)| !key.get(9..).is_some_and(|name| name.starts_with(b"history/"))) {
        return Ok(Some("IAM users, roles or policies"));
    }
    let of_tenants = txn.find(&[table::ACCESS_KEY], 1, |key: &AccessKeyRow| Ok(!key.is_root))?;
    Ok((!of_tenants.is_empty()).then_some("access keys of tenants"))
}

/// Entities name each other, so those of a backup are not mixed with others.
pub(in crate::apply) fn require_room_for_restore(txn: &Txn<'_>) -> Applied {
    if txn.get::<DatasetRow>(&keys::dataset(ACCOUNTS))?.is_some_and(|dataset| dataset.role() != Role::Primary) {
        return refuse(Refusal::NotPrimary, "this site is not the primary of the accounts");
    }
    existing(txn)?.map_or(Ok(()), |what| refuse(Refusal::Exists, format!("this cluster has {what}")))
}

/// Adds those rows of a backup that this site lacks.
pub(in crate::apply) fn restore<'a>(
    txn: &mut Txn<'_>,
    env: &Env,
    rows: impl Iterator<Item = &'a ArchivedRow>,
) -> Applied {
    let own = datasets::cluster(txn)?.cluster;
    let mut changed = Vec::new();
    let mut changed_accounts = BTreeSet::new();
    for ArchivedRow { key, value } in rows {
        let Some((&ACCOUNT_ROW, key)) = key.split_first() else {
            return refuse(Refusal::Malformed, "no row of the accounts");
        };
        let present = txn.get_bytes(key)?;
        match key {
            [table::ACCOUNT, ..] if key.len() == 9 => {
                let row: AccountRow = decode(value)?;
                let here: AccountRow = txn.get(key)?.unwrap_or_default();
                txn.put(key.to_vec(), &AccountRow { generation: row.generation.max(here.generation), ..row });
                changed_accounts.extend(keys::last_u64(key));
            }
            _ if present.is_some() => {}
            [table::ACCOUNT_USAGE, name @ ..] => {
                account_storage::set_quota(txn, env, &String::from_utf8_lossy(name), decode(value)?)?
            }
            [table::ACCESS_KEY, ..] => {
                // A root key that this cluster has deleted stays deleted.
                let row = Some(decode::<AccessKeyRow>(value)?).filter(|row| row.root_of != own);
                install_access_key(txn, key, row)?;
            }
            [table::IAM_KEY, ..] => set(txn, key, Some(proto::encode(&decode::<IamKeyRow>(value)?))),
            [table::ENTITY, ..] => {
                changed_accounts.extend(keys::account_of_entity(key));
                set(txn, key, Some(value.to_vec()));
            }
            _ => return refuse(Refusal::Malformed, "no row of the accounts"),
        }
        changed.push(key.to_vec());
    }
    // Gateways know an account by its generation.
    for key in changed_accounts.into_iter().map(keys::account) {
        let row: AccountRow = txn.get(&key)?.unwrap_or_default();
        txn.put(key.clone(), &AccountRow { generation: row.generation.saturating_add(1), ..row });
        changed.push(key);
    }
    match txn.get::<DatasetRow>(&keys::dataset(ACCOUNTS))? {
        Some(dataset) if dataset.role() == Role::Primary => copy(txn, env, &dataset, changed),
        Some(_) => refuse(Refusal::NotPrimary, "this site is not the primary of the accounts"),
        None => Ok(()),
    }
}

pub(super) fn store_keys(txn: &mut Txn<'_>, body: &StoreKeys) -> Applied {
    for merged in &body.keys {
        let key = keys::kms_key(&merged.row.name);
        if crc64(&txn.get_bytes(&key)?.unwrap_or_default()) != merged.replaces {
            return refuse(Refusal::Replaced, "a KMS key has changed");
        }
        txn.put(key, &merged.row);
    }
    Ok(())
}

/// Deletes the KMS keys that the primary deleted before the history began.
pub(super) fn purge_retired_keys(txn: &mut Txn<'_>, env: &Env) -> Applied {
    let history_ms = datasets::site(txn)?.settings.history_ms;
    for row in indexes::retired_kms_keys(txn)? {
        let is_due = row.retired_clock_ms.is_some_and(|at| at.saturating_add(history_ms) <= env.clock_ms);
        if is_due && !encrypts_diverged_state(txn, &row.name)? {
            kms::erase(txn, env, &row.name);
        }
    }
    Ok(())
}

fn encrypts_diverged_state(txn: &Txn<'_>, name: &str) -> Applied<bool> {
    for bucket in kms::buckets_using(txn, name)? {
        if datasets::by_index(txn, &keys::dataset_of_bucket(BucketId(bucket)))?
            .is_some_and(|dataset| !dataset.diverged.is_empty())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn install_access_key(txn: &mut Txn<'_>, key: &[u8], wanted: Option<AccessKeyRow>) -> Applied {
    if wanted.as_ref().is_some_and(|row| row.is_root || (row.user == ROOT_ACCOUNT) != (row.root_of != 0)) {
        return refuse(Refusal::Malformed, "a mirrored key is no root key of this site");
    }
    set(txn, key, wanted.map(|row| proto::encode(&row)));
    Ok(())
}

/// Applies the mirrored state of one KMS key. Its versions have arrived separately beforehand. A key that is newer than
/// the mirrored copies stays as it is.
fn install_kms_key(txn: &mut Txn<'_>, env: &Env, key: &[u8], wanted: Option<KmsKeyRow>, retires: bool) -> Applied {
    let Some(row) = txn.get::<KmsKeyRow>(key)? else { return Ok(()) };
    let new = match wanted {
        Some(KmsKeyRow { is_disabled, .. }) => {
            KmsKeyRow { is_disabled, is_mirrored: true, retired_clock_ms: None, ..row.clone() }
        }
        // The key is kept if a bucket with object lock at this site uses it, because the primary does not know of such
        // buckets.
        None if kms::locked_bucket_using(txn, &row.name)?.is_some() => return Ok(()),
        None if retires && row.is_mirrored && row.name != proto::encryption::DEFAULT_KEY => {
            KmsKeyRow { retired_clock_ms: Some(env.clock_ms), ..row.clone() }
        }
        None => return Ok(()),
    };
    if new != row {
        txn.put(key.to_vec(), &new);
    }
    Ok(())
}

fn set(txn: &mut Txn<'_>, key: &[u8], value: Option<Vec<u8>>) {
    match value {
        Some(value) => txn.put_bytes(key.to_vec(), value),
        None => txn.delete(key.to_vec()),
    }
}

/// Decodes a mirrored copy of a row. It may have come from the peer, so a failure is a refusal and not a fault of the
/// local store.
fn decode<M: Encodable>(copy: &[u8]) -> Applied<M> {
    proto::decode(copy).or_else(|_| refuse(Refusal::Malformed, "a row of the accounts is malformed"))
}

fn copies(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied<Copies> {
    let rows = datasets::in_tree(txn, env, dataset, |tree| {
        tree.values_at_tick(tree.head().tick(), &[ACCOUNT_ROW], &[ACCOUNT_ROW], usize::MAX)
    })?;
    Ok(rows.into_iter().map(|(key, value)| (key[1..].to_vec(), tree::store::unstamped(&value).to_vec())).collect())
}

/// This site's rows, as their copies would be.
fn own_rows(txn: &Txn<'_>) -> Applied<Copies> {
    let mut rows = Copies::new();
    for prefix in PREFIXES {
        for (key, value) in txn.scan_prefix(prefix, usize::MAX)? {
            rows.extend(as_copy(txn, &key, value)?.map(|copy| (key, copy)));
        }
    }
    Ok(rows)
}

fn copy(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, changed: Vec<Vec<u8>>) -> Applied {
    for key in changed {
        let wanted = txn.get_bytes(&key)?.map(|value| as_copy(txn, &key, value)).transpose()?.flatten();
        if key[0] == table::KMS
            && let Some(row) = txn.get::<KmsKeyRow>(&key)?.filter(|row| !row.is_mirrored)
        {
            txn.put(key.clone(), &KmsKeyRow { is_mirrored: true, ..row });
        }
        let key = [&[ACCOUNT_ROW], &key[..]].concat();
        datasets::in_tree(txn, env, dataset, |tree| {
            let present = tree.value_at_tick(tree.head().tick(), &key)?;
            if present.as_deref().map(tree::store::unstamped) == wanted.as_deref() {
                return Ok(());
            }
            tree::mirror::write_row(tree, &key, wanted.as_deref())
        })?;
    }
    Ok(())
}

/// Leaves out what each site counts or wraps for itself.
fn as_copy(txn: &Txn<'_>, key: &[u8], value: Vec<u8>) -> Applied<Option<Vec<u8>>> {
    Ok(match key[0] {
        table::ACCOUNT_USAGE => Some(proto::encode(&UsageRow::from_bytes(&value)?.quota)),
        table::IAM_KEY => {
            Some(proto::encode(&IamKeyRow { account: IamKeyRow::from_bytes(&value)?.account, ..IamKeyRow::default() }))
        }
        table::ACCESS_KEY => {
            let row = AccessKeyRow::from_bytes(&value)?;
            let root_of = if row.is_root { datasets::cluster(txn)?.cluster } else { row.root_of };
            Some(proto::encode(&AccessKeyRow { is_root: false, root_of, ..row }))
        }
        table::KMS => {
            let KmsKeyRow { name, is_disabled, retired_clock_ms, .. } = KmsKeyRow::from_bytes(&value)?;
            retired_clock_ms.is_none().then(|| proto::encode(&KmsKeyRow { name, is_disabled, ..KmsKeyRow::default() }))
        }
        _ => Some(value),
    })
}
