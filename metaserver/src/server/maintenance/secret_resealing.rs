//! After an upgrade or a rotation, seals the stored secrets with the newest sealing key, and counts those that are exposed.
//!
//! A gateway may have sealed a secret just before the key changed and store it just after. So the work ends only
//! with a pass that begins well after that moment and finds nothing.

use std::time::Duration;

use crypto::sealing_key::SealingKey;
use platform::clock::Instant;
use proto::keys;
use proto::operations::Body;
use proto::sealing::{CreateSealingKey, ResealSecrets, SealingRow};

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::stored_secrets::{self, StoredSecrets};

/// How long secrets that were sealed with the old key may still arrive. It is longer than a gateway keeps trying to
/// commit a command.
const SETTLING: Duration = Duration::from_secs(600);
/// The pause between two counts of the exposed secrets: this at least, and a multiple of the time that a count takes.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(5);
const COUNT_PAUSE_FACTOR: u32 = 20;

#[derive(Default)]
pub(super) struct SecretResealing {
    /// The generation of which the other fields speak.
    generation: u64,
    /// When a pass has last found nothing.
    clean_at: Option<Instant>,
    next_count: Option<Instant>,
    has_work: bool,
}

impl Periodic for SecretResealing {
    const NAME: &str = "secret-resealing";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.has_work { "secrets may have the old key" } else { "nothing to seal anew" }.to_owned()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let row: SealingRow = context.row(&keys::sealing())?.unwrap_or_default();
        // The command of a rotation waits until nothing is left, so no pass is put off meanwhile.
        if row.generation != self.generation || row.rotation.is_some() {
            *self = SecretResealing { generation: row.generation, ..SecretResealing::default() };
        }
        self.has_work = row.has_old_secrets && self.clean_at.is_none();
        if row.has_old_secrets {
            self.reseal(context, &row).await?;
        }
        let clock = context.platform.clock();
        let began = clock.now();
        if row.tracks_exposure() && row.rotation.is_none() && self.next_count.is_none_or(|at| began >= at) {
            stored_secrets::exposure(context).await?;
            let took = clock.now().saturating_since(began);
            self.next_count = Some(clock.now() + COUNT_PAUSE_MIN.max(took * COUNT_PAUSE_FACTOR));
        }
        Ok(())
    }
}

impl SecretResealing {
    async fn reseal(&mut self, context: &Context, row: &SealingRow) -> Result<(), MetaServerError> {
        let now = context.platform.clock().now();
        if self.clean_at.is_some_and(|at| now.saturating_since(at) < SETTLING) {
            return Ok(());
        }
        if row.wrapped_key.is_empty() {
            let derived = SealingKey::derived_from(&context.peers.secret());
            let wrapped_key = derived.wrap_new(|bytes| context.platform.random().fill(bytes));
            return context.propose_own(Body::CreateSealingKey(CreateSealingKey { wrapped_key })).await.map(drop);
        }
        if StoredSecrets::new(context, row)?.reseal().await? == 0 && self.clean_at.replace(now).is_some() {
            let last = ResealSecrets { is_last: true, generation: row.generation, ..ResealSecrets::default() };
            context.propose_own(Body::ResealSecrets(last)).await?;
        }
        Ok(())
    }
}
