//! After an upgrade, seals the stored secrets with the random sealing key: those of access keys, of IAM users and of the
//! sources of migrations.
//!
//! A gateway may have sealed a secret just before the upgrade was finalized and store it just after. So the work ends only
//! with a pass that begins well after that moment and finds nothing.

use std::time::Duration;

use crypto::hash::{base64_decode, base64_encode};
use crypto::seal::NONCE_LEN;
use crypto::sealing_key::SealingKey;
use platform::clock::Instant;
use platform::random::Random;
use proto::bucket::SettingKind;
use proto::keys::{self, table};
use proto::migration::{SEALED_FOR, SourceRow};
use proto::operations::Body;
use proto::rows::AccessKeyRow;
use proto::sealing::{CreateSealingKey, ResealSecrets, ResealedRow, SealingRow};
use serde_json::Value;
use types::checksum::crc64;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::{FrozenState, StoreFault};

/// How long secrets that were sealed with the old key may still arrive. It is longer than a gateway keeps trying to
/// commit a command.
const SETTLING: Duration = Duration::from_secs(600);
/// A page ends at either limit.
const PAGE_ROWS: usize = 256;
const PAGE_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct SecretResealing {
    /// When a pass has last found nothing.
    clean_at: Option<Instant>,
    has_work: bool,
}

impl Periodic for SecretResealing {
    const NAME: &str = "secret-resealing";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.has_work { "secrets may have the old key" } else { "nothing to seal anew" }.to_owned()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let row = context.row(&keys::sealing())?;
        let now = context.platform.clock().now();
        let SealingRow { wrapped_key, has_old_secrets, .. } = row.unwrap_or_default();
        self.has_work = has_old_secrets && self.clean_at.is_none();
        if !has_old_secrets || self.clean_at.is_some_and(|at| now.saturating_since(at) < SETTLING) {
            return Ok(());
        }
        let old = SealingKey::derived_from(&context.peers.secret());
        let random = context.platform.random();
        if wrapped_key.is_empty() {
            let wrapped_key = old.wrap_new(|bytes| random.fill(bytes));
            return context.propose_own(Body::CreateSealingKey(CreateSealingKey { wrapped_key })).await.map(drop);
        }
        let new = old.unwrap_key(&wrapped_key).ok_or_else(|| StoreFault("the sealing key cannot be opened".into()))?;
        let resealer = Resealer { old, new, random };
        let mut row_count = 0;
        for table in [table::ACCESS_KEY, table::ENTITY, table::SETTING] {
            row_count += resealer.reseal_table(context, table).await?;
        }
        if row_count == 0 && self.clean_at.replace(now).is_some() {
            context.propose_own(Body::ResealSecrets(ResealSecrets { rows: Vec::new(), is_last: true })).await?;
        }
        Ok(())
    }
}

struct Resealer<'a> {
    old: SealingKey,
    new: SealingKey,
    random: &'a Random,
}

impl Resealer<'_> {
    /// Returns how many rows had a secret of the old key.
    async fn reseal_table(&self, context: &Context, table: u8) -> Result<usize, MetaServerError> {
        let mut from = vec![table];
        let mut row_count = 0;
        loop {
            let began = context.platform.clock().now();
            let read = move |state: &dyn FrozenState| read_page(state, table, &from);
            let page = context.replica.store().read_page_in_background(&context.platform, read).await?;
            let Some((last, _)) = page.last() else { return Ok(row_count) };
            from = keys::after(last);
            let rows = Vec::from_iter(page.into_iter().filter_map(|(key, stored)| {
                Some(ResealedRow { value: self.reseal_row(&key, &stored)?, replaces: crc64(&stored), key })
            }));
            if !rows.is_empty() {
                row_count += rows.len();
                context.propose_own(Body::ResealSecrets(ResealSecrets { rows, is_last: false })).await?;
            }
            yield_to_clients(context, began).await;
        }
    }

    /// The new value; `None` if the row has no secret of the old key.
    fn reseal_row(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        match key {
            [table::ACCESS_KEY, access_key @ ..] => {
                let row: AccessKeyRow = proto::decode(value).ok()?;
                let sealed_secret = self.reseal(str::from_utf8(access_key).ok()?, &row.sealed_secret)?.into();
                Some(proto::encode(&AccessKeyRow { sealed_secret, ..row }))
            }
            [table::SETTING, .., kind] if *kind == SettingKind::Source as u8 => {
                let row: SourceRow = proto::decode(value).ok()?;
                let sealed_secret = self.reseal(SEALED_FOR, &row.sealed_secret)?.into();
                Some(proto::encode(&SourceRow { sealed_secret, ..row }))
            }
            [table::ENTITY, ..] => self.reseal_entity(value),
            _ => None,
        }
    }

    /// An entity is the gateway's JSON. It has each secret in base64 at `keys.ID.sealed_secret`.
    fn reseal_entity(&self, value: &[u8]) -> Option<Vec<u8>> {
        let mut entity: Value = serde_json::from_slice(value).ok()?;
        let mut has_changed: bool = false;
        for (access_key, key) in entity.get_mut("keys")?.as_object_mut()? {
            let sealed = key.get_mut("sealed_secret")?;
            if let Some(new) = self.reseal(access_key, &base64_decode(sealed.as_str()?)?) {
                (*sealed, has_changed) = (base64_encode(&new).into(), true);
            }
        }
        has_changed.then(|| entity.to_string().into_bytes())
    }

    fn reseal(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let secret = self.old.open(context, sealed)?;
        let mut nonce = [0; NONCE_LEN];
        self.random.fill(&mut nonce);
        Some(self.new.seal(nonce, context, secret.expose()))
    }
}

type StoredRow = (Vec<u8>, Vec<u8>);

fn read_page(state: &dyn FrozenState, table: u8, from: &[u8]) -> Result<Vec<StoredRow>, StoreFault> {
    let mut rows = Vec::new();
    let mut len_bytes = 0;
    state.scan(from, keys::after_prefix(&[table]).as_deref(), &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        len_bytes += value.len();
        rows.len() < PAGE_ROWS && len_bytes < PAGE_BYTES
    })?;
    Ok(rows)
}
