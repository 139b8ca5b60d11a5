//! KMS keys: creating, disabling, rotating and deleting them.
//!
//! Invariant: a key that has encrypted an object of a bucket with object lock is not deleted while that bucket exists.
//! Uses are noted for all buckets, because object lock can be turned on later.

use crypto::data_key::KEY_LEN;
use proto::encryption::{ChangeKmsKey, DEFAULT_KEY, KmsAction, KmsKeyRow, is_key_name};
use proto::refusal::Refusal;
use proto::rows::BucketRow;
use proto::{keys, level};
use types::ids::BucketId;

use super::context::{Applied, Env, Stop, refuse};
use super::txn::Txn;

/// The most versions of one key; its row is read for every request that uses it.
const VERSIONS_MAX: usize = 1000;

pub(super) fn change(txn: &mut Txn<'_>, env: &Env, body: &ChangeKmsKey) -> Applied {
    let name = body.name.as_str();
    let action = body.action();
    if !is_key_name(name) {
        return refuse(Refusal::Malformed, "a key's name has 1 to 128 letters, digits or -_.");
    }
    let mut row = match (txn.get::<KmsKeyRow>(&keys::kms_key(name))?, action) {
        (_, KmsAction::Disable | KmsAction::Delete) if name == DEFAULT_KEY => {
            return refuse(Refusal::KmsKeyState, "the default key can be neither disabled nor deleted");
        }
        (Some(row), KmsAction::Create) if row.retired_clock_ms.is_none() => {
            return refuse(Refusal::Exists, format!("key {name} exists already"));
        }
        // Another site has deleted it, and the history here still needs its versions.
        (Some(retired), KmsAction::Create) => {
            KmsKeyRow { retired_clock_ms: None, is_disabled: false, created_ms: env.now_ms, ..retired }
        }
        (Some(row), _) if row.retired_clock_ms.is_none() => row,
        (None, KmsAction::Create) => {
            KmsKeyRow { name: name.to_owned(), created_ms: env.now_ms, root: body.root.clone(), ..KmsKeyRow::default() }
        }
        _ => return refuse(Refusal::NoKmsKey, format!("there is no key {name}")),
    };
    match action {
        KmsAction::Create | KmsAction::Rotate => add_version(&mut row, &body.seed)?,
        KmsAction::Disable => row.is_disabled = true,
        KmsAction::Enable => row.is_disabled = false,
        KmsAction::Use => txn.put_bytes(keys::kms_use(name, body.bucket()), Vec::new()),
        KmsAction::Delete => return delete(txn, env, name),
    }
    txn.put(keys::kms_key(name), &row);
    Ok(())
}

fn add_version(row: &mut KmsKeyRow, seed: &[u8]) -> Result<(), Stop> {
    if seed.len() != KEY_LEN {
        return refuse(Refusal::Malformed, "seed length");
    }
    if row.version_count() >= VERSIONS_MAX {
        return refuse(Refusal::KmsKeyState, format!("a key has at most {VERSIONS_MAX} versions"));
    }
    row.seeds.push(seed.to_vec());
    Ok(())
}

fn delete(txn: &mut Txn<'_>, env: &Env, name: &str) -> Applied {
    if let Some(bucket) = locked_bucket_using(txn, name)? {
        let why = format!("key {name} encrypts bucket {bucket}, which has object lock; it can only be disabled");
        return refuse(Refusal::KmsKeyState, why);
    }
    for bucket in buckets_using(txn, name)? {
        txn.delete(keys::kms_use(name, BucketId(bucket)));
    }
    erase(txn, env, name);
    Ok(())
}

/// Removes a key's versions, and remembers only its name.
pub(super) fn erase(txn: &mut Txn<'_>, env: &Env, name: &str) {
    txn.delete(keys::kms_key(name));
    if env.level >= level::PROVEN_BACKUPS {
        txn.put_bytes(keys::deleted_kms_key(name), Vec::new());
    }
}

pub(super) fn buckets_using(txn: &Txn<'_>, name: &str) -> Applied<Vec<u64>> {
    Ok(txn.scan_prefix(&keys::kms_uses(name), usize::MAX)?.iter().filter_map(|(key, _)| keys::last_u64(key)).collect())
}

/// The name of a bucket with object lock that has used the key.
pub(super) fn locked_bucket_using(txn: &Txn<'_>, name: &str) -> Applied<Option<String>> {
    buckets_using(txn, name)?
        .into_iter()
        .find_map(|bucket| locked_bucket(txn, BucketId(bucket)).transpose())
        .transpose()
}

/// The bucket's name, if it exists and has object lock. A bucket in the trash holds no locked version.
fn locked_bucket(txn: &Txn<'_>, bucket: BucketId) -> Result<Option<String>, Stop> {
    let partition = keys::partition_of(bucket);
    let Some(name) = txn.get_bytes(&keys::bucket_number(partition, bucket))? else { return Ok(None) };
    let row: Option<BucketRow> = txn.get(&keys::bucket(&String::from_utf8_lossy(&name)))?;
    Ok(row.filter(|row| row.id() == bucket && row.has_lock).map(|row| row.name))
}
