//! Disks for new chunks. Candidates are gathered once per request; with copysets, only a few groups are examined.

use std::collections::BTreeMap;

use proto::rows::{DeviceClass, DiskRow, SPACE_MIN};
use types::redundancy::Redundancy;

use super::capacity::RoomPreference;
use super::copysets::{Colocation, Pick};
use super::devices::{GUEST_FILL_MAX, HOME_FILL_MAX, HomeClass};
use super::disk_view::DiskView;
use super::topology;
use super::topology::Candidate;

/// The constraints on the disks of a new chunk.
pub(crate) struct Requirements<'a> {
    pub policy: Redundancy,
    /// Disks on which a write failed a moment ago.
    pub avoid: &'a [u64],
    pub slow: &'a [u64],
    /// Bytes that must be left on a disk.
    pub space_min: u64,
    pub home: HomeClass,
    /// The chunk is placed on SSDs that have room, unless its storage class names a device class.
    pub prefers_ssd: bool,
}

impl Requirements<'_> {
    /// The default requirements: a chunk without a storage class, on any disk that has room.
    pub(crate) fn plain(policy: Redundancy) -> Requirements<'static> {
        Requirements {
            policy,
            avoid: &[],
            slow: &[],
            space_min: SPACE_MIN,
            home: HomeClass::default(),
            prefers_ssd: false,
        }
    }
}

/// Why placement failed.
pub(crate) struct TooFewDisks {
    /// Disks that may take shards.
    pub usable: usize,
    /// There would be enough if there were room on them.
    pub is_full: bool,
}

impl DiskView<'_> {
    fn can_take(&self, disk: u64, row: &DiskRow, avoid: &[u64], space_min: u64) -> bool {
        row.takes_shards() && !avoid.contains(&disk) && self.has_room(disk, self.space_min_of(disk, row, space_min))
    }

    /// In a mixed cluster the metadata keeps a part of its SSDs, or they would fill while the hard disks have room.
    fn space_min_of(&self, disk: u64, row: &DiskRow, space_min: u64) -> u64 {
        let is_shared = self.table.devices.is_some() && row.device() == DeviceClass::Ssd && !row.replica.is_empty();
        let heard = (is_shared && space_min > 0).then(|| self.liveness.disk(disk, self.now, self.silent)).flatten();
        space_min.max(heard.map_or(0, |heard| heard.total_bytes / 1000 * (1000 - HOME_FILL_MAX)))
    }

    /// Whether a disk is healthy and has at least `space_min` bytes available.
    fn has_room(&self, disk: u64, space_min: u64) -> bool {
        let heard = self.liveness.disk(disk, self.now, self.silent);
        heard.is_some_and(|heard| !heard.failed && heard.available_bytes >= space_min)
    }

    /// Disks that may take a new shard now. `chosen` counts how often each was chosen.
    pub(crate) fn candidates(
        &self,
        avoid: &[u64],
        space_min: u64,
        chosen: &BTreeMap<u64, u64>,
        draw: &mut dyn FnMut() -> u64,
    ) -> Vec<Candidate> {
        let rows = self.table.rows.iter();
        let free = rows.filter(|(disk, row)| self.can_take(**disk, row, avoid, space_min));
        let candidate = |(disk, row): (&u64, &DiskRow)| Candidate {
            disk: *disk,
            domain: row.domain.clone(),
            weight: chosen.get(disk).copied().unwrap_or(0),
            draw: draw(),
        };
        free.map(candidate).collect()
    }

    /// The disks of the nodes whose first heartbeat a new leader still expects. A node with a disk in `avoid` is taken for dead.
    /// The wait ends after half the time that makes a disk silent, which is longer than the period of heartbeats.
    pub(crate) fn awaited_disks(&self, avoid: &[u64]) -> Vec<Candidate> {
        if self.liveness.leading.is_some_and(|(_, since)| self.now >= since + self.silent / 2) {
            return Vec::new();
        }
        let is_known = |disk: &u64| avoid.contains(disk) || self.liveness.disk(*disk, self.now, self.silent).is_some();
        let disks = self.table.nodes.values().filter(|disks| !disks.iter().any(is_known)).flatten();
        let rows = disks.filter_map(|disk| self.table.rows.get_key_value(disk)).filter(|(_, row)| row.takes_shards());
        rows.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }).collect()
    }

    /// Whether a chunk would be spread better in a moment, when the awaited disks have reported.
    pub(crate) fn is_too_early_for(&self, wanted: &Requirements<'_>, draw: &mut dyn FnMut() -> u64) -> bool {
        let awaited = self.awaited_disks(wanted.avoid);
        let chosen = BTreeMap::new();
        if awaited.is_empty() {
            return false;
        }
        if self.table.domains.is_some() {
            return self.among_copysets(wanted, &chosen, draw).is_none();
        }
        let is_heard = |disk: u64| self.liveness.disk(disk, self.now, self.silent).is_some();
        let all = [self.candidates(wanted.avoid, wanted.space_min, &chosen, draw), awaited].concat();
        topology::plan_on_devices(is_heard, wanted.policy, &all).is_none()
    }

    /// Disks for `count` chunks, each in order of shard index; `chosen` counts them.
    pub(crate) fn place_chunks(
        &self,
        wanted: &Requirements<'_>,
        count: usize,
        chosen: &mut BTreeMap<u64, u64>,
        draw: &mut dyn FnMut() -> u64,
    ) -> Result<Vec<Vec<u64>>, TooFewDisks> {
        let mut candidates = None;
        let mut chunks = Vec::with_capacity(count);
        for _ in 0..count {
            let planned = self.among_ssds(wanted, chosen, draw).or_else(|| self.among_copysets(wanted, chosen, draw));
            let disks = match planned {
                Some(disks) => disks,
                None => self.among_all(wanted, &mut candidates, chosen, draw)?,
            };
            for disk in &disks {
                *chosen.entry(*disk).or_insert(0) += 1;
            }
            chunks.push(disks);
        }
        Ok(chunks)
    }

    /// Chooses from the SSDs of a mixed cluster, if the chunk is for them and they spread it as well as all disks would.
    fn among_ssds(
        &self,
        wanted: &Requirements<'_>,
        chosen: &BTreeMap<u64, u64>,
        draw: &mut dyn FnMut() -> u64,
    ) -> Option<Vec<u64>> {
        let is_guest = wanted.prefers_ssd && !wanted.home.is_named;
        let devices = self.table.devices.as_ref().filter(|_| is_guest || wanted.home.device == DeviceClass::Ssd)?;
        let has_room_for_guests = |disk: u64| {
            let heard = self.liveness.disk(disk, self.now, self.silent);
            heard.is_some_and(|heard| heard.available_bytes > heard.total_bytes / 1000 * (1000 - GUEST_FILL_MAX))
        };
        let is_fit = |disk: u64| devices.class_of(disk) == DeviceClass::Ssd && (!is_guest || has_room_for_guests(disk));
        let candidates = self.candidates(wanted.avoid, wanted.space_min, chosen, draw);
        topology::plan_on_devices(|disk| is_fit(disk) && !wanted.slow.contains(&disk), wanted.policy, &candidates)
            .or_else(|| topology::plan_on_devices(is_fit, wanted.policy, &candidates))
    }

    /// Chooses from the copysets, if the cluster has any.
    pub(crate) fn among_copysets(
        &self,
        wanted: &Requirements<'_>,
        chosen: &BTreeMap<u64, u64>,
        draw: &mut dyn FnMut() -> u64,
    ) -> Option<Vec<u64>> {
        let domains = self.table.domains.as_ref()?;
        let sets = domains.copysets(wanted.policy)?;
        let pick = |domain: u32, avoid: &[u64], slow: &[u64]| {
            let disks = domains.disks_of(domain).iter().filter(|disk| !slow.contains(disk) && !avoid.contains(disk));
            let free = disks.filter(|disk| self.has_room(**disk, wanted.space_min));
            free.map(|disk| Pick { weight: chosen.get(disk).copied().unwrap_or(0), draw: 0, disk: *disk }).min()
        };
        let around = |domain: u32| pick(domain, wanted.avoid, wanted.slow);
        let some = |domain: u32| pick(domain, wanted.avoid, &[]);
        // As a fallback, disks on which a write has just failed are allowed too. That is better than breaking the
        // placement limits or failing the grant.
        let any = |domain: u32| pick(domain, &[], &[]);
        let found = sets.choose(Colocation::AsGenerated, &around, draw);
        let found = found.or_else(|| sets.choose(Colocation::WithinBounds, &some, draw));
        if found.is_some() || wanted.avoid.is_empty() {
            return found;
        }
        sets.choose(Colocation::WithinBounds, &any, draw)
    }

    /// Chooses from all disks. `candidates` caches them across the chunks of a request.
    fn among_all(
        &self,
        wanted: &Requirements<'_>,
        candidates: &mut Option<Vec<Candidate>>,
        chosen: &BTreeMap<u64, u64>,
        draw: &mut dyn FnMut() -> u64,
    ) -> Result<Vec<u64>, TooFewDisks> {
        let candidates = match candidates {
            Some(known) => {
                for candidate in &mut *known {
                    candidate.weight = chosen.get(&candidate.disk).copied().unwrap_or(0);
                    candidate.draw = draw();
                }
                known
            }
            None => candidates.insert(self.candidates(wanted.avoid, wanted.space_min, chosen, draw)),
        };
        RoomPreference::of(self, wanted.policy).apply(candidates);
        let candidates: &[Candidate] = candidates;
        let on_hard_disks = self.table.devices.as_ref().and_then(|devices| {
            let is_fit = |disk: u64| devices.class_of(disk) == DeviceClass::Hdd;
            topology::plan_on_devices(|disk| is_fit(disk) && !wanted.slow.contains(&disk), wanted.policy, candidates)
                .or_else(|| topology::plan_on_devices(is_fit, wanted.policy, candidates))
        });
        let planned = on_hard_disks.or_else(|| topology::plan_around(wanted.slow, wanted.policy, candidates));
        // A disk that failed a moment ago is better than failing the grant.
        let planned = planned.or_else(|| {
            let all = self.candidates(&[], wanted.space_min, chosen, draw);
            topology::plan(wanted.policy, &all)
        });
        planned.ok_or_else(|| {
            let with_full = topology::plan(wanted.policy, &self.candidates(&[], 0, chosen, draw));
            TooFewDisks { usable: candidates.len(), is_full: with_full.is_some() }
        })
    }
}
