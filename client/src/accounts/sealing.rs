//! Seals and opens secret keys and session tokens, so that every gateway of the cluster can open them and no host can.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use crypto::seal::NONCE_LEN;
use crypto::sealing_key::SealingKey;
use crypto::secret::Secret;
use platform::Platform;
use platform::clock::Instant;
use proto::operations::Body;
use proto::sealing::{CreateSealingKey, SealingRow};
use proto::{ask, level};
use types::ids::Partition;

use super::Accounts;
use crate::error::ObjectError;

/// How long the check of session tokens may rely on a cached finding that the cluster is below the feature level of the
/// random sealing key.
const LEVEL_CACHED: Duration = Duration::from_secs(5);

/// The cluster's sealing keys, as they were at one moment.
pub struct Sealer {
    platform: Platform,
    derived: SealingKey,
    /// `None` below feature level 18, and until the metadata was asked.
    random: Option<SealingKey>,
    old_tokens_end_ms: u64,
    read_at: Option<Instant>,
}

/// A secret that was opened.
pub struct Unsealed {
    pub text: Secret<String>,
    /// Whether the secret was sealed with the old, derived key, which hosts know too.
    pub has_old_key: bool,
}

impl Sealer {
    /// Encrypts `secret`. The result can be decrypted only with the same `context`.
    pub fn seal(&self, context: &str, secret: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        self.platform.random().fill(&mut nonce);
        self.random.as_ref().unwrap_or(&self.derived).seal(nonce, context, secret)
    }

    /// A key for another purpose that no host can compute; `None` while there is no random key.
    pub fn derive(&self, purpose: &str) -> Option<Secret<[u8; 32]>> {
        self.random.as_ref().map(|key| key.derive(purpose))
    }

    fn open(&self, context: &str, sealed: &[u8]) -> Option<Unsealed> {
        let by_random = self.random.as_ref().and_then(|key| key.open(context, sealed));
        let has_old_key = by_random.is_none();
        let opened = by_random.or_else(|| self.derived.open(context, sealed))?;
        Some(Unsealed { text: Secret::new(String::from_utf8(opened.expose().clone()).ok()?), has_old_key })
    }
}

impl Accounts {
    /// The keys that are in force. Once there is a random key it never changes, and the metadata is not asked again.
    #[boxed(?Send)]
    pub async fn sealer(&self) -> Result<Rc<Sealer>, ObjectError> {
        let known = self.last_sealer();
        if known.random.is_some() {
            return Ok(known);
        }
        let read_at = Some(self.0.meta.platform().clock().now());
        let mut sealer = Sealer { read_at, old_tokens_end_ms: u64::MAX, ..self.unread_sealer() };
        if self.0.level.has(level::TENANTS).await? {
            let row = self.sealing_row(&sealer.derived).await?;
            let damaged = || ObjectError::Damaged("the sealing key cannot be opened".into());
            sealer.random = Some(sealer.derived.unwrap_key(&row.wrapped_key).ok_or_else(damaged)?);
            sealer.old_tokens_end_ms = row.old_tokens_end_ms();
        }
        // Another task may have learnt of the random key meanwhile.
        if self.last_sealer().random.is_none() {
            self.0.sealer.replace(Some(Rc::new(sealer)));
        }
        Ok(self.last_sealer())
    }

    /// The sealing keys as they were last read. Use this only for work that must succeed without a leader and grants no
    /// access by itself.
    pub fn last_sealer(&self) -> Rc<Sealer> {
        Rc::clone(self.0.sealer.borrow_mut().get_or_insert_with(|| Rc::new(self.unread_sealer())))
    }

    /// Decrypts a secret that the [`Sealer`] of any gateway has sealed. Returns `None` if no key of the cluster opens
    /// it.
    #[boxed(?Send)]
    pub async fn open_secret(&self, context: &str, sealed: &[u8]) -> Result<Option<Unsealed>, ObjectError> {
        match self.last_sealer().open(context, sealed) {
            None => Ok(self.sealer().await?.open(context, sealed)),
            opened => Ok(opened),
        }
    }

    /// The time at which session tokens sealed with the derived key expire, regardless of their own expiry time.
    /// Milliseconds since 1970.
    #[boxed(?Send)]
    pub async fn old_tokens_end_ms(&self) -> Result<u64, ObjectError> {
        let known = self.last_sealer();
        let now = self.0.meta.platform().clock().now();
        let is_recent = known.read_at.is_some_and(|at| now.saturating_since(at) < LEVEL_CACHED);
        Ok(if is_recent { known } else { self.sealer().await? }.old_tokens_end_ms)
    }

    fn unread_sealer(&self) -> Sealer {
        Sealer {
            platform: self.0.meta.platform().clone(),
            derived: SealingKey::derived_from(&self.0.meta.peers().secret()),
            random: None,
            old_tokens_end_ms: 0,
            read_at: None,
        }
    }

    /// Reads the row of the random sealing key, and generates the key if there is none yet. If gateways race, the first
    /// one wins.
    async fn sealing_row(&self, derived: &SealingKey) -> Result<SealingRow, ObjectError> {
        let meta = &self.0.meta;
        if let Some(row) = meta.query(ask::SealingKey).await?.filter(|row| !row.wrapped_key.is_empty()) {
            return Ok(row);
        }
        let wrapped_key = derived.wrap_new(|bytes| meta.platform().random().fill(bytes));
        meta.command(Partition(0), Body::CreateSealingKey(CreateSealingKey { wrapped_key })).await?;
        Ok(meta.query(ask::SealingKey).await?.unwrap_or_default())
    }
}
