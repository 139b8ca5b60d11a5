//! Retries failed detaches.
//!
//! After one, the metadata still names this session as the owner of a volume that it no longer uses, which would block
//! others for as long as the session lives. Each session that attaches volumes needs this worker.

use std::collections::BTreeMap;

use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::volume::{AskVolumes, VolumeFilter, VolumeRow};
use types::ids::VolumeId;

use super::recover::AttachOptions;
use crate::volume::admin::pages::list_only;
use crate::volume::config::MaintenanceConfig;
use crate::volume::context::VolumeContext;
use crate::volume::device::Volume;
use crate::volume::ids::Ownership;

/// A failed detach is retried after this many times [`MaintenanceConfig::idle`].
const DETACH_RETRY: u32 = 10;
/// Volumes are listed this many times [`MaintenanceConfig::idle`] apart.
const PERIOD: u32 = 2;

/// Starts a worker that detaches volumes which the session of `context` owns and does not use.
pub fn start_detach_retries(context: VolumeContext, config: MaintenanceConfig) {
    let platform = context.meta.platform().clone();
    platform.spawn_worker(DetachRetries { context, config, leaked: BTreeMap::new() }).detach();
}

struct DetachRetries {
    context: VolumeContext,
    config: MaintenanceConfig,
    /// Volumes that this session owns but has no handle to: in which epoch, and since when.
    leaked: BTreeMap<u64, (u64, Instant)>,
}

impl Worker for DetachRetries {
    fn name(&self) -> String {
        "volume-detach-retries".into()
    }

    fn state(&self) -> String {
        format!("{} volumes to detach", self.leaked.len())
    }

    async fn step(&mut self) -> StepResult {
        let session = self.context.meta.session();
        if session != 0 {
            let own = AskVolumes { session: Some(session), ..AskVolumes::only(VolumeFilter::Owned) };
            match list_only(&self.context.meta, own).await {
                Ok(rows) => self.detach_leaked(&rows).await,
                Err(error) => {
                    return Err(Problem::new("volumes could not be listed", error, self.config.idle * PERIOD));
                }
            }
        }
        Ok(Next::After(self.config.idle * PERIOD))
    }
}

impl DetachRetries {
    /// None of the `rows` is owned for maintenance. The session may have changed since they were listed.
    async fn detach_leaked(&mut self, rows: &[VolumeRow]) {
        let now = self.context.meta.platform().clock().now();
        let session = self.context.meta.session();
        let is_leaked = |row: &&VolumeRow| row.session == session && !self.context.meta.owned().is_held(row.id());
        let found: BTreeMap<u64, &VolumeRow> = rows.iter().filter(is_leaked).map(|row| (row.id, row)).collect();
        self.leaked.retain(|id, (epoch, _)| found.get(id).is_some_and(|row| row.epoch == *epoch));
        for (id, row) in found {
            let (epoch, since) = *self.leaked.entry(id).or_insert((row.epoch, now));
            if now.saturating_since(since) < self.config.idle * DETACH_RETRY {
                continue;
            }
            let since = Some(Ownership { volume: VolumeId(id), epoch });
            let context = VolumeContext { owner: row.owner.clone(), ..self.context.clone() };
            let options = AttachOptions { since, config: self.config, ..AttachOptions::default() };
            let attached = Volume::attach_as(&context, &row.name, options).await;
            let given_up = match attached {
                Ok(volume) => volume.detach().await,
                Err(error) => Err(error),
            };
            match given_up {
                Ok(()) => self.context.meta.platform().cover("forgotten volume is given up"),
                Err(error) => {
                    tracing::warn!(volume = %row.name, %error, "an unused volume is not detached yet");
                    self.leaked.insert(id, (epoch, now));
                }
            }
        }
    }
}
