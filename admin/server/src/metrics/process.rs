//! Metrics of this process.

use std::collections::BTreeMap;

use chunkserver::store::status::StoreStatus;
use client::chunk::reader::ChunkReader;
use client::meta::MetaClient;
use client::volume::Counts;
use node::resources::processor;
use remotes::tiering::cache::CacheStatus;
use telemetry::trace::span::TraceSink;

use super::text::{Labels, Page};

/// A metric's name and help, and how its value is read from a `T`.
type Row<T> = (&'static str, &'static str, fn(&T) -> u64);

/// What each reactor counts for itself.
#[derive(Clone, Default)]
pub struct ReactorReport {
    /// Messages that wait for it.
    pub queued: u64,
    /// Commands that wait for the leader.
    pub commands: u64,
    /// Reads that were reconstructed, and hedged.
    pub reads: (u64, u64),
    /// Times a disk was found slow.
    pub demoted: u64,
    /// Appends whose parity was recomputed.
    pub parity_wrong: u64,
}

impl ReactorReport {
    pub fn of(meta: &MetaClient, reader: &ChunkReader) -> ReactorReport {
        ReactorReport {
            queued: 0,
            commands: meta.commands_in_flight() as u64,
            reads: reader.counts(),
            demoted: reader.disks().demoted(),
            parity_wrong: reader.parity_wrong(),
        }
    }
}

/// Its version, requests and background workers.
pub fn write_work(page: &mut Page, meta: &MetaClient, reactors: &[ReactorReport]) {
    let meters = meta.platform().meters();
    let none = Labels::default;
    let build = Labels::of("version", env!("CARGO_PKG_VERSION")).and("machine", meta.name());
    page.family("bixi_build_info", "The program's version.", [(build, 1)]);
    page.one("bixi_processor_seconds_total", "Processor time of this process.", processor::time_used().as_secs_f64());
    let volumes = [("read", &meters.volume_reads), ("write", &meters.volume_writes)];
    let volumes = volumes.map(|(operation, meter)| (Labels::of("operation", operation), meter));
    page.meters("bixi_volume_request", "requests to volumes", &volumes);
    page.meters("bixi_file_request", "NFS requests", &[(none(), &meters.files)]);
    page.meters("bixi_raft_proposal", "proposals to this process's replicas", &[(none(), &meters.proposals)]);
    let replica_reads = "queries that this process's replicas took over from a busy leader";
    page.meters("bixi_replica_read", replica_reads, &[(none(), &meters.replica_reads)]);
    page.one(
        "bixi_metadata_commands_in_flight",
        "Commands that wait for the leader.",
        reactors.iter().map(|reactor| reactor.commands).sum::<u64>(),
    );
    let queues = reactors.iter().enumerate().map(|(index, reactor)| (Labels::of("reactor", index), reactor.queued));
    page.family("bixi_reactor_queued_messages", "Messages from other threads that wait for a reactor.", queues);
    let mut steps = BTreeMap::<String, u64>::new();
    for worker in meta.platform().workers() {
        *steps.entry(worker.name.clone()).or_default() += worker.steps;
    }
    let steps = steps.into_iter().map(|(name, steps)| (Labels::of("task", name), steps));
    page.family("bixi_task_steps_total", "Steps of background workers.", steps);
}

pub fn write_reader(page: &mut Page, reader: &ChunkReader, reactors: &[ReactorReport]) {
    let sum = |count: fn(&ReactorReport) -> u64| reactors.iter().map(count).sum::<u64>();
    let reconstructed = sum(|reactor| reactor.reads.0);
    let hedged = sum(|reactor| reactor.reads.1);
    let demoted = sum(|reactor| reactor.demoted);
    let parity_wrong = sum(|reactor| reactor.parity_wrong);
    let (hits, misses) = reader.cache().counts();
    page.one("bixi_reads_reconstructed_total", "Reads that needed reconstruction.", reconstructed);
    page.one("bixi_disks_found_slow_total", "Times a disk was found to be much slower than others.", demoted);
    page.one("bixi_parity_wrong_total", "Appends whose parity came out wrong and was recomputed.", parity_wrong);
    page.one("bixi_reads_hedged_total", "Reads sent to a second shard.", hedged);
    page.one("bixi_cache_hits_total", "Pieces served from memory.", hits);
    page.one("bixi_cache_misses_total", "Pieces read from disks.", misses);
}

pub fn write_cold_cache(page: &mut Page, cache: &CacheStatus) {
    page.one("bixi_cold_cache_size_bytes", "The size of this node's cache of cold data.", cache.size);
    page.one("bixi_cold_cache_used_bytes", "The bytes of that cache that hold blocks.", cache.used_bytes);
    page.one("bixi_cold_cache_hits_total", "Lookups of blocks that the cache had.", cache.hits);
    page.one("bixi_cold_cache_misses_total", "Lookups of blocks that the cache lacked.", cache.misses);
}

pub fn write_stores(page: &mut Page, stores: &[StoreStatus]) {
    let sums: [Row<StoreStatus>; 7] = [
        ("bixi_rot_found_total", "Reads of damaged bytes.", |store| store.rot_found),
        ("bixi_shards_damaged", "Shards with damage that wait for their repair.", |store| store.damaged_shards),
        ("bixi_slots_free_bytes", "Free slots of the data files.", |store| store.free_bytes),
        ("bixi_scrub_rounds_total", "Rounds over all data at rest.", |store| store.scrub.rounds),
        ("bixi_scrub_done_bytes", "Bytes of this round read so far.", |store| store.scrub.done_bytes),
        ("bixi_scrub_total_bytes", "Bytes of this round.", |store| store.scrub.total_bytes),
        ("bixi_scrub_bytes_per_second", "Speed aimed at.", |store| store.scrub.rate_bytes),
    ];
    for (name, help, value) in sums {
        page.one(name, help, stores.iter().map(value).sum::<u64>());
    }
    let meters = stores.iter().flat_map(|store| {
        let labels = Labels::of("path", store.path.display());
        [(labels.and("operation", "read"), &store.reads), (labels.and("operation", "write"), &store.appends)]
    });
    page.meters("bixi_disk_request", "reads and flushed writes of a disk", &Vec::from_iter(meters));
}

/// The volumes attached here. Their counters restart at each attach.
pub fn write_volumes(page: &mut Page, volumes: &[(String, Counts)]) {
    let rows: [Row<Counts>; 7] = [
        ("bixi_volume_reads_total", "Reads that clients asked for.", |counts| counts.reads),
        ("bixi_volume_read_bytes_total", "Bytes that clients read.", |counts| counts.read_bytes),
        ("bixi_volume_writes_total", "Writes that clients asked for.", |counts| counts.writes),
        ("bixi_volume_written_bytes_total", "Bytes that clients wrote.", |counts| counts.written_bytes),
        ("bixi_volume_change_bytes_total", "Journal bytes of clients' changes, once.", |counts| counts.change_bytes),
        ("bixi_volume_moved_bytes_total", "Journal bytes that compaction moved, once.", |counts| counts.moved_bytes),
        ("bixi_volume_index_bytes_total", "Journal bytes of the index, once.", |counts| counts.index_bytes),
    ];
    for (name, help, value) in rows {
        page.family(name, help, volumes.iter().map(|(volume, counts)| (Labels::of("volume", volume), value(counts))));
    }
}

pub fn write_traces(page: &mut Page, sink: Option<&TraceSink>) {
    page.one("bixi_traces_queued", "Traced requests that wait for their export.", sink.map_or(0, TraceSink::queued));
    page.one(
        "bixi_traces_dropped_total",
        "Traced requests that were not exported.",
        sink.map_or(0, TraceSink::dropped),
    );
}
