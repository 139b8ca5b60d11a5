//! How the planner keeps chunks on the device class of their home; `devices` has the rules.

use std::sync::Arc;

use proto::rows::{ChunkRow, ClusterRow, DeviceClass, ShardRow};

use super::Pool;
use crate::server::placement::candidates::CandidateDisks;
use crate::server::placement::devices::{Devices, EVICTION_FILL, HOME_FILL_MAX, HomeClass};
use crate::server::placement::moves;
use crate::server::placement::topology::{self, Candidate};

impl Pool {
    /// Adds what the cluster's row says, and the classes of the disks if there are two.
    pub(crate) fn in_cluster(mut self, cluster: ClusterRow, devices: Option<Arc<Devices>>) -> Pool {
        if let Some(devices) = &devices {
            self.candidates.sort_by_key(|at| devices.class_of(at.disk) == DeviceClass::Ssd);
        }
        Pool {
            policy: cluster.redundancy.policy(),
            level: cluster.feature_level,
            classes: cluster.classes,
            devices,
            ..self
        }
    }

    pub(super) fn is_at_home(&self, row: &ChunkRow, disk: u64) -> bool {
        self.devices
            .as_ref()
            .is_none_or(|devices| devices.class_of(disk) == HomeClass::of(&self.classes, row.class).device)
    }

    /// The candidates of the chunk's home.
    pub(super) fn at_home(&self, row: &ChunkRow) -> &[Candidate] {
        let Some(devices) = &self.devices else { return &self.candidates };
        let is_hard_disk = |at: &Candidate| devices.class_of(at.disk) == DeviceClass::Hdd;
        let (hard_disks, ssds) = self.candidates.split_at(self.candidates.partition_point(is_hard_disk));
        if HomeClass::of(&self.classes, row.class).device == DeviceClass::Ssd { ssds } else { hard_disks }
    }

    /// Copysets have no SSDs in a mixed cluster.
    pub(super) fn copysets_for(&self, row: &ChunkRow) -> Option<&CandidateDisks> {
        let is_for_ssds = self.devices.is_some() && HomeClass::of(&self.classes, row.class).device == DeviceClass::Ssd;
        self.by_copyset.as_ref().filter(|_| !is_for_ssds)
    }

    /// Runs `plan` on the disks of the chunk's home device class. Uses all candidates instead if that spreads the chunk
    /// better.
    pub(super) fn preferring_home(
        &self,
        row: &ChunkRow,
        plan: impl Fn(&[Candidate]) -> Option<Vec<ShardRow>>,
    ) -> Option<Vec<ShardRow>> {
        let anywhere = plan(&self.candidates)?;
        let at_home = self.devices.as_ref().and_then(|_| plan(self.at_home(row)));
        let is_as_good = |at_home: &Vec<ShardRow>| {
            at_home.len() == anywhere.len() && self.is_spread_as_well(row, at_home, &anywhere)
        };
        Some(at_home.filter(is_as_good).unwrap_or(anywhere))
    }

    /// Compares the layouts that two sets of new shards would give a chunk.
    fn is_spread_as_well(&self, row: &ChunkRow, targets: &[ShardRow], others: &[ShardRow]) -> bool {
        let disks_with = |targets: &[ShardRow]| -> Vec<u64> {
            let kept = row.shards.iter().filter(|shard| targets.iter().all(|target| target.index != shard.index));
            kept.chain(targets).map(|shard| shard.disk).collect()
        };
        let domain_of = |disk: u64| self.domains.get(&disk).map(String::as_str);
        let disks = disks_with(targets);
        let others = disks_with(others);
        topology::is_spread_as_well(&disks, &others, domain_of)
            && topology::distinct(&disks) >= topology::distinct(&others)
    }

    /// Finds a disk of the chunk's home device class for one shard that should no longer stay on the other class.
    pub(super) fn plan_homecoming(&self, row: &ChunkRow) -> Option<Vec<ShardRow>> {
        let policy = row.redundancy.policy()?;
        let is_named = HomeClass::of(&self.classes, row.class).is_named;
        let fill = |disk: u64| self.fill.get(&disk).copied().unwrap_or(0);
        let is_due = |disk: u64| !self.is_at_home(row, disk) && (is_named || fill(disk) > EVICTION_FILL);
        row.shards.iter().filter(|shard| is_due(shard.disk)).find_map(|shard| {
            let others: Vec<&ShardRow> = row.shards.iter().filter(|other| other.index != shard.index).collect();
            let used = moves::used_domains(&others, &self.domains);
            let free_capacity = self.levels.free_capacity(policy, &used);
            let fits = |at: &&Candidate| fill(at.disk) < HOME_FILL_MAX && free_capacity.is_free(&at.domain);
            let order = |at: &&Candidate| (at.weight >= topology::AVOIDED, fill(at.disk), at.draw);
            let target = self.at_home(row).iter().filter(fits).min_by_key(order)?;
            let targets = vec![ShardRow { index: shard.index, disk: target.disk, ..ShardRow::default() }];
            self.is_spread_as_well(row, &targets, &[]).then_some(targets)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::members::why;
    use proto::rows::{ChunkState, ClassRow, DiskRow};
    use types::redundancy::Redundancy;

    use super::*;

    const COLD: u32 = 2;
    const HOT: u32 = 3;

    /// Each of three nodes has the SSD `n` and the hard disks `n + 3` and `n + 6`.
    fn pool(ssd_fill: u64) -> Pool {
        let row = |disk: u64| DiskRow {
            domain: format!("node-{}/disk-{disk}", disk % 3),
            detected_device: if disk <= 3 { DeviceClass::Ssd } else { DeviceClass::Hdd }.into(),
            ..DiskRow::default()
        };
        let rows: BTreeMap<u64, DiskRow> = (1..=9).map(|disk| (disk, row(disk))).collect();
        let candidates = (1..=9).map(|disk| Candidate { disk, domain: row(disk).domain, weight: 0, draw: disk });
        let space = (1..=9).map(|disk| (disk, (if disk <= 3 { ssd_fill } else { 400 }, 1000)));
        let redundancy = Redundancy::Copies(3).into();
        let class = |class, device: DeviceClass| ClassRow { class, redundancy, device: device.into() };
        let classes = vec![class(COLD, DeviceClass::Hdd), class(HOT, DeviceClass::Ssd)];
        let cluster = ClusterRow { redundancy, classes, ..ClusterRow::default() };
        Pool::new(&rows, candidates.collect(), space.collect())
            .in_cluster(cluster, Devices::of(rows.iter()).map(Arc::new))
    }

    /// The reason of a chunk's job, and its targets.
    fn job(pool: &Pool, class: u32, disks: &[u64]) -> Option<(u32, Vec<u64>)> {
        let shards = (0..).zip(disks).map(|(index, disk)| ShardRow { index, disk: *disk, ..ShardRow::default() });
        let row = ChunkRow {
            redundancy: Redundancy::Copies(3).into(),
            state: ChunkState::Sealed.into(),
            sealed_len: 9,
            shards: shards.collect(),
            class,
            ..ChunkRow::default()
        };
        pool.job_for(1, &row).map(|job| (job.why, job.targets.iter().map(|shard| shard.disk).collect()))
    }

    #[test]
    fn repair_goes_home_and_no_empty_ssd_attracts_bulk_data() {
        assert_eq!(job(&pool(0), 0, &[4, 5]), Some((why::REPAIR, vec![6])));
        assert_eq!(job(&pool(0), HOT, &[1, 2]), Some((why::REPAIR, vec![3])));
        assert_eq!(job(&pool(0), 0, &[4, 5, 6]), None);
    }

    #[test]
    fn small_data_stays_on_ssds_until_they_fill() {
        assert_eq!(job(&pool(EVICTION_FILL), 0, &[1, 2, 3]), None);
        assert_eq!(job(&pool(EVICTION_FILL + 1), 0, &[1, 2, 3]), Some((why::BALANCE, vec![4])));
    }

    #[test]
    fn chunk_moves_to_the_devices_that_its_class_names() {
        assert_eq!(job(&pool(0), COLD, &[4, 2, 6]), Some((why::BALANCE, vec![5])));
        assert_eq!(job(&pool(0), HOT, &[4, 2, 3]), Some((why::BALANCE, vec![1])));
        assert_eq!(job(&pool(HOME_FILL_MAX), HOT, &[4, 2, 3]), None);
    }

    #[test]
    fn home_never_costs_a_failure_domain() {
        let mut pool = pool(0);
        pool.candidates.retain(|at| ![6, 9].contains(&at.disk));
        assert_eq!(job(&pool, COLD, &[4, 5]), Some((why::REPAIR, vec![3])));
        assert_eq!(job(&pool, COLD, &[4, 5, 3]), None);
    }
}
