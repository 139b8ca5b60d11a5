//! Where a bucket's access logs go.

use client::object::api::BucketInfo;
use proto::bucket::SettingKind;
use s3_client::xml::read::{self, Element, Limits};
use s3_client::xml::schema::require;

use crate::errors::{Code, S3Error, S3Result};

pub const DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 1024 };

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogDestination {
    pub bucket: String,
    /// The prefix of the keys of the log objects.
    pub prefix: String,
    /// Whether the prefix in each key is followed by account, region, source bucket and date.
    pub is_partitioned: bool,
}

impl LogDestination {
    /// `None` if the document switches logging off.
    pub fn read(root: &Element) -> S3Result<Option<LogDestination>> {
        let Some(enabled) = root.allow(&["LoggingEnabled"], &[])?.child("LoggingEnabled") else { return Ok(None) };
        enabled.allow(&["TargetBucket", "TargetPrefix", "TargetGrants", "TargetObjectKeyFormat"], &[])?;
        if enabled.child("TargetGrants").is_some_and(|grants| !grants.children.is_empty()) {
            return Err(S3Error::new(Code::NotImplemented, "TargetGrants are not implemented; use a bucket policy."));
        }
        let mut partitioned = None;
        if let Some(format) = enabled.child("TargetObjectKeyFormat") {
            require(format.allow(&["SimplePrefix", "PartitionedPrefix"], &[])?.children.len() <= 1)?;
            partitioned = format.child("PartitionedPrefix");
        }
        // Logs are delivered within seconds of the events, so `EventTime` and `DeliveryTime` are treated alike.
        let source = partitioned.and_then(|prefix| prefix.child_text("PartitionDateSource"));
        require(matches!(source, None | Some("EventTime" | "DeliveryTime")))?;
        Ok(Some(LogDestination {
            bucket: enabled.required("TargetBucket")?.text.trim().to_owned(),
            prefix: enabled.child_text("TargetPrefix").unwrap_or("").to_owned(),
            is_partitioned: partitioned.is_some(),
        }))
    }

    /// Returns where a bucket's access logs go, if it has logging enabled.
    pub fn of(bucket: &BucketInfo) -> Option<&LogDestination> {
        let parse = |bytes: &[u8]| LogDestination::read(&read::parse(bytes, &DOCUMENT).ok()?).ok()?;
        bucket.settings.parsed(SettingKind::Logging, parse)?.as_ref()
    }
}
