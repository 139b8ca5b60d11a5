//! Binds the name of a person who signs in to the first subject that has had it.

use proto::keys;
use proto::refusal::Refusal;
use proto::sign_in::{BindName, NameRow, ReleaseName};

use super::context::{Applied, refuse};
use super::txn::Txn;
use crate::store::StoreFault;

pub(super) fn bind(txn: &mut Txn<'_>, body: &BindName) -> Applied {
    let key = keys::sign_in_name(&body.name);
    let mut row: NameRow = txn.get(&key)?.unwrap_or_default();
    if row.holders.contains(&body.holder) {
        return Ok(());
    }
    if row.holders.iter().any(|other| !body.is_same_in_all_providers || other.provider == body.holder.provider) {
        return refuse(Refusal::Precondition, body.name.clone());
    }
    if let Some(other) = above_or_below(txn, &body.name)? {
        return refuse(Refusal::Precondition, other);
    }
    row.holders.push(body.holder.clone());
    txn.put(key, &row);
    Ok(())
}

pub(super) fn release(txn: &mut Txn<'_>, body: &ReleaseName) -> Applied {
    let key = keys::sign_in_name(&body.name);
    if txn.get::<NameRow>(&key)?.is_none() {
        return refuse(Refusal::NoKey, "nobody has this name");
    }
    txn.delete(key);
    Ok(())
}

/// Policies give each person the keys below `NAME/`, so `ann` and `ann/notes` would share some.
fn above_or_below(txn: &Txn<'_>, name: &str) -> Result<Option<String>, StoreFault> {
    for above in name.match_indices('/').map(|(index, _)| &name[..index]) {
        if txn.get::<NameRow>(&keys::sign_in_name(above))?.is_some() {
            return Ok(Some(above.to_owned()));
        }
    }
    let below = txn.scan_prefix(&keys::sign_in_name(&format!("{name}/")), 1)?;
    Ok(below.first().map(|(key, _)| String::from_utf8_lossy(&key[1..]).into_owned()))
}
