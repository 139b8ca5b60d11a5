//! Files of trimmed segments that become new segments as they are, without being filled with zeros.
//!
//! Invariant: every sector of a spare has the stamp of an earlier segment, or zeros. That is known only of segments that this
//! writer has filled itself. A directory may have been restored from a copy, so a start removes the spares that it finds.

use std::cell::RefCell;
use std::collections::BTreeSet;

use platform::disk::{Disk, DiskError};

const PREFIX: &str = "ahead-spare-";
const SPARES_MAX: usize = 4;
/// Room is short on a file system that has less free space than this many segments take.
const FREE_SEGMENTS_MIN: u64 = 64;

/// Whether the log must be as small as it can be. Spares and late flushes of the state only save writes.
pub(crate) fn is_room_short(disk: &Disk, segment_size: u64) -> bool {
    !disk.space().is_ok_and(|space| space.available >= FREE_SEGMENTS_MIN * segment_size)
}

pub(super) struct Spares {
    segment_size: u64,
    /// The stamped segments that this writer has filled, and that are not discarded yet.
    filled: RefCell<BTreeSet<u64>>,
    files: RefCell<Vec<String>>,
}

impl Spares {
    /// `names` are the files in `disk`.
    pub(super) async fn start(disk: &Disk, names: &[String], segment_size: u64) -> Result<Spares, DiskError> {
        for name in names.iter().filter(|name| name.starts_with(PREFIX)) {
            disk.remove(name).await?;
        }
        Ok(Spares { segment_size, filled: RefCell::default(), files: RefCell::default() })
    }

    pub(super) fn note_filled(&self, segment: u64) {
        self.filled.borrow_mut().insert(segment);
    }

    pub(super) fn has_any(&self) -> bool {
        !self.files.borrow().is_empty()
    }

    /// Gives up the name of a spare's file.
    pub(super) fn take(&self) -> Option<String> {
        self.files.borrow_mut().pop()
    }

    /// Makes the file of a discarded segment a spare, if it can be one and one is wanted. Returns whether it did.
    pub(super) async fn keep(&self, disk: &Disk, segment: u64, name: &str) -> Result<bool, DiskError> {
        let is_filled = self.filled.borrow_mut().remove(&segment);
        if !is_filled
            || self.files.borrow().len() >= SPARES_MAX
            || !disk.gains_from_prewriting()
            || is_room_short(disk, self.segment_size)
        {
            return Ok(false);
        }
        let spare = format!("{PREFIX}{segment:016x}");
        disk.rename(name, &spare).await?;
        self.files.borrow_mut().push(spare);
        Ok(true)
    }

    pub(super) async fn remove_if_room_is_short(&self, disk: &Disk) -> Result<(), DiskError> {
        while self.has_any()
            && is_room_short(disk, self.segment_size)
            && let Some(name) = self.take()
        {
            disk.remove(&name).await?;
        }
        Ok(())
    }
}
