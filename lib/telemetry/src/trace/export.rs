//! Sends spans to a collector by OTLP/HTTP, in its JSON encoding.

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use platform::Platform;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Portion};
use platform::tls::ClientTls;
use platform::worker::{Next, Problem, StepResult, Worker};
use s3_client::egress::{Egress, EgressError, Url};
use s3_client::proxy::ProxyRule;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::span::{RequestSpan, TraceSink};

/// Traced requests that may wait, and that go into one POST.
const QUEUE_MAX: usize = 2048;
const BATCH_MAX: usize = 128;
/// The pause in which a batch gathers, and that after a failure.
const GATHER: Duration = Duration::from_millis(200);
const BACKOFF: Duration = Duration::from_secs(2);
/// OTLP's numbers for the kinds of spans and for the status of one that failed.
const KIND_SERVER: u8 = 2;
const KIND_CLIENT: u8 = 3;
const STATUS_ERROR: u8 = 2;

/// Where traces are posted. The endpoint may be given with or without `/v1/traces`.
pub fn traces_url(endpoint: &str) -> Result<Url, EgressError> {
    Url::parse(endpoint)?;
    Url::parse(&format!("{}/v1/traces", endpoint.trim_end_matches('/').trim_end_matches("/v1/traces")))
}

/// Starts the exporter for one request in `one_in`. The caller has checked `endpoint` with [`traces_url`].
pub fn start(
    platform: &Platform,
    endpoint: &str,
    one_in: NonZeroU64,
    tls: Option<ClientTls>,
    proxy: Option<ProxyRule>,
) -> Option<TraceSink> {
    let url = traces_url(endpoint).ok()?;
    // The operator chose this host. Allowing it here does not open it to URLs that users choose.
    let egress = Egress::new(platform, vec![url.host().to_owned()], tls).with_proxy(proxy);
    let (queue, spans) = mpsc::unbounded_channel();
    let sink = TraceSink { queue, places: FairBudget::new(QUEUE_MAX), one_in, dropped: Default::default() };
    platform.spawn_worker(Exporter {
        platform: platform.clone(),
        egress,
        url,
        spans,
        sink: sink.clone(),
        failure: None,
    });
    Some(sink)
}

struct Exporter {
    platform: Platform,
    egress: Egress,
    url: Url,
    spans: mpsc::UnboundedReceiver<(Box<RequestSpan>, Portion)>,
    sink: TraceSink,
    failure: Option<String>,
}

impl Worker for Exporter {
    fn name(&self) -> String {
        "trace-export".to_owned()
    }

    fn state(&self) -> String {
        self.failure.clone().unwrap_or_else(|| "exporting".to_owned())
    }

    async fn step(&mut self) -> StepResult {
        let mut batch = Vec::new();
        let count = self.spans.recv_many(&mut batch, BATCH_MAX).await;
        let encode = move || document(batch.iter().flat_map(|(request, _)| spans(request)).collect());
        let body = self.platform.blocking_pool().run(encode).await;
        let headers = [("content-type".to_owned(), "application/json".to_owned())];
        let failure = match self.egress.fetch("POST", &self.url, &headers, body).await {
            Ok((status, _)) if status.is_success() => {
                self.failure = None;
                return Ok(if count == BATCH_MAX { Next::Now } else { Next::After(GATHER) });
            }
            Ok((status, _)) => format!("the collector answered {status}"),
            Err(error) => error.to_string(),
        };
        self.sink.dropped.fetch_add(count as u64, Ordering::Relaxed);
        if self.failure.replace(failure.clone()).is_none() {
            tracing::warn!(failure, "traces are dropped until the collector takes them again");
        }
        Err(Problem::new("traces were dropped", failure, BACKOFF))
    }
}

fn document(spans: Vec<Value>) -> Bytes {
    let attributes = [
        attribute("service.name", "bixi"),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("host.name", &platform::hardware::host_name()),
    ];
    let scope = json!({"scope": {"name": "bixi"}, "spans": spans});
    json!({"resourceSpans": [{"resource": {"attributes": attributes}, "scopeSpans": [scope]}]}).to_string().into()
}

/// The request's span, whose id is the request id, and those of its calls.
fn spans(request: &RequestSpan) -> Vec<Value> {
    let unix_ns = |at: Instant| {
        (Duration::from_millis(request.start_unix_ms) + at.saturating_since(request.during.start))
            .as_nanos()
            .to_string()
    };
    let span = |index: u64, name: &str, during: &Range<Instant>, failed: bool, attributes: &[Value]| {
        let (kind, parent) =
            if index == 0 { (KIND_SERVER, request.parent) } else { (KIND_CLIENT, Some(request.request.0)) };
        json!({
            "traceId": format!("{:032x}", request.trace),
            "spanId": format!("{:016x}", request.request.0.wrapping_add(index)),
            "parentSpanId": parent.map(|parent| format!("{parent:016x}")).unwrap_or_default(),
            "name": name,
            "kind": kind,
            "startTimeUnixNano": unix_ns(during.start),
            "endTimeUnixNano": unix_ns(during.end),
            "attributes": attributes,
            "status": {"code": if failed { STATUS_ERROR } else { 0 }},
        })
    };
    let attributes = [
        attribute("http.request.method", request.method.as_str()),
        attribute("aws.request_id", &request.request.to_string()),
        json!({"key": "http.response.status_code", "value": {"intValue": request.status.to_string()}}),
    ];
    let root = span(0, &format!("S3.{}", request.operation), &request.during, request.status >= 500, &attributes);
    let calls = (1..).zip(&request.calls).map(|(index, call)| {
        span(index, call.name, &call.during, call.failed, &[attribute("server.address", &call.address)])
    });
    std::iter::once(root).chain(calls).collect()
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}
