//! How much of a link's rate goes to useful bytes: how full the fullest link is while requests wait, times the part of all
//! traffic that the requests needed. What an idle cluster sends is neither useful nor waste of the requests.

use std::time::Duration;

use platform::clock::Instant;

/// With requests that wait for less time than this, the figure says too little.
const MEASURED_MIN: Duration = Duration::from_secs(2);

/// What each direction of each link has carried up to some time.
#[derive(Clone)]
pub(super) struct Reading {
    pub at: Instant,
    pub bytes: Vec<u64>,
}

impl Reading {
    fn bytes_since(&self, earlier: &Reading) -> impl Iterator<Item = f64> {
        self.bytes.iter().zip(&earlier.bytes).map(|(now, then)| (now - then) as f64)
    }
}

pub(super) struct LinkUse {
    idle_bytes_per_s: Vec<f64>,
    last: Reading,
    /// The bytes of all links beyond those of the idle cluster.
    carried_bytes: f64,
    /// The time in which requests waited, and the bytes of whichever link was the fullest in each step of it.
    measured: Duration,
    fullest_bytes: f64,
}

impl LinkUse {
    /// The cluster was idle between the two readings.
    pub fn after_idle(first: &Reading, last: Reading) -> LinkUse {
        let seconds = last.at.saturating_since(first.at).as_secs_f64();
        let idle_bytes_per_s = last.bytes_since(first).map(|bytes| bytes / seconds).collect();
        LinkUse { idle_bytes_per_s, last, carried_bytes: 0.0, measured: Duration::ZERO, fullest_bytes: 0.0 }
    }

    /// `had_work`: enough requests to fill a link were waiting since the last reading.
    pub fn record(&mut self, reading: Reading, had_work: bool) {
        let step = reading.at.saturating_since(self.last.at);
        let with_idle = reading.bytes_since(&self.last).zip(&self.idle_bytes_per_s);
        let beyond_idle: Vec<f64> = with_idle.map(|(bytes, idle)| bytes - idle * step.as_secs_f64()).collect();
        // Each byte leaves one machine and enters another.
        self.carried_bytes += beyond_idle.iter().sum::<f64>() / 2.0;
        if had_work {
            self.measured += step;
            self.fullest_bytes += beyond_idle.into_iter().fold(0.0, f64::max);
        }
        self.last = reading;
    }

    pub fn fullness(&self, bytes_per_s: u64) -> Option<f64> {
        (self.measured >= MEASURED_MIN).then(|| self.fullest_bytes / self.measured.as_secs_f64() / bytes_per_s as f64)
    }

    pub fn useful_part(&self, useful_bytes: u64) -> f64 {
        (useful_bytes as f64 / self.carried_bytes.max(1.0)).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_traffic_and_bytes_that_are_sent_twice_are_not_useful() {
        let reading = |seconds: u64, bytes| Reading { at: Instant(seconds * 1_000_000_000), bytes: vec![bytes; 2] };
        let mut link_use = LinkUse::after_idle(&reading(0, 0), reading(1, 10));
        link_use.record(reading(2, 110), true);
        assert_eq!(link_use.fullness(100), None);
        link_use.record(reading(3, 210), true);
        link_use.record(reading(9, 270), false);
        assert_eq!((link_use.fullness(100), link_use.useful_part(90)), (Some(0.9), 0.5));
    }
}
