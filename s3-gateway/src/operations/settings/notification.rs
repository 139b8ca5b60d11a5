//! A bucket's notification configuration. Its rules name targets that the operator has set up, never an address.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use proto::event::{EVENT_NAMES, NotificationRule, Notifications};
use s3_client::uri;
use s3_client::xml::read::{Element, Limits};
use s3_client::xml::schema::require;
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::event_targets;
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("NotificationConfiguration", "QueueConfiguration TopicConfiguration CloudFunctionConfiguration"),
    ("QueueConfiguration", "Id Queue Event Filter"),
    ("TopicConfiguration", "Id Topic Event Filter"),
    ("CloudFunctionConfiguration", "Id CloudFunction Event Filter"),
];
const ROOT: &str = "NotificationConfiguration";
const DOCUMENT: Limits = Limits { bytes: 256 << 10, elements: 4096 };
const RULES_MAX: usize = 100;
const ID_LEN_MAX: usize = 255;
/// Events of S3 that are never sent here. A rule may ask for them.
const IMPOSSIBLE: [&str; 5] =
    ["ObjectRestore", "Replication", "ReducedRedundancyLostObject", "IntelligentTiering", "ObjectAnnotation"];

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let stored =
        bucket.settings.get(SettingKind::Notification).and_then(|bytes| proto::decode::<Notifications>(bytes).ok());
    Ok(Reply::xml(stored.map_or_else(|| Writer::with_root(ROOT, 0).finish(ROOT), |stored| stored.document)))
}

/// `PUT /BUCKET?notification`. An empty configuration switches notifications off.
pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let notifications = read(call.document(ROOT, &DOCUMENT).await?)?;
    let targets = event_targets::formats(&call.gateway).await?;
    // Checked even if the request asks not to: events for a target that does not exist would pile up.
    if let Some(rule) = notifications.rules.iter().find(|rule| !targets.contains_key(&rule.target)) {
        let why = "Unable to validate the destination: the operator has set up no target of this name (`bixi event-target add` or --notify).";
        return Err(invalid_argument("Destination", &rule.target, why));
    }
    require_grants(call, bucket, &notifications).await?;
    let value = (!notifications.rules.is_empty()).then(|| proto::encode(&notifications).into());
    call.gateway
        .objects
        .configure(bucket, vec![SettingEntry { kind: SettingKind::Notification.into(), value }])
        .await?;
    Ok(Reply::ok())
}

/// A tenant needs the operator's grant for each target that its bucket does not name yet.
async fn require_grants(call: &Call, bucket: &BucketInfo, notifications: &Notifications) -> S3Result<()> {
    if call.caller.identity.is_root || !call.gateway.objects.has_level(proto::level::SHARED_QUEUES).await? {
        return Ok(());
    }
    let grants = event_targets::grants(&call.gateway).await?;
    let named = event_targets::named_by(bucket);
    let is_allowed =
        |target: &String| named.contains(target) || event_targets::is_granted(grants.get(target), &bucket.owner);
    let Some(NotificationRule { target, .. }) = notifications.rules.iter().find(|rule| !is_allowed(&rule.target))
    else {
        return Ok(());
    };
    let why = format!(
        "Unable to validate the destination: the operator has not granted it to this account (`bixi event-target grant {target} {}`).",
        bucket.owner
    );
    Err(invalid_argument("Destination", target, why))
}

fn read(mut root: Element) -> S3Result<Notifications> {
    if root.child("EventBridgeConfiguration").is_some() {
        return Err(S3Error::new(Code::NotImplemented, "EventBridge is not implemented"));
    }
    root.allow(&[], &["QueueConfiguration", "TopicConfiguration", "CloudFunctionConfiguration"])?;
    require(root.children.len() <= RULES_MAX)?;
    root.name_children("Id");
    let rules = root.children.iter().map(read_rule).collect::<S3Result<Vec<_>>>()?;
    for (index, rule) in rules.iter().enumerate() {
        if rule.id.len() > ID_LEN_MAX || rules[..index].iter().any(|other| other.id == rule.id) {
            return Err(invalid_argument("Id", &rule.id, "Ids must be unique, and have at most 255 bytes."));
        }
        if rules[..index].iter().any(|other| overlap(rule, other)) {
            return Err(invalid_argument("Id", &rule.id, "Configurations overlap: a target would get an event twice."));
        }
    }
    Ok(Notifications { rules, document: root.to_document() })
}

fn read_rule(element: &Element) -> S3Result<NotificationRule> {
    let destination = element.name.trim_end_matches("Configuration");
    let arn = element.allow(&["Id", "Filter", destination], &["Event"])?.required(destination)?.text.trim();
    let target = match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", "minio", _, _, name, _] | ["arn", _, _, _, _, .., name] => name.to_owned(),
        _ => return Err(invalid_argument(destination, arn, "The ARN could not be parsed")),
    };
    let mut rule = NotificationRule { id: element.required("Id")?.text.clone(), target, ..NotificationRule::default() };
    element.required("Event")?;
    for event in element.all("Event") {
        rule.kinds |= kinds(event.text.trim())?;
    }
    for filter in element.all("Filter").flat_map(|filter| &filter.children).flat_map(|key| &key.children) {
        let name = filter.required("Name")?.text.trim();
        let value = &filter.required("Value")?.text;
        let field = match name.to_ascii_lowercase().as_str() {
            "prefix" if rule.prefix.is_empty() => &mut rule.prefix,
            "suffix" if rule.suffix.is_empty() => &mut rule.suffix,
            _ => {
                let why = "A filter has at most one prefix and one suffix.";
                return Err(invalid_argument("FilterRule.Name", name, why));
            }
        };
        // S3 expects the filter values URL-encoded, like the keys in events.
        *field = uri::decode_text_query(value).unwrap_or_else(|| value.clone());
    }
    Ok(rule)
}

/// The bits of the kinds that a name such as `s3:ObjectCreated:*` stands for.
fn kinds(event: &str) -> S3Result<u64> {
    let name = event.strip_prefix("s3:").unwrap_or("");
    let is_meant = |known: &str| known == name || name.strip_suffix(":*") == known.split(':').next();
    let bits = (0..).zip(EVENT_NAMES).filter(|(_, known)| is_meant(known)).map(|(bit, _)| 1 << bit).sum();
    if bits == 0 && !IMPOSSIBLE.iter().any(|group| name.starts_with(group)) {
        return Err(invalid_argument("Event", event, "The event is not supported for notifications"));
    }
    Ok(bits)
}

fn overlap(one: &NotificationRule, other: &NotificationRule) -> bool {
    one.target == other.target
        && one.kinds & other.kinds != 0
        && (one.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&one.prefix))
        && (one.suffix.ends_with(&other.suffix) || other.suffix.ends_with(&one.suffix))
}
