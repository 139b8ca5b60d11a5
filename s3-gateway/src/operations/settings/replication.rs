//! A bucket's replication configuration, and the status header of its objects. Its rules name remotes that the operator has granted,
//! never an address. The worker of each remote carries them out.

use std::collections::BTreeSet;

use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo};
use http::HeaderMap;
use proto::bucket::{SettingEntry, SettingKind};
use proto::level;
use proto::remote::replication::{REPLICA_FIELD, Replication, ReplicationRule, ReplicationStatus, is_replica};
use proto::rows::Pair;
use s3_client::xml::read::{Element, Limits};
use s3_client::xml::schema::require;

use crate::accounts::context::GlobalContext;
use crate::authorization::pass_role;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::operations::encryption::key_id;
use crate::protocol::reply::Reply;
use crate::protocol::{headers, tags};

const DOCUMENT: Limits = Limits { bytes: 2 << 20, elements: 50_000 };
const RULES_MAX: usize = 1000;
const ID_LEN_MAX: usize = 255;
/// The longest prefix in a rule, which is the longest object key.
const PREFIX_LEN_MAX: usize = 1024;
/// The most bytes of all prefixes and tags in the rules together. They are limited because the leader reads them each
/// second.
const FILTER_BYTES_MAX: usize = 128 << 10;
const CLASS_LEN_MAX: usize = 64;
const STATUS: &str = "x-amz-replication-status";
const MARKERS: &str = "DeleteMarkerReplication";
const EXISTING: &str = "ExistingObjectReplication";
const SOURCES: &str = "SourceSelectionCriteria";

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let stored =
        bucket.settings.get(SettingKind::Replication).and_then(|bytes| proto::decode::<Replication>(bytes).ok());
    Ok(Reply::xml(stored.ok_or(Code::ReplicationConfigurationNotFoundError)?.document))
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let document = call.document("ReplicationConfiguration", &DOCUMENT).await?;
    let role = document.child_text("Role").unwrap_or("").trim().to_owned();
    let replication = read(document)?;
    require_pass_role(call, bucket, &role, &replication)?;
    call.gateway.objects.needs_level(level::REMOTES, "replication rules").await?;
    let entry = SettingEntry::new(SettingKind::Replication, proto::encode(&replication));
    match call.gateway.objects.configure(bucket, vec![entry]).await {
        Err(ObjectError::BucketState(why)) => Err(S3Error::new(Code::InvalidRequest, why)),
        result => Ok(result.map(|()| Reply::ok())?),
    }
}

/// A rule writes to a remote that other buckets of the account may use too, so the rights on one bucket do not suffice for
/// it. Without that right a rule can be changed only within the remote and the prefix of a rule that the bucket has.
fn require_pass_role(call: &Call, bucket: &BucketInfo, role: &str, new: &Replication) -> S3Result<()> {
    let stored = bucket.settings.get(SettingKind::Replication).and_then(|bytes| proto::decode(bytes).ok());
    let Replication { rules: known, .. } = stored.unwrap_or_default();
    let now_ms = call.gateway.platform.clock().unix_ms();
    let global = GlobalContext::new(&call.caller.identity, &call.parts, &call.gateway.config.region, now_ms);
    if new
        .rules
        .iter()
        .all(|rule| known.iter().any(|old| old.remote == rule.remote && rule.prefix.starts_with(&old.prefix)))
        || pass_role::allows(global, &bucket.owner, role)
    {
        return Ok(());
    }
    Err(S3Error::new(
        Code::AccessDenied,
        "A rule for a new destination or a wider prefix needs iam:PassRole on the configuration's role.",
    ))
}

/// Adds the header with an object's replication status. The leader is asked only for a bucket with replication rules.
pub async fn status_header(out: &mut HeaderMap, call: &Call, bucket: &BucketInfo, object: &ObjectInfo) -> S3Result<()> {
    if object.meta.user.get(REPLICA_FIELD).is_some_and(|mark| is_replica(mark, &bucket.name, &object.key)) {
        headers::set(out, STATUS, "REPLICA");
    } else if bucket.settings.get(SettingKind::Replication).is_some() {
        match call.gateway.objects.replication_status(bucket, object).await? {
            ReplicationStatus::Unselected => {}
            ReplicationStatus::Completed => headers::set(out, STATUS, "COMPLETED"),
            ReplicationStatus::Pending => headers::set(out, STATUS, "PENDING"),
            ReplicationStatus::Failed => headers::set(out, STATUS, "FAILED"),
        }
    }
    Ok(())
}

/// Parses a replication configuration. Its IAM role is never assumed, because the operator's grant of the remote
/// takes its place.
fn read(mut root: Element) -> S3Result<Replication> {
    require((1..=RULES_MAX).contains(&root.allow(&["Role"], &["Rule"])?.all("Rule").count()))?;
    let (mut elements, role): (Vec<_>, Vec<_>) = root.children.drain(..).partition(|child| child.name == "Rule");
    root.children.append(&mut elements);
    root.name_children("ID");
    let mut rules = Vec::new();
    let mut ids = BTreeSet::new();
    let mut priorities = BTreeSet::new();
    for element in &root.children {
        let rule = read_rule(element)?;
        let id = &element.required("ID")?.text;
        if id.chars().count() > ID_LEN_MAX || !ids.insert(id) {
            return Err(invalid_argument("ID", id, "Rule IDs must be unique, and have at most 255 characters."));
        }
        if rule.priority != 0 && !priorities.insert(rule.priority) {
            return Err(S3Error::new(Code::InvalidRequest, format!("Found duplicate priority {}.", rule.priority)));
        }
        rules.extend(is_enabled(Some(element))?.then_some(rule));
    }
    if rules.iter().map(|rule| proto::encode(rule).len()).sum::<usize>() > FILTER_BYTES_MAX {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "The filters and destinations of all rules have at most 128 KiB together.",
        ));
    }
    root.children.splice(0..0, role);
    Ok(Replication { document: root.to_document(), rules })
}

fn read_rule(element: &Element) -> S3Result<ReplicationRule> {
    let known = [
        "ID",
        "Priority",
        "Status",
        "Prefix",
        "Filter",
        "Destination",
        SOURCES,
        EXISTING,
        MARKERS,
        "DeleteReplication",
    ];
    let known_of_destination = [
        "Bucket",
        "Account",
        "StorageClass",
        "AccessControlTranslation",
        "EncryptionConfiguration",
        "ReplicationTime",
        "Metrics",
    ];
    let destination = element.allow(&known, &[])?.required("Destination")?.allow(&known_of_destination, &[])?;
    let sources = element
        .child(SOURCES)
        .map(|sources| sources.allow(&["SseKmsEncryptedObjects", "ReplicaModifications"], &[]))
        .transpose()?;
    let source = |name: &str| sources.and_then(|sources| sources.child(name));
    for absent in
        [element.child("DeleteReplication"), destination.child("ReplicationTime"), source("ReplicaModifications")]
            .into_iter()
            .flatten()
    {
        if is_enabled(Some(absent))? {
            return Err(S3Error::new(Code::NotImplemented, format!("{} is not implemented", absent.name)));
        }
    }
    let (prefix, tags) = read_filter(element)?;
    if prefix.len() > PREFIX_LEN_MAX {
        return Err(invalid_argument("Prefix", "", "A prefix has at most 1,024 bytes."));
    }
    // The first version of the API has no filter, and always sends markers.
    let sends_markers =
        is_enabled(element.child(MARKERS))? || element.child(MARKERS).or(element.child("Filter")).is_none();
    if sends_markers && !tags.is_empty() {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "Delete marker replication is not supported if any Tag filter is specified.",
        ));
    }
    let kms_key =
        destination.child("EncryptionConfiguration").and_then(|encryption| encryption.child_text("ReplicaKmsKeyID"));
    let is_class = |name: &str| {
        name.len() <= CLASS_LEN_MAX && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    };
    Ok(ReplicationRule {
        remote: remote_of(destination.required("Bucket")?.text.trim())?,
        priority: element.value("Priority")?.unwrap_or(0),
        prefix,
        tags,
        sends_markers,
        sends_existing: is_enabled(element.child(EXISTING))?,
        sends_kms: is_enabled(source("SseKmsEncryptedObjects"))?,
        storage_class: destination
            .read("StorageClass", |name| is_class(name).then(|| name.to_owned()))?
            .unwrap_or_default(),
        kms_key: key_id::checked("ReplicaKmsKeyID", kms_key.unwrap_or("").trim())?,
    })
}

fn read_filter(element: &Element) -> S3Result<(String, Vec<Pair>)> {
    let mut terms = element;
    if let Some(filter) = element.child("Filter") {
        require(filter.children.len() <= 1 && element.child_text("Prefix").is_none_or(str::is_empty))?;
        terms = filter.child("And").unwrap_or(filter).allow(&["Prefix"], &["Tag"])?;
    }
    let tags = terms.all("Tag").map(tags::pair).collect::<S3Result<tags::Tags>>()?;
    if tags.len() < terms.all("Tag").count() {
        return Err(S3Error::new(Code::InvalidRequest, "Duplicate Tag Keys are not allowed."));
    }
    Ok((
        terms.child_text("Prefix").unwrap_or("").to_owned(),
        tags.into_iter().map(|(name, value)| Pair { name, value }).collect(),
    ))
}

fn remote_of(arn: &str) -> S3Result<String> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "s3", "", "", name] if (1..=ID_LEN_MAX).contains(&name.len()) => Ok(name.to_owned()),
        _ => Err(invalid_argument("Bucket", arn, "The destination is arn:aws:s3:::NAME, with the name of a remote.")),
    }
}

fn is_enabled(element: Option<&Element>) -> S3Result<bool> {
    let Some(element) = element else { return Ok(false) };
    let status = element.required("Status")?.text.trim();
    require(["Enabled", "Disabled"].contains(&status))?;
    Ok(status == "Enabled")
}
