//! The audit log on disk: JSON lines in a hash chain, in files that rotate.
//!
//! The gateway collects the records (`crate::audit`). The files are ordinary text files for other tools to
//! follow, so they are written by blocking calls on the blocking pool and not through a block-aligned `Disk`.

#![allow(clippy::disallowed_methods, reason = "append-only text files outside the data disks; never simulated")]

pub mod chain;
pub mod files;
pub mod list;
mod older;
pub mod readers;
pub mod verify;
pub mod writer;

use std::sync::Arc;
use std::time::Duration;

use admin_api::audit::AuditRecord;
use platform::Platform;
use platform::worker::{Next, Problem, StepResult, Worker};

use self::older::DivideOlder;
use self::writer::LogWriter;
use crate::audit::config::AuditConfig;
use crate::audit::trail::Trail;

const LAST_FLUSH: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
/// The pause after writing a batch, during which records collect for the next one. It limits the number of flushes per
/// second.
const GATHER: Duration = Duration::from_millis(1);

/// Opens the log, if one is configured, and starts writing the trail's records to it.
pub fn start(platform: &Platform, config: &AuditConfig) -> Result<(), String> {
    let Some(dir) = &config.dir else { return Ok(()) };
    let unusable = |error| format!("cannot keep the audit log in {}: {error}", dir.display());
    let log = LogWriter::open(dir, config).map_err(unusable)?;
    platform.spawn_worker(DivideOlder { platform: platform.clone(), older: Arc::clone(&log.older) });
    let log = Some(log);
    let trail = config.trail.clone();
    trail.enable();
    record_event(platform, &trail, "server:Start");
    platform.spawn_worker(AuditWorker { platform: platform.clone(), trail, log, batch: Vec::new(), error: None });
    Ok(())
}

/// Records an orderly stop and waits until all records are durable.
pub async fn finish(platform: &Platform, trail: &Trail) {
    record_event(platform, trail, "server:Stop");
    if platform.clock().timeout(LAST_FLUSH, trail.flushed()).await.is_err() {
        tracing::error!("the last audit records were not written");
    }
}

fn record_event(platform: &Platform, trail: &Trail, action: &str) {
    let time = s3_client::dates::iso8601(platform.clock().unix_ms());
    trail.push(AuditRecord { time, action: action.to_owned(), ..AuditRecord::default() });
}

struct AuditWorker {
    platform: Platform,
    trail: Arc<Trail>,
    /// The log's writer. It is `None` while a call on the blocking pool is using it.
    log: Option<LogWriter>,
    /// Kept until it is durable.
    batch: Vec<AuditRecord>,
    error: Option<std::io::Error>,
}

impl Worker for AuditWorker {
    fn name(&self) -> String {
        "audit-log".to_owned()
    }

    fn state(&self) -> String {
        self.error.as_ref().map_or_else(|| "writing".to_owned(), |error| format!("failing: {error}"))
    }

    async fn step(&mut self) -> StepResult {
        let audit = &self.trail;
        let platform = &self.platform;
        let mut batch = if self.batch.is_empty() { audit.next_batch().await } else { std::mem::take(&mut self.batch) };
        let mut log = self.log.take().expect("each step returns the writer");
        let (result, log, batch) = platform.blocking_pool().run(move || (log.append(&mut batch), log, batch)).await;
        self.log = Some(log);
        let Err(error) = result else {
            audit.written(batch.len());
            self.error = None;
            return Ok(Next::After(GATHER));
        };
        if self.error.is_none() {
            tracing::error!(%error, "the audit log cannot be written; requests are refused until it can");
        }
        audit.failed();
        let problem = Problem::new("the audit log cannot be written", &error, RETRY).without_backoff();
        (self.batch, self.error) = (batch, Some(error));
        Err(problem)
    }
}
