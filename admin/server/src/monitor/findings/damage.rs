//! Findings for damaged data, for replicas of the metadata that have stopped, and for checks that no longer look for damage.

use admin_api::overview::{Finding, Level};
use i18n::{Sentence, sentence};
use proto::query::StatusView;
use proto::query::health::{PeriodicCheck, StoppedReplica};

use super::{Evidence, finding, of_disk, of_machine};

pub(super) fn of_data(status: &StatusView) -> Option<Finding> {
    let code = if status.damaged > 0 { "finding.data_damaged.cause" } else { "finding.data_damaged.cause_in_doubt" };
    let cause = sentence!(code, chunks = status.damaged, volumes = status.doubtful_volumes);
    status.has_damaged_data().then(|| finding("data_damaged", Level::Trouble, cause))
}

/// `has_quorum` says whether other replicas can refill it now.
pub fn of_replica(machine: &str, replica: &StoppedReplica, has_quorum: bool) -> Finding {
    let (cause, remedy) = match replica {
        StoppedReplica { is_damaged: false, awaits_refill: false, .. } => ("cause_stopped", "remedy_stopped"),
        StoppedReplica { awaits_refill: true, .. } if has_quorum => ("cause", "remedy_refilling"),
        _ if has_quorum => ("cause", "remedy"),
        _ => ("cause", "remedy_no_quorum"),
    };
    let cause =
        sentence!(&format!("finding.replica_damaged.{cause}"), machine = machine, dir = replica.dir, why = replica.why);
    let remedy = Sentence::new(&format!("finding.replica_damaged.{remedy}"), cause.values.clone());
    let level = if has_quorum { Level::Care } else { Level::Trouble };
    Finding { level, remedy, ..of_machine("replica_damaged", machine, cause) }
}

impl Evidence<'_> {
    pub(super) fn stopped_replicas(&self) -> impl Iterator<Item = Finding> {
        let servers = self.survey.health.servers.iter();
        servers.flat_map(|server| server.stopped_replicas.iter().map(|replica| of_replica(&server.node, replica, true)))
    }

    pub(super) fn has_stopped_replica(&self, machine: &str) -> bool {
        self.survey.health.servers.iter().any(|server| server.node == machine && !server.stopped_replicas.is_empty())
    }

    /// One finding names all overdue checks that belong to no disk.
    pub(super) fn overdue_checks(&self) -> Vec<Finding> {
        let overdue = || self.survey.health.checks.iter().filter(|check| check.is_overdue);
        let mut disks = Vec::from_iter(overdue().map(|check| check.disk));
        disks.sort_unstable();
        disks.dedup();
        let of = |disk: Option<u64>| {
            let checks = Vec::from_iter(overdue().filter(|check| check.disk == disk));
            let names = Vec::from_iter(checks.iter().map(|check| &check.name));
            let cause = match checks.iter().map(|check: &&PeriodicCheck| check.ended_ago_ms).max().flatten() {
                Some(ago_ms) => sentence!("finding.check_overdue.cause", checks = names, by = ago_ms / 1000),
                None => sentence!("finding.check_overdue.cause_never", checks = names),
            };
            match self.survey.disks.iter().find(|entry| Some(entry.disk) == disk) {
                Some(entry) => of_disk("check_overdue", entry, cause),
                None => finding("check_overdue", Level::Care, cause),
            }
        };
        disks.into_iter().map(of).collect()
    }
}
