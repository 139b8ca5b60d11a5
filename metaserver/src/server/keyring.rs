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
pub struct Keyring(Shared<HeldKeys>);

#[derive(Default)]
struct HeldKeys {
    /// The name of the key that the process was started with, even while that key is not unwrapped yet.
    first: Option<[u8; NAME_LEN]>,
    keys: Vec<NamedKey>,
}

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

    /// A keyring whose first key will be added later. No other key takes its place meanwhile.
    pub fn awaiting(first: [u8; NAME_LEN]) -> Keyring {
        Keyring(Shared::new(HeldKeys { first: Some(first), keys: Vec::new() }))
    }

    /// The key that wraps new keys.
    pub fn current(&self, cluster: &ClusterRow) -> Option<RootKey> {
        self.named_or_first(&cluster.root_key)
    }

    /// The key of this name. The name is empty in a cluster that has never replaced its key.
    pub fn named_or_first(&self, name: &[u8]) -> Option<RootKey> {
        if name.is_empty() { self.first() } else { self.named(name) }
    }

    /// The key that the process was started with.
    pub fn first(&self) -> Option<RootKey> {
        let name = self.0.lock().first?;
        self.named(&name)
    }

    pub fn is_awaiting(&self) -> bool {
        let first = self.0.lock().first;
        first.is_some_and(|name| self.named(&name).is_none())
    }

    pub fn named(&self, name: &[u8]) -> Option<RootKey> {
        self.0.lock().keys.iter().find(|key| key.name == name).map(|key| key.root.clone())
    }

    pub fn all(&self) -> Vec<RootKey> {
        self.0.lock().keys.iter().map(|key| key.root.clone()).collect()
    }

    pub fn add(&self, root: RootKey) {
        let name = root.name();
        let mut held = self.0.lock();
        held.first.get_or_insert(name);
        if held.keys.iter().all(|key| key.name != name) {
            held.keys.push(NamedKey { name, root });
        }
    }

    /// What an operator does about a key that this process lacks.
    pub(crate) fn remedy(&self) -> &'static str {
        match self.is_awaiting() {
            true => "it is not unwrapped yet, and `bixi status` says why",
            false => "put back the file `root-key`, or start with --root-key FILE",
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
