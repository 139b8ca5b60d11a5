//! The queue of audit records between requests and the writer of the log.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use admin_api::audit::AuditRecord;
use futures_util::{Stream, StreamExt, stream};
use http::Request;
use platform::clock::Clock;
use s3_client::dates;
use tokio::sync::watch::Sender;
use types::ids::RequestId;

use super::note::AuditNote;

/// With this many records queued, reads wait for the writer too.
const BACKLOG_MAX: usize = 4_096;

/// The records of one process that are not durable yet. All threads may share it.
#[derive(Default)]
pub struct Trail {
    is_enabled: AtomicBool,
    is_failing: AtomicBool,
    queue: Mutex<Vec<AuditRecord>>,
    /// Records queued since the process started.
    queued: Sender<u64>,
    /// How many of them are durable.
    durable: Sender<u64>,
}

/// The log cannot be written, so the request must not run.
#[derive(Debug, thiserror::Error)]
#[error("The audit log cannot be written, so requests are refused. The server's log says why.")]
pub struct LogFailing;

/// The record of a request in flight. It is queued when it is dropped.
pub struct PendingRecord {
    trail: Arc<Trail>,
    note: AuditNote,
}

impl Trail {
    /// Starts collecting. The caller must take the records with [`Trail::next_batch`].
    pub fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Starts the record of a request and attaches its note; `None` if no log is kept.
    pub fn begin<B>(
        self: &Arc<Trail>,
        request: &mut Request<B>,
        source: Option<IpAddr>,
        id: RequestId,
        clock: &Clock,
    ) -> Result<Option<PendingRecord>, LogFailing> {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return Ok(None);
        }
        if self.is_failing.load(Ordering::Relaxed) {
            return Err(LogFailing);
        }
        let note = AuditNote::new(AuditRecord {
            time: dates::iso8601(clock.unix_ms()),
            source: source.map(|address| address.to_string()).unwrap_or_default(),
            action: format!("http:{:.16}", request.method().as_str()),
            read_only: request.method().is_safe(),
            request_id: id.to_string(),
            ..AuditRecord::default()
        });
        request.extensions_mut().insert(note.clone());
        Ok(Some(PendingRecord { trail: self.clone(), note }))
    }

    pub fn push(&self, record: AuditRecord) {
        if self.is_enabled.load(Ordering::Relaxed) {
            self.queued.send_modify(|count| {
                self.queue().push(record);
                *count += 1;
            });
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        self.queue().len() > BACKLOG_MAX
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Waits until the records queued so far are durable.
    pub async fn flushed(&self) {
        let queued = *self.queued.borrow();
        let _ = self.durable.subscribe().wait_for(|durable| *durable >= queued).await;
    }

    /// Waits for records and takes them all.
    pub async fn next_batch(&self) -> Vec<AuditRecord> {
        let _ = self.queued.subscribe().wait_for(|_| !self.queue().is_empty()).await;
        std::mem::take(&mut self.queue())
    }

    /// The writer has made a batch of `count` records durable.
    pub fn written(&self, count: usize) {
        self.is_failing.store(false, Ordering::Relaxed);
        self.durable.send_modify(|durable| *durable += count as u64);
    }

    /// The writer has failed and will try the same batch again.
    pub fn failed(&self) {
        self.is_failing.store(true, Ordering::Relaxed);
    }

    fn queue(&self) -> MutexGuard<'_, Vec<AuditRecord>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingRecord {
    /// Queues the record with the response's status. For a change, waits until it is durable.
    pub async fn finish(self, status: u16) {
        let trail = self.trail.clone();
        let mut is_change = false;
        self.note.edit(|record| (record.status, is_change) = (status, !record.read_only));
        drop(self);
        if is_change || trail.is_behind() {
            trail.flushed().await;
        }
    }

    /// Finishes the record just before `body` ends, because the work of a delayed reply may still fail.
    pub fn finish_after<S: Stream>(self, status: u16, body: S) -> impl Stream<Item = S::Item> {
        body.chain(stream::once(self.finish(status)).flat_map(|()| stream::empty()))
    }

    /// Drops the pending record without writing it to the audit log.
    pub fn discard(mut self) {
        self.note = AuditNote::default();
    }
}

impl Drop for PendingRecord {
    fn drop(&mut self) {
        self.note.edit(|record| {
            if record.status == 0 {
                record.error = "Interrupted".to_owned();
            }
            self.trail.push(std::mem::take(record));
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use platform::sim::{SimOptions, Simulation};

    use super::*;

    #[test]
    fn a_change_waits_for_its_record_and_a_failing_log_admits_nothing() {
        let simulation = Simulation::new(1, SimOptions::default());
        let platform = simulation.platform();
        let trail = Arc::new(Trail::default());
        trail.enable();
        let begin = || trail.begin(&mut Request::put("/").body(()).unwrap(), None, RequestId(1), platform.clock());
        drop(begin());
        let mut answered = pin!(begin().unwrap().unwrap().finish(200));
        assert!(answered.as_mut().now_or_never().is_none());
        let batch = trail.next_batch().now_or_never().unwrap();
        assert_eq!((batch[0].error.as_str(), batch[1].status), ("Interrupted", 200));
        trail.failed();
        assert!(begin().is_err() && answered.as_mut().now_or_never().is_none());
        trail.written(batch.len());
        assert!(answered.now_or_never().is_some() && begin().is_ok());
    }

    #[test]
    fn a_delayed_reply_is_recorded_with_its_late_error_before_it_ends() {
        let simulation = Simulation::new(1, SimOptions::default());
        let trail = Arc::new(Trail::default());
        let mut request = Request::put("/").body(()).unwrap();
        trail.enable();
        let pending = trail.begin(&mut request, None, RequestId(1), simulation.platform().clock()).unwrap().unwrap();
        let note = pending.note.clone();
        let work = stream::iter([bytes::Bytes::from("<Error/>")]).inspect(move |_| note.error("InternalError"));
        let mut sent = pin!(pending.finish_after(200, work).count());
        assert_eq!((&mut sent).now_or_never(), None);
        assert_eq!(trail.next_batch().now_or_never().unwrap()[0].error, "InternalError");
        trail.written(1);
        assert_eq!(sent.now_or_never(), Some(1));
    }
}
