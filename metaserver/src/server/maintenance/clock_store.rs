//! Keeps the cluster clock running, and stores it while no other command does.

use proto::lifecycle::StoreClock;
use proto::operations::Body;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// The cluster clock is stored at least this often, so an idle cluster loses at most this much time when its leader
/// fails.
const UNSTORED_MAX_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct ClockStore {
    lag_s: u64,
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
        if clock_ms >= context.stored_clock_ms()?.unwrap_or(0) + UNSTORED_MAX_MS {
            context.propose_own(Body::StoreClock(StoreClock {})).await?;
        }
        Ok(())
    }
}
