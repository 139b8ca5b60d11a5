//! An event as the JSON message that S3 sends. Pure.

use client::object::api::BucketInfo;
use client::object::version_id;
use proto::event::{EVENT_NAMES, EventRow};
use proto::rows::Versioning;
use s3_client::{dates, uri};
use serde_json::{Map, Value, json};
use types::ids::RequestId;

use super::minio;
use crate::config::Dialect;

/// One line. Besides S3's `Records` it has `EventName` and `Key`, which receivers written for MinIO read.
pub fn render(event: &EventRow, region: &str, format: Dialect) -> String {
    let bucket = &event.bucket;
    let name = EVENT_NAMES[event.kind() as usize];
    let key = uri::encode_path(&event.key).replace("%20", "+");
    let mut object = json!({"key": key, "sequencer": format!("{:016X}", event.sequence)});
    if !event.etag.is_empty() {
        (object["size"], object["eTag"]) = (json!(event.size), json!(event.etag));
    }
    if bucket.versioning() != Versioning::Unversioned {
        let bucket = BucketInfo { origin: bucket.origin(), ..BucketInfo::default() };
        object["versionId"] = json!(version_id::format(&bucket, event.version));
    }
    let origin = event.origin.as_ref();
    let mut record = json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": dates::iso8601(event.time_ms),
        "eventName": name,
        "userIdentity": {"principalId": origin.map_or("bixi", |origin| &origin.principal)},
        "requestParameters": {"sourceIPAddress": origin.map_or("", |origin| &origin.address)},
        "responseElements": {"x-amz-request-id": RequestId(origin.map_or(0, |origin| origin.request)).to_string()},
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {
                "name": bucket.name,
                "ownerIdentity": {"principalId": bucket.owner},
                "arn": format!("arn:aws:s3:::{}", bucket.name),
            },
            "object": object,
        },
    });
    if format == Dialect::Minio {
        adapt_to_minio(&mut record, event);
    }
    json!({"EventName": format!("s3:{name}"), "Key": format!("{}/{}", bucket.name, event.key), "Records": [record]})
        .to_string()
}

fn adapt_to_minio(record: &mut Value, event: &EventRow) {
    record["eventVersion"] = json!("2.0");
    record["eventSource"] = json!("minio:s3");
    record["eventName"] = json!(format!("s3:{}", EVENT_NAMES[event.kind() as usize]));
    record["requestParameters"]["principalId"] = record["userIdentity"]["principalId"].clone();
    record["requestParameters"]["region"] = record["awsRegion"].clone();
    record["source"] = json!({"host": record["requestParameters"]["sourceIPAddress"], "port": "", "userAgent": ""});
    let object = &mut record["s3"]["object"];
    object["key"] = json!(uri::encode(&event.key).replace("%20", "+"));
    if !event.etag.is_empty() {
        let content_type = if event.content_type.is_empty() { "binary/octet-stream" } else { &event.content_type };
        let user = event.user_metadata.iter().map(|pair| (minio::metadata_header(&pair.name), json!(pair.value)));
        let metadata = Map::from_iter(user.chain([("content-type".to_owned(), json!(content_type))]));
        (object["contentType"], object["userMetadata"]) = (json!(content_type), Value::Object(metadata));
    }
}
