//! Event notifications: a bucket's rules, and the queue of each target.

use prost::{Enumeration, Message};

use crate::rows::{BucketRow, Pair};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum EventKind {
    Put = 0,
    Post = 1,
    Copy = 2,
    Complete = 3,
    Delete = 4,
    DeleteMarker = 5,
    Expiry = 6,
    ExpiryMarker = 7,
    Transition = 8,
    PutTags = 9,
    DeleteTags = 10,
    PutAcl = 11,
    PutRetention = 12,
}

/// S3's name of each [`EventKind`], by its number.
pub const EVENT_NAMES: [&str; 13] = [
    "ObjectCreated:Put",
    "ObjectCreated:Post",
    "ObjectCreated:Copy",
    "ObjectCreated:CompleteMultipartUpload",
    "ObjectRemoved:Delete",
    "ObjectRemoved:DeleteMarkerCreated",
    "LifecycleExpiration:Delete",
    "LifecycleExpiration:DeleteMarkerCreated",
    "LifecycleTransition",
    "ObjectTagging:Put",
    "ObjectTagging:Delete",
    "ObjectAcl:Put",
    "ObjectRetention:Put",
];

/// The notification configuration of a bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Notifications {
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<NotificationRule>,
    /// The configuration document, in the form that is returned to clients.
    #[prost(string, tag = "2")]
    pub document: String,
}

/// Which events go to a target.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NotificationRule {
    #[prost(string, tag = "1")]
    pub id: String,
    /// The name that the operator gave it.
    #[prost(string, tag = "2")]
    pub target: String,
    /// One bit for each kind of event.
    #[prost(uint64, tag = "3")]
    pub kinds: u64,
    #[prost(string, tag = "4")]
    pub prefix: String,
    #[prost(string, tag = "5")]
    pub suffix: String,
}

/// The request behind a command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EventOrigin {
    #[prost(string, tag = "1")]
    pub principal: String,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(uint64, tag = "3")]
    pub request: u64,
    /// Tells a PUT from a form and from a copy, which all send `PutObject`.
    #[prost(enumeration = "EventKind", tag = "4")]
    pub created_by: i32,
}

/// An event that waits for its delivery.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EventRow {
    /// Rises by one in the queue of its target.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(enumeration = "EventKind", tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    #[prost(string, tag = "4")]
    pub rule: String,
    #[prost(message, required, tag = "5")]
    pub bucket: BucketRow,
    #[prost(string, tag = "6")]
    pub key: String,
    /// 0 for the null version.
    #[prost(uint64, tag = "7")]
    pub version: u64,
    #[prost(uint64, tag = "8")]
    pub size: u64,
    #[prost(string, tag = "9")]
    pub etag: String,
    /// None for lifecycle rules and access logs.
    #[prost(message, optional, tag = "10")]
    pub origin: Option<EventOrigin>,
    /// Since feature level 13.
    #[prost(string, tag = "11")]
    pub content_type: String,
    /// Since feature level 13.
    #[prost(message, repeated, tag = "12")]
    pub user_metadata: Vec<Pair>,
    /// It takes a place in the share of its bucket's account. Since feature level 39.
    #[prost(bool, tag = "13")]
    pub is_counted: bool,
}

/// The queue of a target.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EventQueueRow {
    /// The sequence number of the oldest event.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The sequence number that the next event will get.
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// The number of events that were dropped because the queue was full.
    #[prost(uint64, tag = "3")]
    pub dropped: u64,
    /// The waiting events of all tenants. Since feature level 39.
    #[prost(uint64, tag = "4")]
    pub of_tenants: u64,
}

/// The events of one account that wait for a target. Since feature level 39.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EventShareRow {
    #[prost(uint64, tag = "1")]
    pub waiting: u64,
}

/// The oldest events of a target. One gateway at a time gets them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskEvents {
    #[prost(string, tag = "1")]
    pub target: String,
    /// A random number of the asking process.
    #[prost(uint64, tag = "2")]
    pub consumer: u64,
    /// The sender wants only the length of the queue, and takes no lease. Since feature level 34.
    #[prost(bool, tag = "3")]
    pub only_counts: bool,
}

/// Removes delivered events.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AcknowledgeEvents {
    #[prost(string, tag = "1")]
    pub target: String,
    /// Events with a sequence number below this one are removed.
    #[prost(uint64, tag = "2")]
    pub before: u64,
}
