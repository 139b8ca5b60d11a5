//! How much of its log a leader keeps for other members, after its own state holds it. Pure.

use platform::disk::Space;
use proto::level;

/// The log that is kept for absent members takes at most 1/n of the file system.
const DISK_SHARE: u64 = 10;
/// The archive shrinks to leave room for this many segments, and for this part of the state, which its compactions need.
/// The reserve does not count as room.
const FREE_SEGMENTS: u64 = 8;
const FREE_STATE_SHARE: u64 = 4;

/// What the limits of the archive follow from.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) segment_bytes: u64,
    pub(super) archived_segments: u64,
    /// See `CatchUpConfig::log_bytes_min`.
    pub(super) log_bytes_min: u64,
    pub(super) state_bytes: u64,
    pub(super) space: Space,
    /// The cluster's feature level.
    pub(super) level: u64,
}

/// The oldest entries that members need.
#[derive(Clone, Copy, Default)]
pub(super) struct Needs {
    /// The oldest entry needed by members that are receiving a snapshot. Without the log that follows it, they would
    /// need another snapshot and never catch up.
    pub(super) after_snapshot: Option<u64>,
    /// The oldest entry needed by all other members. Once that log is larger than the state, sending a snapshot is
    /// cheaper.
    pub(super) others: Option<u64>,
}

pub(super) struct Retention {
    needs: Needs,
    segments_max: u64,
    segments_for_others_max: u64,
}

impl Retention {
    pub(super) fn new(needs: Needs, sizes: Sizes) -> Retention {
        let Sizes { segment_bytes, archived_segments, log_bytes_min, state_bytes, space, level } = sizes;
        // The long log is kept only from its feature level on. Until then the cluster can be rolled back to an older
        // release, which would never remove the archived segments.
        let wanted_bytes = if level >= level::LONG_LOG { log_bytes_min.max(state_bytes) } else { log_bytes_min };
        let free_segments = FREE_SEGMENTS + state_bytes / FREE_STATE_SHARE / segment_bytes;
        Retention {
            needs,
            segments_max: (archived_segments + space.available / segment_bytes).saturating_sub(free_segments),
            segments_for_others_max: wanted_bytes.min(space.total / DISK_SHARE) / segment_bytes,
        }
    }

    /// Whether the oldest of `count` archived segments stays, which ends with entry `last_index`.
    pub(super) fn keeps(&self, last_index: u64, count: u64) -> bool {
        let is_needed = |from: Option<u64>| from.is_some_and(|from| from <= last_index);
        let is_for_others = is_needed(self.needs.others) && count <= self.segments_for_others_max;
        count <= self.segments_max && (is_needed(self.needs.after_snapshot) || is_for_others)
    }
}

#[cfg(test)]
mod tests {
    use super::{Needs, Retention, Sizes, Space, level};

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;
    const ABSENT: Needs = Needs { after_snapshot: None, others: Some(50) };
    const FILLED: Needs = Needs { after_snapshot: Some(50), others: None };
    const SIZES: Sizes = Sizes {
        segment_bytes: 16 * MIB,
        archived_segments: 0,
        log_bytes_min: 256 * MIB,
        state_bytes: 4 * GIB,
        space: Space { total: 100 * GIB, available: 50 * GIB },
        level: level::LONG_LOG,
    };

    fn kept_bytes(needs: Needs, sizes: Sizes) -> u64 {
        let retention = Retention::new(needs, sizes);
        (1..).take_while(|count| retention.keeps(50, *count)).count() as u64 * sizes.segment_bytes
    }

    #[test]
    fn absent_member_gets_as_much_log_as_the_state_is_large_within_limits() {
        assert_eq!(kept_bytes(ABSENT, SIZES), 4 * GIB);
        assert_eq!(kept_bytes(ABSENT, Sizes { state_bytes: MIB, ..SIZES }), 256 * MIB);
        assert_eq!(kept_bytes(ABSENT, Sizes { state_bytes: 40 * GIB, ..SIZES }), 10 * GIB);
        assert_eq!(kept_bytes(ABSENT, Sizes { level: level::LONG_LOG - 1, ..SIZES }), 256 * MIB);
    }

    #[test]
    fn log_behind_a_snapshot_is_limited_by_free_space_alone() {
        assert_eq!(kept_bytes(FILLED, Sizes { state_bytes: MIB, ..SIZES }), 50 * GIB - 128 * MIB);
        assert_eq!(kept_bytes(FILLED, SIZES), 49 * GIB - 128 * MIB, "a quarter of the state stays free");
    }

    #[test]
    fn archive_shrinks_on_a_full_disk() {
        let full =
            Sizes { archived_segments: 10, state_bytes: MIB, space: Space { available: 0, ..SIZES.space }, ..SIZES };
        assert_eq!([kept_bytes(ABSENT, full), kept_bytes(FILLED, full)], [32 * MIB; 2]);
    }

    #[test]
    fn nothing_is_kept_that_no_member_needs() {
        assert_eq!(kept_bytes(Needs::default(), SIZES), 0);
        assert!(!Retention::new(ABSENT, SIZES).keeps(49, 1) && !Retention::new(FILLED, SIZES).keeps(49, 1));
    }
}
