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

/// The disks that a grant would rather do without, beside those in [`Requirements::avoid`].
#[derive(Default)]
pub(crate) struct Unwell<'a> {
    pub sick: &'a [u64],
    /// The sick ones that have a verdict. The others may have stalled for a moment, and no operator hears of them, so stripes
    /// never survive fewer losses of disks for their sake.
    pub judged: &'a [u64],
    /// Those of the avoided disks that may well answer the next call.
    pub doubtful: &'a [u64],
}

impl Unwell<'_> {
    /// The avoided disks that have failed for certain.
    pub(crate) fn failed(&self, wanted: &Requirements<'_>) -> Vec<u64> {
        wanted.avoid.iter().copied().filter(|disk| !self.doubtful.contains(disk)).collect()
    }
}

impl DiskView<'_> {
    /// The first way to place a chunk that works: without the sick disks, or else with them, or else with the doubtful ones
    /// too, or else with all. In each of these, copies may stand in for stripes. No chunk depends on one disk, machine, rack
    /// or zone only to stay off disks that may answer.
    pub(crate) fn around_sick(&self, wanted: &Requirements<'_>, unwell: &Unwell<'_>, accepts_copies: bool) -> Detour {
        let policy = wanted.policy;
        let Unwell { sick, judged, .. } = *unwell;
        let failed = unwell.failed(wanted);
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
        let answering = self.candidates(&failed, wanted.space_min, &BTreeMap::new(), &mut || 0);
        for avoid in [&unwell[..], wanted.avoid, &failed, &[]] {
            let candidates = self.candidates(avoid, wanted.space_min, &BTreeMap::new(), &mut || 0);
            let domain_of = |disk: &u64| self.table.rows.get(disk).map(|row| row.domain.as_str());
            let is_spread = |disks: Vec<u64>| {
                healthy_levels.as_ref().is_none_or(|levels| {
                    survived(&disks) >= survived_min && levels.admits(policy, disks.iter().filter_map(domain_of))
                })
            };
            let leaves_some_out = candidates.len() < answering.len();
            let plan = |policy: Redundancy| {
                topology::plan(policy, &candidates)
                    .filter(|disks| !leaves_some_out || is_as_safe(policy, disks, &answering))
            };
            if plan(policy).is_some_and(is_spread) {
                return Detour { policy, avoid: avoid.to_vec() };
            }
            if healthy_levels.is_some() && plan(copies).is_some() {
                return Detour { policy: copies, avoid: avoid.to_vec() };
            }
        }
        Detour { policy, avoid: failed }
    }

    /// Whether the copies of a `detour` would depend on one machine only because this leader is new, and has not heard from the
    /// others yet. Their heartbeats may still wait for the old leader. The `failed` disks are not waited for.
    pub(crate) fn crowds_for_lack_of_heartbeats(&self, detour: &Detour, failed: &[u64], space_min: u64) -> bool {
        let is_new = self.liveness.leading_since().is_some_and(|since| self.now < since + self.silent);
        if !is_new || detour.policy.needed() > 1 || self.table.domains.is_some() {
            return false;
        }
        let is_unheard = |disk: &u64| !self.liveness.has_heard_of(*disk) && !failed.contains(disk);
        let unheard = self.table.nodes.values().filter(|disks| disks.iter().all(is_unheard)).flatten();
        let rows = unheard.filter_map(|disk| self.table.rows.get_key_value(disk)).filter(|(_, row)| row.takes_shards());
        let heard = self.candidates(&detour.avoid, space_min, &BTreeMap::new(), &mut || 0);
        let mut all = heard.clone();
        all.extend(rows.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }));
        topology::plan(detour.policy, &heard).is_some_and(|disks| !is_as_safe(detour.policy, &disks, &all))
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

/// Whether a chunk on `disks` survives the loss of any disk, and of any machine, rack or zone, if one placed among `all` would.
fn is_as_safe(policy: Redundancy, disks: &[u64], all: &[Candidate]) -> bool {
    let levels = DomainLevels::of(all.iter().map(|candidate| candidate.domain.as_str()));
    let survives_group = |disks: &[u64]| {
        let chosen = disks.iter().filter_map(|disk| all.iter().find(|candidate| candidate.disk == *disk));
        levels.admits(policy, chosen.map(|candidate| candidate.domain.as_str()))
    };
    let survives_disk = |disks: &[u64]| losses_survived(disks.to_vec(), policy.needed()) > 0;
    survives_group(disks) && survives_disk(disks)
        || topology::plan(policy, all).is_none_or(|best| {
            survives_group(disks) >= survives_group(&best) && survives_disk(disks) >= survives_disk(&best)
        })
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
            view.around_sick(&Requirements::plain(stripes), &Unwell { sick: &[1], judged, doubtful: &[] }, true).policy
        };
        assert_eq!([granted(6, &[]), granted(7, &[]), granted(6, &[1])], [Redundancy::Copies(3), stripes, stripes]);
    }

    /// Every way in which the two disks of each of three machines can be well, sick, doubtful or failed.
    #[test]
    fn chunk_survives_any_machine_and_disk_if_it_could_on_the_disks_that_may_answer() {
        let row = |disk| (disk, DiskRow { domain: format!("m{}/d{disk}", disk / 2), ..DiskRow::default() });
        let table = DiskTable::new((0..6).map(row).collect());
        let report = |disk| DiskReport { disk, available_bytes: 1 << 40, ..DiskReport::default() };
        let mut liveness = Liveness::default();
        liveness.record_disks(Vec::from_iter((0..6).map(report)), &table.rows, Instant(0));
        let view = DiskView { table: &table, liveness: &liveness, now: Instant(0), silent: Duration::from_secs(3) };
        let place = |policy, avoid: &[u64]| {
            let wanted = Requirements { avoid, ..Requirements::plain(policy) };
            view.place_chunks(&wanted, 1, &mut BTreeMap::new(), &mut || 0).ok().expect("placed").remove(0)
        };
        let survives = |policy: Redundancy, disks: &[u64]| {
            losses_survived(disks.iter().map(|disk| disk / 2).collect(), policy.needed()) > 0
        };
        let policies = [Redundancy::Copies(2), Redundancy::Copies(3), Redundancy::Erasure { data: 4, parity: 2 }];
        for (states, policy) in (0..1u64 << 12).flat_map(|states| policies.map(|policy| (states, policy))) {
            let with = |state: u64| Vec::from_iter((0..6).filter(|disk| states >> (2 * disk) & 3 == state));
            let [sick, doubtful, failed] = [1, 2, 3].map(with);
            let wanted = Requirements { avoid: &[&doubtful[..], &failed].concat(), ..Requirements::plain(policy) };
            let detour = view.around_sick(&wanted, &Unwell { sick: &sick, judged: &sick, doubtful: &doubtful }, true);
            let answering_machines =
                (0..3).filter(|machine| (0..2).any(|at| !failed.contains(&(machine * 2 + at)))).count();
            let disks = place(detour.policy, &detour.avoid);
            assert!(answering_machines < 2 || survives(detour.policy, &disks), "{policy} in {states:#x}: {disks:?}");
        }
    }

    #[test]
    fn new_leader_waits_for_heartbeats_rather_than_put_all_copies_on_one_machine() {
        let row = |disk| {
            let node = format!("m{}", disk / 2);
            (disk, DiskRow { domain: format!("{node}/d{disk}"), node, ..DiskRow::default() })
        };
        let table = DiskTable::new((0..6).map(row).collect());
        let waits = |heard_count: u64, after_ms: u64, failed: &[u64]| {
            let now = Instant(0) + Duration::from_millis(after_ms);
            let report = |disk| DiskReport { disk, available_bytes: 1 << 40, ..DiskReport::default() };
            let mut liveness = Liveness::default();
            liveness.begin(1, Instant(0));
            liveness.record_disks(Vec::from_iter((0..heard_count).map(report)), &table.rows, now);
            let view = DiskView { table: &table, liveness: &liveness, now, silent: Duration::from_secs(3) };
            view.crowds_for_lack_of_heartbeats(&Detour { policy: Redundancy::Copies(3), avoid: Vec::new() }, failed, 0)
        };
        assert!(waits(2, 2000, &[]) && waits(2, 2000, &[2]));
        assert!(!waits(4, 2000, &[]) && !waits(2, 3000, &[]) && !waits(2, 2000, &[2, 4]));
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
