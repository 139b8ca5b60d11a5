//! The operator's named settings. Their values mean nothing to the metaserver.

use proto::keys;
use proto::operator_setting::{KIND_BYTES_MAX, OperatorSetting, OperatorSettingKind};
use proto::refusal::Refusal;

use super::context::{Applied, refuse};
use super::txn::{Row, Txn};
use crate::store::StoreFault;

/// The settings of one kind, by name.
pub(crate) fn all(txn: &Txn<'_>, kind: OperatorSettingKind) -> Result<Vec<OperatorSetting>, StoreFault> {
    let rows = txn.scan_prefix(&keys::operator_setting(kind as u8, ""), usize::MAX)?;
    rows.iter().map(|(_, value)| OperatorSetting::from_bytes(value)).collect()
}

pub(super) fn put(txn: &mut Txn<'_>, setting: &OperatorSetting) -> Applied {
    let key = keys::operator_setting(setting.kind() as u8, &setting.name);
    if setting.sealed_value.is_empty() {
        txn.delete(key);
        return Ok(());
    }
    let stored = all(txn, setting.kind())?;
    let kept = stored.iter().filter(|other| other.name != setting.name).chain([setting]);
    if kept.map(|one| one.name.len() + one.sealed_value.len()).sum::<usize>() > KIND_BYTES_MAX {
        return refuse(Refusal::Malformed, "the settings of this kind would take more than 1 MiB; remove some");
    }
    txn.put(key, setting);
    Ok(())
}
