//! Maintenance of detached volumes: reclaims trimmed space, defragments, and flattens clones.
//!
//! ```text
//! rows that ask for it -> attached for maintenance -> defragmentation, compaction, flattening -> detached
//! ```
//!
//! A maintenance owner serves no clients. The metaservers let any client attach, delete or rename the volume at any
//! time; the maintenance owner is then fenced, and its unfinished work is treated like that of a crashed owner. It
//! never takes a volume whose owner vanished without detaching, because that owner may return.

use std::time::Duration;

use std::collections::{BTreeMap, BTreeSet};

use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::volume::{AskVolumes, VolumeFilter, VolumeRow};

use super::recover::AttachOptions;
use crate::volume::admin::pages::list_only;
use crate::volume::admin::{level_of, named};
use crate::volume::config::MaintenanceConfig;
use crate::volume::context::VolumeContext;
use crate::volume::device::Volume;
use crate::volume::error::VolumeError;
use crate::volume::maintenance::defrag::Round;

/// After failed maintenance a volume is skipped for this many times [`MaintenanceConfig::idle`].
const POSTPONED: u32 = 200;

/// Starts a worker that maintains detached volumes, one at a time, for as long as the process lives.
pub fn start_idle_maintenance(context: VolumeContext, config: MaintenanceConfig) {
    let platform = context.meta.platform().clone();
    let worker =
        IdleMaintenance { context, config, is_started: false, postponed: BTreeMap::new(), waiting: BTreeSet::new() };
    platform.spawn_worker(worker).detach();
}

struct IdleMaintenance {
    context: VolumeContext,
    config: MaintenanceConfig,
    is_started: bool,
    /// Volumes whose maintenance could not finish: at which revision, and when.
    postponed: BTreeMap<u64, (u64, Instant)>,
    /// Volumes that waited for maintenance at the last look. One that was detached since may be on its way to another node.
    waiting: BTreeSet<u64>,
}

impl Worker for IdleMaintenance {
    fn name(&self) -> String {
        "idle-volume-maintenance".into()
    }

    fn state(&self) -> String {
        format!("{} volumes postponed", self.postponed.len())
    }

    async fn step(&mut self) -> StepResult {
        if std::mem::replace(&mut self.is_started, true) {
            self.maintain_one().await.map_err(|error| {
                Problem::new("a detached volume is not maintained", error, self.config.idle).without_backoff()
            })?;
        }
        Ok(Next::After(self.config.idle))
    }
}

impl IdleMaintenance {
    /// Picks a volume that needs maintenance, if there is one, and maintains it.
    async fn maintain_one(&mut self) -> Result<(), VolumeError> {
        let clock = self.context.meta.platform().clock().clone();
        let mut rows = list_only(&self.context.meta, AskVolumes::only(VolumeFilter::NeedingMaintenance)).await?;
        // A maintenance owner, possibly this process, may have stopped without detaching.
        let is_left = |row: &VolumeRow| row.is_abandoned || row.session == self.context.meta.session();
        let is_free = |row: &VolumeRow| !row.has_owner() || row.is_maintained && is_left(row);
        rows.retain(is_free);
        let was_waiting = std::mem::replace(&mut self.waiting, rows.iter().map(|row| row.id).collect());
        rows.retain(|row| was_waiting.contains(&row.id));
        let patience = self.config.idle * POSTPONED;
        self.postponed.retain(|_, (_, since)| clock.now().saturating_since(*since) < patience);
        rows.retain(|row| self.postponed.get(&row.id).is_none_or(|(revision, _)| *revision != row.revision));
        if rows.is_empty() {
            return Ok(());
        }
        // Pick at random, because other processes do the same work.
        let chosen = self.context.meta.platform().random().below(rows.len() as u64) as usize;
        let row = rows.swap_remove(chosen);
        match self.maintain(&row).await {
            Ok(None) => {}
            Ok(Some(revision)) => _ = self.postponed.insert(row.id, (revision, clock.now())),
            Err(VolumeError::Busy(_) | VolumeError::Fenced(_) | VolumeError::NotFound(_)) => {}
            Err(error) => {
                tracing::warn!(volume = %row.name, %error, "maintenance of a detached volume failed");
                self.postponed.insert(row.id, (row.revision, clock.now()));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns the row's revision if there is still something to do that cannot be done now.
    async fn maintain(&self, row: &VolumeRow) -> Result<Option<u64>, VolumeError> {
        if level_of(&self.context.meta).await? < level::IDLE_MAINTENANCE {
            // A leader of an older version would mistake a maintenance attach for a client's attach.
            return Ok(Some(row.revision));
        }
        let options = AttachOptions {
            for_maintenance: true,
            patience: Duration::ZERO,
            config: self.config,
            ..AttachOptions::default()
        };
        let volume = Volume::attach_as(&self.context, &row.name, options).await?;
        let done = volume.tidy().await;
        if volume.ended().is_some() {
            self.context.meta.platform().cover("volume is taken from its maintenance owner");
            return Ok(None);
        }
        volume.detach().await?;
        done?;
        self.context.meta.platform().cover("idle volume was maintained");
        let now = named(&self.context.meta, &row.name).await?;
        Ok((now.is_untidy || now.is_flattening).then_some(now.revision))
    }
}

impl Volume {
    async fn tidy(&self) -> Result<(), VolumeError> {
        // If defragmentation fails, continue anyway, so that space is still reclaimed.
        let defragmented = self.defragment_all().await;
        self.compact().await?;
        while self.ended().is_none() && self.awaits_room() {
            self.0.platform.clock().sleep(self.0.config.period).await;
            self.compact().await?;
        }
        let is_wanted = async || Ok::<bool, VolumeError>(named(&self.0.meta, &self.0.name).await?.is_flattening);
        while self.ended().is_none() && is_wanted().await? {
            self.0.flattening.is_wanted.set(true);
            if !self.flatten().await? {
                break;
            }
        }
        defragmented
    }

    async fn defragment_all(&self) -> Result<(), VolumeError> {
        while self.defragment().await? == Round::More {
            self.0.platform.clock().sleep(self.0.config.period).await;
        }
        Ok(())
    }
}
