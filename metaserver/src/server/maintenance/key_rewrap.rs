//! After the root key was replaced, wraps the keys of volumes and the versions of KMS keys by the new one.
//!
//! Rows move while this goes on: volumes are cloned, renamed and restored. So each page is searched from the beginning,
//! and only one frozen state without any key of an earlier root key ends the work.

use std::time::Duration;

use crypto::data_key::KEY_LEN;
use crypto::envelope::RootKey;
use crypto::seal::NONCE_LEN;
use crypto::secret::Secret;
use crypto::suite::Suite;
use platform::random::Random;
use proto::encryption::KmsKeyRow;
use proto::keys;
use proto::operations::Body;
use proto::root_key::{RewrapKeys, RewrappedKmsKey, RewrappedVolume};
use proto::trash::TrashedVolumeRow;
use proto::volume::{Encryption, VolumeRow};
use types::checksum::crc64;
use types::ids::VolumeId;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::{self, Keyring};
use crate::store::{FrozenState, StoreFault};

/// The most rows of one command. A KMS key has up to a thousand versions.
const VOLUMES_MAX: usize = 1000;
const KMS_KEYS_MAX: usize = 16;
const READ_AT_ONCE: usize = 256;
/// The pause before searching again when a needed root key is missing. Each search reads all volumes, and the key may
/// stay missing for long.
const MISSING_KEY_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct KeyRewrap {
    keyring: Keyring,
    lacks_root_key: bool,
}

impl KeyRewrap {
    pub(super) fn new(keyring: Keyring) -> KeyRewrap {
        KeyRewrap { keyring, lacks_root_key: false }
    }
}

impl Periodic for KeyRewrap {
    const NAME: &str = "key-rewrap";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.lacks_root_key { "a root key is missing on this node" } else { "watching" }.to_owned()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        loop {
            let began = context.platform.clock().now();
            let cluster = context.cluster()?;
            let Some(round) = cluster.rewrap_round else { return Ok(()) };
            self.lacks_root_key = true;
            let Some(root) = self.keyring.current(&cluster) else { return Ok(()) };
            let search = OldKeys::new(cluster.root_key, self.keyring.all());
            let read = move |state: &dyn FrozenState| search.find(&Txn::new(state));
            let found = context.replica.store().read_page_in_background(&context.platform, read).await?;
            self.lacks_root_key = found.lacks_root_key;
            let mut body = found.rewrapped(&root, context.platform.random());
            if body.volumes.is_empty() && body.kms_keys.is_empty() {
                if self.lacks_root_key {
                    context.platform.clock().sleep(MISSING_KEY_PAUSE).await;
                    return Ok(());
                }
                body.ends_round = Some(round);
            }
            context.propose_own(Body::RewrapKeys(body)).await?;
            yield_to_clients(context, began).await;
        }
    }
}

/// A page of keys that an earlier root key wraps. Keys that cannot be unwrapped are left out, since an attacker with
/// the old root key could not unwrap them either.
struct OldKeys {
    current: Vec<u8>,
    roots: Vec<RootKey>,
    volumes: Vec<OldVolumeKey>,
    kms_keys: Vec<OldKmsKey>,
    lacks_root_key: bool,
}

struct OldVolumeKey {
    volume: VolumeId,
    encryption: Encryption,
    suite: Suite,
    key: Secret<Vec<u8>>,
}

struct OldKmsKey {
    row: KmsKeyRow,
    stored_crc64: u64,
    root: RootKey,
}

impl OldKeys {
    fn new(current: Vec<u8>, roots: Vec<RootKey>) -> OldKeys {
        OldKeys { current, roots, volumes: Vec::new(), kms_keys: Vec::new(), lacks_root_key: false }
    }

    fn find(mut self, txn: &Txn<'_>) -> Result<OldKeys, StoreFault> {
        txn.for_each_value(&[keys::table::VOLUME], READ_AT_ONCE, |value| {
            VolumeRow::from_bytes(value).map(|row| self.add_volume(row))
        })?;
        txn.for_each_value(&[keys::table::TRASHED_VOLUME], READ_AT_ONCE, |value| {
            TrashedVolumeRow::from_bytes(value).map(|row| self.add_volume(row.volume))
        })?;
        txn.for_each_value(&keys::kms_key(""), READ_AT_ONCE, |value| {
            let row = KmsKeyRow::from_bytes(value)?;
            if let Some(root) = self.earlier_root(&row.root).filter(|_| self.kms_keys.len() < KMS_KEYS_MAX) {
                self.kms_keys.push(OldKmsKey { row, stored_crc64: crc64(value), root });
            }
            Ok(())
        })?;
        Ok(self)
    }

    fn add_volume(&mut self, row: VolumeRow) {
        let Some(encryption) = row.encryption.filter(|_| self.volumes.len() < VOLUMES_MAX) else { return };
        if let Some(root) = self.earlier_root(&encryption.root)
            && let Some(suite) = Suite::of_number(encryption.suite)
            && let Ok(key) = root.unwrap(suite, &encryption.number, &encryption.wrapped)
        {
            self.volumes.push(OldVolumeKey { volume: VolumeId(row.id), encryption, suite, key });
        }
    }

    fn earlier_root(&mut self, name: &[u8]) -> Option<RootKey> {
        if name == self.current {
            return None;
        }
        let found = self.roots.iter().find(|root| root.name() == name).cloned();
        self.lacks_root_key |= found.is_none();
        found
    }

    fn rewrapped(&self, root: &RootKey, random: &Random) -> RewrapKeys {
        RewrapKeys {
            root: self.current.clone(),
            volumes: self.volumes.iter().filter_map(|old| old.rewrapped(root, random)).collect(),
            kms_keys: self.kms_keys.iter().map(|old| old.rewrapped(root, random)).collect(),
            ends_round: None,
        }
    }
}

impl OldVolumeKey {
    fn rewrapped(&self, root: &RootKey, random: &Random) -> Option<RewrappedVolume> {
        let number = self.encryption.number.as_slice().try_into().ok()?;
        let wrapped = root.wrap(self.suite, number, drawn(random), &self.key).ok()?;
        let encryption = Encryption { root: root.name().to_vec(), wrapped, ..self.encryption.clone() };
        Some(RewrappedVolume { volume: self.volume.0, encryption })
    }
}

impl OldKmsKey {
    /// Also adds a version, so that new objects depend on nothing that the old root key could derive.
    fn rewrapped(&self, root: &RootKey, random: &Random) -> RewrappedKmsKey {
        let wrap = |id: Vec<u8>| {
            let key = keyring::version(&self.root, &self.row, &id).ok()?;
            let wrapped = root.wrap_kms_key(&id, drawn::<NONCE_LEN>(random), &key);
            Some([id, wrapped].concat())
        };
        let row = KmsKeyRow {
            root: root.name().to_vec(),
            wrapped_versions: keyring::version_ids(&self.row).filter_map(wrap).collect(),
            seeds: vec![drawn::<KEY_LEN>(random).to_vec()],
            ..self.row.clone()
        };
        RewrappedKmsKey { row, replaces: self.stored_crc64 }
    }
}

fn drawn<const LEN: usize>(random: &Random) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    random.fill(&mut bytes);
    bytes
}
