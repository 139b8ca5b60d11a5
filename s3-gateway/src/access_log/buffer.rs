//! The lines that wait to be written, in bounded memory.

use std::collections::BTreeMap;

use platform::fair_budget::{FairBudget, Holder, Portion};

use super::destination::LogDestination;

/// Bytes of all waiting lines. Lines beyond an account's share of them are dropped.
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

pub struct LogBuffer {
    streams: BTreeMap<LogStream, WaitingLines>,
    budget: FairBudget,
    /// Lines that were lost since the start.
    pub dropped: u64,
}

struct WaitingLines {
    text: String,
    memory: Portion,
}

impl Default for LogBuffer {
    fn default() -> LogBuffer {
        LogBuffer { streams: BTreeMap::new(), budget: FairBudget::new(BYTES_MAX), dropped: 0 }
    }
}

impl LogBuffer {
    pub fn push(&mut self, stream: LogStream, lines: &str) {
        let memory = self.budget.empty_portion(Holder::of_account(&stream.owner));
        let waiting = self.streams.entry(stream).or_insert(WaitingLines { text: String::new(), memory });
        if waiting.memory.try_grow(waiting.text.len() + lines.len(), 0) {
            waiting.text.push_str(lines);
        } else {
            self.dropped += lines.lines().count() as u64;
        }
    }

    /// Whether it should be written before its period ends.
    pub fn is_filling(&self) -> bool {
        self.budget.used() > BYTES_MAX / 8
    }

    pub fn take(&mut self) -> BTreeMap<LogStream, String> {
        let streams = std::mem::take(&mut self.streams).into_iter().filter(|(_, waiting)| !waiting.text.is_empty());
        streams.map(|(stream, waiting)| (stream, waiting.text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_that_fills_its_share_drops_only_its_own_lines() {
        let destination = LogDestination { bucket: "logs".into(), prefix: String::new(), is_partitioned: false };
        let stream = |owner: &str| LogStream {
            source: owner.into(),
            owner: owner.into(),
            destination: destination.clone(),
            day: 0,
        };
        let mut buffer = LogBuffer::default();
        let line = "x".repeat(1 << 20) + "\n";
        (0..100).for_each(|_| buffer.push(stream("greedy"), &line));
        let dropped = buffer.dropped;
        assert!(dropped > 50);
        ["modest", "root"].into_iter().for_each(|owner| buffer.push(stream(owner), &line));
        assert_eq!(buffer.dropped, dropped);
        assert_eq!(buffer.take().len(), 3);
    }
}
