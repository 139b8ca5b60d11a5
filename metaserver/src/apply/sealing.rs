//! The row of the key that seals secrets, its rotation, and the pages by which the leader seals older secrets anew.

use proto::account::AccountRow;
use proto::keys::{self, table};
use proto::refusal::Refusal;
use proto::rows::ClusterRow;
use proto::sealing::{
    AcceptExposure, CreateSealingKey, ReplaceSealingKey, ResealSecrets, Rotation, RotationAttempt, SealingRow,
    tables_with_secrets,
};
use types::checksum::crc64;

use super::context::{Applied, Env, refuse};
use super::txn::Txn;

/// A page of resealed rows deletes this many fingerprints of older generations at most.
const FORGOTTEN_MAX: usize = 1024;

/// Notes that the cluster has risen from a level at which the derived key sealed everything.
pub(super) fn retire_derived_key(txn: &mut Txn<'_>, env: &Env) {
    let row = SealingRow { finalized_ms: Some(env.now_ms), has_old_secrets: true, ..SealingRow::default() };
    txn.put(keys::sealing(), &row);
}

pub(super) fn create_key(txn: &mut Txn<'_>, body: &CreateSealingKey) -> Applied {
    let row: SealingRow = txn.get(&keys::sealing())?.unwrap_or_default();
    if row.wrapped_key.is_empty() {
        txn.put(keys::sealing(), &SealingRow { wrapped_key: body.wrapped_key.clone(), ..row });
    }
    Ok(())
}

/// The generation of the key that seals now.
pub(super) fn generation(txn: &Txn<'_>) -> Applied<u64> {
    Ok(txn.get::<SealingRow>(&keys::sealing())?.map_or(0, |row| row.generation))
}

/// A command that is repeated takes the rotation over from the one that was interrupted.
pub(super) fn begin_rotation(txn: &mut Txn<'_>, env: &Env, cluster: ClusterRow, body: &RotationAttempt) -> Applied {
    let mut row: SealingRow = txn.get(&keys::sealing())?.unwrap_or_default();
    let root_key_before = row.rotation.take().map_or(cluster.root_key, |rotation| rotation.root_key_before);
    row.rotation = Some(Rotation { attempt: body.attempt, since_ms: env.now_ms, root_key_before });
    txn.put(keys::sealing(), &row);
    Ok(())
}

pub(super) fn replace_key(txn: &mut Txn<'_>, body: &ReplaceSealingKey) -> Applied {
    let row = of_attempt(txn, body.attempt)?;
    let keeps_all =
        body.former_keys.iter().map(|key| key.generation).eq(row.wrapped_keys().map(|(generation, _)| generation));
    if !keeps_all || body.generation <= row.generation || body.wrapped_key.is_empty() {
        return refuse(Refusal::Malformed, "a new sealing key comes with all former ones, and has a higher generation");
    }
    let ReplaceSealingKey { generation, wrapped_key, former_keys, .. } = body.clone();
    let new =
        SealingRow { generation, wrapped_key, former_keys, has_old_secrets: true, is_exposure_accepted: false, ..row };
    txn.put(keys::sealing(), &new);
    Ok(())
}

pub(super) fn end_rotation(txn: &mut Txn<'_>, env: &Env, body: &RotationAttempt) -> Applied {
    let row = of_attempt(txn, body.attempt)?;
    txn.put(keys::sealing(), &SealingRow { rotation: None, rotated_ms: Some(env.now_ms), ..row });
    Ok(())
}

pub(super) fn accept_exposure(txn: &mut Txn<'_>, body: &AcceptExposure) -> Applied {
    let row: SealingRow = txn.get(&keys::sealing())?.unwrap_or_default();
    if row.generation != body.generation || row.rotation.is_some() {
        return refuse(Refusal::Malformed, "the secrets are being rotated, or have just been; look at the list again");
    }
    txn.put(keys::sealing(), &SealingRow { is_exposure_accepted: true, ..row });
    Ok(())
}

fn of_attempt(txn: &Txn<'_>, attempt: u64) -> Applied<SealingRow> {
    let row = txn.get::<SealingRow>(&keys::sealing())?;
    match row.filter(|row| row.rotation.as_ref().is_some_and(|rotation| rotation.attempt == attempt)) {
        Some(row) => Ok(row),
        None => refuse(Refusal::Malformed, "another command has taken the rotation over"),
    }
}

/// Records the fingerprints of a page, and drops some of older generations, which nothing looks up any more.
fn note_exposed(txn: &mut Txn<'_>, body: &ResealSecrets) -> Applied {
    let first_kept = keys::exposed_secret(body.generation, &[]);
    for (key, _) in txn.scan_prefix(&[table::EXPOSED_SECRET], FORGOTTEN_MAX)? {
        if key < first_kept {
            txn.delete(key);
        }
    }
    for fingerprint in &body.exposed {
        txn.put_bytes(keys::exposed_secret(body.generation, fingerprint), Vec::new());
    }
    Ok(())
}

pub(super) fn reseal(txn: &mut Txn<'_>, body: &ResealSecrets) -> Applied {
    if body.generation != generation(txn)? {
        return Ok(());
    }
    if body.generation > 0 {
        note_exposed(txn, body)?;
    }
    for row in &body.rows {
        if !row.key.first().is_some_and(|table| tables_with_secrets(body.generation).contains(table)) {
            return refuse(Refusal::Malformed, "that table has no secrets");
        }
        if txn.get_bytes(&row.key)?.is_none_or(|stored| crc64(&stored) != row.replaces) {
            continue;
        }
        txn.put_bytes(row.key.clone(), row.value.clone());
        // The account's generation is raised, because gateways would otherwise write back their cached entity with the
        // old sealed secret.
        if let Some(account) = keys::account_of_entity(&row.key).filter(|_| row.key[0] == table::ENTITY)
            && let Some(old) = txn.get::<AccountRow>(&keys::account(account))?
        {
            txn.put(keys::account(account), &AccountRow { generation: old.generation + 1, ..old });
        }
    }
    if let Some(row) = txn.get::<SealingRow>(&keys::sealing())?.filter(|_| body.is_last) {
        txn.put(keys::sealing(), &SealingRow { has_old_secrets: false, ..row });
    }
    Ok(())
}
