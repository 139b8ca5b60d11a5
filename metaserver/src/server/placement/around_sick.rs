//! What a grant does without while parts are sick or silent: first the sick disks, then stripes, and only then its speed.

use std::collections::BTreeMap;

use proto::rows::DiskRow;
use types::redundancy::{Redundancy, losses_survived};

use super::disk_view::DiskView;
use super::new_chunks::Requirements;
use super::topology::{self, Candidate, DomainLevels};

/// How the chunks of a grant are placed.
pub(crate) struct Detour {
    /// The redundancy that was asked for, or the copies that stand in for its stripes.
    pub policy: Redundancy,
    pub avoid: Vec<u64>,
}

impl DiskView<'_> {
    /// The first way to place a chunk that works: without the `sick` disks, or else with them, or else also with the disks
    /// that have just failed. In each of these, copies may stand in for stripes. No chunk depends on one machine, rack or
    /// zone only to stay off sick disks.
    ///
    /// Only the `judged` ones among them have a verdict. The others may have stalled for a moment, and no operator hears of
    /// them, so stripes never survive fewer losses of disks for their sake.
    pub(crate) fn around_sick(
        &self,
        wanted: &Requirements<'_>,
        sick: &[u64],
        judged: &[u64],
        accepts_copies: bool,
    ) -> Detour {
        let policy = wanted.policy;
        let unwell = [wanted.avoid, sick].concat();
        // A cluster with copysets has disks enough, and falls back to the avoided ones by itself.
        if self.table.domains.is_some() {
            return Detour { policy, avoid: unwell };
        }
        let copies = policy.small().policy;
        let may_copy = accepts_copies && copies != policy && self.awaited_disks(wanted.avoid).is_empty();
        let healthy_levels = may_copy.then(|| self.levels_if_all_were_well(wanted)).flatten();
        let with_sick = self.candidates(wanted.avoid, wanted.space_min, &BTreeMap::new(), &mut || 0);
        let survived = |disks: &[u64]| losses_survived(disks.to_vec(), policy.needed());
        let with_unjudged = Vec::from_iter(with_sick.iter().filter(|one| !judged.contains(&one.disk)).cloned());
        let survived_min = topology::plan(policy, &with_unjudged).map_or(0, |disks| survived(&disks));
        for avoid in [&unwell[..], wanted.avoid, &[]] {
            let candidates = self.candidates(avoid, wanted.space_min, &BTreeMap::new(), &mut || 0);
            let domain_of = |disk: &u64| self.table.rows.get(disk).map(|row| row.domain.as_str());
            let is_spread = |disks: Vec<u64>| {
                healthy_levels.as_ref().is_none_or(|levels| {
                    survived(&disks) >= survived_min && levels.admits(policy, disks.iter().filter_map(domain_of))
                })
            };
            let leaves_out_sick = candidates.len() < with_sick.len();
            let plan = |policy: Redundancy| {
                topology::plan(policy, &candidates)
                    .filter(|disks| !leaves_out_sick || is_as_safe(policy, disks, &with_sick))
            };
            if plan(policy).is_some_and(is_spread) {
                return Detour { policy, avoid: avoid.to_vec() };
            }
            if healthy_levels.is_some() && plan(copies).is_some() {
                return Detour { policy: copies, avoid: avoid.to_vec() };
            }
        }
        Detour { policy, avoid: wanted.avoid.to_vec() }
    }

    /// The machines, racks and zones over which the chunk would be spread if no disk were sick or silent. `None` if it could
    /// not be placed even then: the pool is full, and copies would only fill it sooner.
    fn levels_if_all_were_well(&self, wanted: &Requirements<'_>) -> Option<DomainLevels> {
        let is_full = |disk: u64| {
            let heard = self.liveness.disk(disk, self.now, self.silent);
            heard.is_some_and(|heard| !heard.failed && heard.available_bytes < wanted.space_min)
        };
        let counts = |row: &DiskRow| row.holds_shards() && !row.gives_up_shards();
        let rows = self.table.rows.iter().filter(|(disk, row)| counts(row) && !is_full(**disk));
        let all: Vec<Candidate> =
            rows.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }).collect();
        topology::plan(wanted.policy, &all)?;
        Some(DomainLevels::of(all.iter().map(|candidate| candidate.domain.as_str())))
    }
}

/// Whether a chunk on `disks` survives the loss of any machine, rack or zone, if one placed among `all` would.
fn is_as_safe(policy: Redundancy, disks: &[u64], all: &[Candidate]) -> bool {
    let levels = DomainLevels::of(all.iter().map(|candidate| candidate.domain.as_str()));
    let survives = |disks: &[u64]| {
        let chosen = disks.iter().filter_map(|disk| all.iter().find(|candidate| candidate.disk == *disk));
        levels.admits(policy, chosen.map(|candidate| candidate.domain.as_str()))
    };
    survives(disks) || topology::plan(policy, all).is_none_or(|best| !survives(&best))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::clock::Instant;
    use proto::plans::DiskReport;

    use super::*;
    use crate::server::placement::disk_table::DiskTable;
    use crate::server::placement::liveness::Liveness;

    #[test]
    fn no_disk_gets_two_shards_of_a_stripe_because_another_has_straggled() {
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        let granted = |count: u64, judged: &[u64]| {
            let row = |disk| (disk, DiskRow { domain: format!("m{disk}"), ..DiskRow::default() });
            let table = DiskTable::new((1..=count).map(row).collect());
            let report = |disk| DiskReport { disk, available_bytes: 1 << 40, ..DiskReport::default() };
            let mut liveness = Liveness::default();
            liveness.record_disks(Vec::from_iter((1..=count).map(report)), &table.rows, Instant(0));
            let view = DiskView { table: &table, liveness: &liveness, now: Instant(0), silent: Duration::from_secs(3) };
            view.around_sick(&Requirements::plain(stripes), &[1], judged, true).policy
        };
        assert_eq!([granted(6, &[]), granted(7, &[]), granted(6, &[1])], [Redundancy::Copies(3), stripes, stripes]);
    }

    #[test]
    fn all_copies_go_to_one_machine_only_if_there_is_no_other() {
        let candidate = |disk: u64| Candidate { disk, domain: format!("{}/{disk}", disk / 2), weight: 0, draw: 0 };
        let all = Vec::from_iter((0..6).map(candidate));
        assert!(is_as_safe(Redundancy::Copies(3), &[0, 1, 2], &all));
        assert!(!is_as_safe(Redundancy::Copies(3), &[0, 1, 0], &all[..4]));
        assert!(is_as_safe(Redundancy::Copies(3), &[0, 1, 0], &all[..2]));
    }
}
