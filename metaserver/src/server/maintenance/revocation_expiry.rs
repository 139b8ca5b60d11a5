//! Drops the revoked access keys whose hosts' certificates have all expired.

use std::time::Duration;

use proto::keys;
use proto::operations::Body;
use proto::revoked_hosts::{RevokeHosts, RevokedHostsRow};

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

#[derive(Default)]
pub(super) struct RevocationExpiry {
    key_count: usize,
}

impl Periodic for RevocationExpiry {
    const NAME: &str = "revocation-expiry";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn period(_: &ServerTimes) -> Duration {
        Duration::from_secs(60)
    }

    fn state(&self) -> String {
        format!("the hosts of {} keys are revoked", self.key_count)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let row: RevokedHostsRow = context.row(&keys::revoked_hosts())?.unwrap_or_default();
        self.key_count = row.keys.len();
        let Some(first_end_ms) = row.keys.iter().map(|key| key.until_clock_ms).min() else { return Ok(()) };
        if first_end_ms <= context.cluster_clock_ms().await? {
            context.propose_own(Body::RevokeHosts(RevokeHosts { access_key: None })).await?;
        }
        Ok(())
    }
}
