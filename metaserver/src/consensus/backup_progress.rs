//! How far each backup has read, and what the leader holds for it meanwhile.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;

use super::log::segments::StoredEntries;
use super::retention::Needs;
use super::snapshot_source::SnapshotSource;

/// If a backup is silent for this long, the leader frees the memory that it holds for it, and stops pinning the log
/// that follows its snapshot.
const QUIET: Duration = Duration::from_secs(30);
/// No log is kept for a backup that is silent for this long.
const GONE: Duration = Duration::from_secs(3600);

/// The backups that have asked this leader, by their numbers.
#[derive(Default)]
pub(super) struct BackupFeeds(pub(super) BTreeMap<u64, Feed>);

#[derive(Default)]
pub(super) struct Feed {
    /// The index of the log entry after which the backup continues reading.
    pub after_index: u64,
    pub asked_at: Option<Instant>,
    /// It has taken a snapshot, and has not caught up since.
    pub is_after_snapshot: bool,
    pub snapshot: Option<Rc<SnapshotSource>>,
    /// The segment that it reads, if its entries have left the memory.
    pub segment: Option<Rc<StoredEntries>>,
}

impl BackupFeeds {
    pub(super) fn snapshots(&self) -> impl Iterator<Item = &Rc<SnapshotSource>> {
        self.0.values().filter_map(|feed| feed.snapshot.as_ref())
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, feed| {
            feed.snapshot.take_if(|source| now > source.used_at.get() + QUIET);
            let heard = feed.snapshot.as_ref().map(|source| source.used_at.get()).max(feed.asked_at);
            feed.asked_at = heard;
            if heard.is_none_or(|heard| now > heard + QUIET) {
                (feed.segment, feed.is_after_snapshot) = (None, false);
            }
            heard.is_some_and(|heard| now < heard + GONE)
        });
    }

    /// Adds the entries that backups need, unless the log no longer reaches back to them.
    pub(super) fn add_needs(&self, needs: &mut Needs, oldest_index: u64) {
        for feed in self.0.values().filter(|feed| feed.after_index >= oldest_index) {
            let need = if feed.is_after_snapshot { &mut needs.after_snapshot } else { &mut needs.others };
            *need = Some(need.map_or(feed.after_index, |other| other.min(feed.after_index)));
        }
    }
}
