//! Target disks for repairing, spreading and rebalancing one chunk, found by scanning all candidates.

use std::collections::BTreeMap;

use proto::rows::{ChunkRow, ChunkState, ShardRow};

use super::topology;
use super::topology::{Candidate, DomainLevels};

/// A shard is rebalanced only to a disk whose fill is lower by at least this many thousandths.
pub(crate) const REBALANCE_MIN: u64 = 200;

/// Indexes of the chunk without a good shard.
pub(crate) fn missing_indexes(row: &ChunkRow) -> Vec<u32> {
    let count = row.redundancy.policy().map_or(0, |policy| policy.shards()) as u32;
    let good = |index: u32| row.shards.iter().any(|shard| shard.index == index && !shard.bad);
    (0..count).filter(|index| !good(*index)).collect()
}

/// A disk at least this full, in thousandths, gets no second shard of a chunk, which would not protect against its
/// failure.
const COLOCATED_FILL_MAX: u64 = 900;

/// Targets for a chunk's missing shards. Prefers disks that hold none of its shards; co-locates only as a last resort,
/// and not on nearly full disks. `fill` as for [`plan_rebalance`].
pub(crate) fn plan(
    row: &ChunkRow,
    domains: &BTreeMap<u64, String>,
    candidates: &[Candidate],
    fill: &BTreeMap<u64, u64>,
) -> Option<Vec<ShardRow>> {
    let policy = row.redundancy.policy()?;
    let lacking = missing_indexes(row);
    let kept: Vec<&ShardRow> = row.shards.iter().filter(|shard| !shard.bad).collect();
    let used = used_domains(&kept, domains);
    let has_none = |at: &&Candidate| !kept.iter().any(|shard| shard.disk == at.disk);
    let fresh: Vec<Candidate> = candidates.iter().filter(has_none).cloned().collect();
    let has_room = |at: &&Candidate| fill.get(&at.disk).is_none_or(|fill| *fill < COLOCATED_FILL_MAX);
    let roomy = || candidates.iter().filter(|at| has_none(at) || has_room(at)).cloned().collect::<Vec<_>>();
    let targets = topology::plan_some(policy, lacking.len(), &used, &fresh)
        .or_else(|| topology::plan_some(policy, lacking.len(), &used, &roomy()))?;
    Some(
        lacking.into_iter().zip(targets).map(|(index, disk)| ShardRow { index, disk, ..ShardRow::default() }).collect(),
    )
}

/// A better place for one shard of a chunk with co-located shards: in a domain that holds none of it, or out of a rack
/// or zone that holds more than it should.
pub(crate) fn plan_spread(
    row: &ChunkRow,
    domains: &BTreeMap<u64, String>,
    levels: &DomainLevels,
    candidates: &[Candidate],
) -> Option<Vec<ShardRow>> {
    if row.state() != ChunkState::Sealed || row.pending_move.is_some() || !missing_indexes(row).is_empty() {
        return None;
    }
    find_spread(row, domains, levels, candidates)
}

/// Like [`plan_spread`], for a chunk in any state.
pub(crate) fn find_spread(
    row: &ChunkRow,
    domains: &BTreeMap<u64, String>,
    levels: &DomainLevels,
    candidates: &[Candidate],
) -> Option<Vec<ShardRow>> {
    let policy = row.redundancy.policy()?;
    let all: Vec<&ShardRow> = row.shards.iter().collect();
    let used = used_domains(&all, domains);
    let free_capacity = levels.free_capacity(policy, &used);
    if used.iter().all(|(domain, count)| *count == 1 && !free_capacity.is_exceeded(domain)) {
        return None;
    }
    row.shards.iter().find_map(|shard| {
        let own = domains.get(&shard.disk)?;
        let others: Vec<&ShardRow> = row.shards.iter().filter(|other| other.index != shard.index).collect();
        let used = used_domains(&others, domains);
        let free_capacity = levels.free_capacity(policy, &used);
        // A shard moves only out of a domain that has no free place for it into one that has, so it never moves back
        // and forth.
        if free_capacity.is_free(own) {
            return None;
        }
        let better: Vec<Candidate> =
            candidates.iter().filter(|at| free_capacity.is_free(&at.domain)).cloned().collect();
        let target = topology::plan_some(policy, 1, &used, &better)?;
        Some(vec![ShardRow { index: shard.index, disk: *target.first()?, ..ShardRow::default() }])
    })
}

/// A place on a much emptier disk for the shard on the fullest one. `fill` is how full each live
/// disk is, in thousandths. No domain, rack or zone comes to hold more of the chunk than it may.
pub(crate) fn plan_rebalance(
    row: &ChunkRow,
    domains: &BTreeMap<u64, String>,
    levels: &DomainLevels,
    candidates: &[Candidate],
    fill: &BTreeMap<u64, u64>,
) -> Option<Vec<ShardRow>> {
    if row.state() != ChunkState::Sealed || row.sealed_len == 0 || row.pending_move.is_some() {
        return None;
    }
    let (fullest, moved) =
        row.shards.iter().filter_map(|shard| Some((*fill.get(&shard.disk)?, shard))).max_by_key(|at| at.0)?;
    if !missing_indexes(row).is_empty() {
        return None;
    }
    let others: Vec<&ShardRow> = row.shards.iter().filter(|shard| shard.index != moved.index).collect();
    let used = used_domains(&others, domains);
    let free_capacity = levels.free_capacity(row.redundancy.policy()?, &used);
    let fits = |at: &&Candidate| {
        let emptier = fill.get(&at.disk).is_some_and(|fill| fill + REBALANCE_MIN < fullest);
        emptier && free_capacity.is_free(&at.domain)
    };
    let order = |at: &&Candidate| (at.weight >= topology::AVOIDED, fill.get(&at.disk).copied(), at.draw);
    let target = candidates.iter().filter(fits).min_by_key(order)?;
    Some(vec![ShardRow { index: moved.index, disk: target.disk, ..ShardRow::default() }])
}

pub(crate) fn used_domains(shards: &[&ShardRow], domains: &BTreeMap<u64, String>) -> BTreeMap<String, usize> {
    let mut used = BTreeMap::new();
    for domain in shards.iter().filter_map(|shard| domains.get(&shard.disk)) {
        *used.entry(domain.clone()).or_insert(0) += 1;
    }
    used
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use proto::rows::{ChunkRow, ChunkState, ShardRow};
    use types::redundancy::Redundancy;

    use super::{Candidate, DomainLevels, plan, plan_rebalance, plan_spread};

    pub(crate) fn chunk(policy: Redundancy, shards: &[(u32, u64, bool)]) -> ChunkRow {
        let shards = shards.iter().map(|(index, disk, bad)| ShardRow {
            index: *index,
            placement: 1,
            disk: *disk,
            bad: *bad,
            is_absent: false,
        });
        ChunkRow {
            redundancy: policy.into(),
            state: ChunkState::Sealed.into(),
            sealed_len: 1000,
            shards: shards.collect(),
            ..ChunkRow::default()
        }
    }

    fn candidates(disks: &[u64]) -> Vec<Candidate> {
        let of = |disk: &u64| Candidate { disk: *disk, domain: format!("d{disk}"), weight: 0, draw: *disk };
        disks.iter().map(of).collect()
    }

    fn domains(disks: std::ops::RangeInclusive<u64>) -> BTreeMap<u64, String> {
        disks.map(|disk| (disk, format!("d{disk}"))).collect()
    }

    pub(crate) const EC: Redundancy = Redundancy::Erasure { data: 2, parity: 2 };

    #[test]
    fn bad_shard_is_replaced_on_its_own_disk_only_if_there_is_no_other() {
        let row = chunk(Redundancy::Copies(3), &[(0, 1, false), (1, 2, true), (2, 3, false)]);
        let planned = plan(&row, &domains(1..=4), &candidates(&[1, 2, 3]), &BTreeMap::new()).expect("plan");
        assert_eq!(planned.iter().map(|shard| (shard.index, shard.disk)).collect::<Vec<_>>(), [(1, 2)]);
        let planned = plan(&row, &domains(1..=4), &candidates(&[1, 4, 3]), &BTreeMap::new()).expect("plan");
        assert_eq!(planned.iter().map(|shard| (shard.index, shard.disk)).collect::<Vec<_>>(), [(1, 4)]);
    }

    #[test]
    fn second_shard_on_a_disk_is_not_worth_the_space_that_is_needed_soon() {
        let row = chunk(Redundancy::Copies(3), &[(0, 1, false), (1, 2, false)]);
        let on = |fill: [u64; 2]| {
            let fill = BTreeMap::from([(1, fill[0]), (2, fill[1])]);
            plan(&row, &domains(1..=2), &candidates(&[1, 2]), &fill).map(|planned| planned[0].disk)
        };
        assert_eq!([on([700, 900]), on([900, 700]), on([900, 900])], [Some(1), Some(2), None]);
        // The fill limit does not apply to a disk without a shard of the chunk.
        let fill = BTreeMap::from([(1, 900), (2, 900), (3, 990)]);
        let planned = plan(&row, &domains(1..=3), &candidates(&[1, 2, 3]), &fill).expect("plan");
        assert_eq!(planned[0].disk, 3);
    }

    #[test]
    fn colocated_chunk_is_spread_when_a_domain_is_back() {
        let row = chunk(EC, &[(0, 1, false), (1, 1, false), (2, 2, false), (3, 3, false)]);
        assert_eq!(plan_spread(&row, &domains(1..=4), &DomainLevels::default(), &candidates(&[1, 2, 3])), None);
        let planned =
            plan_spread(&row, &domains(1..=4), &DomainLevels::default(), &candidates(&[1, 2, 3, 4])).expect("plan");
        assert_eq!(planned.iter().map(|shard| (shard.index, shard.disk)).collect::<Vec<_>>(), [(0, 4)]);
        let spread = chunk(EC, &[(0, 4, false), (1, 1, false), (2, 2, false), (3, 3, false)]);
        assert_eq!(plan_spread(&spread, &domains(1..=5), &DomainLevels::default(), &candidates(&[5])), None);
    }

    #[test]
    fn shard_on_the_fullest_disk_moves_to_a_much_emptier_one_in_another_domain() {
        let row = chunk(Redundancy::Copies(2), &[(0, 1, false), (1, 2, false)]);
        let fill = |third: u64| BTreeMap::from([(1, 500), (2, 800), (3, third)]);
        let plan = |third| {
            plan_rebalance(&row, &domains(1..=3), &DomainLevels::default(), &candidates(&[1, 2, 3]), &fill(third))
        };
        let planned = plan(100).expect("plan");
        assert_eq!(planned.iter().map(|shard| (shard.index, shard.disk)).collect::<Vec<_>>(), [(1, 3)]);
        assert_eq!(plan(650), None, "not worth it");
        // The emptier disk is in the domain of the other copy.
        let colocated: BTreeMap<u64, String> = [(1, "a".into()), (2, "b".into()), (3, "a".into())].into();
        let third = Candidate { disk: 3, domain: "a".into(), weight: 0, draw: 0 };
        assert_eq!(plan_rebalance(&row, &colocated, &DomainLevels::default(), &[third], &fill(100)), None);
    }
}
