//! Keeps the cluster clock running, and stores it while no other command does. Also stores how far the periodic checks are.

use proto::level;
use proto::lifecycle::StoreClock;
use proto::operations::Body;
use proto::periodic_check::ChecksRow;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// The cluster clock is stored at least this often, so an idle cluster loses at most this much time when its leader
/// fails.
const UNSTORED_MAX_MS: u64 = 10_000;
/// The checks are stored after half of the time for which this replica has led, within these bounds. So the clock and the checks
/// get further even under leaders that last for seconds.
const CHECKS_UNSTORED_MS: std::ops::RangeInclusive<u64> = 2_000..=30_000;

#[derive(Default)]
pub(super) struct ClockStore {
    lag_s: u64,
    term: u64,
    /// The cluster clock at the first round of the term, and when the checks were last stored.
    began_ms: u64,
    checks_stored_ms: u64,
}

impl Periodic for ClockStore {
    const NAME: &str = "cluster-clock";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} s behind the wall clock", self.lag_s)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let clock_ms = context.cluster_clock_ms().await?;
        if clock_ms == 0 {
            return Ok(());
        }
        self.lag_s = context.platform.clock().unix_ms().saturating_sub(clock_ms) / 1000;
        if self.term != context.replica.term() {
            *self =
                ClockStore { term: context.replica.term(), began_ms: clock_ms, checks_stored_ms: clock_ms, ..*self };
        }
        let wall_clock = context.wall_clock().await?;
        let led_ms = clock_ms.saturating_sub(self.began_ms);
        let checks_due_ms =
            self.checks_stored_ms + (led_ms / 2).clamp(*CHECKS_UNSTORED_MS.start(), *CHECKS_UNSTORED_MS.end());
        if clock_ms >= checks_due_ms && context.level() >= level::BOUNDED_DAMAGE {
            let (checks, _) = context.check_records()?;
            context.propose_own(Body::NoteChecks(ChecksRow { checks, wall_clock })).await?;
            self.checks_stored_ms = clock_ms;
        } else if clock_ms >= context.stored_clock_ms()?.unwrap_or(0) + UNSTORED_MAX_MS {
            context.propose_own(Body::StoreClock(StoreClock {})).await?;
        }
        Ok(())
    }
}
