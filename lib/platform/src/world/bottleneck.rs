//! A simulated line with a rate. The connections that have bytes waiting share it equally, as TCP's do, so a short
//! message is not held up until a long one on another connection has passed.
//!
//! This is generalized processor sharing (Parekh and Gallager). Each new unit postpones those that are under way.
//! A line may also have a queue of packets, which all connections share. While the line is full, that delays every message.

use std::cell::Cell;
use std::rc::{Rc, Weak};

/// When a unit will have passed the line, in virtual nanoseconds. A unit that is dropped no longer uses the line.
pub(crate) type Passage = Rc<Cell<u64>>;

pub(crate) struct Bottleneck {
    bytes_per_s: u64,
    queue_ns: u64,
    /// The time to which `transfers` refers. It lies ahead while the line stalls.
    updated: u64,
    /// Sorted by `left_ns`, which is the order in which they end.
    transfers: Vec<Transfer>,
}

struct Transfer {
    connection: u64,
    /// The time that it and the units before it on its connection would need with the line to themselves.
    left_ns: u64,
    /// No unit of its connection waits behind it.
    is_last: bool,
    passage: Weak<Cell<u64>>,
}

impl Bottleneck {
    pub(crate) fn new(bytes_per_s: u64) -> Bottleneck {
        Bottleneck::with_queue(bytes_per_s, 0)
    }

    pub(crate) fn with_queue(bytes_per_s: u64, queue_ns: u64) -> Bottleneck {
        assert!(bytes_per_s > 0, "a line without a rate is a partition");
        Bottleneck { bytes_per_s, queue_ns, updated: 0, transfers: Vec::new() }
    }

    /// Queues `len` bytes behind the others of their connection.
    pub(crate) fn enqueue(&mut self, now: u64, connection: u64, len: usize) -> Passage {
        self.advance_to(now);
        let mut left_ns = len as u64 * 1_000_000_000 / self.bytes_per_s;
        if let Some(before) = self.transfers.iter_mut().rfind(|transfer| transfer.connection == connection) {
            before.is_last = false;
            left_ns += before.left_ns;
        }
        let passage = Passage::default();
        let index = self.transfers.partition_point(|transfer| transfer.left_ns <= left_ns);
        self.transfers.insert(index, Transfer { connection, left_ns, is_last: true, passage: Rc::downgrade(&passage) });
        self.plan();
        passage
    }

    /// How long a packet that is sent now waits before the line.
    pub(crate) fn queue_delay(&mut self, now: u64) -> u64 {
        self.advance_to(now);
        let backlog_ns: u64 = self.transfers.iter().filter(|transfer| transfer.is_last).map(|last| last.left_ns).sum();
        self.updated - now + backlog_ns.min(self.queue_ns)
    }

    /// The line carries nothing before `until`, and loses nothing.
    pub(crate) fn stall(&mut self, now: u64, until: u64) {
        self.advance_to(now);
        self.updated = self.updated.max(until);
        self.plan();
    }

    /// Lets all units pass at once, before the line is removed.
    pub(crate) fn release(&self, now: u64) {
        for passage in self.transfers.iter().filter_map(|transfer| transfer.passage.upgrade()) {
            passage.update(|at| at.min(now));
        }
    }

    fn connection_count(&self) -> u64 {
        self.transfers.iter().filter(|transfer| transfer.is_last).count() as u64
    }

    fn advance_to(&mut self, now: u64) {
        if now < self.updated {
            return;
        }
        let mut elapsed_ns = now - std::mem::replace(&mut self.updated, now);
        let mut sharing = self.connection_count();
        let mut served_ns = 0;
        for transfer in &self.transfers {
            let step_ns = (transfer.left_ns - served_ns).min(elapsed_ns / sharing);
            served_ns += step_ns;
            if served_ns < transfer.left_ns {
                break;
            }
            elapsed_ns -= step_ns * sharing;
            sharing -= u64::from(transfer.is_last);
        }
        self.transfers.retain(|transfer| transfer.left_ns > served_ns && transfer.passage.strong_count() > 0);
        self.transfers.iter_mut().for_each(|transfer| transfer.left_ns -= served_ns);
    }

    fn plan(&self) {
        let mut sharing = self.connection_count();
        let mut served_ns = 0;
        let mut at = self.updated;
        for transfer in &self.transfers {
            at += (transfer.left_ns - served_ns) * sharing;
            served_ns = transfer.left_ns;
            sharing -= u64::from(transfer.is_last);
            if let Some(passage) = transfer.passage.upgrade() {
                passage.set(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Bottleneck;

    const BYTE_PER_NS: u64 = 1_000_000_000;

    #[test]
    fn units_of_one_connection_pass_in_turn() {
        let mut line = Bottleneck::new(BYTE_PER_NS);
        let passages = [line.enqueue(0, 1, 100), line.enqueue(50, 1, 10), line.enqueue(500, 1, 10)];
        assert_eq!(passages.map(|passage| passage.get()), [100, 110, 510]);
    }

    #[test]
    fn connections_share_the_rate_equally() {
        let mut line = Bottleneck::new(BYTE_PER_NS);
        let passages = [line.enqueue(0, 1, 1000), line.enqueue(100, 2, 10), line.enqueue(510, 3, 500)];
        assert_eq!(passages.map(|passage| passage.get()), [1510, 120, 1510]);
    }

    #[test]
    fn packet_waits_for_the_backlog_but_no_longer_than_the_queue() {
        let mut line = Bottleneck::with_queue(BYTE_PER_NS, 300);
        let _passages = [line.enqueue(0, 1, 500), line.enqueue(0, 2, 500)];
        assert_eq!([0, 800, 1000].map(|now| line.queue_delay(now)), [300, 200, 0]);
    }

    #[test]
    fn stall_postpones_old_and_new_units() {
        let mut line = Bottleneck::new(BYTE_PER_NS);
        let old = line.enqueue(0, 1, 100);
        line.stall(40, 1000);
        assert_eq!([old.get(), line.enqueue(500, 1, 10).get(), line.queue_delay(500)], [1060, 1070, 500]);
    }

    #[test]
    fn closed_connection_frees_the_line() {
        let mut line = Bottleneck::new(BYTE_PER_NS);
        drop(line.enqueue(0, 1, 1000));
        assert_eq!(line.enqueue(100, 2, 10).get(), 110);
    }
}
