//! The past as this server saw it: requests, use of room, and events.

use i18n::Sentence;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::overview::{Level, Rates};

request_without_body! {
    /// Requests the history.
    GetHistory
}

/// The history of requests and space usage that this server has recorded. Periods in which it did not run are absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// The length of a step: 5 minutes.
    pub step_ms: u64,
    /// The last 6 hours, oldest first; the last step is still growing.
    pub steps: Vec<HistoryStep>,
    /// The usual latency at this time of day during the last 7 days.
    pub usual: UsualLatency,
    /// The last 90 days, oldest first, with today.
    pub days: Vec<DayOfUse>,
}

/// The requests of one step.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HistoryStep {
    /// Its start, Unix milliseconds.
    pub at_ms: u64,
    /// By service.
    #[serde(flatten)]
    pub rates: Rates,
}

/// The usual 99th percentile in microseconds; null without enough requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsualLatency {
    /// S3.
    pub s3: Option<u64>,
    /// Volumes.
    pub volumes: Option<u64>,
    /// Trees.
    pub files: Option<u64>,
}

/// The space usage at the last observation of a day (UTC).
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DayOfUse {
    /// The time of that observation, Unix milliseconds.
    pub at_ms: u64,
    /// Users' data.
    pub stored_bytes: u64,
    /// The bytes of user data that could still have been stored.
    pub free_bytes: u64,
    /// The bytes of user data that would have fitted if the disks had been empty.
    pub total_bytes: u64,
}

/// Requests a page of events, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListEvents {
    /// `next_cursor` of the previous page.
    pub cursor: Option<u64>,
    /// The most events, from 1 to 1,000; default 50.
    pub limit: Option<usize>,
}

/// A page of events.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventPage {
    /// Newest first.
    pub events: Vec<Event>,
    /// Null on the last page.
    pub next_cursor: Option<u64>,
}

/// Something that happened to the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Event {
    /// Rises with time.
    pub id: u64,
    /// When it was seen, Unix milliseconds.
    pub at_ms: u64,
    /// Its severity.
    pub level: Level,
    /// What happened.
    pub sentence: Sentence,
    /// Why, or the details.
    pub cause: Option<Sentence>,
    /// The user who asked for it.
    pub user: Option<String>,
}
