//! Seals and opens secret keys and session tokens, so that every gateway of the cluster can open them and no host can.
//!
//! Every key that the cluster has had opens a stored secret, so a rotation can lose none. What a client presents must also pass
//! [`Accounts::trusted_until_ms`], because a thief can seal anything with an older key.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use crypto::seal::NONCE_LEN;
use crypto::sealing_key::{SealedBy, SealingKey, SealingKeys};
use crypto::secret::Secret;
use platform::Platform;
use platform::clock::Instant;
use proto::operations::Body;
use proto::sealing::{CreateSealingKey, SealingRow};
use proto::{ask, level};
use types::ids::Partition;

use super::Accounts;
use crate::error::ObjectError;

/// How long a gateway may go on sealing and trusting by the keys that it has read. A rotation waits for this time.
pub const KEYS_CACHED: Duration = Duration::from_secs(2);

/// The cluster's sealing keys, as they were at one moment.
pub struct Sealer {
    platform: Platform,
    /// Only the derived key below feature level 18, and until the metadata was asked.
    keys: SealingKeys,
    old_tokens_end_ms: u64,
    /// When the query for them began.
    read_at: Option<Instant>,
}

/// A secret that was opened.
pub struct Unsealed {
    pub text: Secret<String>,
    pub sealed_by: SealedBy,
}

impl Sealer {
    /// Encrypts `secret`. The result can be decrypted only with the same `context`.
    pub fn seal(&self, context: &str, secret: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        self.platform.random().fill(&mut nonce);
        self.keys.newest().seal(nonce, context, secret)
    }

    pub fn keys(&self) -> &SealingKeys {
        &self.keys
    }

    fn open(&self, context: &str, sealed: &[u8]) -> Option<Unsealed> {
        let (sealed_by, opened) = self.keys.open(context, sealed)?;
        Some(Unsealed { text: Secret::new(String::from_utf8(opened.expose().clone()).ok()?), sealed_by })
    }

    fn is_recent(&self) -> bool {
        self.read_at.is_some_and(|at| self.platform.clock().now().saturating_since(at) < KEYS_CACHED)
    }
}

impl Accounts {
    /// The keys that are in force.
    #[boxed(?Send)]
    pub async fn sealer(&self) -> Result<Rc<Sealer>, ObjectError> {
        let known = self.last_sealer();
        if known.is_recent() && known.keys.seals_by() != SealedBy::Derived {
            Ok(known)
        } else {
            self.read_sealer().await
        }
    }

    /// The sealing keys as they were last read. Use this only for work that must succeed without a leader and grants no
    /// access by itself.
    pub fn last_sealer(&self) -> Rc<Sealer> {
        let unread = || Sealer {
            platform: self.0.meta.platform().clone(),
            keys: SealingKeys::derived_from(&self.0.meta.peers().secret()),
            old_tokens_end_ms: 0,
            read_at: None,
        };
        Rc::clone(self.0.sealer.borrow_mut().get_or_insert_with(|| Rc::new(unread())))
    }

    /// Decrypts a secret that the [`Sealer`] of any gateway has sealed. Returns `None` if no key of the cluster opens
    /// it.
    #[boxed(?Send)]
    pub async fn open_secret(&self, context: &str, sealed: &[u8]) -> Result<Option<Unsealed>, ObjectError> {
        match self.last_sealer().open(context, sealed) {
            None => Ok(self.read_sealer().await?.open(context, sealed)),
            opened => Ok(opened),
        }
    }

    /// The time at which session tokens that this key has sealed expire, regardless of their own expiry time. Milliseconds
    /// since 1970.
    #[boxed(?Send)]
    pub async fn trusted_until_ms(&self, sealed_by: SealedBy) -> Result<u64, ObjectError> {
        let known = self.last_sealer();
        let sealer = if known.is_recent() { known } else { self.read_sealer().await? };
        Ok(match (sealed_by, sealer.keys.seals_by()) {
            (used, newest) if used == newest => u64::MAX,
            (SealedBy::Derived, SealedBy::Generation(0)) => sealer.old_tokens_end_ms,
            _ => 0,
        })
    }

    /// Reads the keys anew.
    #[boxed(?Send)]
    pub async fn read_sealer(&self) -> Result<Rc<Sealer>, ObjectError> {
        let peers = self.0.meta.peers();
        let platform = self.0.meta.platform().clone();
        let read_at = Some(platform.clock().now());
        let mut sealer =
            Sealer { platform, keys: SealingKeys::derived_from(&peers.secret()), old_tokens_end_ms: 0, read_at };
        if self.0.level.has(level::TENANTS).await? {
            let row = self.sealing_row().await?;
            sealer.keys = peers.sealing_keys(&row).ok_or_else(|| cannot_open(&row))?;
            sealer.old_tokens_end_ms = row.old_tokens_end_ms();
        }
        // Another task may have learnt of a newer key meanwhile.
        if sealer.keys.seals_by() >= self.last_sealer().keys.seals_by() {
            self.0.sealer.replace(Some(Rc::new(sealer)));
        }
        Ok(self.last_sealer())
    }

    /// Reads the row of the random sealing key, and generates the key if there is none yet. If gateways race, the first
    /// one wins.
    async fn sealing_row(&self) -> Result<SealingRow, ObjectError> {
        let meta = &self.0.meta;
        if let Some(row) = meta.query(ask::SealingKey).await?.filter(|row| !row.wrapped_key.is_empty()) {
            return Ok(row);
        }
        let derived = SealingKey::derived_from(&meta.peers().secret());
        let wrapped_key = derived.wrap_new(|bytes| meta.platform().random().fill(bytes));
        meta.command(Partition(0), Body::CreateSealingKey(CreateSealingKey { wrapped_key })).await?;
        Ok(meta.query(ask::SealingKey).await?.unwrap_or_default())
    }
}

fn cannot_open(row: &SealingRow) -> ObjectError {
    ObjectError::Damaged(match row.generation {
        0 => "the sealing key cannot be opened".to_owned(),
        generation => format!(
            "the sealing key cannot be opened without node secret {generation}; copy node-secrets.json from another node or from \
             your backup of the keys into a directory of this one, and restart it"
        ),
    })
}
