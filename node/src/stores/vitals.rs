//! The heartbeat of a process that has stores: their space, their measures and those of its links. The leader judges them.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::ChunkService;
use chunkserver::store::status::StoreStatus;
use client::meta::{MetaClient, MetaError};
use platform::clock::Instant;
use platform::disk::activity::Period;
use platform::injected::InjectedBug;
use platform::lag::Lag;
use proto::plans::{DiskReport, Heartbeat, HeartbeatAck};
use proto::verdict::{DiskMeasure, Load, Measures};
use types::ids::{PlacementId, StoreId};

use super::echoes::Echoes;

/// Heartbeats are a second apart. After a longer gap than this the process may have been paused, which says nothing about
/// its disks and links.
const GAP_MAX: Duration = Duration::from_secs(2);
/// A disk that has completed more reads and more writes than this since the last heartbeat needs no probe.
const PROBED_UP_TO: u64 = 2;
/// With less room than this, a disk's compactions wait until the leader hears what the last ones have freed.
const SCARCE_ROOM_BYTES: u64 = 512 << 20;
/// How often such a disk is looked at between two heartbeats, and the change of its room that is worth a report.
const ROOM_PERIOD: Duration = Duration::from_millis(100);
const REPORTED_CHANGE_BYTES: u64 = 4 << 20;

/// A store that the metaserver has registered.
#[derive(Clone, Copy)]
pub struct ReportedDisk {
    pub store: StoreId,
    pub disk: u64,
    /// See `DiskReport::filesystem`.
    pub filesystem: u64,
}

pub struct Vitals {
    meta: MetaClient,
    service: ChunkService,
    /// A server that runs alone never has any.
    echoes: OnceCell<Rc<Echoes>>,
    last_began: Cell<Option<Instant>>,
    last_ended: Cell<Option<Instant>>,
    /// The working disks whose room for jobs was scarce in the last heartbeat, with that room as it was last reported.
    scarce_rooms: Cell<BTreeMap<StoreId, u64>>,
}

impl Vitals {
    pub fn new(meta: MetaClient, service: ChunkService) -> Vitals {
        meta.platform().watch_lag();
        Vitals {
            meta,
            service,
            echoes: OnceCell::new(),
            last_began: Cell::new(None),
            last_ended: Cell::new(None),
            scarce_rooms: Cell::default(),
        }
    }

    /// Sends one heartbeat for a program that knows the feature level `level`, and starts the next probes and echoes. A disk
    /// that hangs, or whose reactor does, is left out, so that any leader takes it for silent.
    pub async fn heartbeat(&self, disks: &[ReportedDisk], level: u64) -> Result<HeartbeatAck, MetaError> {
        let clock = self.meta.platform().clock();
        let statuses = self.service.statuses(self.meta.platform()).await;
        let now = clock.now();
        let is_recent = |moment: Option<Instant>| moment.is_some_and(|moment| now < moment + GAP_MAX);
        let is_period_valid = is_recent(self.last_began.replace(Some(now)));
        let is_awake = is_recent(self.last_ended.get());
        let starting = self.service.starting(now);
        let ignores_load = self.meta.platform().injected(InjectedBug::OwnQueueBlamesPeer);
        let measured_lag = self.meta.platform().meters().lag.take_period(now);
        let lag = if ignores_load { Default::default() } else { measured_lag };
        let mut beat = Heartbeat::default();
        let mut measures = Measures::default();
        let mut unmarked = Vec::new();
        for disk in disks {
            beat.starting_disks.extend(starting.contains(&disk.store).then_some(disk.disk));
            let Some(status) = statuses.iter().find(|status| status.id == disk.store) else { continue };
            let period = status.activity.take_period();
            if period.reads.completed.min(period.flushes.completed) <= PROBED_UP_TO && status.is_current(now) {
                self.service.start_probe(disk.store);
            }
            let is_stalled = status.activity.hangs(now);
            let measure = measure_of(disk, status, if is_period_valid { period } else { Period::default() }, lag);
            measures.disks.push(DiskMeasure { is_hanging: is_stalled && is_awake, ..measure });
            beat.disks.extend((status.is_current(now) && !is_stalled).then(|| report_of(disk, status, level)));
            unmarked.extend(status.placement_mark.is_none().then_some(disk.store));
        }
        let rooms = statuses.iter().filter(|status| !status.is_failed).map(|status| (status.id, room_for_jobs(status)));
        self.scarce_rooms.set(rooms.filter(|(_, room)| *room < SCARCE_ROOM_BYTES).collect());
        let echoes = self.echoes.get().map(|echoes| echoes.take_results());
        measures.echoes = echoes.filter(|_| is_period_valid).unwrap_or_default();
        let link_bytes_per_s = match self.echoes.get().filter(|_| !ignores_load) {
            Some(echoes) => echoes.link_bytes_per_s().await,
            None => 0,
        };
        measures.load = Some(Load { lag_us: lag.worst.as_micros() as u64, link_bytes_per_s });
        measures.verdicts = self.meta.sick_parts().map(|parts| parts.own.clone());
        let answer = self.meta.send_heartbeat(Heartbeat { measures: Some(Box::new(measures)), ..beat }).await;
        self.last_ended.set(Some(clock.now()));
        let mut ack = answer?;
        // Only these stores were open before the leader read its counter.
        if let Some(mark) = ack.placement_mark {
            unmarked.into_iter().for_each(|store| self.service.set_placement_mark(store, PlacementId(mark)));
        }
        if ack.is_reclaiming {
            disks.iter().for_each(|disk| self.service.ask_to_reclaim(disk.store));
        }
        if !ack.echo_targets.is_empty() {
            let echoes = self.echoes.get_or_init(|| Rc::new(Echoes::new(self.meta.peers())));
            echoes.start(std::mem::take(&mut ack.echo_targets));
        }
        Ok(ack)
    }

    /// Reports the changes of scarce room during the `pause` after a heartbeat, if the pool is short of room. Returns what is left
    /// of the pause.
    pub async fn report_scarce_room(&self, disks: &[ReportedDisk], level: u64, pause: Duration) -> Duration {
        let mut rooms = self.scarce_rooms.take();
        if rooms.is_empty() || !self.meta.advice().is_short_of_room {
            return pause;
        }
        let clock = self.meta.platform().clock();
        let end = clock.now() + pause;
        while clock.now() + ROOM_PERIOD < end {
            clock.sleep(ROOM_PERIOD).await;
            // The next heartbeat makes up for a report that fails, and must not wait for it.
            _ = clock.timeout(end.saturating_since(clock.now()), self.report_changes(disks, level, &mut rooms)).await;
        }
        end.saturating_since(clock.now())
    }

    async fn report_changes(
        &self,
        disks: &[ReportedDisk],
        level: u64,
        rooms: &mut BTreeMap<StoreId, u64>,
    ) -> Result<(), MetaError> {
        let statuses = self.service.statuses(self.meta.platform()).await;
        let now = self.meta.platform().clock().now();
        // Its measures are empty, because verdicts count those of whole periods.
        let mut beat = Heartbeat { measures: Some(Box::default()), ..Heartbeat::default() };
        for status in statuses.iter().filter(|status| status.is_current(now) && !status.activity.hangs(now)) {
            if let Some(disk) = disks.iter().find(|disk| disk.store == status.id)
                && let Some(reported) = rooms.get_mut(&status.id)
                && reported.abs_diff(room_for_jobs(status)) >= REPORTED_CHANGE_BYTES
            {
                *reported = room_for_jobs(status);
                beat.disks.push(report_of(disk, status, level));
            }
        }
        if !beat.disks.is_empty() {
            self.meta.send_heartbeat(beat).await?;
        }
        Ok(())
    }
}

fn room_for_jobs(status: &StoreStatus) -> u64 {
    status.space.available.saturating_add(status.reserve_room.shared_bytes + status.reserve_room.own_bytes)
}

fn report_of(disk: &ReportedDisk, status: &StoreStatus, level: u64) -> DiskReport {
    DiskReport {
        disk: disk.disk,
        total_bytes: status.space.total,
        available_bytes: status.space.available,
        failed: status.is_failed || status.fails_probes,
        level,
        filesystem: disk.filesystem,
        free_slot_bytes: status.free_slot_bytes,
        reserve: Some(status.reserve_room),
    }
}

fn measure_of(disk: &ReportedDisk, status: &StoreStatus, period: Period, lag: Lag) -> DiskMeasure {
    let micros = |time: Duration| time.as_micros() as u64;
    DiskMeasure {
        disk: disk.disk,
        read_us: period.reads.time_per_operation().map(micros),
        flush_us: period.flushes.time_per_operation().map(micros),
        quickest_flush_us: period.flushes.quickest.map(micros),
        quickest_read_us: period.reads.quickest.map(micros),
        read_lag_us: Some(micros(lag.for_each_of(period.reads.completed))),
        // A write and its flush are two operations, and the longer of their latencies counts.
        flush_lag_us: Some(micros(lag.for_each_of(period.flushes.completed / 2))),
        placement_mark: status.placement_mark.map(|mark| mark.0),
        ..DiskMeasure::default()
    }
}
