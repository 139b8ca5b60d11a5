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
/// The part of the calculated rate that simulated hard disks reach. Jobs wait for the busiest disk, and a piece takes longer
/// beside clients than when its speed was measured.
const SHARE_USED: f64 = 0.8;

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

/// The disks that share a rebuild, including the lost one, and their machines.
#[derive(Clone, Copy)]
pub(super) struct Participants {
    pub disks: u64,
    pub machines: u64,
}

impl Participants {
    /// How many times the average number of new shards each other disk of the lost one's machine takes. With few machines,
    /// many new shards have to go there, because it now has the fewest of their chunk.
    fn target_skew(self, policy: Redundancy) -> f64 {
        let shards = policy.shards() as u64;
        let machines = self.machines.max(1);
        let neighbours = (self.disks / machines).saturating_sub(1);
        if neighbours == 0 {
            return 1.0;
        }
        let forced = (machines - shards % machines) * (shards / machines);
        ((forced * (self.disks - 1)) as f64 / (shards * neighbours) as f64).max(1.0)
    }
}

/// The rate beside clients, if each disk has the lower median of the measured `speeds`. The busiest disks set it.
pub(super) fn by_speed(
    mut speeds: Vec<u64>,
    participants: Participants,
    policy: Redundancy,
    share: RepairShare,
) -> Option<RebuildRate> {
    speeds.sort_unstable();
    let speed = speeds.get(speeds.len().checked_sub(1)? / 2)?;
    let together = speed.saturating_mul(participants.disks.saturating_sub(1).max(1));
    let if_even = share.rebuild_rate(together, policy) as f64;
    // The part of the share that reading the sources takes. The rest is spent at the targets.
    let for_sources = if_even * policy.needed() as f64 / (together as f64 * f64::from(share.percent()) / 100.0);
    let bytes_per_s = SHARE_USED * if_even / (for_sources + (1.0 - for_sources) * participants.target_skew(policy));
    Some(RebuildRate { bytes_per_s: bytes_per_s as u64, is_of_last_rebuild: false })
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Participants, Rebuild, Rebuilds, Redundancy, RepairShare};

    #[test]
    fn on_three_machines_all_new_shards_go_to_the_machine_of_the_lost_disk() {
        let skew = |(disks, machines)| Participants { disks, machines }.target_skew(Redundancy::Copies(3));
        assert_eq!([(9, 3), (3, 3), (12, 4), (6, 1)].map(skew), [4.0, 1.0, 1.0, 1.0]);
    }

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
