//! Finds out what damage has cost: which bytes of chunks are lost, and whether anything needs them.
//!
//! A loss counts in `bixi status` until a survey has found it harmless, which is when all that needed the bytes has been
//! deleted or written again. [`DamageWatch`] repeats the survey for as long as there is such a loss.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::damage::{AskDamagedChunks, AskLossUsers, ChunkLoss, LOST_RANGES_MAX, Loss, NoteLoss};
use proto::meta::ChunkEntry;
use proto::operations::Body;
use proto::rows::ChunkState;
use proto::{ask, level};
use types::ids::ChunkId;
use types::range_set::RangeSet;

use crate::chunk::reader::ReadError;
use crate::meta::{MetaClient, MetaError};
use crate::volume::{self, DamagedVolume, Losses, VolumeContext, VolumeError};

const PERIOD: Duration = Duration::from_secs(2);
/// Surveys take at most one part in this many of the time.
const PAUSE_FACTOR: u32 = 10;
/// Lost bytes are read again this often. A hard disk takes seconds over each bad sector.
const REREAD_PERIOD: Duration = Duration::from_secs(600);
/// So many damaged chunks are examined at a time, and one answer names what they have lost.
const BATCH_CHUNKS: usize = 4096;

/// Whether the bytes that the rows list as lost are read again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    Again,
    OnlyNew,
}

#[derive(Default)]
pub struct DamageSurvey {
    /// The losses in which a blob has bytes.
    pub of_blobs: Vec<ChunkLoss>,
    pub volumes: Vec<DamagedVolume>,
    /// Why there may be more damage than was found.
    pub unexamined: Option<String>,
}

/// Also records new losses, and marks those as harmless that nothing needs.
#[boxed(?Send)]
pub async fn survey(context: &VolumeContext, reading: Reading) -> Result<DamageSurvey, VolumeError> {
    let mut found = DamageSurvey::default();
    let mut after = Some(0);
    while let Some(last) = after {
        let chunks = DamagedChunks::read(context, reading, last).await?;
        after = chunks.continues_after;
        found.add(examine(context, chunks).await?);
    }
    Ok(found)
}

impl DamageSurvey {
    fn add(&mut self, batch: DamageSurvey) {
        self.unexamined = self.unexamined.take().or(batch.unexamined);
        self.of_blobs.extend(batch.of_blobs);
        if self.of_blobs.len() > BATCH_CHUNKS {
            self.of_blobs.truncate(BATCH_CHUNKS);
            self.unexamined =
                Some(format!("only the objects and files of {BATCH_CHUNKS} damaged chunks are named at a time"));
        }
        for volume in batch.volumes {
            match self.volumes.iter_mut().find(|known| known.id == volume.id && known.snapshot == volume.snapshot) {
                Some(known) => known.ranges.extend(volume.ranges.iter()),
                None => self.volumes.push(volume),
            }
        }
    }
}

async fn examine(context: &VolumeContext, chunks: DamagedChunks) -> Result<DamageSurvey, VolumeError> {
    let meta = &context.meta;
    let feature_level = volume::level_of(meta).await?;
    let DamagedChunks { mut losses, mut unexamined, entries, .. } = chunks;
    // All that a row will count as lost must be harmless.
    losses.values_mut().for_each(|lost| lost.coarsen(LOST_RANGES_MAX));
    let listed = |(chunk, lost): (&u64, &RangeSet)| ChunkLoss { chunk: *chunk, ranges: lost.into() };
    let mut of_blobs = Vec::from_iter(losses.iter().map(listed));
    let users = meta.query(ask::LossUsers(AskLossUsers { losses: of_blobs.clone() })).await.map_err(unavailable)?;
    let users = users.unwrap_or_default();
    of_blobs.retain(|loss| users.chunks_of_blobs.contains(&loss.chunk));
    let of_volumes = volume::find_damage(context, &losses, &users.volumes).await?;
    if of_volumes.awaits_index {
        unexamined = Some("a volume has recent writes in a damaged chunk, and has not stored its index since".into());
    }
    if feature_level >= level::BOUNDED_DAMAGE {
        for entry in &entries {
            let is_needed =
                users.chunks_of_blobs.contains(&entry.chunk) || of_volumes.needed_chunks.contains(&entry.chunk);
            record(meta, entry, &losses[&entry.chunk], is_needed).await.map_err(unavailable)?;
        }
    }
    Ok(DamageSurvey { of_blobs, volumes: of_volumes.volumes, unexamined })
}

/// Makes all of a detached volume readable again; see [`volume::accept_loss`].
#[boxed(?Send)]
pub async fn accept_loss_of_volume(context: &VolumeContext, name: &str) -> Result<RangeSet, VolumeError> {
    let mut losses = Losses::new();
    let mut after = Some(0);
    while let Some(last) = after {
        let chunks = DamagedChunks::read(context, Reading::Again, last).await?;
        after = chunks.continues_after;
        losses.extend(chunks.losses);
    }
    volume::accept_loss(context, name, &losses).await
}

async fn record(meta: &MetaClient, entry: &ChunkEntry, lost: &RangeSet, is_needed: bool) -> Result<(), MetaError> {
    let note = async |ranges: &RangeSet, is_harmless, readable: &RangeSet| {
        let loss = Loss { ranges: ranges.into(), is_harmless };
        let note = NoteLoss { chunk: entry.chunk, loss, readable: readable.into() };
        meta.command(ChunkId(entry.chunk).partition(), Body::NoteLoss(note)).await.map(drop)
    };
    let mut all = entry.row.lost();
    let has_more = !lost.iter().all(|range| all.covers(range));
    if has_more || is_needed && !lost.is_empty() && !entry.row.has_harmful_loss() {
        note(lost, false, &RangeSet::default()).await?;
        all.extend(lost.iter());
    }
    if !is_needed && (has_more || entry.row.has_harmful_loss()) {
        let readable = all.iter().flat_map(|range| lost.gaps(range)).collect();
        note(&all, true, &readable).await?;
    }
    Ok(())
}

#[derive(Default)]
struct DamagedChunks {
    /// The chunks that were examined, and what each has lost.
    entries: Vec<ChunkEntry>,
    losses: Losses,
    unexamined: Option<String>,
    /// The last chunk, if the batch is full.
    continues_after: Option<u64>,
}

impl DamagedChunks {
    async fn read(context: &VolumeContext, reading: Reading, mut after: u64) -> Result<DamagedChunks, VolumeError> {
        let mut found = DamagedChunks::default();
        loop {
            let page = context.meta.query(ask::DamagedChunks(AskDamagedChunks { after })).await.map_err(unavailable)?;
            if page.is_empty() {
                return Ok(found);
            }
            for entry in page {
                after = entry.chunk;
                found.add(context, entry, reading).await;
                if found.entries.len() >= BATCH_CHUNKS {
                    return Ok(DamagedChunks { continues_after: Some(after), ..found });
                }
            }
        }
    }

    async fn add(&mut self, context: &VolumeContext, entry: ChunkEntry, reading: Reading) {
        let ChunkEntry { chunk, row } = &entry;
        if row.state() == ChunkState::Open {
            self.unexamined = Some("a damaged chunk is not sealed yet".into());
            return;
        }
        let lost = match row.loss {
            Some(_) if reading == Reading::OnlyNew => Ok(row.lost()),
            _ => context.reader.lost_in(ChunkId(*chunk), 0..row.logical_len()).await,
        };
        match lost {
            Ok(lost) => {
                self.losses.insert(*chunk, lost);
                self.entries.push(entry);
            }
            Err(ReadError::Gone(_)) => {}
            Err(error) => self.unexamined = Some(error.to_string()),
        }
    }
}

fn unavailable(error: MetaError) -> VolumeError {
    VolumeError::Unavailable(error.to_string())
}

/// The worker that repeats the survey while `is_due` says that there is damage, and that this process is the one to look at it.
pub struct DamageWatch<F> {
    context: VolumeContext,
    is_due: F,
    reread: platform::clock::Instant,
}

impl<F> DamageWatch<F> {
    pub fn new(context: VolumeContext, is_due: F) -> DamageWatch<F> {
        DamageWatch { reread: context.meta.platform().clock().now(), context, is_due }
    }
}

impl<F: AsyncFn() -> bool + 'static> Worker for DamageWatch<F> {
    fn name(&self) -> String {
        "damage-survey".into()
    }

    fn state(&self) -> String {
        "watching".into()
    }

    async fn step(&mut self) -> StepResult {
        if !(self.is_due)().await {
            return Ok(Next::After(PERIOD));
        }
        let clock = self.context.meta.platform().clock();
        let began = clock.now();
        let reading = if began >= self.reread + REREAD_PERIOD { Reading::Again } else { Reading::OnlyNew };
        if reading == Reading::Again {
            self.reread = began;
        }
        survey(&self.context, reading).await.map_err(|error| Problem::new("damage is not examined", error, PERIOD))?;
        Ok(Next::After(PERIOD.max(clock.now().saturating_since(began) * PAUSE_FACTOR)))
    }
}

#[cfg(test)]
mod tests {
    use types::ids::VolumeId;

    use super::*;

    #[test]
    fn batches_add_up_to_one_row_for_each_volume_and_to_a_bounded_list_of_chunks() {
        let batch = |start: u64, chunk_count: usize| DamageSurvey {
            of_blobs: vec![ChunkLoss::default(); chunk_count],
            volumes: vec![DamagedVolume {
                id: VolumeId(1),
                name: "disk".into(),
                snapshot: None,
                is_trashed: false,
                ranges: (start..start + 10).into(),
            }],
            unexamined: None,
        };
        let mut found = DamageSurvey::default();
        found.add(batch(0, BATCH_CHUNKS));
        found.add(batch(20, 0));
        assert_eq!(found.unexamined, None);
        assert_eq!(found.volumes.len(), 1);
        assert_eq!(Vec::from_iter(found.volumes[0].ranges.iter()), [0..10, 20..30]);
        found.add(batch(0, 1));
        assert!(found.of_blobs.len() == BATCH_CHUNKS && found.unexamined.is_some());
    }
}
