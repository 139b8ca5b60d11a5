//! Unwraps keys for the other site, and wraps the keys that come from it. The root keys never leave their clusters.

use std::rc::Rc;

use crypto::envelope::{NUMBER_LEN, RootKey};
use crypto::seal::NONCE_LEN;
use crypto::secret::Secret;
use crypto::suite::Suite;
use proto::encryption::{DEFAULT_KEY, KmsKeyRow, is_key_name};
use proto::keys;
use proto::operations::Body;
use proto::root_key::RewrappedKmsKey;
use proto::service::{class, code};
use proto::site::change::{ChangeSite, SiteChange, StoreKeys};
use proto::site::content::OpenKmsKey;
use proto::site::query::ImportKeys;
use proto::site::questions::ExportedKeys;
use proto::site::rows::{ACCOUNTS, DatasetRow, Role};
use proto::volume::{Encryption, VolumeKey};
use types::checksum::crc64;

use crate::apply::indexes;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::{self, Keyring, VERSION_ID_LEN};
use crate::store::StoreFault;

/// The limit on the versions of a merged KMS key. It is twice the usual one, because both sites may have rotated the
/// key up to their limit.
const VERSIONS_MAX: usize = 2000;
const LACKS_ROOT_KEY: &str = "the root key is missing; put back the file `root-key`, or start with --root-key FILE";

pub(super) struct MirroredKeys {
    context: Rc<Context>,
    keyring: Keyring,
}

/// Differs after a key has got a version.
pub(super) fn hash_of_keys(txn: &Txn<'_>) -> Result<u64, StoreFault> {
    Ok(hash_of(&rows(txn)?))
}

fn hash_of(rows: &[KmsKeyRow]) -> u64 {
    crc64(&Vec::from_iter(rows.iter().flat_map(keyring::version_ids).flatten()))
}

/// The names of deleted keys, with those that a standby still keeps for its history.
pub(super) fn deleted_names(txn: &Txn<'_>) -> Result<Vec<String>, StoreFault> {
    let prefix = keys::deleted_kms_key("");
    let erased = txn.scan_prefix(&prefix, usize::MAX)?.into_iter();
    let mut names = Vec::from_iter(erased.map(|(key, _)| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()));
    names.extend(indexes::retired_kms_keys(txn)?.into_iter().map(|row| row.name));
    Ok(names)
}

fn rows(txn: &Txn<'_>) -> Result<Vec<KmsKeyRow>, StoreFault> {
    let all =
        txn.scan_prefix(&keys::kms_key(""), usize::MAX)?.into_iter().map(|(_, value)| KmsKeyRow::from_bytes(&value));
    all.filter(|row| !row.as_ref().is_ok_and(|row| row.retired_clock_ms.is_some())).collect()
}

impl MirroredKeys {
    pub(super) fn new(context: &Rc<Context>, keyring: Keyring) -> MirroredKeys {
        MirroredKeys { context: Rc::clone(context), keyring }
    }

    /// All keys with their versions in plain text. They are read and unwrapped off the reactor.
    pub(super) async fn export(&self) -> Result<ExportedKeys, MetaServerError> {
        let rows = self.context.read_tables(rows).await?;
        // Only after the read: a rotation during it may have wrapped the rows by a root key that is new.
        let roots = self.keyring.all();
        let open_all = move || {
            let keyring = Keyring::default();
            roots.into_iter().for_each(|root| keyring.add(root));
            let keys_hash = hash_of(&rows);
            let open = |row: KmsKeyRow| {
                let versions = open_versions(&keyring, &row)?;
                Ok(OpenKmsKey { name: row.name, created_ms: row.created_ms, is_disabled: row.is_disabled, versions })
            };
            let kms_keys = rows.into_iter().map(open).collect::<Result<_, &'static str>>()?;
            Ok(ExportedKeys { kms_keys, keys_hash })
        };
        self.context.platform.lookup_pool().run(open_all).await.map_err(conflict)
    }

    /// Imports KMS keys. The primary of the accounts does not add a key that it lacks, since it may have deleted that
    /// key, unless the import is part of a restore.
    pub(super) async fn import(&self, import: &ImportKeys) -> Result<(), MetaServerError> {
        for key in import.keys.iter().filter(|key| is_key_name(&key.name)) {
            let txn = Txn::new(self.context.replica.store());
            let is_primary = txn
                .get::<DatasetRow>(&keys::dataset(ACCOUNTS))?
                .is_some_and(|accounts| accounts.role() == Role::Primary);
            let stored = txn.get_bytes(&keys::kms_key(&key.name))?;
            let present = stored.as_deref().map(KmsKeyRow::from_bytes).transpose()?;
            if present.is_none() && is_primary && !import.is_restore && key.name != DEFAULT_KEY {
                continue;
            }
            let Some(row) = self.merged(present, key, import.is_restore)? else { continue };
            let keys = vec![RewrappedKmsKey { row, replaces: crc64(&stored.unwrap_or_default()) }];
            let change = ChangeSite { change: Some(SiteChange::StoreKeys(StoreKeys { keys })) };
            if self.context.propose_own(Body::ChangeSite(Box::new(change))).await?.refusal().is_some() {
                return Err(MetaServerError::new(class::RETRY, code::OTHER, "a KMS key has changed meanwhile"));
            }
        }
        Ok(())
    }

    pub(super) fn wrap_volume_key(
        &self,
        VolumeKey { suite, number, key }: VolumeKey,
    ) -> Result<Encryption, MetaServerError> {
        let key = Secret::new(key);
        let root = self.current_root()?;
        let cipher = Suite::of_number(suite).filter(|cipher| cipher.cipher(&key).is_ok());
        let wrapped = cipher
            .zip(<[u8; NUMBER_LEN]>::try_from(&number[..]).ok())
            .and_then(|(cipher, number)| root.wrap(cipher, &number, self.nonce(), &key).ok());
        let wrapped = wrapped
            .ok_or_else(|| conflict("the volume's cipher is unknown to this version, or its key is malformed"))?;
        Ok(Encryption { suite, number, root: root.name().to_vec(), wrapped })
    }

    /// Returns the KMS key's row with the versions of both sites, or `None` if the row already has them all. An
    /// existing version is never replaced. The last version is the current one: the peer's newest, but never one from a
    /// backup while the key has one of its own.
    fn merged(
        &self,
        present: Option<KmsKeyRow>,
        key: &OpenKmsKey,
        is_restore: bool,
    ) -> Result<Option<KmsKeyRow>, MetaServerError> {
        let opened = present.as_ref().map(|row| open_versions(&self.keyring, row));
        let mut versions = opened.transpose().map_err(conflict)?.unwrap_or_default();
        let known_count = versions.len();
        for version in &key.versions {
            if versions.iter().all(|known| known.get(..VERSION_ID_LEN) != version.get(..VERSION_ID_LEN)) {
                versions.push(version.clone());
            }
        }
        if versions.len() == known_count {
            return Ok(None);
        }
        if is_restore {
            versions.rotate_left(known_count);
        }
        let root = self.current_root()?;
        let wrap = |version: Vec<u8>| {
            let version = Secret::new(version);
            let (id, key) = version.expose().split_at_checked(VERSION_ID_LEN)?;
            Some([id, &root.wrap_kms_key(id, self.nonce(), &Secret::new(key.try_into().ok()?))].concat())
        };
        let wrapped_versions =
            versions.into_iter().map(wrap).collect::<Option<Vec<_>>>().filter(|all| all.len() <= VERSIONS_MAX);
        let wrapped_versions = wrapped_versions.ok_or_else(|| conflict("a KMS key of the other site is malformed"))?;
        let new = || KmsKeyRow {
            name: key.name.clone(),
            created_ms: key.created_ms,
            is_disabled: key.is_disabled,
            ..KmsKeyRow::default()
        };
        Ok(Some(KmsKeyRow {
            root: root.name().to_vec(),
            wrapped_versions,
            seeds: Vec::new(),
            ..present.unwrap_or_else(new)
        }))
    }

    fn current_root(&self) -> Result<RootKey, MetaServerError> {
        self.keyring.current(&self.context.cluster()?).ok_or_else(|| conflict(LACKS_ROOT_KEY))
    }

    fn nonce(&self) -> [u8; NONCE_LEN] {
        let mut nonce = [0; NONCE_LEN];
        self.context.platform.random().fill(&mut nonce);
        nonce
    }
}

/// Each version with its id in front, or the reason why they cannot be unwrapped.
fn open_versions(keyring: &Keyring, row: &KmsKeyRow) -> Result<Vec<Vec<u8>>, &'static str> {
    let root = keyring.named(&row.root).ok_or(LACKS_ROOT_KEY)?;
    let open = |id: Vec<u8>| keyring::version(&root, row, &id).map(|key| [&id[..], key.expose()].concat());
    keyring::version_ids(row).map(open).collect::<Result<_, _>>().map_err(|_| "a KMS key is damaged in the metadata")
}

fn conflict(text: &str) -> MetaServerError {
    MetaServerError::new(class::GIVE_UP, code::CONFLICT, text)
}
