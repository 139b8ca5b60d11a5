//! Volumes that nobody has are kept in order: what was trimmed is given back, clones are flattened.
//!
//! ```text
//! rows that ask for it -> attached as a tender -> compaction, flattening -> given up
//! ```
//!
//! A tender is an owner that serves nobody. The metaservers let whoever wants the volume take it away at any moment, delete it
//! or give it another name: the tender hears so like any owner that was fenced, and what it had done is kept or goes like
//! that of one that died. It takes no volume whose owner went without giving it up, who may come back.
//!
//! A volume that could not be given up is this process's by name, and nobody's in fact: others would wait for as long as the
//! process lives. It is given up later.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use platform::clock::Instant;
use proto::level;
use proto::volume::VolumeRow;

use super::admin::{level_of, list, named};
use super::device::{Volume, VolumeError};
use super::pace::Pace;
use super::recover::{Claim, Tenure};
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::meta::MetaClient;

/// A volume that could not be put in order is left alone for so many times [`Pace::idle`].
const LATER: u32 = 200;

/// A volume that could not be given up is given up after so many times [`Pace::idle`].
const FORGOTTEN: u32 = 10;

/// What a process needs to tend volumes.
pub struct Tender {
    /// The way to the metaservers.
    pub meta: MetaClient,
    /// Calls to shards.
    pub shards: Shards,
    /// Reads chunks.
    pub reader: ChunkReader,
    /// Names this process to others.
    pub owner: String,
    /// How often it looks, and how volumes are looked after.
    pub pace: Pace,
}

impl Tender {
    /// Tends one volume after the other for as long as the process lives.
    #[boxed(?Send)]
    pub async fn run(self) {
        let clock = self.meta.platform().clock();
        // Those that could not be put in order: as of which revision, and since when.
        let mut tried: BTreeMap<u64, (u64, Instant)> = BTreeMap::new();
        // Those that are this process's and that nobody in it holds: since when, in which epoch.
        let mut forgotten: BTreeMap<u64, (u64, Instant)> = BTreeMap::new();
        loop {
            clock.sleep(self.pace.idle).await;
            let mut rows = match list(&self.meta).await {
                Ok(rows) => rows,
                Err(error) => {
                    tracing::debug!(%error, "nobody knows which volumes are to be kept in order");
                    continue;
                }
            };
            self.remember(&rows, &mut forgotten).await;
            // A tender may have gone without giving it up, this process too.
            let is_left = |row: &VolumeRow| row.is_abandoned || row.session == self.meta.session();
            let is_free = |row: &VolumeRow| row.session == 0 || row.is_maintained && is_left(row);
            rows.retain(|row| (row.is_untidy || row.is_flattening) && is_free(row));
            let patience = self.pace.idle * LATER;
            tried.retain(|_, (_, since)| clock.now().saturating_since(*since) < patience);
            rows.retain(|row| tried.get(&row.id).is_none_or(|(revision, _)| *revision != row.revision));
            if rows.is_empty() {
                continue;
            }
            // Other processes look too.
            let chosen = self.meta.platform().random().below(rows.len() as u64) as usize;
            let row = rows.swap_remove(chosen);
            match self.tend(&row).await {
                Ok(None) => {}
                Ok(Some(revision)) => _ = tried.insert(row.id, (revision, clock.now())),
                Err(VolumeError::Busy(_) | VolumeError::Fenced(_) | VolumeError::NotFound(_)) => {}
                Err(error) => {
                    tracing::warn!(volume = %row.name, %error, "a volume that nobody has is not kept in order");
                    tried.insert(row.id, (row.revision, clock.now()));
                }
            }
        }
    }

    /// Gives up what this process should have given up long ago.
    async fn remember(&self, rows: &[VolumeRow], forgotten: &mut BTreeMap<u64, (u64, Instant)>) {
        let (now, session) = (self.meta.platform().clock().now(), self.meta.session());
        let is_forgotten = |row: &&VolumeRow| {
            session != 0 && row.session == session && !row.is_maintained && !self.meta.owned().is_held(row.id)
        };
        let found: BTreeMap<u64, &VolumeRow> = rows.iter().filter(is_forgotten).map(|row| (row.id, row)).collect();
        forgotten.retain(|id, (epoch, _)| found.get(id).is_some_and(|row| row.epoch == *epoch));
        for (id, row) in found {
            let (epoch, since) = *forgotten.entry(id).or_insert((row.epoch, now));
            if now.saturating_since(since) < self.pace.idle * FORGOTTEN {
                continue;
            }
            let since = Some(Tenure { volume: id, epoch });
            let claim = Claim { owner: &row.owner, force: false, since, for_maintenance: false, pace: self.pace };
            let attached = Volume::attach_as(&self.meta, &self.shards, &self.reader, &row.name, claim).await;
            let given_up = match attached {
                Ok(volume) => volume.detach().await,
                Err(error) => Err(error),
            };
            match given_up {
                Ok(()) => self.meta.platform().cover("forgotten volume is given up"),
                Err(error) => {
                    tracing::warn!(volume = %row.name, %error, "a volume that nobody uses here is not given up yet");
                    forgotten.insert(id, (epoch, now));
                }
            }
        }
    }

    /// Answers the row's revision if there is still something to do that cannot be done now.
    async fn tend(&self, row: &VolumeRow) -> Result<Option<u64>, VolumeError> {
        if level_of(&self.meta).await? < level::IDLE_MAINTENANCE {
            // A leader of an older version would take this for a client.
            return Ok(Some(row.revision));
        }
        let claim = Claim { owner: &self.owner, force: false, since: None, for_maintenance: true, pace: self.pace };
        let volume = Volume::attach_as(&self.meta, &self.shards, &self.reader, &row.name, claim).await?;
        let done = volume.put_in_order().await;
        if volume.ended().is_some() {
            self.meta.platform().cover("volume is taken from its tender");
            return Ok(None);
        }
        volume.detach().await?;
        done?;
        self.meta.platform().cover("volume was tended");
        let now = named(&self.meta, &row.name).await?;
        Ok((now.is_untidy || now.is_flattening).then_some(now.revision))
    }
}

impl Volume {
    async fn put_in_order(&self) -> Result<(), VolumeError> {
        self.compact().await?;
        let is_wanted = async || Ok::<bool, VolumeError>(named(&self.0.meta, &self.0.name).await?.is_flattening);
        while self.ended().is_none() && is_wanted().await? {
            self.0.flattening.is_wanted.set(true);
            if !self.flatten().await? {
                break;
            }
        }
        Ok(())
    }
}
