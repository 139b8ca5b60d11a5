//! The list of machines and their disks.

use admin_api::disks::{Disk, DiskCondition, ScrubProgress};
use admin_api::machines::{Machine, MachineDisk};
use admin_api::overview::{Finding, Level, Overview, Verdict};
use i18n::sentence;
use proto::query::{DiskEntry, StatusView};
use proto::rows::DiskState;

use super::inventory::{Inventory, KnownDisk};
use super::safety;
use super::survey::Survey;
use super::uncertainty::Uncertainty;

/// What the list is made from.
pub(super) struct MachineFacts<'a> {
    pub survey: &'a Survey,
    pub inventory: &'a Inventory,
    pub overview: &'a Overview,
    pub share_rebuilt: f64,
    pub uncertainty: Option<Uncertainty>,
}

impl MachineFacts<'_> {
    pub(super) fn machine(&self, name: &String) -> Machine {
        let MachineFacts { survey, overview, .. } = self;
        let known = self.inventory.machine(name);
        let report = survey.server(name);
        let disks = || survey.disks.iter().filter(|entry| entry.row.node == *name);
        let is_current = overview.stale_since_ms.is_none() && self.uncertainty.is_none();
        let awaited = survey.is_awaited(name);
        Machine {
            name: name.clone(),
            host: non_empty(known.host),
            address: disks().next_back().map_or(known.address, |entry| entry.row.address.clone()),
            admin: non_empty(known.admin),
            version: report.map(|report| report.version.clone()),
            feature_level: report.map(|report| report.level),
            started_ms: report.map(|report| report.started_ms),
            answering: survey.machines[name],
            awaited,
            holds_metadata: survey.voters.iter().any(|voter| voter.machine == *name),
            level: match survey.machines[name] {
                true => self.level(|finding| finding.machine.as_ref() == Some(name)),
                false if awaited => Level::Unknown,
                false if survey.is_off_for_maintenance(name) => Level::Care,
                false => Level::Trouble,
            },
            may_stop: is_current
                && !overview.safety.must_run.contains(name)
                && !safety::stops_writes(survey, name)
                && !safety::leaves_sick_parts(survey, name),
            maintenance_until_ms: survey.maintenance_until_ms(name),
            if_it_fails: match is_current {
                true => safety::if_it_fails(survey, &overview.safety, name),
                false => Verdict::new(Level::Unknown, sentence!("answer.unknown")),
            },
            disks: disks().map(|entry| self.disk(entry)).collect(),
        }
    }

    fn disk(&self, entry: &DiskEntry) -> MachineDisk {
        let KnownDisk { device, bay, serial, model, death } = self.inventory.disk(entry.disk);
        let sharing = self.survey.working().filter(|other| other.disk != entry.disk && other.place() == entry.place());
        let (died_ms, died_of) = death.filter(|_| !entry.is_awaited).unzip();
        MachineDisk {
            disk: describe_disk(entry, &self.survey.status, self.survey.health.now_ms),
            name: self.inventory.name(entry),
            level: match died_ms {
                Some(_) if self.survey.is_off_for_maintenance(&entry.row.node) => Level::Care,
                Some(_) => Level::Trouble,
                None if entry.is_pending() => Level::Unknown,
                None => self.level(|finding| finding.disk == Some(entry.disk)),
            },
            device: non_empty(device),
            bay: non_empty(bay),
            serial: non_empty(serial),
            model: non_empty(model),
            shares_filesystem_with: sharing.map(|other| other.disk).collect(),
            read_p99_us: self.survey.store(entry).map(|store| store.read_p99_us).filter(|us| *us > 0),
            died_ms,
            died_of,
            share_rebuilt: died_ms.map(|_| self.share_rebuilt),
        }
    }

    fn level(&self, concerns: impl Fn(&&Finding) -> bool) -> Level {
        let otherwise = if self.overview.stale_since_ms.is_some() { Level::Unknown } else { Level::Whole };
        self.overview.findings.iter().find(concerns).map_or(otherwise, |worst| worst.level)
    }
}

pub fn describe_disk(entry: &DiskEntry, view: &StatusView, now_ms: u64) -> Disk {
    let load = view.loads.iter().find(|load| load.disk == entry.disk);
    let (shards, shard_bytes) = load.map_or((0, 0), |load| (load.shards, load.bytes));
    Disk {
        disk: entry.disk,
        node: entry.row.node.clone(),
        path: entry.row.path.clone(),
        domain: entry.row.domain.clone(),
        state: state_of(entry, shards == 0 && !view.is_counting),
        draining: entry.row.draining,
        starting: entry.is_starting,
        awaited: entry.is_awaited,
        maintenance_until_ms: entry.maintenance_left_ms.map(|left_ms| now_ms + left_ms),
        device_class: entry.row.device().name().map(str::to_owned),
        metadata_only: entry.row.is_metadata_only,
        slow: entry.is_slow,
        slow_by_design: entry.row.is_slow_by_design,
        shards,
        shard_bytes,
        total_bytes: entry.total_bytes,
        available_bytes: entry.available_bytes,
        unknown_shards: entry.unknown_shards,
        scrub: ScrubProgress {
            cycle_seconds: entry.scrub.cycle_s,
            rounds: entry.scrub.rounds,
            done_bytes: entry.scrub.done_bytes,
            total_bytes: entry.scrub.total_bytes,
            bytes_per_second: entry.scrub.rate_bytes,
        },
    }
}

fn state_of(entry: &DiskEntry, is_empty: bool) -> DiskCondition {
    match (entry.row.state(), entry.row.draining) {
        (DiskState::Lost, _) => DiskCondition::Lost,
        _ if entry.failed => DiskCondition::Failed,
        _ if !entry.alive => DiskCondition::Silent,
        (_, true) if is_empty => DiskCondition::Drained,
        (_, true) => DiskCondition::Draining,
        _ => DiskCondition::In,
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
