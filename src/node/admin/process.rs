//! Handlers for the health, metrics and background workers of this process.

use std::fmt::Write as _;

use admin_api::body::Text;
use admin_api::error::ApiResult;
use admin_api::process::{GetLiveness, GetMetrics, GetReadiness, ListTasks, Readiness, Task, TaskList};
use admin_api::routes::Handle;
use chunkserver::store::Store;
use client::object::Objects;
use client::volume::Counts;

use super::AdminCall;

impl Handle<GetLiveness> for AdminCall {
    async fn handle(&self, _: GetLiveness) -> ApiResult<Text> {
        Ok(Text("live\n".to_owned()))
    }
}

impl Handle<GetReadiness> for AdminCall {
    async fn handle(&self, _: GetReadiness) -> ApiResult<Readiness> {
        Ok(Readiness(self.parts.gateway.is_ready.get()))
    }
}

impl Handle<ListTasks> for AdminCall {
    async fn handle(&self, _: ListTasks) -> ApiResult<TaskList> {
        let platform = self.meta().platform();
        let now = platform.clock().now();
        let tasks = platform.workers().into_iter().map(|worker| Task {
            name: worker.name,
            state: worker.state,
            steps: worker.steps,
            next_step_in_ms: worker.next_step.map(|due| due.saturating_since(now).as_millis() as u64),
        });
        Ok(TaskList { schema: 1, tasks: tasks.collect() })
    }
}

impl Handle<GetMetrics> for AdminCall {
    async fn handle(&self, _: GetMetrics) -> ApiResult<Text> {
        let storage = metrics(self.objects(), &self.parts.stores.stores(), &self.registry().counts());
        Ok(Text(self.parts.gateway.metrics.render() + &storage + &self.usage_metrics().await))
    }
}

/// Prometheus text of this process.
fn metrics(objects: &Objects, stores: &[Store], volumes: &[(String, Counts)]) -> String {
    let (reconstructed, hedged) = objects.reader().counts();
    let (hits, misses) = objects.reader().cache_counts();
    let mut out = String::new();
    let sum = |of: &dyn Fn(&Store) -> u64| stores.iter().map(of).sum::<u64>();
    let rows = [
        ("bixi_reads_reconstructed_total", "counter", "Reads that needed reconstruction.", reconstructed),
        (
            "bixi_disks_found_slow_total",
            "counter",
            "Times a disk was found to be much slower than others.",
            objects.reader().disks().demoted(),
        ),
        (
            "bixi_parity_wrong_total",
            "counter",
            "Appends whose parity came out wrong and was recomputed.",
            objects.reader().parity_wrong(),
        ),
        ("bixi_reads_hedged_total", "counter", "Reads sent to a second shard.", hedged),
        ("bixi_cache_hits_total", "counter", "Pieces served from memory.", hits),
        ("bixi_cache_misses_total", "counter", "Pieces read from disks.", misses),
        ("bixi_rot_found_total", "counter", "Reads of damaged bytes.", sum(&Store::rot_found)),
        (
            "bixi_shards_damaged",
            "gauge",
            "Shards with damage that wait for their repair.",
            sum(&|store| store.damaged_count() as u64),
        ),
        ("bixi_slots_free_bytes", "gauge", "Free slots of the data files.", sum(&Store::free_bytes)),
        (
            "bixi_scrub_rounds_total",
            "counter",
            "Rounds over all data at rest.",
            sum(&|store| store.scrub_state().rounds),
        ),
        (
            "bixi_scrub_done_bytes",
            "gauge",
            "Bytes of this round read so far.",
            sum(&|store| store.scrub_state().done_bytes),
        ),
        ("bixi_scrub_total_bytes", "gauge", "Bytes of this round.", sum(&|store| store.scrub_state().total_bytes)),
        ("bixi_scrub_bytes_per_second", "gauge", "Speed aimed at.", sum(&|store| store.scrub_state().rate_bytes)),
    ];
    for (name, kind, help, value) in rows {
        // Writing to a string cannot fail.
        let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
    }
    volume_metrics(&mut out, volumes);
    out
}

/// Metrics of the volumes attached here. Their counters restart at each attach.
fn volume_metrics(out: &mut String, volumes: &[(String, Counts)]) {
    type Of = fn(&Counts) -> u64;
    let rows: [(&str, &str, Of); 7] = [
        ("bixi_volume_reads_total", "Reads that clients asked for.", |counts| counts.reads),
        ("bixi_volume_read_bytes_total", "Bytes of these.", |counts| counts.read_bytes),
        ("bixi_volume_writes_total", "Writes that clients asked for.", |counts| counts.writes),
        ("bixi_volume_written_bytes_total", "Bytes of these.", |counts| counts.written_bytes),
        ("bixi_volume_change_bytes_total", "Journal bytes of clients' changes, once.", |counts| counts.change_bytes),
        ("bixi_volume_moved_bytes_total", "Journal bytes that compaction moved, once.", |counts| counts.moved_bytes),
        ("bixi_volume_index_bytes_total", "Journal bytes of the index, once.", |counts| counts.index_bytes),
    ];
    for (name, help, of) in rows {
        let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} counter\n");
        for (volume, counts) in volumes {
            let _ = writeln!(out, "{name}{{volume=\"{volume}\"}} {}", of(counts));
        }
    }
}
