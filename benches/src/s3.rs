//! `bixi bench s3`: loads a running server through S3 and reports throughput and latency.
//!
//! Bodies are random and made once; requests are signed one by one with an unsigned payload.
//! Latencies are of whole requests.
//!
//! Reads are hot (a working set, over and over: the server's cache has it soon) or cold (each object once: writes fill
//! no cache, and data files are read past the page cache where the file system lets them). Objects that are stored in the
//! metadata are cold only after a restart of the server.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hdrhistogram::Histogram;
use platform::Platform;
use platform::clock::Instant;
use s3_client::signer::{Signer, UNSIGNED_PAYLOAD, Unsigned};
use serde_json::{Value, json};
use types::size::format_size;

use crate::lean_http::{LeanHttp, LeanHttpError, ResponseSummary, request_head};
use crate::{BenchError, limits};

/// The largest working set of reads in bytes, followed by its smallest and largest number of objects.
const WORKING_SET: u64 = 64 << 20;
const OBJECTS_MIN: u64 = 16;
const OBJECTS_MAX: u64 = 1_000;
/// The most bytes, followed by the most objects, that a run of cold reads covers. Each object is read once.
const COLD_SET: u64 = 1 << 30;
const COLD_OBJECTS_MAX: u64 = 50_000;
/// Cold reads step through the objects by this prime, which is larger than any number of objects. So each object is
/// read once, and not right after its neighbour on the disk.
const COLD_STRIDE: u64 = 2_654_435_761;
/// Keys a list is measured over.
const LIST_KEYS: u64 = 5_000;
/// The upper bound of the latency histogram.
const LATENCY_MAX_US: u64 = 120_000_000;

/// What `bixi bench s3` does.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum BenchOperation {
    /// Write objects
    Put,
    /// Read objects of a working set
    Get,
    /// List a bucket in pages of 1000 keys
    List,
    /// Write objects by multipart uploads, one part after the other
    Multipart,
}

impl BenchOperation {
    pub fn is_write(self) -> bool {
        matches!(self, BenchOperation::Put | BenchOperation::Multipart)
    }
}

pub struct S3Bench<'a> {
    /// HOST:PORT of the server, which speaks plain HTTP.
    pub addr: &'a str,
    /// Makes the signer of one worker.
    pub signer: &'a dyn Fn() -> Signer,
    pub bucket: &'a str,
    /// The bucket has the objects that are read or listed already. Otherwise it is empty.
    pub is_filled: bool,
    /// A directory on the server's disk, where the machine's limits are measured.
    pub disk: &'a Path,
    pub op: BenchOperation,
    pub size: u64,
    /// The part size of a multipart upload, which must not be 0.
    pub part_size: u64,
    pub concurrency: u32,
    pub secs: u64,
    /// Each object is read once.
    pub cold: bool,
    /// Objects that are read or listed; by default a fair set for their size.
    pub objects: Option<u64>,
}

struct Load {
    platform: Platform,
    addr: String,
    bucket: String,
    body: Bytes,
    part_len: usize,
    objects: u64,
    /// Present for cold reads: how many objects have been read so far, each of them once.
    cold: Option<Cell<u64>>,
    end: Instant,
    op: BenchOperation,
    result: RefCell<Figures>,
}

impl Load {
    /// Whether reads are cold and every object has been requested.
    fn is_all_read(&self) -> bool {
        self.cold.as_ref().is_some_and(|read| read.get() >= self.objects)
    }

    fn next_object(&self) -> u64 {
        match &self.cold {
            Some(read) => read.replace(read.get() + 1) * COLD_STRIDE % self.objects,
            None => self.platform.random().below(self.objects),
        }
    }
}

struct Figures {
    latency_us: Histogram<u64>,
    requests: u64,
    errors: u64,
    bytes: u64,
    keys: u64,
    first_error: Option<String>,
}

/// Runs the load and returns its report.
pub async fn measure(platform: &Platform, args: &S3Bench<'_>) -> Result<Value, BenchError> {
    let size = usize::try_from(args.size).map_err(|_| BenchError::Usage("--size is too large"))?;
    let mut body = vec![0; if args.op == BenchOperation::List { 0 } else { size }];
    platform.random().fill(&mut body);
    let objects = match args.op {
        BenchOperation::Put | BenchOperation::Multipart => 0,
        BenchOperation::Get if args.cold => (COLD_SET / args.size.max(1)).clamp(OBJECTS_MIN, COLD_OBJECTS_MAX),
        BenchOperation::Get => (WORKING_SET / args.size.max(1)).clamp(OBJECTS_MIN, OBJECTS_MAX),
        BenchOperation::List => LIST_KEYS,
    };
    let objects = args.objects.filter(|_| objects > 0).unwrap_or(objects);
    let load = |end: Instant, op: BenchOperation| {
        Rc::new(Load {
            platform: platform.clone(),
            addr: args.addr.to_owned(),
            bucket: args.bucket.to_owned(),
            body: Bytes::from(body.clone()),
            part_len: args.part_size.min(args.size).max(1) as usize,
            objects,
            cold: args.cold.then(Cell::default),
            end,
            op,
            result: RefCell::new(Figures {
                latency_us: Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("the bounds are valid"),
                requests: 0,
                errors: 0,
                bytes: 0,
                keys: 0,
                first_error: None,
            }),
        })
    };
    if objects > 0 && !args.is_filled {
        fill(args, &load(Instant(u64::MAX), BenchOperation::Put)).await?;
    }
    let upload = args.op.is_write();
    let limit_size = if args.op == BenchOperation::List { 250 << 10 } else { size };
    let mut limit = limits::measure(platform, limit_size, args.concurrency, args.disk, upload).await;
    if args.cold {
        let reads = limits::direct_reads(platform, args.disk, size, args.concurrency).await;
        limit["disk_read_direct_per_sec"] = json!(reads.map(f64::round));
    }
    let start = platform.clock().now();
    let load = load(start + Duration::from_secs(args.secs), args.op);
    join_all((0..args.concurrency).map(|worker| work(load.clone(), (args.signer)(), worker))).await;
    let seconds = platform.clock().now().saturating_since(start).as_secs_f64();
    let figures = load.result.borrow();
    if figures.requests == 0 {
        let why = figures.first_error.clone().unwrap_or_else(|| "nothing was answered in time".to_owned());
        return Err(BenchError::Failed(format!("no request succeeded: {why}")));
    }
    Ok(report(&figures, args, seconds, limit))
}

fn report(figures: &Figures, args: &S3Bench<'_>, seconds: f64, limit: Value) -> Value {
    let op = match args.op {
        BenchOperation::Put => "put",
        BenchOperation::Get => "get",
        BenchOperation::List => "list",
        BenchOperation::Multipart => "multipart",
    };
    let rounded = |value: f64| (value * 10.0).round() / 10.0;
    // For listings, count keys and not pages.
    let done = if args.op == BenchOperation::List { figures.keys } else { figures.requests };
    json!({
        "schema": 1,
        "op": op,
        "bucket": args.bucket,
        "cold": args.cold,
        "size_bytes": args.size,
        "concurrency": args.concurrency,
        "secs": rounded(seconds),
        "ops_per_sec": rounded(done as f64 / seconds),
        "requests": figures.requests,
        "requests_per_sec": rounded(figures.requests as f64 / seconds),
        "p50_us": figures.latency_us.value_at_quantile(0.5),
        "p99_us": figures.latency_us.value_at_quantile(0.99),
        "mib_per_sec": rounded(figures.bytes as f64 / seconds / f64::from(1 << 20)),
        "errors": figures.errors,
        "first_error": figures.first_error,
        "limit": limit,
    })
}

/// A report as lines for people.
pub fn as_text(report: &Value) -> String {
    let number = |name: &str| report[name].as_f64().unwrap_or(0.0);
    let unit = match report["op"].as_str() {
        Some("list") => "keys",
        Some("multipart") => "uploads",
        _ => "requests",
    };
    format!(
        "{}{} of {} at concurrency {}: {:.0} {unit}/s, {:.1} MiB/s, p50 {} us, p99 {} us, {} errors\nlimit: {}",
        if report["cold"] == true { "cold " } else { "" },
        report["op"].as_str().unwrap_or(""),
        format_size(report["size_bytes"].as_u64().unwrap_or(0)),
        report["concurrency"],
        number("ops_per_sec"),
        number("mib_per_sec"),
        report["p50_us"],
        report["p99_us"],
        report["errors"],
        report["limit"],
    )
}

/// One worker: a connection, one request after the other.
async fn work(load: Rc<Load>, signer: Signer, worker: u32) {
    let mut lean = None;
    let mut number = 0u64;
    let mut token: Option<String> = None;
    while load.platform.clock().now() < load.end && !load.is_all_read() {
        let connection = match lean.take() {
            Some(connection) => Ok(connection),
            None => LeanHttp::open(&load.platform, &load.addr).await,
        };
        let mut connection = match connection {
            Ok(connection) => connection,
            Err(error) => {
                count_error(&load, error.to_string());
                load.platform.clock().sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let start = load.platform.clock().now();
        number += 1;
        let new_key = || format!("{worker:04}-{number:010}");
        let outcome = match load.op {
            BenchOperation::Put => put(&load, &signer, &mut connection, new_key()).await,
            BenchOperation::Multipart => upload(&load, &signer, &mut connection, new_key()).await,
            BenchOperation::Get => get(&load, &signer, &mut connection).await,
            BenchOperation::List => list(&load, &signer, &mut connection, &mut token).await,
        };
        match outcome {
            Ok(heard) if heard.status == 200 => {
                let took = load.platform.clock().now().saturating_since(start);
                let mut figures = load.result.borrow_mut();
                let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                figures.latency_us.saturating_record(took_us);
                figures.requests += 1;
                figures.bytes += heard.len;
                lean = Some(connection);
            }
            Ok(heard) => {
                count_error(&load, format!("status {}", heard.status));
                lean = Some(connection);
                load.platform.clock().sleep(Duration::from_millis(5)).await;
            }
            Err(error) => count_error(&load, error.to_string()),
        }
    }
}

fn count_error(load: &Load, why: String) {
    let mut figures = load.result.borrow_mut();
    figures.errors += 1;
    figures.first_error.get_or_insert(why);
}

type Outcome = Result<ResponseSummary, LeanHttpError>;

async fn put(load: &Load, signer: &Signer, lean: &mut LeanHttp, key: String) -> Outcome {
    let head = head(load, signer, "PUT", &format!("/{}/{key}", load.bucket), &[], load.body.len());
    let mut heard = lean.exchange(&head, &load.body, &mut |_| {}).await?;
    heard.len = load.body.len() as u64;
    Ok(heard)
}

/// A whole multipart upload. Ends with the first response that is not a 200.
async fn upload(load: &Load, signer: &Signer, lean: &mut LeanHttp, key: String) -> Outcome {
    let path = format!("/{}/{key}", load.bucket);
    let (heard, text) = post(load, signer, lean, &path, ("uploads".to_owned(), String::new()), String::new()).await?;
    let Some(id) = element(&text, "UploadId") else { return lacks(heard, "UploadId") };
    let upload = ("uploadId".to_owned(), s3_client::uri::encode(id));
    let mut parts = String::new();
    for (number, start) in (1u32..).zip((0..load.body.len().max(1)).step_by(load.part_len)) {
        let part = load.body.slice(start..load.body.len().min(start + load.part_len));
        let query = [("partNumber".to_owned(), number.to_string()), upload.clone()];
        let heard = lean.exchange(&head(load, signer, "PUT", &path, &query, part.len()), &part, &mut |_| {}).await?;
        let Some(etag) = lean.header("etag") else { return lacks(heard, "ETag") };
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    let (heard, text) = post(load, signer, lean, &path, upload, document).await?;
    // A completion can fail with status 200.
    match element(&text, "ETag") {
        Some(_) => Ok(ResponseSummary { len: load.body.len() as u64, ..heard }),
        None => lacks(heard, "ETag"),
    }
}

/// Returns the response with its text.
async fn post(
    load: &Load,
    signer: &Signer,
    lean: &mut LeanHttp,
    path: &str,
    parameter: (String, String),
    document: String,
) -> Result<(ResponseSummary, String), LeanHttpError> {
    let head = head(load, signer, "POST", path, &[parameter], document.len());
    let mut text = Vec::new();
    let heard = lean.exchange(&head, &document.into(), &mut |bytes| text.extend_from_slice(bytes)).await?;
    Ok((heard, String::from_utf8_lossy(&text).into_owned()))
}

/// The outcome of a response that lacks something expected. A refusal is counted by its status, and a success counts as
/// an error.
fn lacks(heard: ResponseSummary, what: &str) -> Outcome {
    if heard.status == 200 { Err(LeanHttpError(format!("a response has no {what}"))) } else { Ok(heard) }
}

/// The text of the first element of this name.
fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

async fn get(load: &Load, signer: &Signer, lean: &mut LeanHttp) -> Outcome {
    let key = key_of(load.next_object());
    let head = head(load, signer, "GET", &format!("/{}/{key}", load.bucket), &[], 0);
    let heard = lean.exchange(&head, &Bytes::new(), &mut |_| {}).await?;
    if heard.status == 200 && heard.len != load.body.len() as u64 {
        count_error(load, format!("an object of {} bytes instead of {}", heard.len, load.body.len()));
    }
    Ok(heard)
}

async fn list(load: &Load, signer: &Signer, lean: &mut LeanHttp, token: &mut Option<String>) -> Outcome {
    let mut query = vec![("list-type".to_owned(), "2".to_owned())];
    if let Some(token) = token.take() {
        query.push(("continuation-token".to_owned(), s3_client::uri::encode(&token)));
    }
    let head = head(load, signer, "GET", &format!("/{}", load.bucket), &query, 0);
    let mut page = Vec::with_capacity(400 << 10);
    let heard = lean.exchange(&head, &Bytes::new(), &mut |bytes| page.extend_from_slice(bytes)).await?;
    let text = String::from_utf8_lossy(&page);
    load.result.borrow_mut().keys += text.matches("<Key>").count() as u64;
    *token = element(&text, "NextContinuationToken").map(str::to_owned);
    Ok(heard)
}

fn key_of(number: u64) -> String {
    format!("set-{number:010}")
}

/// A signed request's bytes up to its body.
fn head(load: &Load, signer: &Signer, method: &str, path: &str, query: &[(String, String)], len: usize) -> Vec<u8> {
    let request = Unsigned { method, path, query, headers: &[], payload_hash: UNSIGNED_PAYLOAD };
    request_head(signer, &request, len, load.platform.clock().unix_ms())
}

/// Uploads the objects that are read or listed later.
async fn fill(args: &S3Bench<'_>, load: &Rc<Load>) -> Result<(), BenchError> {
    let next = Rc::new(std::cell::Cell::new(0u64));
    let workers = (0..args.concurrency.max(8)).map(|_| {
        let load = load.clone();
        let next = next.clone();
        let signer = (args.signer)();
        async move {
            let mut lean = LeanHttp::open(&load.platform, &load.addr).await?;
            while next.get() < load.objects {
                let number = next.get();
                next.set(number + 1);
                let heard = put(&load, &signer, &mut lean, key_of(number)).await?;
                if heard.status != 200 {
                    count_error(&load, format!("status {} for an object of the working set", heard.status));
                }
            }
            Ok::<_, LeanHttpError>(())
        }
    });
    for result in join_all(workers).await {
        result.map_err(|error| BenchError::Caused("cannot upload the working set", error.into()))?;
    }
    match load.result.borrow().first_error.clone() {
        None => Ok(()),
        Some(why) => Err(BenchError::Failed(format!("cannot upload the working set: {why}"))),
    }
}
