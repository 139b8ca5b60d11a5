//! What needs attention. Each code has three sentences, `finding.CODE.{title,cause,remedy}`, an alert rule in
//! deploy/monitoring and a page in docs/runbooks.

mod damage;
pub mod secrets;
mod sick_parts;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use admin_api::event_targets::WORKER_PREFIX;
use admin_api::overview::{Finding, Level};
use i18n::{Sentence, sentence};
use proto::backup::BackupProgress;
use proto::query::DiskEntry;
use proto::query::health::ServerReport;
use proto::rows::DiskState;

pub(super) use self::damage::of_replica;
use super::capacity::{self, CapacityHistory};
use super::inventory::Inventory;
use super::survey::{Survey, Voter};
use super::units::DAY_MS;
use super::{remotes, safety, second_site};

pub const CODES: [&str; 45] = [
    "no_quorum",
    "data_unreadable",
    "data_damaged",
    "read_only",
    "no_room_to_rebuild",
    "one_copy",
    "machine_down",
    "disk_dead",
    "disk_filling",
    "disk_hanging",
    "disk_slow",
    "machine_slow",
    "link_slow",
    "link_cut",
    "class_slow",
    "replica_damaged",
    "replica_lagging",
    "backup_behind",
    "no_metadata_backup",
    "site_behind",
    "site_not_writable",
    "site_differs",
    "site_went_back",
    "site_unmirrored",
    "protection_left_behind",
    "remote_down",
    "backup_overdue",
    "backup_damaged",
    "replication_behind",
    "replication_failed",
    "tiering_stuck",
    "cache_failing",
    "event_target_down",
    "worker_failing",
    "check_overdue",
    "counter_wrong",
    "changes_saved",
    "clock_drift",
    "certificate_expiring",
    "mixed_versions",
    "root_key_unavailable",
    "root_key_check_failing",
    "root_key_exposed",
    "rotation_unfinished",
    "old_secrets_in_use",
];

const LAG_MAX_MS: u64 = 5000;
/// A metadata backup that is this far behind is reported. The margin is needed because a new leader may overestimate a
/// backup's age by a minute.
const BACKUP_BEHIND_MS: u64 = 120_000;
const WORKER_FAILING_MS: u64 = 10 * 60_000;
/// Events are dropped once their queue is full, so their targets are named much sooner.
const EVENT_TARGET_DOWN_MS: u64 = 20_000;
const WRONG_COUNTER_SHOWN_MS: u64 = 7 * DAY_MS;
const DRIFT_MAX_MS: u64 = 2000;
const CERTIFICATE_WARN_MS: u64 = 14 * DAY_MS;

/// The data from which findings are derived.
pub(super) struct Evidence<'a> {
    pub now_ms: u64,
    pub survey: &'a Survey,
    pub inventory: &'a Inventory,
    pub room: &'a CapacityHistory,
}

/// Returns the finding that is reported while no leader responds. `survey` is the last survey from before the outage.
pub(super) fn no_quorum(since_ms: u64, survey: &Survey) -> Finding {
    let machines: BTreeSet<&String> = survey.voters.iter().map(|voter| &voter.machine).collect();
    finding("no_quorum", Level::Trouble, sentence!("finding.no_quorum.cause", since = since_ms, machines = machines))
}

/// Whether two findings are about the same trouble of the same part.
pub(super) fn is_same(one: &Finding, other: &Finding) -> bool {
    (&one.code, &one.machine, one.disk) == (&other.code, &other.machine, other.disk)
}

impl Evidence<'_> {
    /// Returns all findings, the most severe first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut all = self.of_data();
        all.extend(damage::of_data(&self.survey.status));
        all.extend(self.stopped_replicas());
        all.extend(self.one_copy());
        all.extend(self.machines_down());
        all.extend(self.survey.disks.iter().filter_map(|entry| self.dead_disk(entry)));
        all.extend(self.survey.filesystems().values().filter_map(|disks| self.filling_disk(disks[0])));
        all.extend(self.sick_parts());
        all.extend(self.replicas_without_room());
        all.extend(self.lagging_replicas());
        all.extend(self.backup_behind());
        all.extend(self.no_metadata_backup());
        let site = self.survey.health.site.iter();
        all.extend(site.clone().flat_map(second_site::causes).map(|(code, cause)| finding(code, Level::Care, cause)));
        let lacking_targets = &self.survey.health.lacking_targets;
        let gaps = site.flat_map(|site| second_site::gaps(site, lacking_targets));
        all.extend(gaps.map(|(code, cause)| finding(code, Level::Note, cause)));
        all.extend(remotes::causes(&self.survey.health.remotes).map(|(code, cause)| finding(code, Level::Care, cause)));
        all.extend(waiting_files(&self.survey.health.awaited_by_cold_files));
        all.extend(self.survey.health.servers.iter().filter_map(failing_cache));
        all.extend(event_targets_lacking(lacking_targets));
        all.extend(event_targets_down(&self.survey.health.servers));
        all.extend(self.survey.health.servers.iter().filter_map(failing_worker));
        all.extend(self.overdue_checks());
        all.extend(self.wrong_counter());
        all.extend(self.saved_changes());
        all.extend(self.drifting_clocks());
        all.extend(self.survey.health.servers.iter().filter_map(|server| self.expiring_certificate(server)));
        all.extend(self.mixed_versions());
        all.extend(secrets::all(&self.survey.health));
        // Duplicates are removed, because each finding is one series in `/metrics`, and a series must not repeat.
        let mut seen = BTreeSet::new();
        all.retain(|found| seen.insert((found.code.clone(), found.machine.clone(), found.disk)));
        all.sort_by_key(|found| found.level);
        all
    }

    fn of_data(&self) -> Vec<Finding> {
        let survey = self.survey;
        let status = &self.survey.status;
        let unreadable = || sentence!("finding.data_unreadable.cause", share = safety::share_unreadable(survey));
        let blocked = || sentence!("finding.no_room_to_rebuild.cause", left = status.repair_bytes);
        let causes = [
            ("data_unreadable", (status.lost > 0).then(unreadable)),
            ("read_only", capacity::read_only(survey)),
            ("no_room_to_rebuild", capacity::blocks_rebuild(survey).then(blocked)),
        ];
        let found = causes.into_iter().filter_map(|(code, cause)| Some(finding(code, Level::Trouble, cause?)));
        let with_remedy = |found: Finding| {
            let is_for_room = found.code == "read_only" && survey.health.lacks_space;
            let remedy = is_for_room.then(|| capacity::remedy(super::space::account(survey).as_ref())).flatten();
            Finding { remedy: remedy.unwrap_or(found.remedy), ..found }
        };
        found.map(with_remedy).collect()
    }

    /// Reports a cluster that has grown but still stores data without redundancy. A cluster keeps its initial
    /// redundancy however much it grows.
    fn one_copy(&self) -> Option<Finding> {
        let has_grown = self.survey.storing_machines().len().max(self.survey.filesystems().len()) >= 3;
        (has_grown && self.survey.policy().parity() == 0)
            .then(|| finding("one_copy", Level::Care, sentence!("finding.one_copy.cause")))
    }

    fn wrong_counter(&self) -> Option<Finding> {
        let counter = self.survey.cluster.saturated_counter.as_ref()?;
        let is_recent = self.now_ms.saturating_sub(counter.unix_ms) < WRONG_COUNTER_SHOWN_MS;
        is_recent.then(|| {
            finding("counter_wrong", Level::Care, sentence!("finding.counter_wrong.cause", counter = counter.name))
        })
    }

    fn saved_changes(&self) -> Option<Finding> {
        let buckets = &self.survey.health.trees_with_saved_changes;
        let cause = || sentence!("finding.changes_saved.cause", names = buckets.join(", "));
        (!buckets.is_empty()).then(|| finding("changes_saved", Level::Care, cause()))
    }

    fn machines_down(&self) -> impl Iterator<Item = Finding> {
        let survey = self.survey;
        let is_excused = |machine: &str| survey.is_awaited(machine) || survey.is_off_for_maintenance(machine);
        let down = survey.machines.iter().filter(move |(machine, answers)| !**answers && !is_excused(machine));
        down.map(|(machine, _)| {
            let is_kept = |entry: &DiskEntry| {
                entry.row.node == *machine && entry.is_overdue && entry.row.state() == DiskState::In
            };
            let is_kept = survey.disks.iter().any(is_kept);
            let code = if is_kept { "finding.machine_down.cause_kept" } else { "finding.machine_down.cause" };
            of_machine("machine_down", machine, sentence!(code, machine = machine))
        })
    }

    fn dead_disk(&self, entry: &DiskEntry) -> Option<Finding> {
        let (since, why) =
            self.inventory.disk(entry.disk).death.filter(|_| {
                self.survey.machines[&entry.row.node] && !entry.is_awaited && !self.survey.is_hanging(entry)
            })?;
        let disk = self.inventory.name(entry);
        let cause = sentence!("finding.disk_dead.cause", disk = disk, number = entry.disk, since = since, why = why);
        if entry.row.state() == DiskState::In {
            return Some(of_disk("disk_dead", entry, cause));
        }
        let remedy = Sentence::new("finding.disk_dead.remedy_given_up", cause.values.clone());
        Some(Finding { remedy, ..of_disk("disk_dead", entry, cause) })
    }

    fn filling_disk(&self, entry: &DiskEntry) -> Option<Finding> {
        let at = self.room.disk_full_at_ms(self.now_ms, entry)?;
        let disk = self.inventory.name(entry);
        let cause = sentence!("finding.disk_filling.cause", disk = disk, free = entry.available_bytes, at = at);
        Some(of_disk("disk_filling", entry, cause))
    }

    /// Reports replicas that lack disk space. They also count as lagging, but this finding comes first because it names
    /// the cause. A replica that does not vote yet is listed only here.
    fn replicas_without_room(&self) -> impl Iterator<Item = Finding> {
        self.survey.health.replicas_without_room.iter().map(|replica| {
            let machine = self.survey.machine_at(&replica.address);
            let lacking = replica.lacking_bytes;
            let machine = machine.unwrap_or(&replica.address);
            let cause = sentence!("finding.replica_lagging.cause_no_room", machine = machine, lacking = lacking);
            let remedy = Sentence::new("finding.replica_lagging.remedy_no_room", cause.values.clone());
            let disk = self.survey.disk_beside(&replica.address).map(|entry| entry.disk);
            Finding { disk, remedy, ..of_machine("replica_lagging", machine, cause) }
        })
    }

    /// Reports replicas that lag although their machine answers. A machine that is off has its own finding, and so has a
    /// replica that has stopped.
    fn lagging_replicas(&self) -> impl Iterator<Item = Finding> {
        let lagging = self.survey.voters.iter().filter(|voter| voter.progress.lag_ms >= LAG_MAX_MS);
        let runs = |voter: &&Voter| self.survey.machines[&voter.machine] && !self.has_stopped_replica(&voter.machine);
        lagging.filter(runs).map(|voter| {
            let machine = &voter.machine;
            let changes = voter.progress.entries_behind;
            let cause = sentence!("finding.replica_lagging.cause", machine = machine, changes = changes);
            Finding { disk: voter.disk, ..of_machine("replica_lagging", machine, cause) }
        })
    }

    /// Reports a cluster of several machines whose metadata has no complete backup. One machine keeps the metadata on the
    /// disks of its data, and loses both together.
    fn no_metadata_backup(&self) -> Option<Finding> {
        let lacks_one = self.survey.status.backups.iter().all(|backup| !backup.is_complete);
        (lacks_one && self.survey.machines.len() > 1)
            .then(|| finding("no_metadata_backup", Level::Note, sentence!("finding.no_metadata_backup.cause")))
    }

    /// Reports the metadata backup that is furthest behind. A backup that is still taking its first snapshot is not
    /// reported, as long as the cluster waits for it.
    fn backup_behind(&self) -> Option<Finding> {
        let is_late = |backup: &&BackupProgress| {
            !backup.is_waited_for || backup.is_complete && backup.behind_ms >= BACKUP_BEHIND_MS
        };
        let late = self.survey.status.backups.iter().filter(is_late);
        let backup = late.max_by_key(|backup| (!backup.is_waited_for, backup.behind_ms))?;
        let code =
            if backup.is_waited_for { "finding.backup_behind.cause" } else { "finding.backup_behind.cause_given_up" };
        let id = format!("{:016x}", backup.name.backup);
        let by = backup.behind_ms / 1000;
        Some(finding("backup_behind", Level::Care, sentence!(code, place = backup.name.place, id = id, by = by)))
    }

    /// Reports servers whose clocks have drifted. The median clock is the reference, because the leader's may be the
    /// wrong one. With two servers, the leader's clock is the reference.
    fn drifting_clocks(&self) -> impl Iterator<Item = Finding> {
        let servers = &self.survey.health.servers;
        let mut offsets: Vec<i64> = servers.iter().map(|server| server.clock_ahead_ms).collect();
        offsets.sort_unstable();
        let middle = offsets.get(offsets.len().saturating_sub(1) / 2..=offsets.len() / 2).unwrap_or_default();
        let right_ms = middle.iter().copied().min_by_key(|offset| offset.unsigned_abs()).unwrap_or(0);
        servers.iter().filter(move |server| server.clock_ahead_ms.abs_diff(right_ms) >= DRIFT_MAX_MS).map(
            move |server| {
                let is_ahead = server.clock_ahead_ms > right_ms;
                let code = if is_ahead { "finding.clock_drift.cause" } else { "finding.clock_drift.cause_behind" };
                let seconds = (server.clock_ahead_ms.abs_diff(right_ms) as f64 / 1000.0).round();
                of_machine("clock_drift", &server.node, sentence!(code, machine = server.node, by = seconds))
            },
        )
    }

    fn expiring_certificate(&self, server: &ServerReport) -> Option<Finding> {
        let (kind, expiry_s) = certificates(server).min_by_key(|(_, expiry_s)| *expiry_s)?;
        let at = expiry_s.saturating_mul(1000);
        let (level, code) = match at.saturating_sub(self.now_ms) {
            0 => (Level::Trouble, "finding.certificate_expiring.cause_past"),
            1..DAY_MS => (Level::Trouble, "finding.certificate_expiring.cause"),
            DAY_MS..CERTIFICATE_WARN_MS => (Level::Care, "finding.certificate_expiring.cause"),
            _ => return None,
        };
        let cause =
            sentence!(code, certificate = sentence!(&format!("certificate.{kind}")), machine = server.node, at = at);
        let found = Finding { level, ..of_machine("certificate_expiring", &server.node, cause) };
        Some(match kind {
            "gateway" => found,
            _ => Finding { remedy: sentence!("finding.certificate_expiring.remedy_internal"), ..found },
        })
    }

    fn mixed_versions(&self) -> Option<Finding> {
        let health = &self.survey.health;
        let versions: BTreeSet<&String> = health.servers.iter().map(|server| &server.version).collect();
        let levels: BTreeSet<&u64> = health.servers.iter().map(|server| &server.level).chain(&health.levels).collect();
        let cause = match versions.len() {
            2.. => sentence!("finding.mixed_versions.cause", versions = versions),
            _ if levels.len() > 1 || self.survey.has_old_leader() => sentence!("finding.mixed_versions.cause_older"),
            _ => return None,
        };
        Some(finding("mixed_versions", Level::Care, cause))
    }
}

/// The kinds of certificates that a server has, and when they expire in Unix seconds.
pub fn certificates(server: &ServerReport) -> impl Iterator<Item = (&'static str, u64)> {
    let expiries = [server.gateway_certificate_s, server.node_certificate_s, server.authority_certificate_s];
    ["gateway", "node", "authority"].into_iter().zip(expiries).filter(|(_, expiry_s)| *expiry_s > 0)
}

/// Builds a finding whose remedy sentence is filled in with the same values as its cause.
fn finding(code: &str, level: Level, cause: Sentence) -> Finding {
    let title = sentence!(&format!("finding.{code}.title"));
    let remedy = Sentence::new(&format!("finding.{code}.remedy"), cause.values.clone());
    Finding { code: code.to_owned(), level, machine: None, disk: None, title, cause, remedy }
}

fn event_targets_lacking(names: &[String]) -> Option<Finding> {
    let cause = sentence!("finding.event_target_down.cause_lacking", names = names.join(", "));
    let remedy = sentence!("finding.event_target_down.remedy_lacking");
    (!names.is_empty()).then(|| Finding { remedy, ..finding("event_target_down", Level::Care, cause) })
}

/// One finding for each target, however many machines fail to reach it.
fn event_targets_down(servers: &[ServerReport]) -> impl Iterator<Item = Finding> {
    let causes = servers.iter().filter_map(|server| {
        let worker = server.failing_worker.as_ref().filter(|worker| worker.failing_for_ms >= EVENT_TARGET_DOWN_MS)?;
        let target = worker.name.strip_prefix(WORKER_PREFIX)?;
        Some((
            target,
            sentence!(
                "finding.event_target_down.cause",
                target = target,
                machine = server.node,
                problem = worker.problem
            ),
        ))
    });
    BTreeMap::from_iter(causes).into_values().map(|cause| finding("event_target_down", Level::Care, cause))
}

fn waiting_files(older_programs: &[String]) -> Option<Finding> {
    let cause = sentence!("finding.tiering_stuck.cause_older_programs", names = older_programs.join(", "));
    (!older_programs.is_empty()).then(|| finding("tiering_stuck", Level::Care, cause))
}

fn failing_cache(server: &ServerReport) -> Option<Finding> {
    let why = Some(&server.cold_node.as_ref()?.cache_problem).filter(|why| !why.is_empty())?;
    let cause = sentence!("finding.cache_failing.cause", machine = server.node, why = why);
    Some(of_machine("cache_failing", &server.node, cause))
}

fn failing_worker(server: &ServerReport) -> Option<Finding> {
    let worker = server.failing_worker.as_ref().filter(|worker| worker.failing_for_ms >= WORKER_FAILING_MS)?;
    let time = worker.failing_for_ms / 1000;
    let cause = sentence!(
        "finding.worker_failing.cause",
        task = worker.name,
        machine = server.node,
        time = time,
        problem = worker.problem
    );
    Some(of_machine("worker_failing", &server.node, cause))
}

fn of_machine(code: &str, machine: &str, cause: Sentence) -> Finding {
    Finding { machine: Some(machine.to_owned()), ..finding(code, Level::Care, cause) }
}

fn of_disk(code: &str, entry: &DiskEntry, cause: Sentence) -> Finding {
    Finding { disk: Some(entry.disk), ..of_machine(code, &entry.row.node, cause) }
}
