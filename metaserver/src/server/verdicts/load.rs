//! How much of a round trip a machine's own load can explain: the queue of its link, and its wait for a processor.

use std::collections::VecDeque;
use std::time::Duration;

use platform::clock::Instant;
use proto::verdict::{Load, NO_ANSWER_US};

/// The two ends of a link report at different moments, so the highest load within this time counts.
const REMEMBERED_FOR: Duration = Duration::from_millis(3500);
/// An echo gets no answer after 900 ms, and a lag of this much can delay its several steps that long.
const SILENCING_LAG_US: u64 = 225_000;

/// With this much lag a healthy machine may keep an append waiting for as long as a straggler does.
const STRAGGLING_LAG_US: u64 = 50_000;

/// The reports of one machine.
#[derive(Default)]
pub(super) struct RecentLoad(VecDeque<(Instant, Load)>);

impl RecentLoad {
    pub(super) fn record(&mut self, load: Load, now: Instant) {
        self.0.retain(|(came, _)| now < *came + REMEMBERED_FOR);
        self.0.push_back((now, load));
    }

    /// Whether its last two reports, both recent, show a process that is short of processor time.
    pub(super) fn keeps_lagging(&self, now: Instant) -> bool {
        let lags = |(came, load): &&(Instant, Load)| now < *came + REMEMBERED_FOR && load.lag_us >= STRAGGLING_LAG_US;
        self.0.iter().rev().take(2).filter(lags).count() == 2
    }

    pub(super) fn highest(&self, now: Instant) -> Load {
        let loads = self.0.iter().filter(|(came, _)| now < *came + REMEMBERED_FOR).map(|(_, load)| load);
        loads.fold(Load::default(), |highest, load| Load {
            lag_us: highest.lag_us.max(load.lag_us),
            link_bytes_per_s: highest.link_bytes_per_s.max(load.link_bytes_per_s),
        })
    }
}

/// What is left of a round trip of `echo_bytes` each way, if all that the loads of its ends can explain is taken away.
///
/// A link that has carried other bytes meanwhile would have been quicker with the echo alone. A slow link carries few, and so
/// stays slow by this measure even when it is full.
pub(super) fn unexplained_us(round_trip_us: u64, echo_bytes: u32, [one, other]: [Load; 2]) -> u64 {
    let lag_us = one.lag_us.saturating_add(other.lag_us);
    if round_trip_us == NO_ANSWER_US {
        return if lag_us >= SILENCING_LAG_US { 0 } else { NO_ANSWER_US };
    }
    // Each end must run twice: when the bytes begin to arrive, and when they are complete.
    if lag_us.saturating_mul(2) >= round_trip_us {
        return 0;
    }
    // The traffic is that of the busier direction. Of the other one nothing is known.
    let own_bytes = u128::from(echo_bytes.max(1));
    let other_bytes =
        u128::from(one.link_bytes_per_s.max(other.link_bytes_per_s)) * u128::from(round_trip_us) / 1_000_000;
    (u128::from(round_trip_us) * own_bytes / (own_bytes + other_bytes)) as u64
}
