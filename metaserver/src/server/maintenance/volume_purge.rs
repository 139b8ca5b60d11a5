//! Deletes volumes whose time in the trash has ended, then frees the chunks of deleted volumes and snapshots.

use std::collections::BTreeSet;

use proto::operations::Body;
use proto::outcome::PageDone;
use proto::trash::{GiveUpVolume, TrashedVolumeRow};
use proto::volume::{PurgeVolume, SweepVolume, VolumeRow};
use proto::{keys, level};

use super::periodic::{Periodic, RunsOn};
use crate::apply::trashed_volumes::is_kept_for_snapshots;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// Volumes, and pages of each, in one round.
const PAGES: usize = 16;

#[derive(Default)]
pub(super) struct VolumePurge {
    /// Volumes that the last round worked on.
    swept: usize,
}

impl Periodic for VolumePurge {
    const NAME: &str = "volume-purge";
    const RUNS_ON: RunsOn = RunsOn::ConfirmedLeader;

    fn state(&self) -> String {
        format!("freeing space of {} volumes", self.swept)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        expire_trashed(context).await?;
        self.swept = sweep(context).await?;
        Ok(())
    }
}

/// Deletes the volumes whose time in the trash has ended.
async fn expire_trashed(context: &Context) -> Result<(), MetaServerError> {
    let clock_ms = context.cluster_clock_ms().await?;
    let now_ms = context.cautious_unix_ms().await?;
    let find_due = move |txn: &Txn<'_>| {
        let is_due = |row: &TrashedVolumeRow| Ok(row.is_due(now_ms, clock_ms) && !is_kept_for_snapshots(txn, row)?);
        txn.find(&[keys::table::TRASHED_VOLUME], usize::MAX, is_due)
    };
    for row in context.read_tables(find_due).await? {
        let volume = row.volume.id();
        let name = row.volume.name;
        let body = Body::GiveUpVolume(GiveUpVolume { volume: volume.0, only_if_due: true });
        let outcome = context.propose_in(volume, body).await?;
        if outcome.refusal().is_none() {
            tracing::info!(volume = volume.0, name, "the time of a volume in the trash is over");
            context.platform.cover("volume in the trash is given up");
        }
    }
    Ok(())
}

/// Frees a bounded part of the chunks of deleted volumes and snapshots. Returns how many volumes it worked on.
async fn sweep(context: &Context) -> Result<usize, MetaServerError> {
    let in_steps = context.level() >= level::SNAPSHOTS;
    let find_volumes = |txn: &Txn<'_>| {
        let deleted = txn.find(&[keys::table::DELETED_VOLUME], PAGES, |row: &VolumeRow| Ok(!row.parked))?;
        let swept = txn.scan_prefix(&[keys::table::SWEEP], PAGES)?;
        Ok(deleted.iter().map(|row| row.id).chain(swept.iter().filter_map(|(key, _)| keys::last_u64(key))).collect())
    };
    let volumes: BTreeSet<u64> = context.read_tables(find_volumes).await?;
    for &volume in &volumes {
        for _ in 0..PAGES {
            let body = if in_steps {
                Body::SweepVolume(SweepVolume { volume })
            } else {
                Body::PurgeVolume(PurgeVolume { volume })
            };
            let outcome = context.propose_in(volume, body).await?;
            if outcome.refusal().is_some() || !outcome.read::<PageDone>().has_more {
                tracing::info!(volume, "what a deleted volume or snapshot held is given back");
                break;
            }
        }
    }
    Ok(volumes.len())
}
