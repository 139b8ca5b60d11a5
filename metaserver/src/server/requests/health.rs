//! Sums up the health reports of all processes. It is kept in memory and begins empty in each term.
//!
//! It judges nothing, and no decision of the leader depends on it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use platform::clock::Instant;
use proto::ask::ClusterView;
use proto::cold_reads::ColdNode;
use proto::keys;
use proto::level;
use proto::protection::SecretsHealth;
use proto::query::health::{
    AskHealth, HealthView, KeyUse, ProcessReport, ReplicaProgress, RequestCounts, ServerReport,
};
use proto::revoked_hosts::RevokedHostsRow;
use proto::sealing::SealingRow;
use proto::verdict::{Sickness, Verdict};
use types::latency::{Histogram, LastMinute};
use types::redundancy::Redundancy;

use super::removal_checks::{answering_voters, awaited_voters};
use super::status;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::parts::Parts;
use crate::server::placement::around_sick::Unwell;
use crate::server::placement::disk_view::DiskView;
use crate::server::placement::new_chunks::{Requirements, TooFewDisks};

/// How long the report of a server counts.
const REPORT_LIFE: Duration = Duration::from_secs(10);
/// How long silent processes and uses of keys are remembered.
const MEMORY: Duration = Duration::from_secs(120);
/// The most processes, and the most keys.
const ENTRIES_MAX: usize = 20_000;
/// The most marks of the log's progress, one a second.
const MARKS_MAX: usize = 3600;
/// Background monitors may be given a cached scan result up to this age, if that scan found no damage.
const QUIET_SCAN_LIFE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct HealthReports {
    term: u64,
    /// The second of the last upkeep.
    second: u64,
    processes: BTreeMap<u64, (Instant, RequestCounts)>,
    servers: BTreeMap<String, (Instant, ServerReport)>,
    key_uses: BTreeMap<String, Instant>,
    /// For S3, volumes and files: the last minute, and the whole term.
    requests: [(LastMinute, Histogram); 3],
    /// When the applied index was first seen at each value, by `Liveness::awake`.
    marks: VecDeque<(Instant, u64)>,
}

pub(super) async fn answer(
    reports: &RefCell<HealthReports>,
    parts: &Parts,
    ask: &AskHealth,
) -> Result<ClusterView, MetaServerError> {
    let quiet_life = if ask.is_background { QUIET_SCAN_LIFE } else { Duration::ZERO };
    let status = status::status(parts, quiet_life).await?;
    // Nothing waits from here on, so the disks are those by which the chunks were judged.
    Ok(ClusterView { status: Some(status), ..reports.borrow_mut().view(parts)? })
}

/// The nodes that serve reads of cold data. A partial list would send readers past the caches that have their blocks.
pub(super) async fn cold_nodes(reports: &RefCell<HealthReports>, context: &Context) -> Vec<ColdNode> {
    context.wait_for_first_reports().await;
    let mut reports = reports.borrow_mut();
    reports.advance(context);
    reports.servers.values().filter_map(|(_, server)| server.cold_node.clone()).collect()
}

impl HealthReports {
    /// Records a report. The first one of a process only sets the base for its request counts.
    pub(super) fn receive(&mut self, context: &Context, report: ProcessReport) -> Box<HealthView> {
        let now = self.advance(context);
        if let Some((_, earlier)) = self.processes.remove(&report.process) {
            for ((minute, total), ended) in self.requests.iter_mut().zip(report.requests.since(&earlier)) {
                minute.add(self.second, &ended);
                *total = total.plus(&ended);
            }
        }
        if self.processes.len() < ENTRIES_MAX {
            self.processes.insert(report.process, (now, RequestCounts::of(report.requests.histograms())));
        }
        if let Some(mut server) = report.server {
            let room = ENTRIES_MAX.saturating_sub(self.key_uses.len());
            self.key_uses.extend(server.used_keys.drain(..).take(room).map(|key| (key, now)));
            self.servers.insert(server.node.clone(), (now, server));
        }
        Box::new(HealthView { now_ms: context.platform.clock().unix_ms(), ..HealthView::default() })
    }

    /// The last report of each server that was heard recently.
    pub(super) fn servers(&self) -> impl Iterator<Item = &ServerReport> {
        self.servers.values().map(|(_, server)| server)
    }

    /// Builds the answer to a health query, except for its `status` field.
    fn view(&mut self, parts: &Parts) -> Result<ClusterView, MetaServerError> {
        let context = &parts.context;
        let now = self.advance(context);
        let now_ms = context.platform.clock().unix_ms();
        let cluster = context.cluster()?;
        let disks = status::disk_entries(context, &parts.inventory)?;
        let shortage = cluster.redundancy.policy().map(|policy| shortage(context, policy, now)).transpose()?.flatten();
        let key_use = |(key, at): (&String, &Instant)| KeyUse {
            access_key: key.clone(),
            used_ms: now_ms.saturating_sub(now.saturating_since(*at).as_millis() as u64),
        };
        let health = HealthView {
            lacking_targets: Vec::new(),
            checks: super::periodic_checks::all(context, &cluster, &disks)?,
            now_ms,
            servers: self.servers.values().map(|(_, server)| server.clone()).collect(),
            last_minute: RequestCounts::of(self.requests.each_ref().map(|(minute, _)| minute.sum(self.second))),
            in_term: RequestCounts::of(self.requests.each_ref().map(|(_, total)| total.clone())),
            replicas: self.replicas(context, now),
            replicas_without_room: context.replica.members_without_room(),
            key_uses: self.key_uses.iter().map(key_use).collect(),
            levels: levels(context, now),
            is_settling: status::is_settling(context)?,
            lacks_space: shortage.as_ref().is_some_and(|shortage| shortage.is_full),
            lacks_disks: shortage.is_some_and(|shortage| !shortage.is_full),
            verdicts: verdicts_on_running_machines(context, now)?,
            awaited_by_cold_files: match context.space.has_waiting_files(now) {
                true => super::space::older_programs(context, level::COLD_FILES)?,
                false => Vec::new(),
            },
            site: None,
            secrets: Some(secrets(context)?),
            remotes: Vec::new(),
            trees_with_saved_changes: context.trees_with_saved_changes.borrow().clone(),
        };
        Ok(ClusterView { status: None, disks, cluster: Some(cluster), health: Some(Box::new(health)) })
    }

    /// Forgets what is old and marks the log's progress. Returns the time.
    fn advance(&mut self, context: &Context) -> Instant {
        let now = context.platform.clock().now();
        let term = context.replica.term();
        let applied = context.replica.applied();
        if self.term != term {
            *self = HealthReports { term, ..HealthReports::default() };
        }
        let second = now.saturating_since(Instant(0)).as_secs();
        if std::mem::replace(&mut self.second, second) != second {
            self.processes.retain(|_, (at, _)| now < *at + MEMORY);
            self.key_uses.retain(|_, at| now < *at + MEMORY);
            self.servers.retain(|_, (at, _)| now < *at + REPORT_LIFE);
            if self.marks.back().is_none_or(|(_, index)| *index < applied) {
                self.marks.push_back((context.liveness_of_term().awake(now), applied));
                self.marks.drain(..self.marks.len().saturating_sub(MARKS_MAX));
            }
        }
        now
    }

    fn replicas(&self, context: &Context, now: Instant) -> Vec<ReplicaProgress> {
        let replica = &context.replica;
        let members = replica.members();
        let answering = answering_voters(context);
        let awaited = awaited_voters(context);
        let awake = context.liveness_of_term().awake(now);
        let progress = |id: u64| {
            let matched = replica.matched(id);
            let oldest_missing = self.marks.iter().find(|(_, index)| *index > matched);
            ReplicaProgress {
                address: members.get(&id).cloned().unwrap_or_default(),
                is_answering: answering.contains(&id),
                is_awaited: awaited.contains(&id),
                entries_behind: replica.applied().saturating_sub(matched),
                lag_ms: oldest_missing.map_or(0, |(at, _)| awake.saturating_since(*at).as_millis() as u64),
            }
        };
        replica.voters().into_iter().map(progress).collect()
    }
}

fn levels(context: &Context, now: Instant) -> Vec<u64> {
    let liveness = context.liveness.borrow();
    let levels = liveness.live_disks(now, context.times.disk_silent).map(|report| report.level);
    levels.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The verdicts, without those on the links of a machine that has given no sign of life since its disks fell silent. Such a
/// machine is down, whatever its links were like before.
fn verdicts_on_running_machines(context: &Context, now: Instant) -> Result<Vec<Verdict>, MetaServerError> {
    let table = context.disk_table()?;
    let liveness = context.liveness_of_term();
    let verdicts = context.verdicts();
    let runs = |node: &String| {
        let disks = table.nodes.get(node).into_iter().flatten();
        let silence = disks.filter_map(|disk| liveness.disk_silence(*disk, now)).min();
        let overdue = silence.and_then(|silence| silence.checked_sub(context.times.disk_silent));
        overdue.is_none_or(|overdue| verdicts.last_sign_of_life(node).is_some_and(|sign| now < sign + overdue))
    };
    let is_of_links = |verdict: &Verdict| verdict.is_of_link() || verdict.sickness() == Sickness::SlowMachine;
    Ok(verdicts.all().iter().filter(|one| !is_of_links(one) || one.nodes.iter().all(runs)).cloned().collect())
}

/// Why a grant would fail now, if it would.
fn shortage(context: &Context, policy: Redundancy, now: Instant) -> Result<Option<TooFewDisks>, MetaServerError> {
    let table = context.disk_table()?;
    let liveness = context.liveness.borrow();
    let view = DiskView { table: &table, liveness: &liveness, now, silent: context.times.disk_silent };
    let accepts_copies = context.level() >= level::SICK_PARTS;
    let wanted =
        Requirements::plain(view.around_sick(&Requirements::plain(policy), &Unwell::default(), accepts_copies).policy);
    Ok(view.place_chunks(&wanted, 1, &mut BTreeMap::new(), &mut || context.platform.random().next_u64()).err())
}

fn secrets(context: &Context) -> Result<SecretsHealth, MetaServerError> {
    let row: SealingRow = context.row(&keys::sealing())?.unwrap_or_default();
    let counted = context.exposed_secrets.get();
    let counted =
        counted.filter(|counted| counted.term == context.replica.term() && counted.generation == row.generation);
    Ok(SecretsHealth {
        generation: row.generation,
        rotating_since_ms: row.rotation.as_ref().map(|rotation| rotation.since_ms),
        rotated_ms: row.rotated_ms,
        exposed_count: if row.tracks_exposure() { counted.map(|counted| counted.count) } else { Some(0) },
        revoked_key_count: context
            .row::<RevokedHostsRow>(&keys::revoked_hosts())?
            .map_or(0, |row| row.keys.len() as u64),
    })
}
