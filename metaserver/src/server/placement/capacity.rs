//! How much room the disks have left: for jobs that free space, and for choosing among domains of different sizes. Pure.

use std::collections::BTreeMap;

use proto::plans::{DiskReport, ReserveRoom};
use proto::rows::DiskRow;
use proto::space::{self, DiskRoom};
use types::redundancy::Redundancy;

use super::disk_view::DiskView;
use super::topology::Candidate;

/// What the reserve of a node that does not report it is taken to give.
const UNREPORTED_RESERVE: ReserveRoom = ReserveRoom { shared_bytes: 32 << 20, own_bytes: 32 << 20 };
/// So many of the domains with the most room are enough to decide whether a job fits.
const DOMAINS_COUNTED: usize = 256;
/// Jobs that run side by side count on this part of the room that is available to new data.
const SURE_SHARE: u64 = 8;
/// The steps in which the room of domains is compared. Domains within one step take turns.
const TIERS: u64 = 32;
/// A tier counts more than any number of shards, and less than being avoided.
const TIER_WEIGHT: u64 = 1 << 43;

/// The room for jobs that may use the stores' reserve.
pub(crate) struct JobRoom {
    by_disk: BTreeMap<u64, u64>,
    /// The room of the roomiest domains, the largest first.
    domains: Vec<u64>,
    /// The same with the reserve and only a part of the available room.
    sure_domains: Vec<u64>,
}

impl JobRoom {
    pub(crate) fn of(view: &DiskView<'_>) -> JobRoom {
        let (disks, rooms): (Vec<u64>, Vec<DiskRoom>) =
            writable(view).map(|(row, report)| (report.disk, with_reserve(row, report))).unzip();
        let less_contested = |(row, report): (_, &DiskReport)| {
            let available_bytes = report.available_bytes / SURE_SHARE;
            with_reserve(row, &DiskReport { available_bytes, free_slot_bytes: 0, ..*report })
        };
        JobRoom {
            by_disk: disks.into_iter().zip(space::shares(&rooms)).collect(),
            domains: roomiest(&rooms),
            sure_domains: roomiest(&Vec::from_iter(writable(view).map(less_contested))),
        }
    }

    pub(crate) fn on_disk(&self, disk: u64) -> u64 {
        self.by_disk.get(&disk).copied().unwrap_or(0)
    }

    /// The least room among the roomiest domains over which a chunk of this policy is spread.
    pub(crate) fn limiting(&self, policy: Redundancy) -> u64 {
        self.domains.get(policy.shards() - 1).or(self.domains.last()).copied().unwrap_or(0)
    }

    /// Six disks in domains of their own, with so many bytes.
    #[cfg(test)]
    pub(crate) fn of_six_disks(bytes: [u64; 6]) -> JobRoom {
        let mut domains = bytes.to_vec();
        domains.sort_unstable_by(|one, other| other.cmp(one));
        JobRoom { by_disk: (1..).zip(bytes).collect(), sure_domains: domains.clone(), domains }
    }

    /// Whether new shards of this policy, of so many bytes together, fit.
    pub(crate) fn fits(&self, policy: Redundancy, bytes: u64) -> bool {
        fits_into(&self.domains, policy, bytes)
    }

    /// Whether they also fit if clients and repairs take most of the available room meanwhile. Several jobs that ran out of room
    /// together would all be left unfinished.
    pub(crate) fn fits_surely(&self, policy: Redundancy, bytes: u64) -> bool {
        fits_into(&self.sure_domains, policy, bytes)
    }
}

fn roomiest(rooms: &[DiskRoom<'_>]) -> Vec<u64> {
    let mut domains: Vec<u64> = space::by_domain(rooms).into_values().collect();
    domains.sort_unstable_by(|one, other| other.cmp(one));
    domains.truncate(DOMAINS_COUNTED);
    domains
}

fn fits_into(domains: &[u64], policy: Redundancy, bytes: u64) -> bool {
    let shard_len = bytes.div_ceil(policy.shards() as u64);
    domains.get(policy.shards() - 1).is_some_and(|room| *room >= shard_len)
        || space::fillable(domains.iter().copied(), policy) / policy.needed() as u64 >= shard_len
}

/// The domains that new chunks should prefer, so that no room is left over in them when the others are full.
#[derive(Default)]
pub(crate) struct RoomPreference(BTreeMap<String, u64>);

impl RoomPreference {
    /// Among few domains, those with more room come first. Among many, that would send a shard of every chunk to a new machine,
    /// so only a domain that can be filled in no other way does.
    pub(crate) fn of(view: &DiskView<'_>, policy: Redundancy) -> RoomPreference {
        if view.table.domains.is_some() {
            return RoomPreference::default();
        }
        let disks = Vec::from_iter(writable(view).map(|(row, report)| available(row, report).for_grants()));
        let mut rooms = space::by_domain(&disks);
        rooms.retain(|_, room| *room > 0);
        let mut machines: BTreeMap<&str, u64> = BTreeMap::new();
        rooms.iter().for_each(|(domain, room)| *machines.entry(machine_of(domain)).or_default() += room);
        let of_machines = tiers(&machines, policy);
        let of_disks = tiers(&rooms, policy);
        let rank = |domain: &str| of_machines[machine_of(domain)] * TIERS + of_disks[domain];
        RoomPreference(rooms.keys().map(|domain| ((*domain).to_owned(), rank(domain))).collect())
    }

    pub(crate) fn apply(&self, candidates: &mut [Candidate]) {
        for candidate in candidates {
            candidate.weight += self.0.get(&candidate.domain).copied().unwrap_or(TIERS * TIERS) * TIER_WEIGHT;
        }
    }
}

fn machine_of(domain: &str) -> &str {
    domain.rsplit_once('/').map_or(domain, |(machine, _)| machine)
}

/// The lower tiers come first. All are equal if they are too few to spread a chunk over.
fn tiers<'a>(rooms: &BTreeMap<&'a str, u64>, policy: Redundancy) -> BTreeMap<&'a str, u64> {
    let largest = rooms.values().copied().max().unwrap_or(0);
    let shard_len = space::fillable(rooms.values().copied(), policy) / policy.needed() as u64;
    // One that is far larger than it can use must not make all others look alike.
    let useful = largest.min(shard_len.saturating_mul(policy.parity().max(1) as u64));
    let are_few = shard_len > 0 && rooms.len() < 2 * policy.shards();
    let tier = |room: u64| match are_few {
        true => useful.saturating_sub(room) / useful.div_ceil(TIERS),
        false => u64::from(room < shard_len - shard_len / TIERS),
    };
    rooms.iter().map(|(name, room)| (*name, tier(*room))).collect()
}

/// Whether less than a tenth of the pool is available.
pub(crate) fn is_short(view: &DiskView<'_>, policy: Redundancy) -> bool {
    let whole = |(row, report): (_, &DiskReport)| DiskRoom {
        shared_bytes: report.total_bytes,
        own_bytes: 0,
        ..available(row, report)
    };
    let fillable = |disks: Vec<DiskRoom>| space::fillable_on(&disks, policy);
    let left = fillable(writable(view).map(|(row, report)| available(row, report).for_grants()).collect());
    left < fillable(writable(view).map(whole).collect()) / 10
}

/// What a job that frees space could write to a disk that has its file system to itself.
pub(crate) fn for_jobs(report: &DiskReport) -> u64 {
    let reserve = report.reserve.unwrap_or(UNREPORTED_RESERVE);
    report.available_bytes.saturating_add(reserve.shared_bytes).saturating_add(reserve.own_bytes)
}

/// The disks that work and may take shards, however full they are.
fn writable<'a>(view: &DiskView<'a>) -> impl Iterator<Item = (&'a DiskRow, &'a DiskReport)> {
    let DiskView { table, liveness, now, silent } = *view;
    let reports = liveness.live_disks(now, silent).filter(|report| !report.failed);
    reports.filter_map(move |report| Some((table.rows.get(&report.disk).filter(|row| row.takes_shards())?, report)))
}

fn available<'a>(row: &'a DiskRow, report: &DiskReport) -> DiskRoom<'a> {
    let place = if report.filesystem == 0 { (0, report.disk) } else { (report.filesystem, 0) };
    let own_bytes = report.free_slot_bytes.min(report.available_bytes);
    DiskRoom { place, domain: &row.domain, shared_bytes: report.available_bytes - own_bytes, own_bytes }
}

fn with_reserve<'a>(row: &'a DiskRow, report: &DiskReport) -> DiskRoom<'a> {
    let reserve = report.reserve.unwrap_or(UNREPORTED_RESERVE);
    let room = available(row, report);
    DiskRoom {
        shared_bytes: room.shared_bytes.saturating_add(reserve.shared_bytes),
        own_bytes: room.own_bytes.saturating_add(reserve.own_bytes),
        ..room
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::clock::Instant;

    use super::*;
    use crate::server::placement::copysets::stream;
    use crate::server::placement::disk_table::DiskTable;
    use crate::server::placement::liveness::Liveness;
    use crate::server::placement::new_chunks::Requirements;

    const GIB: u64 = 1 << 30;

    /// Places chunks on disks of these machines and sizes until that fails, or far exceeds the promise.
    /// Returns the bytes that were promised and filled.
    fn fill(disks: &[(u64, u64)], policy: Redundancy, draw: &mut dyn FnMut() -> u64) -> (u64, u64) {
        let row = |machine, disk| DiskRow { domain: format!("m{machine}/{disk}"), ..DiskRow::default() };
        let table = DiskTable::new((1..).zip(disks).map(|(disk, (machine, _))| (disk, row(machine, disk))).collect());
        let report = |(disk, (_, size)): (u64, &(u64, u64))| DiskReport {
            disk,
            available_bytes: *size,
            ..DiskReport::default()
        };
        let mut reports: Vec<DiskReport> = (1..).zip(disks).map(report).collect();
        let rooms = Vec::from_iter(reports.iter().map(|report| available(&table.rows[&report.disk], report)));
        let promised = space::fillable_on(&rooms, policy);
        let shard_len = promised / policy.needed() as u64 / 400;
        let mut chosen = BTreeMap::new();
        let mut filled = 0;
        loop {
            let mut liveness = Liveness::default();
            liveness.record_disks(reports.clone(), &table.rows, Instant(0));
            let view = DiskView { table: &table, liveness: &liveness, now: Instant(0), silent: Duration::from_secs(3) };
            let Ok(placed) = view.place_chunks(&Requirements::plain(policy), 1, &mut chosen, draw) else {
                return (promised, filled);
            };
            if filled > promised / 4 * 5 {
                return (promised, filled);
            }
            // A chunk ends when its first disk is full.
            let share = |disk: &u64| placed[0].iter().filter(|other| *other == disk).count() as u64;
            let room = placed[0].iter().map(|disk| reports[*disk as usize - 1].available_bytes / share(disk));
            let len = room.fold(shard_len, u64::min);
            placed[0].iter().for_each(|disk| reports[*disk as usize - 1].available_bytes -= len);
            filled += len * policy.needed() as u64;
        }
    }

    #[test]
    fn what_is_called_fillable_is_filled_on_any_mix_of_disks_and_machines() {
        let policies = ["copies:1", "copies:2", "copies:3", "ec:2+1", "ec:4+2", "ec:6+3"];
        let mut shares = Vec::new();
        for seed in 0..60 {
            let mut draw = stream(seed);
            let policy: Redundancy = policies[seed as usize % policies.len()].parse().expect("a policy");
            let mut disks = Vec::new();
            for machine in 0..3 + draw() % 11 {
                let size = [100, 100, 200, 400, 2000][draw() as usize % 5] * GIB;
                disks.extend((0..=draw() % 3).map(|_| (machine, size + draw() % 2 * size)));
            }
            let (promised, filled) = fill(&disks, policy, &mut draw);
            shares.push((filled * 1000 / promised, seed));
        }
        shares.sort_unstable();
        // Much more than was promised fits only where the last large machines go on alone.
        assert!(
            shares[0].0 >= 985 && shares[shares.len() / 2].0 < 1100,
            "thousandths that were filled, by seed: {shares:?}"
        );
    }
}
