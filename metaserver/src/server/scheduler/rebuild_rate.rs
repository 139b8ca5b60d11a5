//! How fast a disk would be rebuilt: at the rate of the last rebuild, or else at the disks' speed times the share. Pure.

use std::time::Duration;

use platform::clock::Instant;
use proto::background::{PIECE_BYTES, RebuildRate, RepairShare};
use types::redundancy::Redundancy;

/// A repair that begins this long after the last one has ended belongs to another rebuild.
const GAP: Duration = Duration::from_secs(5);
/// Repairs count as a rebuild once they have written one shard and this many bytes for each disk. Fewer leave most
/// disks idle, and say nothing about the cluster's rate.
const BYTES_PER_DISK_MIN: u64 = 4 * PIECE_BYTES;

/// The rebuilds that this leader has seen. In memory only.
#[derive(Default)]
pub(super) struct Rebuilds {
    current: Option<Rebuild>,
    last: Option<Rebuild>,
}

/// Repairs that have followed each other without a gap.
#[derive(Clone, Copy)]
pub(super) struct Rebuild {
    pub share: RepairShare,
    pub began: Instant,
    pub ended: Instant,
    pub repairs: u64,
    pub bytes: u64,
}

impl Rebuilds {
    /// Adds a committed repair in a cluster of so many `disks`.
    pub(super) fn note(&mut self, mut repair: Rebuild, disks: u64) {
        if let Some(earlier) = self.current.filter(|run| run.share == repair.share && repair.began <= run.ended + GAP) {
            repair.began = repair.began.min(earlier.began);
            repair.repairs += earlier.repairs;
            repair.bytes += earlier.bytes;
        }
        self.current = Some(repair);
        if repair.repairs >= disks && repair.bytes >= disks * BYTES_PER_DISK_MIN {
            self.last = self.current;
        }
    }

    /// The rate of the last rebuild, unless the share has changed since.
    pub(super) fn last_rate(&self, share: RepairShare) -> Option<RebuildRate> {
        let last = self.last.filter(|last| last.share == share)?;
        let bytes_per_s =
            (u128::from(last.bytes) * 1000).checked_div(last.ended.saturating_since(last.began).as_millis())?;
        Some(RebuildRate { bytes_per_s: bytes_per_s as u64, is_of_last_rebuild: true })
    }
}

/// The rate of so many `disks` beside clients, if each has the lower median of the measured `speeds`.
pub(super) fn by_speed(
    mut speeds: Vec<u64>,
    disks: u64,
    policy: Redundancy,
    share: RepairShare,
) -> Option<RebuildRate> {
    speeds.sort_unstable();
    let speed = speeds.get(speeds.len().checked_sub(1)? / 2)?;
    Some(RebuildRate {
        bytes_per_s: share.rebuild_rate(speed.saturating_mul(disks), policy),
        is_of_last_rebuild: false,
    })
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Rebuild, Rebuilds, RepairShare};

    #[test]
    fn a_single_repair_is_no_rebuild_and_a_new_share_outdates_the_last_one() {
        let share = RepairShare::default();
        let mut rebuilds = Rebuilds::default();
        let rate_after = |began_s| {
            let began = Instant(0) + Duration::from_secs(began_s);
            rebuilds
                .note(Rebuild { share, began, ended: began + Duration::from_secs(2), repairs: 1, bytes: 32 << 20 }, 3);
            rebuilds.last_rate(share).map(|rate| rate.bytes_per_s >> 20)
        };
        assert_eq!([0, 100, 100, 102, 200].map(rate_after), [None, None, None, Some(24), Some(24)]);
        assert_eq!(rebuilds.last_rate(RepairShare::stated(Some(60))), None);
    }
}
