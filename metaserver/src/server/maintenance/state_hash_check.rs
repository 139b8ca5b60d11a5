//! Compares this replica's state hash (`consensus::state_hash`) with those of the others. A replica that a majority
//! contradicts drops its state and receives a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::plans::MetaState;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::times::ServerTimes;

#[derive(Default)]
pub(super) struct StateHashCheck {
    /// The log index of the last hash that was compared.
    checked_index: u64,
    /// The log index of the last hash about which a difference was logged.
    reported_index: u64,
}

impl Periodic for StateHashCheck {
    const NAME: &str = "state-hash-check";
    const RUNS_ON: RunsOn = RunsOn::EveryReplica;

    fn period(_times: &ServerTimes) -> Duration {
        Duration::from_secs(10)
    }

    fn state(&self) -> String {
        format!("compared at log index {}", self.checked_index)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let replica = &context.replica;
        let Some((index, own)) = replica.hashed().filter(|(index, _)| *index > self.checked_index) else {
            return Ok(());
        };
        let said = context.ask_replicas().await;
        let own_id = replica.raft_id();
        let states = said.into_values().flatten().filter(|state| state.raft_id != own_id && state.hashed_at == index);
        let heard: BTreeMap<String, u64> =
            states.map(|MetaState { name, state_hash, .. }| (name, state_hash)).collect();
        let voters = replica.voters().len();
        // The others may finish a long hash hours later, so they are asked until this replica has its next one.
        match judge(own.as_ref().copied().unwrap_or(0), &heard, voters) {
            Verdict::Open => return Ok(()),
            Verdict::Equal => context.platform.cover("states of replicas are compared"),
            Verdict::Outvoted => {
                context.platform.cover("diverged replica drops its state");
                let why =
                    own.map_or_else(|why| format!("cannot be read: {why}"), |_| "differs from the others'".into());
                replica.drop_state(&format!("its state at entry {index} {why}"));
            }
            Verdict::Others(names) => {
                if std::mem::replace(&mut self.reported_index, index) != index {
                    tracing::error!(
                        index,
                        ?names,
                        "these metaservers have a different state; they are rebuilt if they are a minority"
                    );
                }
                if heard.len() + 1 < voters {
                    return Ok(());
                }
            }
        }
        self.checked_index = index;
        Ok(())
    }
}

/// The result of a comparison.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    /// Not all voters have answered.
    Open,
    Equal,
    /// More than half of the voters agree on a different hash.
    Outvoted,
    /// These replicas have a different or unreadable state.
    Others(Vec<String>),
}

/// Compares this replica's hash (0 = unreadable) with the others' hashes of the same index, in a group of `voters`.
fn judge(own: u64, heard: &BTreeMap<String, u64>, voters: usize) -> Verdict {
    let count = |hash: u64| heard.values().filter(|other| **other == hash).count() + usize::from(own == hash);
    let is_outvoted = heard.values().any(|hash| *hash != 0 && *hash != own && count(*hash) * 2 > voters);
    let others: Vec<String> = heard.iter().filter(|(_, hash)| **hash != own).map(|(name, _)| name.clone()).collect();
    match others.is_empty() {
        _ if is_outvoted => Verdict::Outvoted,
        false => Verdict::Others(others),
        true if heard.len() + 1 < voters => Verdict::Open,
        true => Verdict::Equal,
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict, judge};

    #[test]
    fn minority_is_outvoted() {
        let judged = |own: u64, others: &[u64], voters: usize| {
            let heard = others.iter().enumerate().map(|(at, hash)| (format!("m{at}"), *hash)).collect();
            judge(own, &heard, voters)
        };
        assert_eq!(judged(7, &[7, 7], 3), Verdict::Equal);
        assert_eq!(judged(7, &[], 1), Verdict::Equal);
        assert_eq!(judged(7, &[7], 3), Verdict::Open);
        assert_eq!(judged(7, &[8, 8], 3), Verdict::Outvoted);
        assert_eq!(judged(0, &[8, 8], 3), Verdict::Outvoted, "one that cannot be read");
        assert_eq!(judged(7, &[8], 3), Verdict::Others(vec!["m0".into()]), "one against one");
        assert_eq!(judged(7, &[8], 2), Verdict::Others(vec!["m0".into()]));
        assert_eq!(judged(7, &[8, 7], 3), Verdict::Others(vec!["m0".into()]));
        assert_eq!(
            judged(7, &[0, 0], 3),
            Verdict::Others(vec!["m0".into(), "m1".into()]),
            "unreadable states win no vote"
        );
        assert_eq!(judged(7, &[8, 8, 7, 7], 5), Verdict::Others(vec!["m0".into(), "m1".into()]));
    }
}
