//! Keeps what a process pulls from its peer, or exchanges with a remote, under a bandwidth.

use std::cell::Cell;
use std::time::Duration;

use platform::clock::{Clock, Instant};

/// The usual size of a read.
const READ_LEN: u64 = 1 << 20;
/// Under a bandwidth limit, reads are sized so that this many fit into a second. A long copy then leaves turns to the
/// other datasets.
const READS_PER_SECOND: u64 = 32;
const READ_LEN_MIN: u64 = 4096;
/// Unused time that may be made up for.
const CREDIT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Throttle {
    /// 0 = no limit.
    bytes_per_second: Cell<u64>,
    /// The time at which the bytes admitted so far will have been within the bandwidth limit.
    paid_at: Cell<Option<Instant>>,
    /// All bytes so far.
    pulled_bytes: Cell<u64>,
}

impl Throttle {
    pub fn set_limit(&self, bytes_per_second: u64) {
        if self.bytes_per_second.replace(bytes_per_second) == 0 {
            self.paid_at.set(None);
        }
    }

    pub fn pulled_bytes(&self) -> u64 {
        self.pulled_bytes.get()
    }

    /// The size of one read under the current limit. It is a multiple of both the cipher's and the disk's block size.
    pub fn read_len(&self) -> u64 {
        match self.bytes_per_second.get() {
            0 => READ_LEN,
            limit => (limit / READS_PER_SECOND).clamp(1, READ_LEN).next_multiple_of(READ_LEN_MIN),
        }
    }

    /// Waits until so many more bytes are within the limit.
    pub async fn admit(&self, clock: &Clock, len: u64) {
        if let Some(paid_at) = self.reserve(clock.now(), len) {
            clock.sleep_until(paid_at).await;
        }
        self.pulled_bytes.set(self.pulled_bytes.get() + len);
    }

    fn reserve(&self, now: Instant, len: u64) -> Option<Instant> {
        let cost = Duration::from_nanos((len * 1_000_000_000).checked_div(self.bytes_per_second.get())?);
        let start = self.paid_at.get().filter(|paid_at| now < *paid_at + CREDIT).unwrap_or(now);
        self.paid_at.set(Some(start + cost));
        self.paid_at.get()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Throttle};

    #[test]
    fn bytes_are_paid_for_in_turn_and_idle_time_buys_nothing() {
        let throttle = Throttle::default();
        let at = |ms| Instant(0) + Duration::from_millis(ms);
        assert_eq!(throttle.reserve(at(0), 500), None);
        throttle.set_limit(1000);
        assert_eq!([throttle.reserve(at(0), 500), throttle.reserve(at(0), 500)], [Some(at(500)), Some(at(1000))]);
        assert_eq!(throttle.reserve(at(1050), 500), Some(at(1500)));
        assert_eq!(throttle.reserve(at(9000), 500), Some(at(9500)));
    }
}
