//! Connection timeouts for slow heads, idle clients and stalled readers, and the tracking of requests in flight.
//!
//! ```text
//! Idle --first byte--> Head --service called--> InFlight --last byte out--> Idle
//! ```
//!
//! The stream reports its activity, and the connection's task sleeps until the next deadline. Time spent on storage
//! does not count against the client. A client may stop reading a response for hours. After a while its connection
//! counts as idle: it is evicted if a new one arrives while all others are busy, or if its memory is needed.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Request;
use platform::clock::Instant;
use platform::connection_limiter::Permit;
use platform::fair_budget::Holder;
use platform::net::Stream;
use telemetry::trace::span::RequestSpan;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use types::ids::RequestId;

use crate::access_log::record::{AccessRecord, LoggedResponse, without_secrets};
use crate::body::request_body::RequestBody;
use crate::config::Config;
use crate::gateway::Gateway;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Idle,
    Head,
    InFlight,
}

/// One connection, as its task and its stream both see it.
pub struct Watch {
    phase: Cell<Phase>,
    since: Cell<Instant>,
    /// Since when the client has read nothing of the response.
    stalled: Cell<Option<Instant>>,
    /// It has stalled long enough to be evictable.
    is_paused: Cell<bool>,
    pub permit: Rc<Permit>,
}

impl Watch {
    /// A connection that was just accepted: its first head is due.
    pub fn new(now: Instant, permit: Permit) -> Watch {
        Watch {
            phase: Cell::new(Phase::Head),
            since: Cell::new(now),
            stalled: Cell::new(None),
            is_paused: Cell::new(false),
            permit: Rc::new(permit),
        }
    }

    /// When [`Watch::is_over`] has to be asked.
    pub fn deadline(&self, config: &Config) -> Option<Instant> {
        match self.phase.get() {
            Phase::Idle => Some(self.since.get() + config.idle_timeout()),
            Phase::Head => Some(self.since.get() + config.header_timeout()),
            Phase::InFlight if self.is_paused.get() => None,
            Phase::InFlight => self.stalled.get().map(|since| since + config.body_timeout()),
        }
    }

    /// Called after the deadline: whether to close the connection. A client that pauses during a response only becomes
    /// evictable.
    pub fn is_over(&self) -> bool {
        match (self.phase.get(), self.stalled.get()) {
            (Phase::InFlight, Some(since)) => {
                self.is_paused.set(true);
                self.permit.pauses(since);
                false
            }
            _ => true,
        }
    }

    fn enter(&self, phase: Phase, now: Instant) {
        self.phase.set(phase);
        self.since.set(now);
        if phase == Phase::InFlight {
            self.permit.works();
        } else {
            self.permit.waits(now);
        }
    }
}

pub struct WatchedStream {
    stream: Stream,
    watch: Rc<Watch>,
    gateway: Rc<Gateway>,
}

impl WatchedStream {
    pub fn new(stream: Stream, watch: Rc<Watch>, gateway: Rc<Gateway>) -> WatchedStream {
        WatchedStream { stream, watch, gateway }
    }

    fn note_write<T>(&self, progress: &Poll<T>) {
        match (progress, self.watch.stalled.get()) {
            (Poll::Pending, None) => self.watch.stalled.set(Some(self.gateway.platform.clock().now())),
            (Poll::Ready(_), Some(_)) => {
                self.watch.stalled.set(None);
                if self.watch.is_paused.replace(false) && self.watch.phase.get() == Phase::InFlight {
                    self.watch.permit.works();
                }
            }
            _ => {}
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let result = Pin::new(&mut self.stream).poll_read(cx, out);
        if self.watch.phase.get() == Phase::Idle && out.filled().len() > before {
            self.watch.enter(Phase::Head, self.gateway.platform.clock().now());
        }
        result
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_write(&result);
        result
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.note_write(&result);
        result
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The access log is what goes to this target: `BIXI_LOG=warn,access=info`.
const ACCESS: &str = "access";

/// A request in flight; counted and logged when its last byte is out.
pub struct Tracked {
    gateway: Rc<Gateway>,
    watch: Rc<Watch>,
    start: Instant,
    request: RequestId,
    /// The method and request target, if the access log is on.
    line: Option<String>,
    outcome: RefCell<Outcome>,
    sent_bytes: Cell<u64>,
    span: Option<Box<RequestSpan>>,
    /// For the bucket's access log.
    pub record: Option<Box<AccessRecord>>,
}

struct Outcome {
    operation: &'static str,
    status: u16,
    access_key: Option<String>,
    holder: Holder,
}

impl Tracked {
    /// Starts tracking a request, when hyper hands it to the service.
    pub fn start(gateway: &Rc<Gateway>, watch: &Rc<Watch>, id: RequestId, request: &Request<RequestBody>) -> Tracked {
        let start = gateway.platform.clock().now();
        watch.enter(Phase::InFlight, start);
        gateway.metrics.lock().in_flight += 1;
        Tracked {
            gateway: gateway.clone(),
            watch: watch.clone(),
            start,
            request: id,
            line: tracing::enabled!(target: ACCESS, tracing::Level::INFO)
                .then(|| format!("{} {}", request.method(), without_secrets(request.uri()))),
            outcome: RefCell::new(Outcome {
                operation: "Unknown",
                status: 0,
                access_key: None,
                holder: Holder::Unknown,
            }),
            sent_bytes: Cell::new(0),
            span: gateway.config.traces.as_ref().and_then(|sink| sink.begin(&gateway.platform, id, request)),
            record: None,
        }
    }

    pub fn request(&self) -> RequestId {
        self.request
    }

    pub fn outcome(&self, operation: &'static str, status: u16, access_key: Option<String>, holder: Holder) {
        *self.outcome.borrow_mut() = Outcome { operation, status, access_key, holder };
    }

    /// Body bytes were handed to the connection.
    pub fn sent(&self, len: u64) {
        self.gateway.metrics.lock().sent_bytes += len;
        self.sent_bytes.update(|sent| sent.saturating_add(len));
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let now = self.gateway.platform.clock().now();
        let took = now.saturating_since(self.start);
        let outcome = self.outcome.borrow();
        let request = self.request;
        let operation = outcome.operation;
        let status = outcome.status;
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.gateway.metrics.lock().count(operation, status, took_us);
        if operation != "Health" {
            self.gateway.platform.meters().s3.record(took);
        }
        self.gateway.metrics.lock().in_flight -= 1;
        self.watch.enter(Phase::Idle, now);
        if took > Duration::from_millis(self.gateway.config.slow_request_ms) {
            let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(%request, operation, status, took_ms, "slow request");
        }
        if let Some((sink, span)) = self.gateway.config.traces.as_ref().zip(self.span.take()) {
            sink.end(&self.gateway.platform, outcome.holder, span, operation, status);
        }
        if let Some(record) = &self.record {
            let Gateway { objects, access_log, host_id, .. } = &*self.gateway;
            let response = LoggedResponse { request, host_id, status, sent_bytes: self.sent_bytes.get(), took };
            record.finish(objects, &mut access_log.borrow_mut(), &response);
        }
        if let Some(line) = &self.line {
            let access_key = outcome.access_key.as_deref().unwrap_or("-");
            let sent_bytes = self.sent_bytes.get();
            // Client input is quoted to prevent log injection.
            tracing::info!(target: ACCESS, %request, operation, status, took_us, sent_bytes, access_key, ?line);
        }
    }
}
