//! An S3 store in memory, behind HTTP. It checks no signature.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::Platform;
use platform::net::Stream;
use s3_client::uri::{self, Query};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::world::{Phase, REPLICAS, StoredVersion, World};

pub const HOST: &str = "cloud";
pub const ADDRESS: &str = "cloud:9000";
/// No request takes effect later than this after its arrival.
pub const LATE_MAX: Duration = Duration::from_secs(15);

struct Request {
    method: String,
    /// `BUCKET` or `BUCKET/KEY`.
    path: String,
    query: Query,
    headers: BTreeMap<String, String>,
    body: Bytes,
}

struct Response {
    status: u16,
    headers: String,
    body: Bytes,
}

pub async fn serve(world: Rc<World>, platform: Platform) {
    let listener = platform.net().listen(ADDRESS).await.expect("nothing else runs there");
    loop {
        if let Ok(stream) = listener.accept().await {
            platform.tasks().spawn(converse(world.clone(), platform.clone(), BufReader::new(stream))).detach();
        }
    }
}

/// Serves the requests of one connection. It returns when the connection is to be closed without a response.
async fn converse(world: Rc<World>, platform: Platform, mut stream: BufReader<Stream>) -> Option<()> {
    let run = &world.run;
    let clock = platform.clock();
    loop {
        let request = read(&mut stream).await.filter(|_| run.simulation.now() >= world.down_until.get())?;
        let is_head = request.method == "HEAD";
        let stores_piece = request.method == "PUT" && request.path.contains("/blobs/");
        let misbehaves = world.phase.get() == Phase::Faults && run.draw.chance(world.unreliability);
        let response = match misbehaves.then(|| run.draw.below(5)) {
            None if is_denied(&world, &request) => error(403, "AccessDenied"),
            None => carry_out(&world, request),
            Some(0) => error(503, "SlowDown"),
            Some(1) => {
                carry_out(&world, request);
                error(500, "InternalError")
            }
            Some(2) => carry_out_late(&world, &platform, request, run.draw.millis(1, 3000)).await,
            Some(_) => {
                drop(stream);
                run.log(&format!("{} {} arrives late", request.method, request.path));
                carry_out_late(&world, &platform, request, run.draw.millis(0, LATE_MAX.as_millis() as u64)).await;
                return None;
            }
        };
        let is_late = stores_piece && world.confirms_pieces_late;
        clock.sleep(run.draw.millis(1, if is_late { 5000 } else { 20 })).await;
        let Response { status, headers, body } = response;
        let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n{headers}\r\n", body.len());
        stream.write_all(&[head.as_bytes(), if is_head { &[] } else { &body }].concat()).await.ok()?;
    }
}

fn is_denied(world: &World, request: &Request) -> bool {
    let deletes_index = request.method == "DELETE" && request.path.contains("/index/");
    deletes_index && world.denies_index_deletes && world.phase.get() == Phase::Faults && world.run.draw.chance(0.5)
}

async fn read(stream: &mut BufReader<Stream>) -> Option<Request> {
    let mut first = String::new();
    let mut headers = BTreeMap::new();
    stream.read_line(&mut first).await.ok()?;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok().filter(|len| *len > 0)?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |len| len.parse().ok())?];
    stream.read_exact(&mut body).await.ok()?;
    let (method, target) = first.split_once(" /").and_then(|(method, rest)| Some((method, rest.split_once(' ')?.0)))?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path = uri::decode_text_path(path)?.trim_end_matches('/').to_owned();
    Some(Request { method: method.to_owned(), path, query: Query::parse(query)?, headers, body: body.into() })
}

async fn carry_out_late(world: &World, platform: &Platform, request: Request, delay: Duration) -> Response {
    world.late_count.update(|count| count + 1);
    platform.clock().sleep(delay).await;
    world.late_count.update(|count| count - 1);
    carry_out(world, request)
}

fn carry_out(world: &World, Request { method, path, query, headers, body }: Request) -> Response {
    if query.has("versioning") {
        return ok("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".into());
    }
    if query.has("list-type") {
        return list(world, &path, &query);
    }
    let mut objects = world.objects.borrow_mut();
    if ["PUT", "DELETE"].contains(&method.as_str()) {
        let user = headers.iter().filter(|(name, _)| name.starts_with("x-amz-meta-"));
        let headers = Vec::from_iter(user.map(|(name, value)| format!("{name}: {value}\r\n"))).concat();
        let is_versioned = path.starts_with(REPLICAS);
        let versions = objects.entry(path).or_default();
        versions.retain(|_| is_versioned);
        versions.push((method == "PUT").then_some(StoredVersion { body, headers }));
        return ok(String::new());
    }
    let Some(StoredVersion { body, headers: user }) = objects.get(&path).and_then(|versions| versions.last()?.clone())
    else {
        return error(404, "NoSuchKey");
    };
    let range = headers.get("range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
    match range.map(|(first, last)| [first, last].map(|offset| offset.parse::<usize>().expect("an offset"))) {
        None => Response { status: 200, headers: user, body },
        Some([first, _]) if first >= body.len() => error(416, "InvalidRange"),
        Some([first, last]) => {
            Response { status: 206, headers: user, body: body.slice(first..body.len().min(last + 1)) }
        }
    }
}

/// A page may be short or empty, and may repeat the end of the last one.
fn list(world: &World, bucket: &str, query: &Query) -> Response {
    let objects = world.objects.borrow();
    let draw = &world.run.draw;
    let prefix = query.get("prefix").unwrap_or("");
    let after = query.get("continuation-token").map(|token| &token[16..]).or(query.get("start-after")).unwrap_or("");
    let repeats = draw.chance(0.2);
    let present = objects
        .iter()
        .filter_map(|(path, versions)| Some((path.strip_prefix(bucket)?.get(1..)?, versions.last()?.as_ref()?)));
    let rest = Vec::from_iter(
        present.filter(|(key, _)| key.starts_with(prefix) && (*key > after || repeats && *key == after)),
    );
    let count = if draw.chance(0.3) { rest.len().min(draw.below(4) as usize) } else { rest.len() };
    let mut document = format!("<ListBucketResult><IsTruncated>{}</IsTruncated>", count < rest.len());
    for (key, version) in &rest[..count] {
        _ = write!(document, "<Contents><Key>{key}</Key><Size>{}</Size></Contents>", version.body.len());
    }
    let last = rest[..count].last().map_or(after, |(key, _)| key);
    ok(format!(
        "{document}<NextContinuationToken>{:016x}{last}</NextContinuationToken></ListBucketResult>",
        draw.word()
    ))
}

fn ok(document: String) -> Response {
    Response { status: 200, headers: String::new(), body: document.into() }
}

fn error(status: u16, code: &str) -> Response {
    Response { status, ..ok(format!("<Error><Code>{code}</Code></Error>")) }
}
