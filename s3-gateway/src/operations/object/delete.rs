//! DeleteObject and DeleteObjects.

use client::error::ObjectError;
use client::object::api::{BucketInfo, WriteConditions};
use client::object::versions::Deletion;
use futures_util::StreamExt;
use proto::remote::replication::{REPLICA_HEADER, is_replica};
use s3_client::dates;
use s3_client::xml::read::{self, Element, Limits};
use s3_client::xml::write::Writer;
use telemetry::audit::note::AuditNote;
use types::names::ObjectKey;

use super::{object_lock, versioning};
use crate::access_log::record::{LoggedDeletion, LoggedObject};
use crate::authorization::permissions;
use crate::body::receive;
use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::operations::leading_slashes;
use crate::protocol::conditions::bare_tag;
use crate::protocol::headers;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

const KEYS_MAX: usize = 1_000;
/// Bounds of its document: a key of 1,024 bytes may take six times as many.
const DOCUMENT: Limits = Limits { bytes: 8 << 20, elements: KEYS_MAX * 8 + 8 };
const AT_ONCE: usize = 32;

/// `DELETE /BUCKET/KEY`: 204 whether it was there or not.
pub async fn one(call: &Call) -> S3Result<Reply> {
    let conditions = headers::write_conditions(&call.parts.headers)?;
    let key = call.key()?.as_str().to_owned();
    let bucket = call.bucket().await?;
    let wanted = Wanted { key, version: call.target.query.get("versionId").map(str::to_owned), conditions };
    let reply = Reply::no_content();
    Ok(match (delete(call, &bucket, &wanted).await?, wanted.version) {
        (Some(marker), _) => reply.with("x-amz-delete-marker", "true").with("x-amz-version-id", &marker),
        (None, Some(version)) => reply.with("x-amz-version-id", &version),
        (None, None) => reply,
    })
}

struct Wanted {
    key: String,
    version: Option<String>,
    conditions: WriteConditions,
}

/// `POST /BUCKET?delete`.
pub async fn many(call: &mut Call) -> S3Result<Reply> {
    let bucket = call.fresh_bucket().await?;
    let payload = call.payload()?;
    receive::require_digest(&call.parts.headers)?;
    let document = receive::document(payload, &call.parts.headers, DOCUMENT.bytes).await?;
    let (quiet, mut wanted) = read_document(&document)?;
    for one in &mut wanted {
        leading_slashes::resolve(&call.gateway, &bucket.name, &mut one.key).await?;
    }
    call.meter.with(|request| request.add_work(wanted.len() as u64));
    let shared = &*call;
    let bucket = &bucket;
    let results: Vec<(Wanted, S3Result<Option<String>>)> = futures_util::stream::iter(wanted)
        .map(|wanted| async move {
            let result = delete_if_allowed(shared, bucket, &wanted).await;
            (wanted, result)
        })
        .buffered(AT_ONCE)
        .collect()
        .await;
    let mut answer = Writer::with_root("DeleteResult", results.len() * 128);
    let audit = AuditNote::of(&call.parts);
    for (wanted, result) in &results {
        audit.detail(if result.is_ok() { "deleted" } else { "refused" }, &wanted.key);
        if let (Ok(_), Some(version)) = (result, &wanted.version) {
            audit.detail("deleted_versions", &format!("{version} {}", wanted.key));
        }
        match result {
            Ok(_) if quiet => {}
            Ok(marker) => {
                answer.open("Deleted").text("Key", &wanted.key);
                if let Some(marker) = marker {
                    answer.boolean("DeleteMarker", true).text("DeleteMarkerVersionId", marker);
                }
                answer.optional("VersionId", wanted.version.as_deref()).close("Deleted");
            }
            Err(error) => {
                answer.open("Error").text("Key", &wanted.key).optional("VersionId", wanted.version.as_deref());
                answer.text("Code", error.code.name()).text("Message", &error.message).close("Error");
            }
        }
    }
    let logged = results.into_iter().map(|(Wanted { key, version, .. }, result)| LoggedDeletion {
        object: LoggedObject { bucket: bucket.name.clone(), key: Some(key), version },
        error: result.err().map(|error| error.code),
    });
    call.deletions = logged.collect();
    Ok(Reply::xml(answer.finish("DeleteResult")))
}

/// Each key of a DeleteObjects is authorized by itself.
async fn delete_if_allowed(call: &Call, bucket: &BucketInfo, wanted: &Wanted) -> S3Result<Option<String>> {
    let key = ObjectKey::new(&wanted.key)?;
    let need = permissions::on_key(
        Operation::DeleteObject,
        Some(key.as_str()),
        wanted.version.as_deref(),
        &call.parts.headers,
    );
    delete(call, &call.authorize(bucket.clone(), need.into()).await?, wanted).await
}

/// Returns the id of the delete marker that was added or removed.
async fn delete(call: &Call, bucket: &BucketInfo, wanted: &Wanted) -> S3Result<Option<String>> {
    let deletion = Deletion {
        version: versioning::version(bucket, wanted.version.as_deref())?,
        conditions: wanted.conditions.clone(),
        bypass_governance: object_lock::asks_to_bypass(call)?,
        is_replica: call.header(REPLICA_HEADER)?.is_some_and(|mark| is_replica(mark, &bucket.name, &wanted.key)),
    };
    match call.gateway.objects.delete(bucket, &ObjectKey::new(&wanted.key)?, &deletion).await {
        Ok(deleted) => Ok(deleted.marker),
        Err(ObjectError::PreconditionFailed) => {
            Err(S3Error::from(Code::PreconditionFailed).field("Condition", "If-Match"))
        }
        Err(error) => Err(error.into()),
    }
}

fn read_document(document: &[u8]) -> S3Result<(bool, Vec<Wanted>)> {
    let malformed = || S3Error::from(Code::MalformedXML);
    let root = read::parse(document, &DOCUMENT).map_err(|_| malformed())?;
    if root.name != "Delete" {
        return Err(malformed());
    }
    let mut quiet = false;
    let mut wanted = Vec::new();
    for element in &root.children {
        match element.name.as_str() {
            "Quiet" => {
                quiet = match element.text.trim().to_ascii_lowercase().as_str() {
                    "true" | "1" => true,
                    "false" | "0" | "" => false,
                    _ => return Err(malformed()),
                }
            }
            "Object" => wanted.push(read_object(element).ok_or_else(malformed)?),
            _ => return Err(malformed()),
        }
    }
    if wanted.is_empty() || wanted.len() > KEYS_MAX {
        return Err(malformed());
    }
    Ok((quiet, wanted))
}

fn read_object(element: &Element) -> Option<Wanted> {
    // If a misspelt `VersionId` were ignored, the current version would be deleted.
    element.allow(&["Key", "VersionId", "ETag", "Size", "LastModifiedTime"], &[]).ok()?;
    let text = |name| element.child_text(name).map(str::to_owned);
    let etag = element.child_text("ETag").map(|tag| bare_tag(tag).to_owned());
    let time = |text: &str| dates::parse_http_date(text).or_else(|| dates::parse_rfc3339(text));
    let size = element.value("Size").ok()?;
    let modified_ms = element.read("LastModifiedTime", time).ok()?;
    Some(Wanted {
        key: text("Key").filter(|key| !key.is_empty())?,
        version: text("VersionId").filter(|version| !version.is_empty()),
        conditions: WriteConditions {
            etag,
            size,
            modified_s: modified_ms.map(|ms| ms / 1000),
            ..WriteConditions::default()
        },
    })
}

#[cfg(test)]
mod tests {
    use super::read_document;
    use crate::errors::Code;

    #[test]
    fn a_thousand_keys_and_no_more() {
        let of = |count: usize| {
            let keys = "<Object><Key>k</Key></Object>".repeat(count);
            read_document(format!("<Delete><Quiet>true</Quiet>{keys}</Delete>").as_bytes())
        };
        assert!(of(1_000).is_ok_and(|(quiet, wanted)| quiet && wanted.len() == 1_000));
        for count in [0, 1_001, 100_000] {
            assert_eq!(of(count).err().map(|error| error.code), Some(Code::MalformedXML), "{count}");
        }
    }
}
