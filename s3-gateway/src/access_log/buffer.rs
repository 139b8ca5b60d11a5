//! The lines that wait to be written, in bounded memory.

use std::collections::BTreeMap;

use super::destination::LogDestination;

/// Bytes of all waiting lines; further lines are dropped.
const BYTES_MAX: usize = 32 << 20;

/// What the lines of one log object share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct LogStream {
    /// The name of the bucket that the requests went to.
    pub source: String,
    pub owner: String,
    pub destination: LogDestination,
    /// Days since 1970: an object holds the requests of one day only.
    pub day: u64,
}

#[derive(Default)]
pub struct LogBuffer {
    streams: BTreeMap<LogStream, String>,
    bytes: usize,
    /// Lines that were lost since the start.
    pub dropped: u64,
}

impl LogBuffer {
    pub fn push(&mut self, stream: LogStream, lines: &str) {
        if self.bytes + lines.len() > BYTES_MAX {
            self.dropped += lines.lines().count() as u64;
            return;
        }
        self.bytes += lines.len();
        self.streams.entry(stream).or_default().push_str(lines);
    }

    /// Whether it should be written before its period ends.
    pub fn is_filling(&self) -> bool {
        self.bytes > BYTES_MAX / 8
    }

    pub fn take(&mut self) -> BTreeMap<LogStream, String> {
        self.bytes = 0;
        std::mem::take(&mut self.streams)
    }
}
