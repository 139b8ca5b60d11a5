//! The root keys of a process. They wrap the keys of volumes, and derive or wrap the versions of KMS keys.

use crypto::data_key::WrappingKey;
use crypto::envelope::{NAME_LEN, RootKey};
use crypto::hash::sha256;
use platform::shared::Shared;
use proto::encryption::{KmsKeyRow, KmsStatus};
use proto::rows::ClusterRow;

/// Bytes that name a version of a KMS key, at the start of that version's wrapped form and of each key that it wraps.
pub(crate) const VERSION_ID_LEN: usize = 8;

/// The root key that a process was started with, and those that replace or preceded it. Clones share them, on all reactors.
#[derive(Clone, Default)]
pub struct Keyring(Shared<Vec<NamedKey>>);

/// A root key with its name. The name is cached, because computing it takes a hash and every encrypted request looks a
/// key up by name.
struct NamedKey {
    name: [u8; NAME_LEN],
    root: RootKey,
}

impl Keyring {
    /// Creates a keyring, with or without a key.
    pub fn new(root: Option<RootKey>) -> Keyring {
        let keyring = Keyring::default();
        root.into_iter().for_each(|root| keyring.add(root));
        keyring
    }

    /// The key that wraps new keys: the one that the cluster names, or else the first.
    pub fn current(&self, cluster: &ClusterRow) -> Option<RootKey> {
        if cluster.root_key.is_empty() { self.all().into_iter().next() } else { self.named(&cluster.root_key) }
    }

    pub fn named(&self, name: &[u8]) -> Option<RootKey> {
        self.0.lock().iter().find(|key| key.name == name).map(|key| key.root.clone())
    }

    pub fn all(&self) -> Vec<RootKey> {
        self.0.lock().iter().map(|key| key.root.clone()).collect()
    }

    pub fn add(&self, root: RootKey) {
        let name = root.name();
        if self.named(&name).is_none() {
            self.0.lock().push(NamedKey { name, root });
        }
    }
}

/// The id of the version of a KMS key that has this seed.
pub(crate) fn version_id(seed: &[u8]) -> Vec<u8> {
    sha256(seed)[..VERSION_ID_LEN].to_vec()
}

/// The ids of all versions of a KMS key, oldest first.
pub(crate) fn version_ids(row: &KmsKeyRow) -> impl DoubleEndedIterator<Item = Vec<u8>> {
    let wrapped = row.wrapped_versions.iter().map(|version| version.iter().take(VERSION_ID_LEN).copied().collect());
    wrapped.chain(row.seeds.iter().map(|seed| version_id(seed)))
}

/// The version of a KMS key with this id. `root` is the root key that the row names.
pub(crate) fn version(root: &RootKey, row: &KmsKeyRow, id: &[u8]) -> Result<WrappingKey, KmsStatus> {
    if let Some(wrapped) = row.wrapped_versions.iter().find_map(|version| version.strip_prefix(id)) {
        return root.unwrap_kms_key(id, wrapped).map_err(|_| KmsStatus::Damaged);
    }
    let seed = row.seeds.iter().rfind(|seed| sha256(seed).starts_with(id)).ok_or(KmsStatus::NotFound)?;
    Ok(root.kms_key(seed))
}
