//! Judges the measures of disks and links once a second, and moves the leadership away from a sick part.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::rows::DiskRow;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::verdicts::HEARTBEAT_ROUND;

/// An announced transfer that has not happened within this time is given up until the pause between transfers is over.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SickParts {
    /// The verdicts of the last round, as the log has them.
    logged: BTreeSet<String>,
    /// A voter is current if it has this entry, which was applied a round ago.
    applied_before: u64,
    /// When the nodes will have heard of the transfer, and can tell the next leader.
    transfer_at: Option<Instant>,
}

impl Periodic for SickParts {
    const NAME: &str = "sick-parts";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} disks, machines or links are sick", self.logged.len())
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let table = context.disk_table()?;
        let now = context.platform.clock().now();
        context.verdicts().round(&table, &context.liveness_of_term(), context.times.disk_silent, now);
        self.log_changes(context);
        self.transfer_if_sick(context, &table.rows, now);
        self.applied_before = context.replica.applied();
        Ok(())
    }
}

impl SickParts {
    fn log_changes(&mut self, context: &Context) {
        let mut before = std::mem::take(&mut self.logged);
        for verdict in context.verdicts().all() {
            let part = verdict.to_string();
            if !before.remove(&part) {
                context.platform.cover("leader calls a part sick");
                tracing::warn!(measure_us = verdict.measure_us, peers_us = verdict.peers_us, "{part}");
            }
            self.logged.insert(part);
        }
        for verdict in before {
            tracing::info!(verdict, "a verdict has ended");
        }
    }

    fn transfer_if_sick(&mut self, context: &Context, disks: &BTreeMap<u64, DiskRow>, now: Instant) {
        self.transfer_at.take_if(|at| now > *at + TRANSFER_PATIENCE);
        let Some(successor) = self.successor(context, disks, now) else { return };
        if context.verdicts().announce_transfer(now) {
            self.transfer_at = Some(now + HEARTBEAT_ROUND);
        } else if self.transfer_at.is_some_and(|at| now >= at) {
            tracing::warn!(successor = format!("{successor:x}"), "the leader is on a sick part, and hands over");
            context.platform.cover("sick leader hands over");
            context.replica.transfer_leadership(successor);
        }
    }

    /// If this leader's disk, machine or one of its links is sick: a current voter of which none of that is even suspected.
    fn successor(&self, context: &Context, disks: &BTreeMap<u64, DiskRow>, now: Instant) -> Option<u64> {
        let replica = &context.replica;
        let verdicts = context.verdicts();
        let members = replica.members();
        let disk_of = |id: u64| disks.iter().find(|(_, row)| !row.removed && Some(&row.replica) == members.get(&id));
        disk_of(replica.raft_id()).filter(|(disk, row)| verdicts.affects(**disk, row))?;
        let is_well = |(disk, row): (&u64, &DiskRow)| {
            context.is_healthy(*disk, now) && verdicts.is_measured(*disk, now) && !verdicts.suspects(*disk, row)
        };
        let current = replica.answering().into_iter().filter(|id| replica.matched(*id) >= self.applied_before);
        current.filter(|id| disk_of(*id).is_some_and(is_well)).max_by_key(|id| replica.matched(*id))
    }
}
