//! The list of access keys whose hosts are shut out.

use proto::keys;
use proto::refusal::Refusal;
use proto::revoked_hosts::{KEY_LEN_MAX, KEYS_MAX, LISTED_MS, RevokeHosts, RevokedHostsRow, RevokedKey};

use super::context::{Applied, Env, refuse};
use super::txn::Txn;

/// Notes that the cluster has risen from a level at which certificates may have named no key.
pub(super) fn note_unnamed_certificates(txn: &mut Txn<'_>, env: &Env) {
    txn.put(keys::revoked_hosts(), &RevokedHostsRow { finalized_ms: Some(env.now_ms), ..RevokedHostsRow::default() });
}

/// A key that is listed again stays for the whole period.
pub(super) fn revoke(txn: &mut Txn<'_>, env: &Env, body: &RevokeHosts) -> Applied {
    let mut row: RevokedHostsRow = txn.get(&keys::revoked_hosts())?.unwrap_or_default();
    row.keys.retain(|key| key.until_clock_ms > env.clock_ms && Some(&key.access_key) != body.access_key.as_ref());
    if let Some(access_key) = body.access_key.clone() {
        if !(1..=KEY_LEN_MAX).contains(&access_key.len()) {
            return refuse(Refusal::Malformed, format!("an access key has 1 to {KEY_LEN_MAX} bytes"));
        }
        if row.keys.len() >= KEYS_MAX {
            let text = format!(
                "{KEYS_MAX} keys are revoked already; delete this one, and run `bixi cluster rotate-certificates --authority`"
            );
            return refuse(Refusal::Malformed, text);
        }
        row.keys.push(RevokedKey { access_key, until_clock_ms: env.clock_ms.saturating_add(LISTED_MS) });
    }
    txn.put(keys::revoked_hosts(), &RevokedHostsRow { version: row.version + 1, ..row });
    Ok(())
}
