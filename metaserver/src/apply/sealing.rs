//! The row of the key that seals secrets, and the pages by which the leader seals older secrets anew.

use proto::account::AccountRow;
use proto::keys::{self, table};
use proto::refusal::Refusal;
use proto::sealing::{CreateSealingKey, ResealSecrets, SealingRow};
use types::checksum::crc64;

use super::context::{Applied, Env, refuse};
use super::txn::Txn;

/// Notes that the cluster has risen from a level at which the derived key sealed everything.
pub(super) fn retire_derived_key(txn: &mut Txn<'_>, env: &Env) {
    let row = SealingRow { wrapped_key: Vec::new(), finalized_ms: Some(env.now_ms), has_old_secrets: true };
    txn.put(keys::sealing(), &row);
}

pub(super) fn create_key(txn: &mut Txn<'_>, body: &CreateSealingKey) -> Applied {
    let row: SealingRow = txn.get(&keys::sealing())?.unwrap_or_default();
    if row.wrapped_key.is_empty() {
        txn.put(keys::sealing(), &SealingRow { wrapped_key: body.wrapped_key.clone(), ..row });
    }
    Ok(())
}

pub(super) fn reseal(txn: &mut Txn<'_>, body: &ResealSecrets) -> Applied {
    for row in &body.rows {
        if !matches!(row.key.first(), Some(&(table::ACCESS_KEY | table::ENTITY | table::SETTING))) {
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
