//! The settings of a bucket as its snapshots see them.
//!
//! Settings are opaque bytes and cannot carry a tick. So taking a snapshot copies those that have changed into rows that do.

use std::collections::BTreeMap;

use proto::rows::Versioning;

use crate::keys;
use crate::rows::{BucketState, Result};
use crate::store::{self, Tree};

/// In place of a setting's kind.
pub(crate) const VERSIONING: u8 = 0xff;

/// Makes the copies equal to the bucket's settings.
pub(crate) fn update(tree: &mut Tree<'_>, bucket: &BucketState) -> Result<()> {
    let mut wanted: BTreeMap<Vec<u8>, &[u8]> = BTreeMap::new();
    for entry in &bucket.settings {
        wanted.extend(entry.value.as_deref().map(|value| (vec![keys::SETTING, entry.kind as u8], value)));
    }
    let versioning = [bucket.versioning as u8];
    if bucket.versioning != Versioning::Unversioned {
        wanted.insert(vec![keys::SETTING, VERSIONING], &versioning);
    }
    for (key, copy) in tree.rows.scan(&[keys::SETTING], &[], usize::MAX)? {
        match wanted.get(&key) {
            None => tree.delete(&key)?,
            Some(value) if *value == store::unstamped(&copy) => _ = wanted.remove(&key),
            Some(_) => {}
        }
    }
    wanted.into_iter().try_for_each(|(key, value)| tree.put_bytes(&key, value).map(drop))
}
