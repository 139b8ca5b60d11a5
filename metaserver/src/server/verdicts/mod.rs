//! The leader's verdicts on slow and hanging disks, slow machines, and slow and cut links. Pure, and in memory.
//!
//! ```text
//! heartbeats -> record -> round, once a second -> verdicts -> grants, seals, findings, answers to heartbeats
//! ```
//!
//! A verdict only says where work should go. It deletes nothing, and no promise of durability rests on it
//! (docs/decisions/sick-parts.md).

mod disks;
mod links;
mod load;
mod track;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::plans::Heartbeat;
use proto::rows::DiskRow;
use proto::verdict::{EchoTarget, OwnVerdicts, SickParts, Sickness, Verdict};

use self::disks::DiskJudge;
use self::links::LinkJudge;
use super::placement::disk_table::DiskTable;
use super::placement::liveness::Liveness;

/// Within this time every node sends a heartbeat, which repeats what it knows and brings it up to date.
pub(crate) const HEARTBEAT_ROUND: Duration = Duration::from_millis(1200);
/// A new leader takes over the verdicts that nodes repeat within this time. Later ones are outdated.
const ADOPTS_FOR: Duration = Duration::from_secs(15);
/// The shortest time between two transfers of the leadership away from a sick part.
const TRANSFER_PAUSE: Duration = Duration::from_secs(60);
/// The most disks in each list of a heartbeat's answer. Grants avoid the others all the same, and writers and readers find them
/// slow or silent by themselves.
const TOLD_DISKS_MAX: usize = 1024;
/// The most verdicts on one machine that it is told. Those on its links come last, and a new leader finds them again.
const TOLD_VERDICTS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Verdicts {
    term: u64,
    /// When the first heartbeat of this term came.
    since: Option<Instant>,
    disks: DiskJudge,
    links: LinkJudge,
    of_classes: Vec<Verdict>,
    /// As of the last round.
    listed: Vec<Verdict>,
    /// The disks that are slow, or on a slow machine.
    slow_disks: BTreeSet<u64>,
    silent_disks: Vec<u64>,
    unmeasured_disks: Vec<u64>,
    transfer_pause_ends: Instant,
}

impl Verdicts {
    /// Forgets everything if the term is new.
    pub(crate) fn begin(&mut self, term: u64) {
        if self.term != term {
            *self = Verdicts { term, ..Verdicts::default() };
        }
    }

    pub(crate) fn record(&mut self, beat: &Heartbeat, table: &DiskTable, now: Instant) {
        if self.since.is_none() {
            self.links.set_machines(&table.rows);
        }
        let since = *self.since.get_or_insert(now);
        self.silent_disks.retain(|disk| beat.disks.iter().all(|report| report.disk != *disk));
        let Some(measures) = &beat.measures else {
            if let Some(row) = beat.disks.first().and_then(|report| table.rows.get(&report.disk)) {
                self.links.record(&row.node, None, now);
            }
            return;
        };
        for measure in measures.disks.iter().filter(|measure| table.rows.contains_key(&measure.disk)) {
            let report = beat.disks.iter().find(|report| report.disk == measure.disk);
            self.disks.record(*measure, report.map(|report| report.filesystem), now);
        }
        self.links.record(&beat.node, Some(measures), now);
        let earlier = measures.verdicts.as_ref().filter(|known| known.term < self.term && now < since + ADOPTS_FOR);
        if let Some(earlier) = earlier {
            self.adopt(earlier, now);
        }
        let has_begun_to_hang =
            measures.disks.iter().any(|one| one.is_hanging && !self.silent_disks.contains(&one.disk));
        if has_begun_to_hang || earlier.is_some_and(|earlier| !earlier.verdicts.is_empty()) {
            self.list(table, now);
        }
    }

    /// Judges what the heartbeats have brought. A disk counts as silent after `silent`.
    pub(crate) fn round(&mut self, table: &DiskTable, liveness: &Liveness, silent: Duration, now: Instant) {
        self.links.set_machines(&table.rows);
        self.of_classes = self.disks.round(&table.rows, now);
        self.of_classes.extend(self.links.round(now));
        self.list(table, now);
        let in_use: BTreeSet<u64> = table.nodes.values().flatten().copied().collect();
        self.silent_disks = in_use.iter().copied().filter(|disk| liveness.is_silent(*disk, now, silent)).collect();
        let live = liveness.live_disks(now, silent).map(|report| report.disk);
        self.unmeasured_disks = live.filter(|disk| !self.is_measured(*disk, now)).collect();
    }

    pub(crate) fn all(&self) -> &[Verdict] {
        &self.listed
    }

    /// The disks that are slow, or on a slow machine.
    pub(crate) fn slow_disks(&self) -> &BTreeSet<u64> {
        &self.slow_disks
    }

    /// The disks that a writer on `node` goes around. Its own machine is not slow for it: every other one lies behind the same link.
    pub(crate) fn slow_disks_for(&self, node: &str, table: &DiskTable) -> Vec<u64> {
        let is_there = |disk: &u64| table.rows.get(disk).is_some_and(|row| row.node == node);
        let is_slow_itself = |disk: &u64| {
            self.listed.iter().any(|verdict| verdict.sickness() == Sickness::SlowDisk && verdict.disks.contains(disk))
        };
        self.slow_disks.iter().copied().filter(|disk| !is_there(disk) || is_slow_itself(disk)).collect()
    }

    pub(crate) fn is_slow(&self, disk: u64) -> bool {
        self.slow_disks.contains(&disk)
    }

    /// When a node last sent a heartbeat or answered an echo.
    pub(crate) fn last_sign_of_life(&self, node: &str) -> Option<Instant> {
        self.links.last_sign_of_life(node)
    }

    pub(crate) fn is_measured(&self, disk: u64, now: Instant) -> bool {
        self.disks.is_measured(disk, now)
    }

    /// Whether the disk, its machine or any of that machine's links is sick.
    pub(crate) fn affects(&self, disk: u64, row: &DiskRow) -> bool {
        self.listed.iter().any(|verdict| verdict.affects(&row.node, disk))
    }

    /// Whether a writer may have found the disk slow only because its machine is short of processor time.
    pub(crate) fn is_merely_busy(&self, disk: u64, row: &DiskRow, now: Instant) -> bool {
        self.links.keeps_lagging(&row.node, now) && !self.affects(disk, row)
    }

    /// Like [`Verdicts::affects`], but a single slow measure is enough.
    pub(crate) fn suspects(&self, disk: u64, row: &DiskRow) -> bool {
        self.affects(disk, row) || self.disks.is_suspect(disk) || self.links.is_suspect(&row.node)
    }

    /// What a process is told; `None` until the nodes have had time to repeat the verdicts of the last leader.
    pub(crate) fn for_node(&self, node: &str, table: &DiskTable, now: Instant) -> Option<SickParts> {
        self.since.filter(|since| now >= *since + HEARTBEAT_ROUND)?;
        let mut slow_disks = BTreeSet::new();
        let mut verdicts = Vec::new();
        for verdict in &self.listed {
            let is_own = verdict.nodes.iter().any(|named| named == node);
            if verdict.sickness() == Sickness::SlowDisk {
                slow_disks.extend(&verdict.disks);
            } else if verdict.sickness() == Sickness::SlowMachine || verdict.is_of_link() && is_own {
                slow_disks.extend(disks_of(&table.nodes, verdict.nodes.iter().filter(|named| *named != node)));
            }
            verdicts.extend(is_own.then_some(verdict));
        }
        let transfer_pause_ms = self.transfer_pause_ends.saturating_since(now).as_millis() as u64;
        verdicts.sort_by_key(|verdict| (verdict.is_of_link(), verdict.sickness() != Sickness::SlowMachine));
        let verdicts = verdicts.into_iter().take(TOLD_VERDICTS_MAX).cloned().collect();
        // The same disks are named each time. Changing ones would make writers leave their chunks again and again.
        Some(SickParts {
            is_partial: slow_disks.len().max(self.unmeasured_disks.len()) > TOLD_DISKS_MAX,
            slow_disks: slow_disks.into_iter().take(TOLD_DISKS_MAX).collect(),
            silent_disks: self.silent_disks.iter().copied().take(TOLD_DISKS_MAX).collect(),
            unmeasured_disks: self.unmeasured_disks.iter().copied().take(TOLD_DISKS_MAX).collect(),
            own: OwnVerdicts { term: self.term, verdicts, transfer_pause_ms },
        })
    }

    pub(crate) fn next_echo_targets(&mut self, node: &str, len_bytes: u32) -> Vec<EchoTarget> {
        self.links.next_targets(node, len_bytes)
    }

    /// Begins the pause after a transfer of the leadership. Returns false if it is too soon for one.
    pub(crate) fn announce_transfer(&mut self, now: Instant) -> bool {
        let is_due = self.since.is_some_and(|since| now >= self.transfer_pause_ends.max(since + HEARTBEAT_ROUND));
        if is_due {
            self.transfer_pause_ends = now + HEARTBEAT_ROUND + TRANSFER_PAUSE;
        }
        is_due
    }

    fn adopt(&mut self, earlier: &OwnVerdicts, now: Instant) {
        let pause = Duration::from_millis(earlier.transfer_pause_ms).min(TRANSFER_PAUSE);
        self.transfer_pause_ends = self.transfer_pause_ends.max(now + pause);
        for verdict in &earlier.verdicts {
            match verdict.sickness() {
                Sickness::SlowDisk => verdict.disks.iter().for_each(|disk| self.disks.adopt(*disk, verdict, now)),
                Sickness::SlowMachine | Sickness::SlowLink | Sickness::CutLink => self.links.adopt(verdict, now),
                Sickness::HangingDisk | Sickness::ManySlowDisks | Sickness::ManySlowMachines | Sickness::Unknown => {}
            }
        }
    }

    fn list(&mut self, table: &DiskTable, now: Instant) {
        let of_parts = self.disks.verdicts(&table.rows, now).chain(self.links.verdicts(now));
        self.listed = of_parts.chain(self.of_classes.iter().cloned()).collect();
        let with = |sickness| self.listed.iter().filter(move |verdict| verdict.sickness() == sickness);
        let of_machines = disks_of(&table.nodes, with(Sickness::SlowMachine).flat_map(|verdict| &verdict.nodes));
        self.slow_disks =
            with(Sickness::SlowDisk).flat_map(|verdict| verdict.disks.clone()).chain(of_machines).collect();
    }
}

fn disks_of<'a>(by_node: &BTreeMap<String, Vec<u64>>, nodes: impl Iterator<Item = &'a String>) -> Vec<u64> {
    nodes.filter_map(|node| by_node.get(node)).flatten().copied().collect()
}

#[cfg(test)]
mod tests;
