//! The ledger: what accounts have stored and transferred, by the hour in UTC.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Requests sums of the ledger: of the caller's account, or of all for the root user.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadLedger {
    /// The hour of this time is the first, Unix milliseconds.
    pub from_ms: u64,
    /// Hours that begin at this time or later are left out.
    pub to_ms: Option<u64>,
    /// Only this account.
    pub account: Option<String>,
    /// Each bucket and volume gets lines of its own.
    #[serde(default)]
    pub by_resource: bool,
    /// Each storage class does.
    #[serde(default)]
    pub by_class: bool,
    /// Each period of so many hours, counted from 1970, does.
    pub period_hours: Option<u64>,
    /// The id of another cluster, whose ledger has been mirrored or restored to this one.
    pub cluster: Option<String>,
}

/// Sums of some hours.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LedgerSums {
    /// Version of this document: 1.
    pub schema: u32,
    /// Sorted by their first five fields.
    pub lines: Vec<UsageLine>,
    /// If it is not null, ask again with this `from_ms` and add the lines up.
    pub next_ms: Option<u64>,
}

/// What a line is about. A field is null if the line sums over it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LineSubject {
    /// The beginning of its period, Unix milliseconds.
    pub time_ms: Option<u64>,
    /// The account.
    pub account: String,
    /// `bucket`, `volume`, or `account` for requests that name neither.
    pub kind: Option<String>,
    /// The name of the bucket or volume.
    pub resource: Option<String>,
    /// The storage class. Requests and transfers count as `STANDARD`.
    pub class: Option<String>,
}

/// What was used.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Consumption {
    /// Stored bytes times hours, without redundancy.
    pub byte_hours: f64,
    /// Requests on all protocols.
    pub requests: u64,
    /// Bytes of bodies and writes.
    pub bytes_in: u64,
    /// Bytes of responses and reads.
    pub bytes_out: u64,
}

/// A line of a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsageLine {
    /// What it is about.
    #[serde(flatten)]
    pub subject: LineSubject,
    /// What was used.
    #[serde(flatten)]
    pub used: Consumption,
}

impl std::ops::AddAssign for Consumption {
    fn add_assign(&mut self, other: Consumption) {
        self.byte_hours += other.byte_hours;
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes_in = self.bytes_in.saturating_add(other.bytes_in);
        self.bytes_out = self.bytes_out.saturating_add(other.bytes_out);
    }
}
