//! The keys of encrypted volumes: generated and wrapped when a volume is created, unwrapped for the owner that attaches
//! it.
//!
//! Invariants: log and state hold only wrapped keys. A key is sent only to a caller whose certificate has the role of a
//! gateway or a volume host (`lib/proto/src/request_roles.rs`). Without the root key that wrapped it, the request fails.

use std::rc::Rc;

use crypto::envelope::{NUMBER_LEN, RootKey};
use crypto::hash::hex_encode;
use crypto::seal::NONCE_LEN;
use crypto::secret::Secret;
use crypto::suite::Suite;
use proto::service::{class, code};
use proto::trash::TrashedVolumeRow;
use proto::volume::{CreateVolume, Encryption, VolumeKey, VolumeRow};
use proto::{keys, level};
use types::ids::VolumeId;

use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::Keyring;

pub(super) struct VolumeKeys {
    context: Rc<Context>,
    keyring: Keyring,
}

impl VolumeKeys {
    pub(super) fn new(context: &Rc<Context>, keyring: Keyring) -> VolumeKeys {
        VolumeKeys { context: Rc::clone(context), keyring }
    }

    fn root_key(&self) -> Result<RootKey, MetaServerError> {
        self.keyring.current(&self.context.cluster()?).ok_or_else(|| {
            let text = "the root key is missing: volumes can be neither encrypted nor decrypted";
            conflict(format!("{}: {text}; {}", self.context.name, self.keyring.remedy()))
        })
    }

    /// Generates the key of a volume that is to be encrypted, and wraps it.
    pub(super) async fn generate_key(&self, body: &mut CreateVolume) -> Result<(), MetaServerError> {
        let Some(asked) = &body.encryption else { return Ok(()) };
        self.context.needs_level(level::ENCRYPTION).await?;
        let Some(suite) = Suite::of_number(asked.suite) else {
            return Err(conflict("that cipher is unknown to this version".into()));
        };
        let root = self.root_key()?;
        if let Some(other) = self.other_root(&root).await? {
            let own = hex_encode(&root.name());
            let other = hex_encode(&other);
            let text = format!(
                "{}: the root key here is {own}, and the cluster's volumes are encrypted under {other}; start with \
                 that one",
                self.context.name
            );
            return Err(conflict(text));
        }
        let random = self.context.platform.random();
        let mut number = [0; NUMBER_LEN];
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut number);
        random.fill(&mut nonce);
        let mut key = Secret::new(vec![0; suite.key_len()]);
        random.fill(key.expose_mut());
        // XTS rejects a key with equal halves. That is too unlikely to be worth a retry.
        suite.cipher(&key).map_err(|error| conflict(error.to_string()))?;
        let wrapped = root.wrap(suite, &number, nonce, &key).map_err(|error| conflict(error.to_string()))?;
        body.encryption =
            Some(Encryption { suite: suite.number(), number: number.to_vec(), root: root.name().to_vec(), wrapped });
        Ok(())
    }

    /// The name of a different root key, if any volume's key is wrapped by one.
    async fn other_root(&self, root: &RootKey) -> Result<Option<Vec<u8>>, MetaServerError> {
        // Once the cluster names its root key, keys of an earlier one are only waiting to be wrapped anew.
        if !self.context.cluster()?.root_key.is_empty() {
            return Ok(None);
        }
        let own = root.name();
        let other_root =
            move |row: &VolumeRow| row.encryption.as_ref().map(|key| key.root.clone()).filter(|name| *name != own);
        let find = move |txn: &Txn<'_>| {
            let named = txn.find(&[keys::table::VOLUME], 1, |row| Ok(other_root(row).is_some()))?;
            let trashed = txn.find(&[keys::table::TRASHED_VOLUME], 1, |row: &TrashedVolumeRow| {
                Ok(other_root(&row.volume).is_some())
            })?;
            Ok(trashed.first().map(|row| &row.volume).or(named.first()).and_then(other_root))
        };
        Ok(self.context.read_tables(find).await?)
    }

    /// The key of a volume, unwrapped.
    pub(super) async fn volume_key(&self, volume: VolumeId) -> Result<VolumeKey, MetaServerError> {
        self.context.replica.read_barrier().await?;
        let txn = Txn::new(self.context.replica.store());
        let gone = || conflict("that volume is not there, or is not encrypted".into());
        let name = txn.get_bytes(&keys::volume_number(keys::partition_of(volume), volume))?;
        let name = name.and_then(|name| String::from_utf8(name).ok()).ok_or_else(gone)?;
        let row: VolumeRow = txn.get(&keys::volume(&name))?.ok_or_else(gone)?;
        let Encryption { suite: number, number: of, root: wanted, wrapped } = row.encryption.ok_or_else(gone)?;
        let Some(suite) = Suite::of_number(number) else {
            return Err(conflict(format!("volume {name} is encrypted by a cipher that is unknown to this version")));
        };
        let Some(root) = self.keyring.named(&wanted) else {
            let own = hex_encode(&self.root_key()?.name());
            let wanted = hex_encode(&wanted);
            let text =
                format!("volume {name} is encrypted under root key {wanted}, and {} has {own}", self.context.name);
            return Err(conflict(text));
        };
        let key = root.unwrap(suite, &of, &wrapped);
        let key = key.map_err(|_| conflict(format!("the key of volume {name} is damaged in the metadata")))?;
        Ok(VolumeKey { suite: number, number: of, key: key.expose().clone() })
    }
}

fn conflict(text: String) -> MetaServerError {
    MetaServerError::new(class::GIVE_UP, code::CONFLICT, text)
}
