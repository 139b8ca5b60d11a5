//! Where a volume ends, and another size: larger at once, smaller if nothing is stored behind the new end or what is
//! may go.
//!
//! ```text
//! nothing is let in behind the new end -> what was let in before is through -> the rest is cleared -> the row
//! ```
//!
//! Only the owner makes a volume smaller; others ask it by the row, or become the owner for a moment. Invariant:
//! behind its end a volume reads as zeroes once it is larger again, also if the owner dies in between: then it is as
//! large as before, and perhaps cleared already.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use crypto::suite::BLOCK;
use proto::meta::Body;
use proto::query::Ask;
use proto::volume::{AskWatch, ResizeVolume, VolumeRow, WantSize, WantedSize};
use types::volume::SIZE_MAX;

use super::admin::{grow, named, told};
use super::device::{Volume, VolumeError};
use super::index::PAGE_SPAN;
use super::journal::{note_end, partition_of};
use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::meta::{MetaClient, MetaError};

/// Between two looks whether what was let in before is through.
const PAUSE: Duration = Duration::from_millis(1);
/// Between two tries to reach the metadata.
const AGAIN: Duration = Duration::from_millis(500);
/// How long an owner is waited for that does not say that it has begun, and one that has.
const BEGIN_PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(120);
/// Bytes that are looked through at once for what is stored.
const LOOK: u64 = 32 * PAGE_SPAN;

/// Where a volume ends.
pub(super) struct End {
    /// Bytes, and the row's revision that said so.
    size: Cell<u64>,
    revision: Cell<u64>,
    /// While the volume is made smaller: its new size.
    limit: Cell<u64>,
    /// A copy is held by every change that was let in since the volume was made smaller last.
    let_in: RefCell<Rc<()>>,
    one: tokio::sync::Mutex<()>,
}

impl End {
    pub(super) fn new(row: &VolumeRow) -> End {
        End {
            size: Cell::new(row.size),
            revision: Cell::new(row.revision),
            limit: Cell::new(u64::MAX),
            let_in: RefCell::default(),
            one: tokio::sync::Mutex::new(()),
        }
    }

    /// Takes the size of a row, unless a later one is known.
    pub(super) fn row_is(&self, row: &VolumeRow) {
        if row.revision >= self.revision.get() {
            self.size.set(row.size);
            self.revision.set(row.revision);
        }
    }
}

impl Volume {
    /// Bytes.
    pub fn size(&self) -> u64 {
        self.0.end.size.get().min(self.0.end.limit.get())
    }

    pub(super) fn check(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        if let Some(ended) = self.ended() {
            return Err(ended);
        }
        let (end, size) = (start.saturating_add(len), self.size());
        if end > size { Err(VolumeError::OutOfRange { start, end, size }) } else { Ok(()) }
    }

    /// [`Volume::check`] for a change, which keeps the answer until it is through.
    pub(super) fn let_in(&self, start: u64, len: u64) -> Result<Rc<()>, VolumeError> {
        self.check(start, len)?;
        Ok(Rc::clone(&self.0.end.let_in.borrow()))
    }

    /// Changes the size. Smaller it becomes only if nothing is stored behind the new end, unless that is to be discarded.
    ///
    /// # Errors
    /// `Stored`; it belongs to somebody else.
    #[boxed(?Send)]
    pub async fn resize(&self, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
        let this = self.clone();
        // In a task of its own: who asks may go, and the volume must not stay between two sizes.
        let task = self.0.platform.tasks().spawn(async move { this.become_as_large(size, discard).await });
        task.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("the process is stopping".into())))
    }

    async fn become_as_large(&self, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
        if size == 0 || size > SIZE_MAX {
            return Err(VolumeError::Refused(format!("a volume has 1 to {SIZE_MAX} bytes")));
        }
        let end = &self.0.end;
        let _one = end.one.lock().await;
        // A snapshot has the size of its moment, and what was there then.
        let _telling = self.0.telling.lock().await;
        let was = end.size.get();
        end.limit.set(size);
        let done = match self.clear_behind(size, was, discard).await {
            Ok(()) => self.tell_size(size).await,
            Err(error) => Err(error),
        };
        end.limit.set(u64::MAX);
        done
    }

    /// Has a volume read as zeroes from `size` on for good.
    async fn clear_behind(&self, size: u64, was: u64, discard: bool) -> Result<(), VolumeError> {
        if size >= was {
            return Ok(());
        }
        let before = self.0.end.let_in.take();
        while Rc::strong_count(&before) > 1 {
            self.0.platform.clock().sleep(PAUSE).await;
        }
        // What clients left behind who have gone is queued before this.
        self.pass().await?;
        let stored = self.stored_from(size).await?;
        if stored > 0 && !discard {
            return Err(VolumeError::Stored { stored, size });
        }
        // Also if nothing is there: whoever reads the journal again may find a change that failed.
        self.clear_range(size, was.next_multiple_of(BLOCK) - size).await?;
        self.0.platform.cover("volume is cleared behind its new end");
        Ok(())
    }

    /// Bytes that are stored from there on.
    async fn stored_from(&self, start: u64) -> Result<u64, VolumeError> {
        let mut stretches: Vec<u64> =
            self.0.map.index.borrow().page_numbers().map(|page| page * PAGE_SPAN / LOOK * LOOK).collect();
        stretches.dedup();
        let mut stored = 0;
        for stretch in stretches.into_iter().filter(|stretch| stretch + LOOK > start) {
            let from = start.max(stretch);
            let pieces = self.0.map.look(from, stretch + LOOK - from).await?;
            stored += pieces.iter().filter(|piece| piece.at.is_some()).map(|piece| piece.len).sum::<u64>();
        }
        Ok(stored)
    }

    /// Has the row say so. Only an answer ends this: while nobody knows how large the volume is, it has to count as the
    /// smaller one.
    async fn tell_size(&self, size: u64) -> Result<VolumeRow, VolumeError> {
        loop {
            let body = ResizeVolume { name: self.0.name.clone(), size, epoch: self.0.epoch };
            match self.0.meta.command(partition_of(self.0.id), Body::ResizeVolume(body)).await {
                Ok(outcome) => {
                    let missing = || VolumeError::Damaged("a volume was resized, and is not told of".into());
                    let row = outcome.volume.ok_or_else(missing)?;
                    self.0.end.row_is(&row);
                    return Ok(row);
                }
                Err(MetaError::Unavailable(why)) if self.ended().is_none() => {
                    tracing::warn!(volume = %self.0.name, size, why, "the volume's new size is not told yet");
                    self.0.platform.clock().sleep(AGAIN).await;
                }
                Err(error) => {
                    note_end(&self.0.ended, &error);
                    return Err(told(error));
                }
            }
        }
    }

    /// Somebody else wants the volume smaller: says that this has begun, does it, and says why if it cannot be.
    pub(super) async fn meet_size(&self, wanted: WantedSize) {
        let begun = WantedSize { is_begun: true, ..wanted };
        let told = want_size(&self.0.meta, self.0.id, &self.0.name, Some(begun), self.0.epoch).await;
        if let Err(error) = told {
            // Nobody waits for it any more, or it is asked for again.
            tracing::debug!(volume = %self.0.name, %error, "the volume is not made smaller");
            return;
        }
        let this = self.clone();
        let resized = self.0.platform.tasks().spawn(async move {
            let answer = match this.resize(wanted.size, wanted.discard).await {
                Ok(_) => return,
                Err(VolumeError::Stored { stored, .. }) => Some(WantedSize { stored, ..begun }),
                Err(error) => {
                    tracing::warn!(volume = %this.0.name, size = wanted.size, %error, "the volume is not made smaller");
                    None
                }
            };
            let told = want_size(&this.0.meta, this.0.id, &this.0.name, answer, this.0.epoch).await;
            if let Err(error) = told {
                tracing::debug!(volume = %this.0.name, %error, "nobody hears that the volume is not made smaller");
            }
        });
        resized.detach();
    }
}

/// Asks the owner for a smaller size, or withdraws that. With an epoch: the owner answers.
async fn want_size(
    meta: &MetaClient,
    volume: u64,
    name: &str,
    wanted: Option<WantedSize>,
    epoch: u64,
) -> Result<VolumeRow, VolumeError> {
    let body = Body::WantSize(WantSize { name: name.into(), wanted, epoch });
    let outcome = meta.command(partition_of(volume), body).await.map_err(told)?;
    outcome.volume.ok_or_else(|| VolumeError::Damaged("another size is wanted, and nothing is told".into()))
}

/// Changes the size of a volume, attached or not; `owner` names this process, should it be that for a moment. Smaller it
/// becomes only if nothing is stored behind the new end, unless that is to be discarded. Who has it attached sees the
/// new size a moment later.
///
/// # Errors
/// `Stored`; there is none, its owner does not answer.
#[boxed(?Send)]
pub async fn resize(
    meta: &MetaClient,
    shards: &Shards,
    reader: &ChunkReader,
    owner: &str,
    name: &str,
    size: u64,
    discard: bool,
) -> Result<VolumeRow, VolumeError> {
    let row = named(meta, name).await?;
    if size >= row.size || size == 0 {
        return grow(meta, name, size).await;
    }
    if row.session != 0
        && let Some(row) = ask_owner(meta, &row, size, discard).await?
    {
        return Ok(row);
    }
    // Nobody has it, or who has it does not answer.
    let volume = Volume::attach_idle(meta, shards, reader, name, owner).await?;
    let resized = volume.resize(size, discard).await;
    let detached = volume.detach().await;
    let resized = resized?;
    detached?;
    Ok(resized)
}

/// Asks the owner; `None`: it has not begun in time.
async fn ask_owner(
    meta: &MetaClient,
    row: &VolumeRow,
    size: u64,
    discard: bool,
) -> Result<Option<VolumeRow>, VolumeError> {
    let clock = meta.platform().clock();
    let began = clock.now();
    let wanted = WantedSize { size, discard, ..WantedSize::default() };
    let mut seen = match want_size(meta, row.id, &row.name, Some(wanted), 0).await {
        // Given up since.
        Err(VolumeError::Busy(_)) => return Ok(None),
        asked => asked?,
    };
    loop {
        let Some(wanted) = seen.wanted_size.filter(|wanted| wanted.size == size) else {
            if seen.size == size {
                return Ok(Some(seen));
            }
            return Err(VolumeError::Unavailable(format!("{} could not make the volume smaller", seen.owner)));
        };
        let waited = clock.now().saturating_since(began);
        if wanted.stored > 0 || waited > if wanted.is_begun { PATIENCE } else { BEGIN_PATIENCE } {
            want_size(meta, row.id, &row.name, None, 0).await?;
            return match (wanted.stored, wanted.is_begun) {
                (0, false) => Ok(None),
                (0, true) => Err(VolumeError::Unavailable(format!("{} is still at it", seen.owner))),
                (stored, _) => Err(VolumeError::Stored { stored, size }),
            };
        }
        let ask = AskWatch { name: row.name.clone(), revision: seen.revision };
        let view = meta.query(Ask::WatchVolume(ask)).await.map_err(told)?;
        seen = view.volumes.into_iter().next().ok_or_else(|| VolumeError::no_volume(&row.name))?;
    }
}
