//! How many bytes of one direction of a connection have arrived, as TCP's acknowledgements would tell.
//!
//! A reader gets a unit when all of it is there. The count also includes the part of the next unit that is due by now, so it
//! rises smoothly. Invariant: it never falls, although later units can postpone that one.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;

use super::bottleneck::Passage;

/// The bytes that one direction of a machine's link has carried.
pub(crate) type ByteCounter = Rc<Cell<u64>>;

pub(crate) struct Unit {
    /// None of it arrives before this time.
    pub(crate) begins_at: u64,
    /// When it arrives if no bottleneck holds it up.
    pub(crate) at: u64,
    pub(crate) passages: Vec<Passage>,
    /// The offset in the stream at which it ends.
    pub(crate) end: u64,
    /// What has not been read yet.
    pub(crate) bytes: Bytes,
}

impl Unit {
    /// Units that are sent later can postpone this time.
    pub(crate) fn arrives_at(&self) -> u64 {
        self.passages.iter().fold(self.at, |at, passage| at.max(passage.get()))
    }
}

#[derive(Default)]
pub(crate) struct Arrivals {
    bytes: u64,
    /// The time to which `bytes` refers.
    counted_at: u64,
    /// Those of the sending and of the receiving machine. `None` within one machine.
    counters: Option<[ByteCounter; 2]>,
}

impl Arrivals {
    pub(crate) fn new(counters: Option<[ByteCounter; 2]>) -> Arrivals {
        Arrivals { counters, ..Arrivals::default() }
    }

    /// The bytes that have arrived by `now`. A unit must be counted before it is taken out of `units`.
    pub(crate) fn count(&mut self, units: &VecDeque<Unit>, now: u64) -> u64 {
        let before = self.bytes;
        for unit in units.range(units.partition_point(|unit| unit.end <= before)..) {
            let at = unit.arrives_at();
            if at > now {
                self.count_part_of(unit, at, now);
                break;
            }
            self.bytes = unit.end;
            self.counted_at = self.counted_at.max(at);
        }
        for counter in self.counters.iter().flatten() {
            counter.update(|bytes| bytes + self.bytes - before);
        }
        self.bytes
    }

    /// Nothing more arrives before `at`.
    pub(crate) fn pause_until(&mut self, at: u64) {
        self.counted_at = self.counted_at.max(at);
    }

    fn count_part_of(&mut self, unit: &Unit, arrives_at: u64, now: u64) {
        let since = self.counted_at.max(unit.begins_at);
        if now <= since {
            return;
        }
        let part = u128::from(unit.end - self.bytes) * u128::from(now - since) / u128::from(arrives_at - since);
        if part > 0 {
            self.bytes += part as u64;
            self.counted_at = now;
        }
    }
}
