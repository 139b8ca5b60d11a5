//! Placement by failure domain: chooses the disks for a chunk's shards.
//!
//! A failure domain is a path, widest group first: `zone-1/rack-7/host-3`. One shard per domain while there are enough;
//! otherwise up to `parity` shards in one (they are then *co-located*), never more: losing a domain must not lose data.
//! The same holds for racks and zones wherever they are so many that none needs to hold more than `parity`; where they
//! are too few to survive the loss of one in any case (4+2 over two zones), they do not count.
//!
//! This module scans every disk. Large clusters try `copysets` first, and fall back to it if no copyset can take the
//! shards.

use std::collections::{BTreeMap, BTreeSet};

use types::redundancy::Redundancy;

/// With fewer domains than this, placement scans every disk and uses no copysets.
pub const DOMAINS_MIN: usize = 200;

/// Added to the weight of a candidate that is to be chosen last.
pub(crate) const AVOIDED: u64 = 1 << 62;

/// A disk that may take a shard.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub disk: u64,
    /// Its failure domain, a path.
    pub domain: String,
    /// How often it has been chosen; less is better.
    pub weight: u64,
    /// Random tie-break.
    pub draw: u64,
}

/// Disks in order of shard index, `None` if there are too few domains.
pub fn plan(policy: Redundancy, candidates: &[Candidate]) -> Option<Vec<u64>> {
    plan_some(policy, policy.shards(), &BTreeMap::new(), candidates)
}

/// Like [`plan`], but avoids the `slow` disks if that adds no co-location on any disk, domain, rack or zone.
pub fn plan_around(slow: &[u64], policy: Redundancy, candidates: &[Candidate]) -> Option<Vec<u64>> {
    let around = if slow.is_empty() { None } else { plan_among(|disk| !slow.contains(&disk), policy, candidates) };
    around.or_else(|| plan(policy, candidates))
}

/// Like [`plan`], but only on some of the disks. `None` if that would co-locate more than using all.
fn plan_among(is_fit: impl Fn(u64) -> bool, policy: Redundancy, candidates: &[Candidate]) -> Option<Vec<u64>> {
    let fit: Vec<Candidate> = candidates.iter().filter(|candidate| is_fit(candidate.disk)).cloned().collect();
    let among = plan(policy, &fit)?;
    let domain_of = |disk: u64| candidates.iter().find(|candidate| candidate.disk == disk).map(|at| at.domain.as_str());
    plan(policy, candidates).is_none_or(|all| is_spread_as_well(&among, &all, domain_of)).then_some(among)
}

/// Like [`plan_among`], for the disks of one device class. It also returns `None` if the chunk would get fewer distinct
/// disks than with all candidates: shards placed 2+2+2+1 survive fewer failures than 2+1+1+1+1+1.
pub(crate) fn plan_on_devices(
    is_fit: impl Fn(u64) -> bool,
    policy: Redundancy,
    candidates: &[Candidate],
) -> Option<Vec<u64>> {
    let among = plan_among(is_fit, policy, candidates)?;
    (distinct(&among) == among.len() || plan(policy, candidates).is_none_or(|all| distinct(&among) >= distinct(&all)))
        .then_some(among)
}

pub(crate) fn distinct(disks: &[u64]) -> usize {
    disks.iter().collect::<BTreeSet<_>>().len()
}

/// Whether `disks` put no more shards on one disk, domain, rack or zone than `others` do.
pub(crate) fn is_spread_as_well<'a>(disks: &[u64], others: &[u64], domain_of: impl Fn(u64) -> Option<&'a str>) -> bool {
    colocation(disks, &domain_of).into_iter().zip(colocation(others, &domain_of)).all(|(own, other)| own <= other)
}

/// The most shards in one group of each level, and on one disk.
fn colocation<'a>(disks: &[u64], domain_of: &impl Fn(u64) -> Option<&'a str>) -> [usize; LEVELS_MAX + 1] {
    let mut most = [0; LEVELS_MAX + 1];
    let mut counts: BTreeMap<(usize, &str), usize> = BTreeMap::new();
    let mut per_disk: BTreeMap<u64, usize> = BTreeMap::new();
    for (disk, domain) in disks.iter().filter_map(|disk| Some((*disk, domain_of(*disk)?))) {
        for (level, most) in most.iter_mut().enumerate().take(LEVELS_MAX) {
            let count = counts.entry((level, group(domain, level))).or_insert(0);
            *count += 1;
            *most = (*most).max(*count);
        }
        let count = per_disk.entry(disk).or_insert(0);
        *count += 1;
        most[LEVELS_MAX] = most[LEVELS_MAX].max(*count);
    }
    most
}

/// Disks for `count` shards of a chunk that already has shards in `used` domains. If the bounds of racks and zones
/// cannot be kept (their other disks are full), they are ignored.
pub fn plan_some(
    policy: Redundancy,
    count: usize,
    used: &BTreeMap<String, usize>,
    candidates: &[Candidate],
) -> Option<Vec<u64>> {
    let everywhere =
        candidates.iter().map(|candidate| candidate.domain.as_str()).chain(used.keys().map(String::as_str));
    let bounded = DomainLevels::of(everywhere).bounded(policy);
    let within = choose(policy, count, used, candidates, &bounded);
    if bounded.is_empty() { within } else { within.or_else(|| choose(policy, count, used, candidates, &[])) }
}

fn choose(
    policy: Redundancy,
    count: usize,
    used: &BTreeMap<String, usize>,
    candidates: &[Candidate],
    bounded: &[usize],
) -> Option<Vec<u64>> {
    let most = most(policy);
    let mut held = held(used);
    let mut per_disk: BTreeMap<u64, usize> = BTreeMap::new();
    let mut out = Vec::new();
    for _ in 0..count {
        let (_, best) = candidates
            .iter()
            .filter_map(|candidate| {
                let in_domain = held.get(candidate.domain.as_str()).copied().unwrap_or(0);
                let mut in_groups = [0; LEVELS_MAX];
                for (sum, level) in in_groups.iter_mut().zip(bounded) {
                    *sum = held.get(group(&candidate.domain, *level)).copied().unwrap_or(0);
                }
                let fits = in_domain < most && in_groups.iter().all(|sum| *sum < most);
                let on_disk = per_disk.get(&candidate.disk).copied().unwrap_or(0);
                fits.then_some(((in_groups, in_domain, on_disk, candidate.weight, candidate.draw), candidate))
            })
            .min_by_key(|(key, _)| *key)?;
        for group in groups(&best.domain) {
            *held.entry(group).or_insert(0) += 1;
        }
        *per_disk.entry(best.disk).or_insert(0) += 1;
        out.push(best.disk);
    }
    Some(out)
}

/// Levels of the hierarchy above the domain itself that placement considers: zone, rack, host.
pub(crate) const LEVELS_MAX: usize = 3;

/// The numbers of a domain's zone, rack and host, for the levels that have a limit.
pub(crate) type Places = [u32; LEVELS_MAX];

/// The most shards of a chunk that may be in one domain, rack or zone.
pub(crate) fn most(policy: Redundancy) -> usize {
    policy.parity().max(1)
}

/// The groups that contain a domain, widest first; the last is the domain itself.
fn groups(domain: &str) -> impl Iterator<Item = &str> {
    domain.match_indices('/').filter_map(|(at, _)| domain.get(..at)).chain(std::iter::once(domain))
}

/// The group at this level (0 = the widest) that contains a domain; the domain itself if its path is shorter.
pub(crate) fn group(domain: &str, level: usize) -> &str {
    groups(domain).nth(level).unwrap_or(domain)
}

/// Sums the shards per domain up to every enclosing group.
fn held(used: &BTreeMap<String, usize>) -> BTreeMap<&str, usize> {
    let mut held = BTreeMap::new();
    for (domain, count) in used {
        for group in groups(domain) {
            *held.entry(group).or_insert(0) += count;
        }
    }
    held
}

/// The number of groups at each level above the domains.
#[derive(Clone, Default)]
pub struct DomainLevels {
    counts: Vec<usize>,
    /// The cluster is large enough for copysets, which may fill a rack or zone up to its limit.
    uses_copysets: bool,
}

impl DomainLevels {
    /// Counts the groups of these domains.
    pub fn of<'a>(domains: impl Iterator<Item = &'a str>) -> DomainLevels {
        let domains: BTreeSet<&str> = domains.collect();
        let widest = domains.iter().map(|domain| groups(domain).count()).max().unwrap_or(0);
        let count = |level| domains.iter().map(|domain| group(domain, level)).collect::<BTreeSet<_>>().len();
        DomainLevels {
            counts: (0..widest.saturating_sub(1).min(LEVELS_MAX)).map(count).collect(),
            uses_copysets: domains.len() >= DOMAINS_MIN,
        }
    }

    /// Levels at which no group needs to hold more than `parity` shards of a chunk.
    pub(crate) fn bounded(&self, policy: Redundancy) -> Vec<usize> {
        let enough = |(_, groups): &(usize, &usize)| **groups * most(policy) >= policy.shards();
        self.counts.iter().enumerate().filter(enough).map(|(level, _)| level).collect()
    }

    /// Whether a chunk with shards in these domains survives the loss of any group on the levels that allow that.
    pub(crate) fn admits<'a>(&self, policy: Redundancy, domains: impl Iterator<Item = &'a str> + Clone) -> bool {
        let beside =
            |own: &str, level| domains.clone().filter(|other| group(other, level) == group(own, level)).count();
        self.bounded(policy).into_iter().all(|level| domains.clone().all(|own| beside(own, level) <= most(policy)))
    }

    /// The capacity left for a chunk with `used` shards per domain. Each group should hold at most an equal share,
    /// which may be below the safety limit, so that old chunks spread to groups that were added later.
    pub fn free_capacity<'a>(&self, policy: Redundancy, used: &'a BTreeMap<String, usize>) -> FreeCapacity<'a> {
        let share = |groups: usize| if self.uses_copysets { usize::MAX } else { policy.shards().div_ceil(groups) };
        let bound = |level: usize| (level, share(self.counts[level]).min(most(policy)));
        FreeCapacity { bounds: self.bounded(policy).into_iter().map(bound).collect(), held: held(used) }
    }
}

/// How much room there is for a chunk in racks and zones.
pub struct FreeCapacity<'a> {
    /// Levels, and how many shards a group of each may hold.
    bounds: Vec<(usize, usize)>,
    held: BTreeMap<&'a str, usize>,
}

impl FreeCapacity<'_> {
    fn holds(&self, group: &str) -> usize {
        self.held.get(group).copied().unwrap_or(0)
    }

    /// Whether one more shard in this domain leaves every rack and zone within its bound.
    pub fn fits(&self, domain: &str) -> bool {
        self.bounds.iter().all(|(level, bound)| self.holds(group(domain, *level)) < *bound)
    }

    /// Whether one more shard fits and the domain holds none yet.
    pub fn is_free(&self, domain: &str) -> bool {
        self.fits(domain) && self.holds(domain) == 0
    }

    /// Whether a rack or zone of the domain holds more of the chunk than it may.
    pub fn is_exceeded(&self, domain: &str) -> bool {
        self.bounds.iter().any(|(level, bound)| self.holds(group(domain, *level)) > *bound)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{Candidate, DomainLevels, Redundancy, groups, most, plan, plan_around, plan_some};

    fn disks(domains: &[&str]) -> Vec<Candidate> {
        domains
            .iter()
            .enumerate()
            .map(|(at, domain)| Candidate {
                disk: at as u64 + 1,
                domain: (*domain).to_owned(),
                weight: 0,
                draw: at as u64,
            })
            .collect()
    }

    #[test]
    fn shards_go_to_different_domains_while_there_are_enough() {
        let chosen = plan(Redundancy::Erasure { data: 4, parity: 2 }, &disks(&["a", "b", "c", "d", "e", "f", "g"]))
            .expect("plan");
        assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), 6);
    }

    #[test]
    fn four_domains_of_six_still_take_4_2_colocated_but_never_above_parity() {
        let policy = Redundancy::Erasure { data: 4, parity: 2 };
        let chosen = plan(policy, &disks(&["a", "b", "c", "d"])).expect("plan");
        let mut per: BTreeMap<u64, usize> = BTreeMap::new();
        for disk in chosen {
            *per.entry(disk).or_insert(0) += 1;
        }
        assert!(per.values().all(|count| *count <= policy.parity()));
        assert_eq!(per.len(), 4);
        assert!(plan(policy, &disks(&["a", "b"])).is_none());
        assert!(plan(Redundancy::Copies(3), &disks(&["a", "b"])).is_some());
        assert!(plan(Redundancy::Copies(3), &disks(&["a"])).is_none());
        assert_eq!(plan(Redundancy::Copies(1), &disks(&["a"])), Some(vec![1]));
    }

    /// Shards by the group that begins the domain's path.
    fn by_group(chosen: &[u64], map: &[Candidate], level: usize) -> BTreeMap<String, usize> {
        let mut sums = BTreeMap::new();
        for disk in chosen {
            let at = map.iter().find(|at| at.disk == *disk).expect("chosen from the map");
            *sums.entry(groups(&at.domain).nth(level).expect("deep enough").to_owned()).or_insert(0) += 1;
        }
        sums
    }

    #[test]
    fn groups_of_a_domain_are_its_beginnings() {
        assert_eq!(groups("z/r/h").collect::<Vec<_>>(), ["z", "z/r", "z/r/h"]);
        assert_eq!(groups("disk-1").collect::<Vec<_>>(), ["disk-1"]);
    }

    /// Every map of up to four zones, three racks in each and three hosts in each rack, with every
    /// policy: the loss of a zone (rack, host) leaves enough wherever any placement could.
    #[test]
    fn loss_of_any_zone_rack_or_host_is_survived_on_every_map_on_which_it_can_be() {
        let policies = ["copies:2", "copies:3", "ec:2+1", "ec:4+2", "ec:8+3"].map(|text| text.parse().expect("policy"));
        let mut tried = 0;
        for shape in 0_u32..6_u32.pow(4) {
            // Each zone has one of six shapes, given as (racks, hosts per rack). Shape 0 means that the zone is absent.
            let zone = |at: u32| [(0, 0), (1, 1), (1, 3), (2, 1), (3, 2), (3, 3)][(shape / 6_u32.pow(at) % 6) as usize];
            let mut domains = Vec::new();
            for at in 0..4 {
                let (racks, hosts) = zone(at);
                for rack in 0..racks {
                    domains.extend((0..hosts).map(|host| format!("z{at}/r{rack}/h{host}")));
                }
            }
            let map = disks(&domains.iter().map(String::as_str).collect::<Vec<_>>());
            for policy in policies {
                let policy: Redundancy = policy;
                let count = |level| {
                    let all = domains.iter().map(|domain| groups(domain).nth(level).expect("deep enough"));
                    all.collect::<BTreeSet<_>>().len()
                };
                let Some(chosen) = plan(policy, &map) else {
                    assert!(count(2) * most(policy) < policy.shards(), "{policy} on {domains:?}");
                    continue;
                };
                tried += 1;
                for level in 0..3 {
                    let fullest = by_group(&chosen, &map, level).into_values().max().expect("chosen");
                    if count(level) * most(policy) >= policy.shards() {
                        assert!(fullest <= most(policy), "{policy}, level {level}, {chosen:?} on {domains:?}");
                    }
                }
            }
        }
        assert!(tried > 4000, "{tried}");
    }

    #[test]
    fn slow_disk_is_left_out_only_if_that_colocates_nothing() {
        let map = |count: u64| -> Vec<Candidate> {
            let candidate = |disk| Candidate { disk, domain: format!("host-{disk}"), weight: 0, draw: disk };
            (0..count).map(candidate).collect()
        };
        let ec = Redundancy::Erasure { data: 4, parity: 2 };
        let seven = plan_around(&[3], ec, &map(7)).expect("a plan");
        assert!(!seven.contains(&3), "{seven:?}");
        let six = plan_around(&[3], ec, &map(6)).expect("a plan");
        assert_eq!(BTreeSet::from_iter(six).len(), 6, "slow is better than co-located");
        let three = plan_around(&[0, 1], Redundancy::Copies(3), &map(4)).expect("a plan");
        assert_eq!(BTreeSet::from_iter(three).len(), 3);
    }

    #[test]
    fn too_few_zones_do_not_colocate_shards_on_hosts() {
        let policy = Redundancy::Erasure { data: 4, parity: 2 };
        // With only two zones no placement survives the loss of one. Each shard must then at least get a host of its
        // own.
        let map = disks(&["a/1", "a/2", "a/3", "a/4", "a/5", "b/1"]);
        let chosen = plan(policy, &map).expect("plan");
        assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), 6);
    }

    #[test]
    fn bound_of_zones_gives_way_when_only_one_has_space() {
        let policy = Redundancy::Erasure { data: 4, parity: 2 };
        let used = BTreeMap::from([("a/1", 1), ("a/2", 1), ("b/1", 1), ("b/2", 1), ("c/1", 1)]);
        let used = used.into_iter().map(|(domain, count)| (domain.to_owned(), count)).collect();
        assert_eq!(plan_some(policy, 1, &used, &disks(&["a/3"])), Some(vec![1]));
        assert_eq!(plan_some(policy, 1, &used, &disks(&["a/3", "c/2"])), Some(vec![2]));
    }

    #[test]
    fn copies_of_two_nodes_are_spread_over_the_third() {
        let policy = Redundancy::Copies(3);
        let used = |domains: &[&str]| -> BTreeMap<String, usize> {
            domains.iter().map(|domain| ((*domain).to_owned(), 1)).collect()
        };
        let chunk = used(&["a/1", "a/2", "b/1"]);
        let two = DomainLevels::of(["a/1", "a/2", "b/1"].into_iter());
        assert!(!two.free_capacity(policy, &chunk).is_exceeded("a/1"));
        let three = DomainLevels::of(["a/1", "a/2", "b/1", "c/1"].into_iter());
        assert!(three.free_capacity(policy, &chunk).is_exceeded("a/1"));
        let others = used(&["a/2", "b/1"]);
        let free_capacity = three.free_capacity(policy, &others);
        assert!(free_capacity.is_free("c/1") && !free_capacity.is_free("a/1"));
        let many: Vec<String> = (0..300).map(|node| format!("{}/{node}", ["a", "b", "c"][node % 3])).collect();
        let many = DomainLevels::of(many.iter().map(String::as_str));
        assert!(!many.free_capacity(policy, &chunk).is_exceeded("a/1"), "copysets may fill a zone");
    }

    #[test]
    fn what_a_lost_zone_left_colocated_goes_back_once_and_stays() {
        let policy = Redundancy::Erasure { data: 4, parity: 2 };
        let all = ["a/1", "a/2", "a/3", "b/1", "b/2", "b/3", "c/1", "c/2"];
        let levels = DomainLevels::of(all.into_iter());
        let used = |domains: &[&str]| -> BTreeMap<String, usize> {
            domains.iter().map(|domain| ((*domain).to_owned(), 1)).collect()
        };
        let colocated = used(&["a/1", "a/2", "a/3", "b/1", "b/2", "b/3"]);
        assert!(levels.free_capacity(policy, &colocated).is_exceeded("a/3"));
        let others = used(&["a/1", "a/2", "b/1", "b/2", "b/3"]);
        let free_capacity = levels.free_capacity(policy, &others);
        assert!(!free_capacity.is_free("a/3") && free_capacity.is_free("c/1"));
        assert!(!free_capacity.is_free("b/1"), "that zone is full, and that host taken");
        let spread = used(&["a/1", "a/2", "b/1", "b/2", "c/1", "c/2"]);
        assert!(spread.keys().all(|domain| !levels.free_capacity(policy, &spread).is_exceeded(domain)));
        let others = used(&["a/1", "a/2", "b/1", "b/2", "c/1"]);
        let free_capacity = levels.free_capacity(policy, &others);
        assert!(free_capacity.is_free("c/2") && !free_capacity.fits("a/3"));
    }
}
