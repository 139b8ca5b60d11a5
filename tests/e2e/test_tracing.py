"""OpenTelemetry traces, as a collector on loopback receives them."""

import http.server
import json
import threading

import pytest

from harness import Server, noise, wait_for
from identities import new_account
from raw import Raw
from signs import running

PARENT = "00000000000000ab"


class Collector(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Export)
        self.documents, self.status, self.answering = [], 200, threading.Event()
        self.answering.set()

    def spans(self, **fields) -> list:
        spans = [span for one in self.documents for span in one["resourceSpans"][0]["scopeSpans"][0]["spans"]]
        return [span for span in spans if span.items() >= fields.items()]


class Export(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["content-type"]) == ("/v1/traces", "application/json")
        self.server.documents.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.server.answering.wait()
        self.send_response(self.server.status)
        self.end_headers()


@pytest.fixture
def collector():
    with Collector() as collector:
        threading.Thread(target=collector.serve_forever, args=(0.05,), daemon=True).start()
        yield collector
        collector.answering.set()
        collector.shutdown()


@pytest.fixture
def server(tmp_path, collector):
    flags = ("--bucket", "private", "--otlp-endpoint", f"http://127.0.0.1:{collector.server_port}")
    with running(Server(tmp_path, dirs=1, extra=flags)) as server:
        yield server


def test_a_request_joins_the_trace_of_its_client(server, collector):
    raw, trace = Raw(server.access), "1" * 32
    raw.send("HEAD", "/private", headers={"traceparent": f"00-{trace}-{PARENT}-00"})
    put = raw.send("PUT", "/private/key", headers={"traceparent": f"00-{trace}-{PARENT}-01"}, body=noise("trace", 3 << 20))
    raw.send("GET", "/private/key", headers={"traceparent": "malformed"})
    [own] = wait_for("the GET is exported", lambda: collector.spans(name="S3.GetObject"))
    assert own["traceId"] != trace and own["parentSpanId"] == ""
    [joined] = wait_for("the PUT is exported", lambda: collector.spans(traceId=trace, parentSpanId=PARENT))
    assert joined["name"] == "S3.PutObject" and put.headers["x-amz-request-id"] in str(joined["attributes"])
    calls = collector.spans(traceId=trace, parentSpanId=joined["spanId"])
    assert {"append", "propose"} <= {call["name"] for call in calls}
    assert all(joined["startTimeUnixNano"] <= call["startTimeUnixNano"] <= call["endTimeUnixNano"] <= joined["endTimeUnixNano"] for call in calls)
    assert "private" not in str(collector.spans())

    collector.status = 503
    assert raw.send("HEAD", "/private").status == 200
    wait_for("the refused span is counted", lambda: server.metrics()["bixi_traces_dropped_total"])


@pytest.mark.long
def test_a_collector_that_hangs_costs_spans_and_no_requests(server, collector):
    collector.answering.clear()
    raw = Raw(server.access)
    assert all(raw.send("HEAD", "/private").status == 200 for _ in range(2500))
    metrics = server.metrics()
    assert metrics["bixi_traces_queued"] <= 2048 and metrics["bixi_traces_dropped_total"] > 0


@pytest.mark.long
def test_an_account_that_fills_the_queue_loses_only_its_own_traces(server, collector):
    greedy, modest, trace = new_account(server), new_account(server), "2" * 32
    collector.answering.clear()
    assert all(greedy.raw.send("GET", "/").status == 200 for _ in range(2500))
    modest.raw.send("GET", "/", headers={"traceparent": f"00-{trace}-{PARENT}-01"})
    collector.answering.set()
    wait_for("its trace is exported", lambda: collector.spans(traceId=trace))
    assert server.metrics()["bixi_traces_dropped_total"] > 0


@pytest.mark.long
def test_the_export_fits_the_messages_of_otlp(server, collector):
    service = pytest.importorskip("opentelemetry.proto.collector.trace.v1.trace_service_pb2")
    json_format = pytest.importorskip("google.protobuf.json_format")
    server.client().list_buckets()
    document = wait_for("an export", lambda: collector.documents)[0]
    span = json_format.ParseDict(document, service.ExportTraceServiceRequest()).resource_spans[0].scope_spans[0].spans[0]
    assert (span.name, span.kind) == ("S3.ListBuckets", span.SPAN_KIND_SERVER)
