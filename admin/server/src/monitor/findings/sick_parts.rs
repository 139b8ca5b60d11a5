//! Findings for the leader's verdicts on disks, machines and links, and for slow disks that it cannot judge.

use std::collections::BTreeMap;

use admin_api::overview::{Finding, Level};
use i18n::sentence;
use proto::query::DiskEntry;
use proto::query::health::StoreReport;
use proto::verdict::{NO_ANSWER_US, Sickness, Verdict};

use super::{Evidence, finding, of_disk, of_machine};
use crate::monitor::speed::median;

/// A disk of an older node is slow if it takes this long, and this many times as long as the median disk.
const SLOW_US: u64 = 50_000;
const SLOW_FACTOR: u64 = 5;
/// A disk that takes this long is slow without comparison.
const VERY_SLOW_US: u64 = 1_000_000;

impl Evidence<'_> {
    pub(super) fn sick_parts(&self) -> Vec<Finding> {
        // A machine has one finding of each kind, so its links of one kind are named together.
        let mut links: BTreeMap<(i32, &String), Verdict> = BTreeMap::new();
        let mut found = Vec::new();
        for verdict in &self.survey.health.verdicts {
            match &verdict.nodes[..] {
                [one, other] if verdict.is_of_link() => {
                    let entry = links.entry((verdict.sickness, one)).and_modify(|merged| {
                        merged.nodes.push(other.clone());
                        merged.healthy_in_s = merged.healthy_in_s.zip(verdict.healthy_in_s).map(|(a, b)| a.max(b));
                    });
                    entry.or_insert_with(|| verdict.clone());
                }
                _ => found.extend(self.of_verdict(verdict)),
            }
        }
        found.extend(links.values().filter_map(|verdict| self.of_verdict(verdict)));
        found.extend(self.unjudged_slow_disks());
        found
    }

    fn of_verdict(&self, verdict: &Verdict) -> Option<Finding> {
        let took = verdict.measure_us;
        let others = verdict.peers_us;
        let entry = self.survey.disks.iter().find(|entry| verdict.disks.first() == Some(&entry.disk));
        let of_its_disk = |code: &str, cause: &str| {
            let entry = entry?;
            let disk = self.inventory.name(entry);
            Some(of_disk(code, entry, sentence!(cause, disk = disk, number = entry.disk, took = took, others = others)))
        };
        let of_its_machine = |code: &str, cause: &str| {
            let (machine, peers) = verdict.nodes.split_first()?;
            Some(of_machine(
                code,
                machine,
                sentence!(cause, machine = machine, peers = peers, took = took, others = others),
            ))
        };
        let found = match verdict.sickness() {
            Sickness::SlowDisk => of_its_disk("disk_slow", "finding.disk_slow.cause")?,
            Sickness::HangingDisk => of_its_disk("disk_hanging", "finding.disk_hanging.cause")?,
            Sickness::SlowMachine if took == NO_ANSWER_US => {
                of_its_machine("machine_slow", "finding.machine_slow.cause_cut")?
            }
            Sickness::SlowMachine => of_its_machine("machine_slow", "finding.machine_slow.cause")?,
            Sickness::SlowLink => of_its_machine("link_slow", "finding.link_slow.cause")?,
            Sickness::CutLink => of_its_machine("link_cut", "finding.link_cut.cause")?,
            Sickness::ManySlowDisks => {
                let class = entry?.row.device().name().unwrap_or("auto");
                let cause = sentence!(
                    "finding.class_slow.cause",
                    class = class,
                    disks = verdict.disks,
                    took = took,
                    others = others
                );
                finding("class_slow", Level::Care, cause)
            }
            Sickness::ManySlowMachines => {
                let cause = sentence!("finding.class_slow.cause_machines", machines = verdict.nodes);
                Finding {
                    remedy: sentence!("finding.class_slow.remedy_machines"),
                    ..finding("class_slow", Level::Care, cause)
                }
            }
            Sickness::Unknown => return None,
        };
        Some(match verdict.healthy_in_s {
            Some(left) => Finding { remedy: sentence!("sick.recovers", left = left), ..found },
            None => found,
        })
    }

    /// Judges by the latency of requests where the leader cannot: on older nodes, and on a single file system, which has no peer.
    fn unjudged_slow_disks(&self) -> Vec<Finding> {
        let filesystems = self.survey.filesystems();
        let is_unjudged =
            |entry: &DiskEntry| (!entry.is_measured || filesystems.len() == 1) && !entry.row.is_slow_by_design;
        let mut found = Vec::new();
        let latencies: [fn(&StoreReport) -> u64; 2] = [|store| store.typical_write_us, |store| store.typical_read_us];
        for latency in latencies {
            let measured = filesystems.values().filter_map(|disks| {
                let took_us = disks.iter().filter_map(|entry| self.survey.store(entry)).map(latency).max()?;
                (took_us > 0).then_some((disks[0], took_us))
            });
            let usual_us = median(measured.clone().map(|(_, took_us)| took_us).collect()).unwrap_or(0);
            let unjudged = measured.filter(|(entry, _)| is_unjudged(entry));
            found.extend(unjudged.filter_map(|(entry, took_us)| self.slow_disk(entry, took_us, usual_us)));
        }
        found
    }

    fn slow_disk(&self, entry: &DiskEntry, took_us: u64, usual_us: u64) -> Option<Finding> {
        let code = match took_us {
            SLOW_US.. if took_us / SLOW_FACTOR >= usual_us => "finding.disk_slow.cause",
            VERY_SLOW_US.. => "finding.disk_slow.cause_alone",
            _ => return None,
        };
        let disk = self.inventory.name(entry);
        Some(of_disk(
            "disk_slow",
            entry,
            sentence!(code, disk = disk, number = entry.disk, took = took_us, others = usual_us),
        ))
    }
}
