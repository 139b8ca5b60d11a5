//! Decides which requests are traced, and queues their spans.

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::{Method, Request};
use platform::Platform;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Holder, Portion};
use platform::spans::CallSpan;
use tokio::sync::mpsc;
use types::ids::RequestId;

/// The queue to the exporter. Gateways on any thread may share it.
#[derive(Clone)]
pub struct TraceSink {
    pub(super) queue: mpsc::UnboundedSender<(Box<RequestSpan>, Portion)>,
    /// Each span in the queue holds one.
    pub(super) places: FairBudget,
    pub(super) one_in: NonZeroU64,
    pub(super) dropped: Arc<AtomicU64>,
}

pub struct RequestSpan {
    pub(super) trace: u128,
    pub(super) parent: Option<u64>,
    pub(super) request: RequestId,
    pub(super) method: Method,
    pub(super) operation: &'static str,
    pub(super) status: u16,
    pub(super) start_unix_ms: u64,
    pub(super) during: Range<Instant>,
    pub(super) calls: Vec<CallSpan>,
}

impl TraceSink {
    /// Starts a span if the client's `traceparent` has the sampled flag or, without that header, if the request is
    /// picked by sampling.
    pub fn begin<B>(&self, platform: &Platform, id: RequestId, request: &Request<B>) -> Option<Box<RequestSpan>> {
        let random = platform.random();
        let now = platform.clock().now();
        let (trace, parent) =
            match request.headers().get("traceparent").and_then(|text| traceparent(text.to_str().ok()?)) {
                Some((trace, parent, is_sampled)) => is_sampled.then_some((trace, Some(parent)))?,
                None if random.below(self.one_in.get()) > 0 => return None,
                None => (u128::from(id.0) << 64 | u128::from(random.next_u64().max(1)), None),
            };
        platform.call_spans().follow(id);
        Some(Box::new(RequestSpan {
            trace,
            parent,
            request: id,
            method: request.method().clone(),
            operation: "",
            status: 0,
            start_unix_ms: platform.clock().unix_ms(),
            during: now..now,
            calls: Vec::new(),
        }))
    }

    /// Ends a span and queues it, unless it is a health check's.
    pub fn end(
        &self,
        platform: &Platform,
        holder: Holder,
        mut span: Box<RequestSpan>,
        operation: &'static str,
        status: u16,
    ) {
        (span.operation, span.status, span.during.end) = (operation, status, platform.clock().now());
        span.calls = platform.call_spans().take(span.request);
        if operation != "Health"
            && self.places.try_take(holder, 1).is_none_or(|place| self.queue.send((span, place)).is_err())
        {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Traced requests that wait for the exporter.
    pub fn queued(&self) -> usize {
        self.places.used()
    }

    /// Traced requests that never reached the collector.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

/// Trace, parent and the sampled flag of a W3C `traceparent`. Versions after 00 may have further fields.
fn traceparent(text: &str) -> Option<(u128, u64, bool)> {
    let mut fields = text.split('-');
    let mut hex = |len: usize| {
        let is_hex = |field: &&str| field.len() == len && field.bytes().all(|byte| b"0123456789abcdef".contains(&byte));
        u128::from_str_radix(fields.next().filter(is_hex)?, 16).ok()
    };
    let version = hex(2)?;
    let trace = hex(32)?;
    let parent = hex(16)?;
    let flags = hex(2)?;
    let is_valid = version != 0xff && trace != 0 && parent != 0 && (version > 0 || fields.next().is_none());
    is_valid.then_some((trace, parent as u64, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    use super::traceparent;

    #[test]
    fn only_a_well_formed_traceparent_is_followed() {
        let good = format!("00-{:032x}-{:016x}-01", 0xa, 0xb);
        assert_eq!(traceparent(&good), Some((0xa, 0xb, true)));
        assert_eq!(traceparent(&format!("01{}0-more", &good[2..54])), Some((0xa, 0xb, false)));
        for bad in
            [good.replace('a', "0"), good.replace('b', "0"), good.to_uppercase(), format!("{good}-"), good[1..].into()]
        {
            assert_eq!(traceparent(&bad), None, "{bad}");
        }
    }
}
