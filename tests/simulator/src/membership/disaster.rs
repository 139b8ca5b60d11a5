//! The bookkeeping of a seed with a metadata recovery, and the extra work of its nodes: besides storing objects, they
//! have chunks transcoded to stripes, and write to a volume.

use std::cell::{Cell, RefCell};
use std::error::Error;

use admin_api::volumes::HostCredentials;
use client::meta::MetaClient;
use client::volume::{self, Volume, VolumeContext};
use proto::ask;
use proto::members::{DrainDisks, RemoveDisk, SetRedundancy};
use proto::operations::Body;
use proto::query::{AskObject, DiskEntry};
use types::ids::{BucketId, Partition};
use types::redundancy::Redundancy;

use crate::content::content;

/// Objects are written as copies while the cluster asks for stripes, so each sealed chunk is transcoded.
pub const WRITTEN_AS: Redundancy = Redundancy::Copies(3);
const STORED_AS: Redundancy = Redundancy::Erasure { data: 2, parity: 1 };
const VOLUME: &str = "volume";
const BLOCK: u64 = 512;
const BLOCKS: u64 = 2048;

#[derive(Default)]
pub struct Disaster {
    /// What the backup's host got from the node that started last.
    pub credentials: RefCell<Option<HostCredentials>>,
    pub has_backup: Cell<bool>,
    /// Everything that was acknowledged before this time must survive the recovery. It is known once the recovery has
    /// chosen its source.
    pub source_ends_ms: Cell<Option<u64>>,
    /// The backup is cut off, and an operator wants to take a disk out meanwhile.
    pub wants_removal: Cell<bool>,
    /// The disks of a chunk that was looked up after the backup was cut off.
    disks_in_use: RefCell<Vec<u64>>,
    /// The highest placement number that was seen before the recovery.
    placement_before: Cell<u64>,
    /// For each block of the volume that is written, in order: when that was acknowledged, and in which incarnation.
    blocks: RefCell<Vec<(u64, u64)>>,
}

impl Disaster {
    /// Whether what was acknowledged then must still be there.
    pub fn must_survive(&self, at_ms: u64, incarnation: u64) -> bool {
        incarnation > 0 || self.source_ends_ms.get().is_none_or(|ends_ms| at_ms < ends_ms)
    }

    /// Seals the chunk of an object, which has the leader stripe it and free its copies.
    pub async fn stripe(&self, meta: &MetaClient, bucket: BucketId, key: String) -> Result<(), Box<dyn Error>> {
        if meta.query(ask::Cluster).await?.is_some_and(|row| row.redundancy != STORED_AS.into()) {
            meta.command(Partition(0), Body::SetRedundancy(SetRedundancy { redundancy: STORED_AS.into() })).await?;
        }
        let wants_removal = self.wants_removal.get();
        for entry in meta.query(ask::Object(AskObject { bucket: bucket.0, key, ..AskObject::default() })).await?.chunks
        {
            if wants_removal && self.disks_in_use.borrow().is_empty() {
                self.disks_in_use.replace(entry.row.shards.iter().map(|shard| shard.disk).collect());
            }
            if meta.peers().incarnation().own() == 0 {
                let placements = entry.row.shards.iter().map(|shard| shard.placement);
                self.placement_before.set(placements.fold(self.placement_before.get(), u64::max));
            }
            meta.seal(entry.chunk, true).await?;
        }
        Ok(())
    }

    /// Drains a disk whose shards the backup would look for, and asks to remove it. Returns what is wrong with the answer.
    pub async fn try_removal(&self, meta: &MetaClient) -> Result<Option<String>, Box<dyn Error>> {
        let in_use = self.disks_in_use.borrow().clone();
        if in_use.is_empty() || meta.peers().incarnation().own() > 0 {
            return Ok(None);
        }
        let mut disks = meta.query(ask::Disks).await?.into_iter();
        let found = disks.find(|entry| in_use.contains(&entry.disk) && entry.row.replica.is_empty());
        let Some(DiskEntry { disk, row, .. }) = found else { return Ok(None) };
        if !row.draining {
            meta.command(Partition(0), Body::DrainDisks(DrainDisks { disks: vec![disk], draining: true })).await?;
        }
        meta.command(Partition(0), Body::RemoveDisk(RemoveDisk { disk, lost: false })).await?;
        Ok(Some(format!("disk {disk} is removed, although the backup lacks the moves of its shards")))
    }

    /// Checks the placement number of a shard that is created after the recovery, and describes what is wrong with it.
    pub async fn check_new_number(&self, meta: &MetaClient) -> Option<String> {
        let granted =
            meta.grant(Partition(0), Redundancy::Copies(1).into(), 1, false, Default::default()).await.ok()?;
        let placement = granted.first()?.row.shards.first()?.placement;
        let before = self.placement_before.get();
        (placement <= before).then(|| format!("placement {placement} is given out again; shards up to {before} exist"))
    }

    /// Attaches the volume. Returns it with what is wrong with it: it must hold a prefix of the writes, with all that
    /// must survive.
    pub async fn attach(&self, context: &VolumeContext) -> Result<(Volume, Option<String>), Box<dyn Error>> {
        if volume::named(&context.meta, VOLUME).await.is_err() {
            volume::create(
                &context.meta,
                VOLUME,
                BLOCKS * BLOCK,
                WRITTEN_AS,
                Partition(0),
                volume::VolumeOptions::default(),
            )
            .await?;
        }
        let volume = Volume::attach(context, VOLUME, true, None).await?;
        let bytes = volume.read(0, BLOCKS * BLOCK).await?;
        let blocks = || (0..).zip(bytes.chunks(BLOCK as usize));
        let held = blocks().take_while(|(number, block)| *block == content(*number, BLOCK as usize)).count();
        let stray =
            blocks().skip(held).find(|(_, block)| block.iter().any(|byte| *byte != 0)).map(|(number, _)| number);
        let mut written = self.blocks.borrow_mut();
        let is_lost = written.iter().skip(held).any(|(at_ms, incarnation)| self.must_survive(*at_ms, *incarnation));
        let wrong = match stray {
            Some(number) => Some(format!("the volume holds block {number} without block {held}")),
            None => is_lost.then(|| format!("the volume holds {held} blocks of {}", written.len())),
        };
        written.truncate(held);
        Ok((volume, wrong))
    }

    /// Writes the next block. After an error the volume must be attached again.
    pub async fn write(&self, meta: &MetaClient, volume: &Volume) -> Result<(), Box<dyn Error>> {
        let number = self.blocks.borrow().len() as u64;
        if number < BLOCKS {
            volume.write(number * BLOCK, content(number, BLOCK as usize)).await?;
            self.blocks.borrow_mut().push((meta.platform().clock().unix_ms(), meta.peers().incarnation().own()));
        }
        Ok(())
    }
}
