//! A PutObject whose body is a tar archive that is to be unpacked, as MinIO's clients send many small files.
//!
//! Invariant: each file is authorized and stored as a PutObject of its own by the same sender. None is stored before
//! the whole body is verified and every name is found valid. A later failure leaves the earlier files stored.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use http::{HeaderMap, HeaderName, HeaderValue};
use proto::remote::replication::{REPLICA_HEADER, REPLICATION_HEADER};
use telemetry::audit::note::AuditNote;
use types::names::ObjectKey;

use super::write;
use crate::authorization::permissions;
use crate::body::archive::{ArchiveBuffer, Member};
use crate::body::payload::decoded_len;
use crate::body::receive::{self, BODY_IN_MAX, Expected, Receiver};
use crate::errors::{Code, S3Error, S3Result, header_not_implemented, invalid_argument};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::{headers, minio};

const EXTRACT: &str = "x-amz-meta-snowball-auto-extract";
const PREFIX: &str = "x-amz-meta-minio-snowball-prefix";
const IGNORE_DIRECTORIES: &str = "x-amz-meta-minio-snowball-ignore-dirs";
const IGNORE_ERRORS: &str = "x-amz-meta-minio-snowball-ignore-errors";
/// The beginning of the PAX records that hold a file's headers.
const HEADER_RECORD: &str = "minio.metadata.";
const FILES_AT_ONCE: usize = 32;
/// The writers of several files hold their bytes at most twice.
const BATCH_LEN_MAX: usize = BODY_IN_MAX as usize / 2;
const PIECE_LEN: usize = 128 << 10;

/// Replication sends an object's metadata as it is stored, and means nothing by it.
pub fn is_asked(given: &HeaderMap) -> bool {
    let is_replica = || given.contains_key(REPLICATION_HEADER) || given.contains_key(REPLICA_HEADER);
    given.get(EXTRACT).is_some_and(|value| value == "true") && !is_replica()
}

/// `PUT /BUCKET/KEY` with `x-amz-meta-snowball-auto-extract: true`. Nothing is stored under that key itself.
pub async fn unpack(call: &mut Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    check_request(call)?;
    let expected = receive::expected(&call.parts.headers)?;
    let len = decoded_len(&call.parts.headers, &call.caller.payload)?.ok_or(Code::MissingContentLength)?;
    let holder = call.meter.holder();
    let mut payload = call.payload()?;
    // The archive counts its own memory.
    call.reservation = None;
    let Gateway { platform, md5_queue, archive_turns, .. } = &*call.gateway;
    let mut buffer = ArchiveBuffer::new(&call.gateway.body_memory(), holder, len)?;
    let take = |piece: &[u8]| {
        buffer.push(piece);
        Ok(())
    };
    let etag = receive::into_memory(platform, md5_queue, &mut payload, &expected, take).await?;
    let turn = archive_turns.take(holder, 1).await;
    let unpacking = move || {
        let _turn = turn;
        buffer.finish()
    };
    let archive = platform.blocking_pool().run(unpacking).await?;
    call.meter.with(|request| request.add_work((archive.len / PIECE_LEN) as u64));
    store_all(call, &archive.members).await?;
    Ok(Reply::ok().with("etag", &format!("\"{etag}\"")))
}

fn check_request(call: &Call) -> S3Result<()> {
    if !call.gateway.config.is_like_minio() {
        let why = "Archives are unpacked only by a server that runs with --s3-compatibility minio.";
        return Err(S3Error::new(Code::NotImplemented, why).field("Header", EXTRACT));
    }
    // The holder of a link could write every key that its signer may, and not only the one that was signed.
    if call.caller.mechanism.is_some_and(|mechanism| mechanism.location != "REST-HEADER") {
        return Err(S3Error::new(Code::AccessDenied, "A presigned link cannot unpack an archive."));
    }
    let mut names = call.parts.headers.keys().map(HeaderName::as_str);
    match names.find(|name| name.trim_start_matches("x-amz-").starts_with("if-")) {
        Some(condition) => Err(header_not_implemented(condition)),
        None => Ok(()),
    }
}

async fn store_all(call: &Call, members: &[Member]) -> S3Result<()> {
    let ignores_errors = headers::flag(&call.parts.headers, IGNORE_ERRORS)?;
    let ignores_directories = headers::flag(&call.parts.headers, IGNORE_DIRECTORIES)?;
    let wanted = members.iter().filter(|member| !(ignores_directories && member.is_directory));
    if !ignores_errors {
        wanted.clone().try_for_each(|member| key_of(call, member).map(drop))?;
    }
    let mut files = wanted.filter_map(|member| Some((key_of(call, member).ok()??, member))).peekable();
    let audit = AuditNote::of(&call.parts);
    while files.peek().is_some() {
        // A batch ends before a key repeats, so that the last file of a name becomes the current version.
        let mut keys = BTreeSet::new();
        let mut batch_len = 0;
        let next = || {
            files.next_if(|(key, member)| {
                batch_len += member.content.len();
                (keys.is_empty() || batch_len <= BATCH_LEN_MAX) && keys.insert(key.as_str().to_owned())
            })
        };
        let batch: Vec<_> = std::iter::from_fn(next).take(FILES_AT_ONCE).collect();
        let results = join_all(batch.iter().map(|(key, member)| store(call, key, member))).await;
        let mut failure = None;
        for ((key, _), result) in batch.iter().zip(results) {
            audit.detail(if result.is_ok() { "unpacked" } else { "refused" }, key.as_str());
            // Only what is wrong with a file itself can be ignored, and no failure of the store or lack of a right.
            let error = result.err().filter(|error| !(ignores_errors && error.code.status() == 400));
            failure = failure.or(error.map(|error| error.field("Key", key.as_str())));
        }
        failure.map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// Returns `None` for the archive's own top directory.
fn key_of(call: &Call, member: &Member) -> S3Result<Option<ObjectKey>> {
    let path = ObjectKey::new(&member.path)?;
    let mut names = Vec::new();
    for name in path.as_str().split('/').filter(|name| !matches!(*name, "" | ".")) {
        if name != ".." {
            names.push(name);
        } else if names.pop().is_none() {
            return Err(invalid_argument("path", &member.path, "This path leads out of the archive."));
        }
    }
    if names.is_empty() {
        return Ok(None);
    }
    let prefix = call.parts.headers.get(PREFIX).map_or(&[][..], HeaderValue::as_bytes);
    let prefix = str::from_utf8(prefix).map_err(|_| invalid_argument(PREFIX, "", "This header must be UTF-8."))?;
    let all = prefix.split('/').filter(|name| !name.is_empty()).chain(names).chain(member.is_directory.then_some(""));
    Ok(Some(ObjectKey::new(&all.collect::<Vec<_>>().join("/"))?))
}

async fn store(of_archive: &Call, key: &ObjectKey, member: &Member) -> S3Result<()> {
    let call = call_for(of_archive, key, member)?;
    of_archive.meter.pace(1, 0).await?;
    let Gateway { platform, md5_queue, objects, .. } = &*call.gateway;
    let bucket = call.bucket().await?;
    let mut meta = write::requested_meta(&call, &bucket).await?;
    let mut writer = objects.class_writer(&bucket, &meta.storage_class).await?;
    encryption::begin_object(&call, &bucket, &mut meta, &mut writer).await?;
    let mut receiver = Receiver::new(platform, md5_queue, Expected::default());
    for piece in member.content.chunks(PIECE_LEN) {
        // A slice would keep the whole archive in memory for as long as a cache holds it.
        receiver.push(piece.to_vec().into(), &mut writer).await?;
    }
    receiver.finish().await?.store_in(&mut meta);
    objects.put(&bucket, key, writer, meta, &call.write_conditions()?).await?;
    Ok(())
}

/// The PutObject of one file. It has the archive's encryption, lock and storage class, and its own metadata and tags.
fn call_for(of_archive: &Call, key: &ObjectKey, member: &Member) -> S3Result<Call> {
    let mut parts = (*of_archive.parts).clone();
    for name in of_archive.parts.headers.keys().filter(|name| describes_content(name.as_str())) {
        parts.headers.remove(name);
    }
    for (record, value) in &member.records {
        let Some(name) = record.strip_prefix(HEADER_RECORD) else { continue };
        let invalid = || invalid_argument(HEADER_RECORD, "", "A record of the archive cannot stand for a header.");
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
        if describes_content(name.as_str()) || name == "x-amz-storage-class" {
            parts.headers.insert(name, HeaderValue::from_bytes(value).map_err(|_| invalid())?);
        } else if name.as_str().starts_with("x-amz-") {
            return Err(header_not_implemented(name.as_str()));
        }
    }
    headers::refuse_unimplemented(&parts.headers)?;
    minio::guess_content_type(&mut parts.headers, key.as_str());
    let mut target = of_archive.target.clone();
    target.key = Some(key.as_str().to_owned());
    let gateway = &of_archive.gateway;
    let need =
        permissions::of_request(Operation::PutObject, &target, &parts.headers, gateway.platform.clock().unix_ms());
    Ok(Call::new(gateway, parts, target, of_archive.caller.without_body(), need))
}

fn describes_content(name: &str) -> bool {
    name.starts_with("x-amz-meta-") || name == "x-amz-tagging" || headers::STORED.contains(&name)
}
