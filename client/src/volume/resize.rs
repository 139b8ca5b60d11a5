//! Resizing. A volume grows at once; it shrinks only if no data is stored past the new end or that data may be
//! discarded.
//!
//! ```text
//! refuse requests past the new end -> drain admitted changes -> clear the tail -> commit the size
//! ```
//!
//! Only the owner shrinks a volume; other processes request it through the row, or attach briefly. Invariant: the part
//! that was cut off reads as zeroes when the volume grows again. If the owner dies halfway, the volume keeps its old
//! size, with the tail possibly cleared already.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use crypto::suite::BLOCK;
use proto::ask;
use proto::keys::partition_of;
use proto::operations::Body;
use proto::volume::{AskWatch, ResizeVolume, VolumeRow, WantSize, WantedSize};
use types::ids::VolumeId;
use types::volume::SIZE_MAX;

use super::admin::{grow, named};
use super::context::VolumeContext;
use super::convert::{meta_error, note_fenced};
use super::device::Volume;
use super::error::VolumeError;
use super::index::PAGE_SPAN;
use crate::meta::{MetaClient, MetaError};

/// Polling interval while admitted changes drain.
const PAUSE: Duration = Duration::from_millis(1);
/// The pause between two attempts to reach the metadata.
const AGAIN: Duration = Duration::from_millis(500);
/// How long to wait for the owner to start shrinking, and to finish.
const BEGIN_PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(120);
/// Bytes scanned at once for stored data.
const LOOK: u64 = 32 * PAGE_SPAN;

impl Volume {
    pub fn size(&self) -> u64 {
        self.0.size_guard.size.get().min(self.0.size_guard.limit.get())
    }

    pub(crate) fn check(&self, start: u64, len: u64) -> Result<(), VolumeError> {
        if let Some(stop_reason) = self.ended() {
            return Err(stop_reason);
        }
        let end = start.saturating_add(len);
        let size = self.size();
        if end > size { Err(VolumeError::OutOfRange { start, end, size }) } else { Ok(()) }
    }

    /// [`Volume::check`] for a change, which must hold the returned guard until it completes.
    pub(crate) fn admit(&self, start: u64, len: u64) -> Result<Rc<()>, VolumeError> {
        self.check(start, len)?;
        Ok(Rc::clone(&self.0.size_guard.admitted.borrow()))
    }

    /// Changes the size. Shrinking requires `discard` if data is stored past the new end.
    ///
    /// Fails with `Stored` if that is missing. It also fails if another process owns the volume.
    #[boxed(?Send)]
    pub async fn resize(&self, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
        let this = self.clone();
        // In a task of its own: the caller may be cancelled, and the volume must not stay between two sizes.
        let task = self.0.platform.tasks().spawn(async move { this.change_size(size, discard).await });
        task.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("the process is stopping".into())))
    }

    async fn change_size(&self, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
        if size == 0 || size > SIZE_MAX {
            return Err(VolumeError::Refused(format!("a volume has 1 to {SIZE_MAX} bytes")));
        }
        let guard = &self.0.size_guard;
        let _one = guard.resizing.lock().await;
        // Exclude snapshots, whose size and contents must be of the same moment.
        let _committing = self.0.checkpointer.lock_commits().await;
        let was = guard.size.get();
        guard.limit.set(size);
        let done = match self.clear_tail(size, was, discard).await {
            Ok(()) => self.commit_size(size).await,
            Err(error) => Err(error),
        };
        guard.limit.set(u64::MAX);
        done
    }

    /// Durably clears everything from `size` on.
    async fn clear_tail(&self, size: u64, was: u64, discard: bool) -> Result<(), VolumeError> {
        if size >= was {
            return Ok(());
        }
        let before = self.0.size_guard.admitted.take();
        while Rc::strong_count(&before) > 1 {
            self.0.platform.clock().sleep(PAUSE).await;
        }
        // Also wait for changes queued by clients that have disconnected.
        self.barrier().await?;
        let stored = self.stored_from(size).await?;
        if stored > 0 && !discard {
            return Err(VolumeError::Stored { stored, size });
        }
        // Clear even if nothing is mapped: a replay may find a failed write there.
        self.clear_range(size, was.next_multiple_of(BLOCK) - size).await?;
        self.0.platform.cover("volume is cleared behind its new end");
        Ok(())
    }

    /// The number of bytes that are stored from offset `start` on.
    async fn stored_from(&self, start: u64) -> Result<u64, VolumeError> {
        let mut stretches: Vec<u64> =
            self.0.map.index.borrow().page_numbers().map(|page| page * PAGE_SPAN / LOOK * LOOK).collect();
        stretches.dedup();
        let mut stored = 0;
        for stretch in stretches.into_iter().filter(|stretch| stretch + LOOK > start) {
            let from = start.max(stretch);
            let pieces = self.0.map.lookup(from, stretch + LOOK - from).await?;
            stored += pieces.iter().filter(|piece| piece.at.is_some()).map(|piece| piece.len).sum::<u64>();
        }
        Ok(stored)
    }

    /// Commits the size to the row. Retries until the outcome is known; until then the smaller size applies.
    async fn commit_size(&self, size: u64) -> Result<VolumeRow, VolumeError> {
        loop {
            let body = ResizeVolume { name: self.0.name.clone(), size, epoch: self.0.epoch };
            match self.0.meta.command(partition_of(self.0.id), Body::ResizeVolume(body)).await {
                Ok(outcome) => {
                    let missing = || VolumeError::Damaged("a volume was resized, but the reply has no row".into());
                    let row = outcome.volume.map(|row| *row).ok_or_else(missing)?;
                    self.0.size_guard.apply_row(&row);
                    return Ok(row);
                }
                Err(MetaError::Unavailable(why)) if self.ended().is_none() => {
                    tracing::warn!(volume = %self.0.name, size, why, "the volume's new size is not committed yet");
                    self.0.platform.clock().sleep(AGAIN).await;
                }
                Err(error) => {
                    note_fenced(&self.0.stop_reason, &error);
                    return Err(meta_error(error));
                }
            }
        }
    }

    /// Serves another process's request to shrink: marks it as started, resizes, and reports a failure through the row.
    pub(crate) async fn serve_shrink_request(&self, wanted: WantedSize) {
        let begun = WantedSize { is_begun: true, ..wanted };
        let sent = want_size(&self.0.meta, self.0.id, &self.0.name, Some(begun), self.0.epoch).await;
        if let Err(error) = sent {
            // The request was withdrawn, or it will be seen again.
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
            let sent = want_size(&this.0.meta, this.0.id, &this.0.name, answer, this.0.epoch).await;
            if let Err(error) = sent {
                tracing::debug!(volume = %this.0.name, %error, "the failed shrink could not be reported");
            }
        });
        resized.detach();
    }
}

/// Sets or withdraws, in the volume's row, a request to its owner for a smaller size. The owner passes its epoch to
/// answer such a request in the same way.
async fn want_size(
    meta: &MetaClient,
    volume: VolumeId,
    name: &str,
    wanted: Option<WantedSize>,
    epoch: u64,
) -> Result<VolumeRow, VolumeError> {
    let body = Body::WantSize(WantSize { name: name.into(), wanted, epoch });
    let outcome = meta.command(partition_of(volume), body).await.map_err(meta_error)?;
    outcome
        .volume
        .map(|row| *row)
        .ok_or_else(|| VolumeError::Damaged("another size is wanted, but the reply has no row".into()))
}

/// Changes the size of a volume, attaching it briefly if necessary. Shrinking requires `discard` if data is stored past
/// the new end. An owner sees the new size a moment later.
///
/// Fails with `Stored` if `discard` is required and missing. It also fails if there is no such volume, or if its owner
/// does not answer.
#[boxed(?Send)]
pub async fn resize(context: &VolumeContext, name: &str, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
    let meta = &context.meta;
    let row = named(meta, name).await?;
    if size >= row.size || size == 0 {
        return grow(meta, name, size).await;
    }
    if row.has_owner()
        && let Some(row) = ask_owner(meta, &row, size, discard).await?
    {
        return Ok(row);
    }
    // The volume is detached, or its owner does not answer.
    let volume = Volume::attach_idle(context, name).await?;
    let resized = volume.resize(size, discard).await;
    let detached = volume.detach().await;
    let resized = resized?;
    detached?;
    Ok(resized)
}

/// Asks the volume's owner to shrink it. Returns `None` if the owner has not begun in time.
async fn ask_owner(
    meta: &MetaClient,
    row: &VolumeRow,
    size: u64,
    discard: bool,
) -> Result<Option<VolumeRow>, VolumeError> {
    let clock = meta.platform().clock();
    let began = clock.now();
    let wanted = WantedSize { size, discard, ..WantedSize::default() };
    let mut seen = match want_size(meta, row.id(), &row.name, Some(wanted), 0).await {
        // Detached meanwhile.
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
            want_size(meta, row.id(), &row.name, None, 0).await?;
            return match (wanted.stored, wanted.is_begun) {
                (0, false) => Ok(None),
                (0, true) => Err(VolumeError::Unavailable(format!("{} is still at it", seen.owner))),
                (stored, _) => Err(VolumeError::Stored { stored, size }),
            };
        }
        let ask = AskWatch { name: row.name.clone(), revision: seen.revision, progress: None };
        let volumes = meta.query(ask::WatchVolume(ask)).await.map_err(meta_error)?;
        seen = volumes.into_iter().next().ok_or_else(|| VolumeError::no_volume(&row.name))?;
    }
}
