//! Sends the leader this process's request counts and, from a server, its version, clock, certificates and drives.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use block_gateway::registries::Registries;
use chunkserver::service::ChunkService;
use chunkserver::store::status::StoreStatus;
use client::meta::MetaClient;
use futures_util::future::{OptionFuture, join3};
use node::gateways::cold_data::ColdService;
use node::membership::protection::Protection;
use platform::Platform;
use platform::clock::Instant;
use platform::disk::reserve;
use platform::disk::usage::{DirectoryUsage, usage_of};
use platform::hardware::{self, Drive};
use platform::tls::MutualTls;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::disk::store_files::is_data_file;
use proto::protection::ProtectionReport;
use proto::query::health::{FailingWorker, ProcessReport, RequestCounts, ServerReport, StoreReport};
use proto::space::DirectorySpace;
use s3_gateway::gateway::Gateway;
use types::ids::StoreId;
use types::latency::{Histogram, LastMinute};

use super::local_state::LocalState;

const PERIOD: Duration = Duration::from_secs(1);
/// A report waits this long for the measurements of the directories. One that takes longer goes with the next report.
const MEASURING_TIME: Duration = Duration::from_millis(10);
/// A disk's typical latency is the median over this many seconds with traffic, so that one stall does not count.
const SAMPLES: usize = 7;
/// How long a latency sample stays valid. Clients avoid a slow disk, so it gets few new samples.
const SAMPLE_LIFE_S: u64 = 600;

/// What a server process consists of.
#[derive(Default)]
pub struct ServerParts {
    /// Where other nodes reach it, if it has no stores.
    pub address: String,
    /// Where its admin API listens.
    pub admin: String,
    pub stores: ChunkService,
    pub gateway: Option<Rc<Gateway>>,
    pub volumes: Option<Registries>,
    pub cold: Option<ColdService>,
    /// Knows which replicas of this process have stopped.
    pub local: Option<Rc<LocalState>>,
    /// `None` in `bixi dev`.
    pub protection: Option<Protection>,
}

/// The worker that sends health reports.
pub struct Reporter {
    meta: MetaClient,
    process: u64,
    started_ms: u64,
    host: String,
    server: Option<ServerParts>,
    stores: BTreeMap<StoreId, StoreWatch>,
    /// `None` unless the last report was answered.
    clock_ahead_ms: Option<i64>,
}

impl Reporter {
    /// For a process that mounts a tree or attaches a volume.
    pub fn of_host(meta: &MetaClient) -> Reporter {
        Reporter {
            meta: meta.clone(),
            process: meta.platform().random().next_u64(),
            started_ms: meta.platform().clock().unix_ms(),
            host: hardware::host_name(),
            server: None,
            stores: BTreeMap::new(),
            clock_ahead_ms: None,
        }
    }

    pub fn of_server(meta: &MetaClient, parts: ServerParts) -> Reporter {
        Reporter { server: Some(parts), ..Reporter::of_host(meta) }
    }

    async fn server_report(&mut self) -> Option<ServerReport> {
        let ServerParts { stores, volumes, cold, .. } = self.server.as_ref()?;
        // These are awaited together, so that a reactor that hangs delays the report only once.
        let unsealed = OptionFuture::from(volumes.as_ref().map(Registries::unsealed_bytes));
        let cold = OptionFuture::from(cold.as_ref().map(|cold| cold.report(self.meta.platform())));
        let (statuses, unsealed_bytes, cold_node) = join3(stores.statuses(self.meta.platform()), unsealed, cold).await;
        let stores = self.store_reports(statuses).await;
        let ServerParts { address, admin, gateway, local, protection, .. } = self.server.as_ref()?;
        let protection = Some(ProtectionReport {
            revocations_version: self.meta.peers().revocations().known().and_then(|known| known.version),
            node_secret_generation: self.meta.peers().node_secrets().newest_generation(),
            ..OptionFuture::from(protection.as_ref().map(Protection::report)).await.unwrap_or_default()
        });
        let [node_certificate_s, authority_certificate_s] = self.meta.peers().tls().map_or([0; 2], MutualTls::expiry_s);
        Some(ServerReport {
            node: self.meta.name().to_owned(),
            host: self.host.clone(),
            address: address.clone(),
            admin: admin.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level: proto::level::CURRENT,
            started_ms: self.started_ms,
            clock_ahead_ms: self.clock_ahead_ms.unwrap_or(0),
            gateway_certificate_s: gateway.as_ref().and_then(|s3| s3.config.tls.as_ref()?.expiry_s()).unwrap_or(0),
            node_certificate_s,
            authority_certificate_s,
            stores,
            used_keys: gateway.iter().flat_map(|s3| s3.directory.take_used_account_keys()).collect(),
            unsealed_volume_bytes: unsealed_bytes.unwrap_or(0),
            cold_node,
            stopped_replicas: local.iter().flat_map(|local| local.stopped_replicas()).collect(),
            protection,
            failing_worker: longest_failing_worker(self.meta.platform()),
        })
    }

    async fn store_reports(&mut self, stores: Vec<StoreStatus>) -> Vec<StoreReport> {
        let platform = self.meta.platform();
        let now_s = platform.clock().now().saturating_since(Instant(0)).as_secs();
        let mut known = std::mem::take(&mut self.stores);
        let mut watched = Vec::new();
        for store in stores {
            let mut watch = known.remove(&store.id).unwrap_or_default();
            if watch.drive.is_none() {
                let path = store.path.clone();
                watch.drive = Some(platform.blocking_pool().run(move || hardware::drive_of(&path)).await);
            }
            watch.measure_space(platform, &store);
            watched.push((store, watch));
        }
        platform.clock().sleep(MEASURING_TIME).await;
        let mut reports = Vec::new();
        for (store, mut watch) in watched {
            reports.push(watch.report(&store, now_s));
            self.stores.insert(store.id, watch);
        }
        reports
    }
}

impl Worker for Reporter {
    fn name(&self) -> String {
        "health-report".to_owned()
    }

    fn state(&self) -> String {
        if self.clock_ahead_ms.is_some() { "acknowledged" } else { "not acknowledged" }.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let platform = self.meta.platform().clone();
        let meters = platform.meters();
        let clock = platform.clock();
        let volumes = meters.volume_reads.histogram().plus(&meters.volume_writes.histogram());
        let requests = RequestCounts::of([meters.s3.histogram(), volumes, meters.files.histogram()]);
        let report = ProcessReport { process: self.process, requests, server: self.server_report().await };
        let sent_ms = clock.unix_ms();
        let answer = self.meta.query(ask::Report(Box::new(report))).await;
        let leader = answer.as_ref().ok().and_then(Option::as_ref);
        self.clock_ahead_ms = leader.map(|leader| clock_ahead_ms(sent_ms, leader.now_ms, clock.unix_ms()));
        answer.map_err(|error| Problem::new("the leader has not got the report", error, PERIOD).without_backoff())?;
        Ok(Next::After(PERIOD))
    }
}

/// The leader read its clock between sending and receiving. Only what lies outside that interval is an offset, so a
/// slow answer never looks like a wrong clock.
fn clock_ahead_ms(sent_ms: u64, leader_ms: u64, received_ms: u64) -> i64 {
    leader_ms.max(sent_ms).min(received_ms).wrapping_sub(leader_ms).cast_signed()
}

#[derive(Default)]
struct StoreWatch {
    drive: Option<Drive>,
    recent_reads: LastMinute,
    reads: TypicalLatency,
    writes: TypicalLatency,
    space: Rc<Cell<Option<DirectorySpace>>>,
}

impl StoreWatch {
    /// Measures the directory in the background, unless that is under way. So a disk that hangs delays no report.
    fn measure_space(&self, platform: &Platform, store: &StoreStatus) {
        if Rc::strong_count(&self.space) > 1 {
            return;
        }
        let space = Rc::clone(&self.space);
        let pool_of = platform.clone();
        let path = store.path.clone();
        let StoreStatus { free_slot_bytes, open_bytes, reserve_bytes, .. } = *store;
        platform.tasks().spawn(async move {
            let usage = pool_of.blocking_pool().run(move || usage_of(&path)).await;
            space.set(usage.ok().map(|usage| DirectorySpace {
                free_slot_bytes,
                open_bytes,
                reserve_bytes,
                ..by_kind(&usage)
            }));
        });
    }

    fn report(&mut self, store: &StoreStatus, now_s: u64) -> StoreReport {
        let Drive { device, bay, serial, model } = self.drive.clone().unwrap_or_default();
        let reads = store.reads.histogram();
        self.recent_reads.add(now_s, &reads.since(&self.reads.total));
        StoreReport {
            store: store.id.0,
            device,
            bay,
            serial,
            model,
            read_p99_us: self.recent_reads.sum(now_s).percentile_us(99).unwrap_or(0),
            typical_read_us: self.reads.sample(now_s, reads),
            typical_write_us: self.writes.sample(now_s, store.appends.histogram()),
            space: self.space.get(),
        }
    }
}

fn by_kind(usage: &DirectoryUsage) -> DirectorySpace {
    let DirectoryUsage { total_bytes, used_bytes, available_bytes, .. } = *usage;
    let mut space =
        DirectorySpace { total_bytes, occupied_bytes: used_bytes, available_bytes, ..DirectorySpace::default() };
    for (name, bytes) in &usage.entries {
        match name.as_str() {
            reserve::NAME => space.reserve_file_bytes += bytes,
            name if is_data_file(name) => space.data_bytes += bytes,
            _ => space.metadata_bytes += bytes,
        }
    }
    space
}

#[derive(Default)]
struct TypicalLatency {
    total: Histogram,
    /// The time and the median of each second with traffic, newest first.
    samples: VecDeque<(u64, u64)>,
}

impl TypicalLatency {
    /// Records a sample from the meter's cumulative histogram. Returns the latency that a majority of the last
    /// [`SAMPLES`] samples reach, or 0 if there are too few samples.
    fn sample(&mut self, now_s: u64, total: Histogram) -> u64 {
        if let Some(median_us) = total.since(&self.total).percentile_us(50) {
            self.samples.push_front((now_s, median_us));
        }
        self.total = total;
        self.samples.truncate(SAMPLES);
        self.samples.retain(|(at_s, _)| at_s + SAMPLE_LIFE_S > now_s);
        let mut medians: Vec<u64> = self.samples.iter().map(|(_, median_us)| *median_us).collect();
        medians.sort_unstable();
        medians.into_iter().rev().nth(SAMPLES / 2).unwrap_or(0)
    }
}

fn longest_failing_worker(platform: &Platform) -> Option<FailingWorker> {
    let worker = platform.failing_workers().into_iter().max_by_key(|worker| worker.failed_for)?;
    let failing_for_ms = worker.failed_for.as_millis() as u64;
    Some(FailingWorker { name: worker.name, problem: worker.last_problem?, failing_for_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_no_clock_offset() {
        assert_eq!([9_000, 15_000, 23_000].map(|leader| clock_ahead_ms(10_000, leader, 20_000)), [1000, 0, -3000]);
    }

    #[test]
    fn one_stall_is_not_typical_but_four_slow_seconds_are() {
        let mut typical = TypicalLatency::default();
        let mut total = Histogram::default();
        let seen = [1, 1, 1, 200, 1, 200, 200, 200].map(|ms| {
            total.record(Duration::from_millis(ms));
            typical.sample(0, total.clone()) / 1000
        });
        assert_eq!(seen, [0, 0, 0, 1, 1, 1, 1, 200]);
        assert_eq!(typical.sample(SAMPLE_LIFE_S, total), 0);
    }
}
