//! The ranges of volumes and snapshots that cannot be read because of lost bytes, and giving them up.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use proto::rows::ExtentRow;
use proto::volume::VolumeRow;
use types::ids::{ChunkId, VolumeId};
use types::range_set::RangeSet;

use super::admin::{chunks, list, named, snapshot_numbered, snapshots, trash};
use super::cipher::blocks;
use super::context::VolumeContext;
use super::convert::read_error;
use super::device::Volume;
use super::error::VolumeError;
use super::index::PAGE_SPAN;
use super::index::mapped::Mapped;
use super::ownership::journal_scan::JournalScan;
use super::snapshots::read_root_unless_lost;

/// Extents of an index that are kept in memory. Each page is read once.
const EXTENTS_MAX: usize = 1 << 16;

/// The lost logical bytes of chunks, by their numbers.
pub type Losses = BTreeMap<u64, RangeSet>;

/// A volume or one of its snapshots, and the ranges of it that cannot be read.
#[derive(Clone, Debug)]
pub struct DamagedVolume {
    pub id: VolumeId,
    pub name: String,
    pub snapshot: Option<String>,
    pub is_trashed: bool,
    pub ranges: RangeSet,
}

#[derive(Default)]
pub struct VolumeDamage {
    pub volumes: Vec<DamagedVolume>,
    /// The chunks whose lost bytes are needed, or may be.
    pub needed_chunks: BTreeSet<u64>,
    /// An owner has written to a damaged chunk, and has not stored its index since.
    pub awaits_index: bool,
}

/// Examines the volumes whose journals have damaged chunks (`owners`), all clones, and the volumes with blocks in doubt. One that
/// has no owner and whose journal was never replayed is replayed first.
#[boxed(?Send)]
pub async fn find_damage(
    context: &VolumeContext,
    losses: &Losses,
    owners: &[u64],
) -> Result<VolumeDamage, VolumeError> {
    let meta = &context.meta;
    let trashed = trash::discarded(meta).await?.into_iter().map(|row| (row.volume, true));
    let mut found = VolumeDamage::default();
    for (mut row, is_trashed) in list(meta).await?.into_iter().map(|row| (row, false)).chain(trashed) {
        let is_owner = owners.contains(&row.id);
        if !is_owner && !row.was_in_doubt && (row.base.is_none() || owners.is_empty()) {
            continue;
        }
        if is_owner && !is_trashed && !row.is_closed() && !row.is_in_use() {
            // Under a name of its own, because an owner of the same name would be taken over at once.
            let context = VolumeContext { owner: format!("{} (examining damage)", context.owner), ..context.clone() };
            match Volume::close_for_maintenance(&context, &row.name).await {
                Ok(()) => row = named(meta, &row.name).await?,
                Err(error) => tracing::debug!(volume = row.name, %error, "a damaged journal is not replayed now"),
            }
        }
        if is_owner && !row.is_closed() {
            found.add_unindexed(context, &row, losses).await?;
        }
        found.add_volume(context, &row, is_trashed, losses).await?;
    }
    Ok(found)
}

impl VolumeDamage {
    async fn add_volume(
        &mut self,
        context: &VolumeContext,
        row: &VolumeRow,
        is_trashed: bool,
        losses: &Losses,
    ) -> Result<(), VolumeError> {
        let base = match row.base_to_read() {
            Some(base) => snapshot_numbered(&context.meta, base.volume(), base.snapshot).await?,
            None => None,
        };
        let mut indexes = vec![(None, base.map_or_else(|| row.root.clone(), |base| base.root), row.size)];
        let kept = snapshots(&context.meta, row.id()).await?.into_iter().filter(|one| one.is_restorable());
        indexes.extend(kept.map(|snapshot| (Some(snapshot.name), snapshot.root, snapshot.size)));
        for (snapshot, root, size) in indexes {
            let ranges = RangeSet::from_iter(self.damage_of_root(context, &root, losses).await?.within(0..size));
            if !ranges.is_empty() {
                self.volumes.push(DamagedVolume { id: row.id(), name: row.name.clone(), snapshot, is_trashed, ranges });
            }
        }
        Ok(())
    }

    async fn damage_of_root(
        &mut self,
        context: &VolumeContext,
        root: &[ExtentRow],
        losses: &Losses,
    ) -> Result<RangeSet, VolumeError> {
        let Some(index) = read_root_unless_lost(&context.reader, root).await? else {
            self.needed_chunks.extend(root.iter().map(|piece| piece.chunk));
            return Ok((0..u64::MAX).into());
        };
        let map = Mapped::new(context.reader.clone(), index, EXTENTS_MAX, None);
        let mut ranges = lost_ranges(&map, losses, &mut self.needed_chunks).await?;
        ranges.extend(map.index.borrow().doubtful().iter());
        Ok(ranges)
    }

    /// The stored index says nothing about the records that came after it.
    async fn add_unindexed(
        &mut self,
        context: &VolumeContext,
        row: &VolumeRow,
        losses: &Losses,
    ) -> Result<(), VolumeError> {
        for one in chunks(&context.meta, row.id()).await? {
            if !losses.contains_key(&one.chunk) || one.row.is_dropped() || !row.replays(&one.row) {
                continue;
            }
            if one.row.is_for_moves {
                // The owner may read from it already.
                self.needed_chunks.insert(one.chunk);
                continue;
            }
            let sealed = context.reader.sealed(ChunkId(one.chunk)).await.map_err(read_error)?;
            let scan = JournalScan::of(&context.reader, row, sealed.map(|sealed| (one.chunk, sealed)).into_iter());
            if scan.await?.has_changes() {
                self.needed_chunks.insert(one.chunk);
                self.awaits_index = true;
            }
        }
        Ok(())
    }
}

/// The ranges that an index maps to lost bytes. Their chunks are added to `needed`, and so are those of pages that are lost.
async fn lost_ranges(map: &Mapped, losses: &Losses, needed: &mut BTreeSet<u64>) -> Result<RangeSet, VolumeError> {
    let mut ranges = RangeSet::default();
    if losses.keys().all(|chunk| map.index.borrow().live_of(*chunk) == 0) {
        return Ok(ranges);
    }
    let pages = Vec::from_iter(map.index.borrow().page_numbers());
    for page in pages {
        let stored_at = map.index.borrow().stored_at(page);
        for piece in map.lookup(page * PAGE_SPAN, PAGE_SPAN).await? {
            let Some((chunk, offset)) = piece.at else { continue };
            for lost in losses.get(&chunk).into_iter().flat_map(|lost| lost.within(offset..offset + piece.len)) {
                ranges.insert(piece.start + (lost.start - offset)..piece.start + (lost.end - offset));
                needed.insert(chunk);
            }
        }
        // Only a page that has turned out to be lost changes by being read.
        needed.extend(stored_at.filter(|_| map.index.borrow().stored_at(page).is_none()).map(|row| row.chunk));
    }
    Ok(ranges)
}

/// Makes all of a detached volume readable again. Blocks whose bytes are lost become zeros, and those that were in doubt read as
/// they were before the lost record. Returns both kinds of ranges together.
///
/// Fails with `Busy` if the volume has an owner.
#[boxed(?Send)]
pub async fn accept_loss(context: &VolumeContext, name: &str, losses: &Losses) -> Result<RangeSet, VolumeError> {
    let volume = Volume::attach_damaged(context, name).await?;
    let accepted = volume.give_up(losses).await;
    let detached = volume.detach().await;
    let accepted = accepted?;
    detached?;
    Ok(accepted)
}

impl Volume {
    async fn give_up(&self, losses: &Losses) -> Result<RangeSet, VolumeError> {
        let map = &self.0.map;
        let mut ranges = RangeSet::default();
        for lost in lost_ranges(map, losses, &mut BTreeSet::new()).await?.iter() {
            // A part of an encrypted block cannot be decrypted.
            let (start, end) = if map.cipher.is_some() { blocks(lost.start, lost.end) } else { (lost.start, lost.end) };
            self.clear_range(start, end - start).await?;
            ranges.insert(start..end);
        }
        ranges.extend(map.index.borrow_mut().take_doubtful().iter());
        Ok(ranges)
    }
}
