//! What a leader leaves to the next one about its periodic checks and about the wall clock. Since feature level 38.

use prost::Message;

/// The stored row, and the command that replaces it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChecksRow {
    #[prost(message, repeated, tag = "1")]
    pub checks: Vec<CheckRecord>,
    #[prost(message, optional, tag = "2")]
    pub wall_clock: Option<WallClockRecord>,
}

/// How far a check has come. Times are readings of the cluster clock.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, optional, tag = "2")]
    pub ended_clock_ms: Option<u64>,
    /// When it last got further, or was first expected.
    #[prost(uint64, tag = "3")]
    pub advanced_clock_ms: u64,
    /// Where its present round goes on, if a round can be resumed.
    #[prost(uint64, tag = "4")]
    pub position: u64,
}

/// The reading of the wall clock that the leader believes.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WallClockRecord {
    /// How far it is ahead of the cluster clock.
    #[prost(sint64, tag = "1")]
    pub ahead_ms: i64,
    /// Since when the wall clock has said something else, by the cluster clock.
    #[prost(uint64, optional, tag = "2")]
    pub doubted_clock_ms: Option<u64>,
}
