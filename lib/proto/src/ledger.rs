//! The ledger: what each account has stored and transferred, by the hour. Since feature level 32.
//!
//! ```text
//! an hour: open -> closed -> saved as an object -> its rows are deleted
//! ```
//!
//! Hours and minutes are counted from 1970 by the wall clock, since bills follow the calendar.

use prost::{Enumeration, Message};

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MINUTES: u64 = 60;
pub const HOUR_MS: u64 = HOUR_MINUTES * MINUTE_MS;
/// The most lines in one command or answer.
pub const PAGE: usize = 500;
/// An hour is closed this long after its end. The gateway that has closed it has as long again to save it.
pub const CLOSING_DELAY_MS: u64 = 10 * MINUTE_MS;
/// A gateway repeats a command for at most this long. Its last sequence number is kept for twice this time.
pub const REPEAT_MAX_MS: u64 = 24 * HOUR_MS;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
#[repr(i32)]
pub enum ResourceKind {
    /// Requests that name no existing bucket or volume.
    Account = 0,
    /// A flat bucket or a tree.
    Bucket = 1,
    Volume = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum HourState {
    Open = 0,
    /// Its lines do not change any more. Counts that come late go to the next hour.
    Closed = 1,
    /// An object has its lines, and they are being deleted here.
    Saved = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Amounts {
    #[prost(uint64, tag = "1")]
    pub byte_minutes: u64,
    #[prost(uint64, tag = "2")]
    pub requests: u64,
    #[prost(uint64, tag = "3")]
    pub bytes_in: u64,
    #[prost(uint64, tag = "4")]
    pub bytes_out: u64,
}

impl Amounts {
    #[must_use]
    pub fn plus(self, other: Amounts) -> Amounts {
        Amounts {
            byte_minutes: self.byte_minutes.saturating_add(other.byte_minutes),
            requests: self.requests.saturating_add(other.requests),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
        }
    }
}

/// What an account has used of one resource.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LedgerLine {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(enumeration = "ResourceKind", tag = "2")]
    pub kind: i32,
    #[prost(string, tag = "3")]
    pub resource: String,
    /// The number of a storage class. Requests and transfers are in the line of class 0.
    #[prost(uint32, tag = "4")]
    pub class: u32,
    #[prost(message, required, tag = "5")]
    pub amounts: Amounts,
    /// The minutes before this one are in `byte_minutes`.
    #[prost(uint64, tag = "6")]
    pub stored_until_minute: u64,
}

/// It exists from the first command of a gateway on.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LedgerHead {
    /// What was stored before this minute is counted for all resources.
    #[prost(uint64, tag = "1")]
    pub stored_until_minute: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HourRow {
    #[prost(uint64, tag = "1")]
    pub hour: u64,
    /// It is a part of the object's name, because a count that comes very late opens an hour for a second time.
    #[prost(uint64, tag = "2")]
    pub opened_ms: u64,
    #[prost(enumeration = "HourState", tag = "3")]
    pub state: i32,
    #[prost(uint64, tag = "4")]
    pub closed_ms: u64,
}

impl HourRow {
    /// Whether a gateway may close it, or take it over from one that has not finished.
    pub fn is_due(&self, now_ms: u64) -> bool {
        let end_ms = self.hour.saturating_add(1).saturating_mul(HOUR_MS);
        end_ms.max(self.closed_ms).saturating_add(CLOSING_DELAY_MS) <= now_ms
    }
}

/// The last command of a process that was counted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReporterRow {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(uint64, tag = "2")]
    pub counted_ms: u64,
}

/// Adds a process's counts of requests. Its own sequence number makes that exactly-once, also after its session has ended.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AddTraffic {
    #[prost(uint64, tag = "1")]
    pub reporter: u64,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(uint64, tag = "3")]
    pub hour: u64,
    #[prost(message, repeated, tag = "4")]
    pub lines: Vec<LedgerLine>,
}

/// Counts that resources have been stored for some minutes of one hour. It may be repeated.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AddStorage {
    #[prost(uint64, tag = "1")]
    pub from_minute: u64,
    #[prost(uint64, tag = "2")]
    pub until_minute: u64,
    /// Their `byte_minutes` are those of one minute.
    #[prost(message, repeated, tag = "3")]
    pub lines: Vec<LedgerLine>,
    #[prost(bool, tag = "4")]
    pub is_last_page: bool,
}

/// An hour, as it was opened at this time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NamedHour {
    #[prost(uint64, tag = "1")]
    pub hour: u64,
    #[prost(uint64, tag = "2")]
    pub opened_ms: u64,
}

/// Asks for the hours that the metadata has, and for a page of the lines of one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskLedger {
    #[prost(uint64, optional, tag = "1")]
    pub hour: Option<u64>,
    /// Empty for all accounts.
    #[prost(string, tag = "2")]
    pub account: String,
    /// The `next` of the page before.
    #[prost(bytes = "vec", tag = "3")]
    pub from: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LedgerPage {
    #[prost(message, optional, tag = "1")]
    pub head: Option<LedgerHead>,
    /// They are read after the lines, so no line is missing unless its hour is saved or absent here.
    #[prost(message, repeated, tag = "2")]
    pub hours: Vec<HourRow>,
    #[prost(message, repeated, tag = "3")]
    pub lines: Vec<LedgerLine>,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub next: Option<Vec<u8>>,
}
