//! What a grant does without while parts are sick or silent: first the sick disks, then stripes, and only then its speed.

use std::collections::BTreeMap;

use proto::rows::DiskRow;
use types::redundancy::Redundancy;

use super::new_chunks::{DiskView, Requirements};
use super::topology::{self, Candidate, DomainLevels};

/// How the chunks of a grant are placed.
pub(crate) struct Detour {
    /// The redundancy that was asked for, or the copies that stand in for its stripes.
    pub policy: Redundancy,
    pub avoid: Vec<u64>,
}

impl DiskView<'_> {
    /// The first way to place a chunk that works: without the `sick` disks, or else with them, or else also with the disks
    /// that have just failed. In each of these, copies may stand in for stripes.
    pub(crate) fn around_sick(&self, wanted: &Requirements<'_>, sick: &[u64], accepts_copies: bool) -> Detour {
        let policy = wanted.policy;
        let unwell = [wanted.avoid, sick].concat();
        // A cluster with copysets has disks enough, and falls back to the avoided ones by itself.
        if self.table.domains.is_some() {
            return Detour { policy, avoid: unwell };
        }
        let copies = policy.small().policy;
        let may_copy = accepts_copies && copies != policy && self.awaited_disks(wanted.avoid).is_empty();
        let healthy_levels = may_copy.then(|| self.levels_if_all_were_well(wanted)).flatten();
        for avoid in [&unwell[..], wanted.avoid, &[]] {
            let candidates = self.candidates(avoid, wanted.space_min, &BTreeMap::new(), &mut || 0);
            let domain_of = |disk: &u64| self.table.rows.get(disk).map(|row| row.domain.as_str());
            let is_spread = |disks: Vec<u64>| {
                healthy_levels.as_ref().is_none_or(|levels| levels.admits(policy, disks.iter().filter_map(domain_of)))
            };
            if topology::plan(policy, &candidates).is_some_and(is_spread) {
                return Detour { policy, avoid: avoid.to_vec() };
            }
            if healthy_levels.is_some() && topology::plan(copies, &candidates).is_some() {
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
