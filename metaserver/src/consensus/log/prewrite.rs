//! Keeps a file of zeros ready for the next segment, in case there is no spare. It reuses trimmed segments for that.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::buffer::Buffer;
use platform::disk::{Disk, DiskError, File, Open};
use platform::worker::{Next, StepResult, Worker};

use super::spares::Spares;

/// A file of zeros that becomes the next segment: a block that was written before is flushed twice
/// as fast as one that was not.
pub(super) const AHEAD: &str = "ahead";
pub(super) const AHEAD_UNFINISHED: &str = "ahead-unfinished";
/// Bytes written ahead at once.
const AHEAD_STEP: u64 = 128 << 10;
/// Pause between two such writes.
const AHEAD_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two checks whether a segment is needed.
const AHEAD_PERIOD: Duration = Duration::from_millis(250);
/// A prewritten file grows only while this many segments would fit on the file system. It merely speeds up flushes,
/// and must not take the space that deletions free or that the reserve releases for a flush of the state.
const AHEAD_FREE_SEGMENTS: u64 = 4;
/// Pause after the disk was short of space.
const AHEAD_RETRY: Duration = Duration::from_secs(10);
/// Pause between two writes while the current segment fills faster than the next is prewritten.
const AHEAD_PAUSE_SHORT: Duration = Duration::from_millis(1);

/// State shared by a log's writer and its segment prewriter.
pub struct PrewriteState {
    /// A prewritten segment is ready.
    ready: Cell<bool>,
    pub(super) spares: Spares,
    /// The file of the present segment was not written before.
    is_current_new: Cell<bool>,
    /// Bytes of the present segment that are used.
    pub(super) used: Cell<u64>,
    /// A trimmed segment's file may be reused for the next prewritten one.
    takes_old: Cell<bool>,
    /// A trimmed segment is being renamed for reuse.
    is_renaming: Cell<bool>,
}

impl PrewriteState {
    /// The state of a directory that holds these files.
    pub(super) fn found(names: &[String], spares: Spares) -> PrewriteState {
        PrewriteState {
            ready: Cell::new(names.iter().any(|name| name == AHEAD)),
            spares,
            used: Cell::new(0),
            is_current_new: Cell::new(false),
            takes_old: Cell::new(false),
            is_renaming: Cell::new(false),
        }
    }

    /// Whether the next segment would be quicker to flush than the current one.
    pub(super) fn has_better_file(&self) -> bool {
        self.is_current_new.get() && (self.ready.get() || self.spares.has_any())
    }

    /// Opens the file of a new segment: a spare or the one that was written ahead, if there is one.
    pub(super) async fn open_next(&self, disk: &Disk, name: &str) -> Result<File, DiskError> {
        let written = self.spares.take().or_else(|| self.ready.replace(false).then(|| AHEAD.to_owned()));
        self.is_current_new.set(written.is_none());
        let Some(written) = written else { return disk.open(name, Open::CreateNew).await };
        disk.rename(&written, name).await?;
        disk.open(name, Open::Existing).await
    }

    /// Removes a segment's file, or reuses it if possible: freeing its blocks and allocating new ones costs flushes.
    pub(super) async fn discard(&self, disk: &Disk, name: &str) -> Result<(), DiskError> {
        if !self.takes_old.replace(false) {
            return disk.remove(name).await;
        }
        self.is_renaming.set(true);
        let renamed = disk.rename(name, AHEAD_UNFINISHED).await;
        self.is_renaming.set(false);
        renamed
    }
}

/// Starts a worker that keeps one segment prewritten, until the disk fails or the writer is dropped. A crash midway
/// leaves an unfinished file, which the next run overwrites.
pub fn start_prewriting(platform: &Platform, disk: Disk, ahead: Rc<PrewriteState>, segment_size: u64) {
    platform.spawn_worker(SegmentPrewriter {
        platform: platform.clone(),
        disk,
        ahead,
        segment_size,
        has_waited: false,
    });
}

struct SegmentPrewriter {
    platform: Platform,
    disk: Disk,
    ahead: Rc<PrewriteState>,
    segment_size: u64,
    /// The first step only waits, to leave the disk to the starting replica.
    has_waited: bool,
}

impl Worker for SegmentPrewriter {
    fn name(&self) -> String {
        "log-prewrite".to_owned()
    }

    fn state(&self) -> String {
        if self.ahead.ready.get() { "next segment is ready" } else { "next segment is not ready" }.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let ahead = &self.ahead;
        if Rc::strong_count(ahead) == 1 {
            return Ok(Next::Done);
        }
        if let Err(error) = ahead.spares.remove_if_room_is_short(&self.disk).await {
            tracing::warn!(%error, "a spare log segment stays on the disk until the next start");
        }
        if !std::mem::replace(&mut self.has_waited, true) || ahead.ready.get() || ahead.is_renaming.get() {
            return Ok(Next::After(AHEAD_PERIOD));
        }
        ahead.takes_old.set(false);
        match write_ahead(&self.platform, &self.disk, self.segment_size, ahead).await {
            Ok(true) => {
                ahead.ready.set(true);
                ahead.takes_old.set(true);
                Ok(Next::After(AHEAD_PERIOD))
            }
            Ok(false) if Rc::strong_count(ahead) == 1 => Ok(Next::Done),
            Ok(false) | Err(DiskError::Full { .. }) => Ok(Next::After(AHEAD_RETRY)),
            // The directory has left the pool.
            Err(DiskError::Closed { .. }) => Ok(Next::Done),
            Err(error) => {
                tracing::warn!(%error, "no log segment is written ahead; flushes will be slower");
                Ok(Next::Done)
            }
        }
    }
}

/// Prewrites a segment in small steps. Returns `false` if space is short or the writer was dropped meanwhile.
async fn write_ahead(platform: &Platform, disk: &Disk, len: u64, ahead: &Rc<PrewriteState>) -> Result<bool, DiskError> {
    let file = disk.open(AHEAD_UNFINISHED, Open::CreateOrExisting).await?;
    let allocated = file.len().await?;
    if allocated > len {
        file.set_len(len).await?;
    }
    let zeros = Buffer::zeros(len.min(AHEAD_STEP) as usize);
    let mut at = 0;
    // Overwrite any old content: a new segment must hold only zeros.
    while at < len {
        if at + zeros.len() as u64 > allocated && disk.space()?.available < AHEAD_FREE_SEGMENTS * len {
            return Ok(false);
        }
        file.write_at(at, vec![zeros.clone()]).await?;
        at += zeros.len() as u64;
        // Stay only a little ahead of the current segment, because every write here delays a log flush.
        let is_late = at < ahead.used.get() / 4 * 5;
        platform.clock().sleep(if is_late { AHEAD_PAUSE_SHORT } else { AHEAD_PAUSE }).await;
        if Rc::strong_count(ahead) == 1 {
            return Ok(false);
        }
    }
    file.flush().await?;
    disk.rename(AHEAD_UNFINISHED, AHEAD).await?;
    Ok(true)
}
