//! Holds the state of this replica against that of the others; see `consensus/likeness.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::plans::MetaState;

use super::MetaServer;

/// How often it is looked whether there are new hashes.
const PERIOD: Duration = Duration::from_secs(10);
/// Looks after which replicas that have no hash of that moment are not waited for any more.
const LOOKS: u32 = 30;

/// What a comparison says.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    /// Not all have been heard.
    Open,
    /// Nobody has another state.
    Alike,
    /// More than half of the voters have one other state.
    Outvoted,
    /// These have another state, or one that they cannot read.
    Others(Vec<String>),
}

/// Judges the own hash (0: it could not be taken) by what `voters` replicas in all say of that moment.
fn judge(own: u64, heard: &BTreeMap<String, u64>, voters: usize) -> Verdict {
    let count = |hash: u64| heard.values().filter(|other| **other == hash).count() + usize::from(own == hash);
    let is_outvoted = heard.values().any(|hash| *hash != 0 && *hash != own && count(*hash) * 2 > voters);
    let others: Vec<String> = heard.iter().filter(|(_, hash)| **hash != own).map(|(name, _)| name.clone()).collect();
    match others.is_empty() {
        _ if is_outvoted => Verdict::Outvoted,
        false => Verdict::Others(others),
        true if heard.len() + 1 < voters => Verdict::Open,
        true => Verdict::Alike,
    }
}

impl MetaServer {
    /// Compares for as long as the replica runs.
    pub(super) async fn compare_states(self) {
        let (mut done, mut looks) = (0, 0);
        loop {
            self.0.platform.clock().sleep(PERIOD).await;
            let replica = &self.0.replica;
            if replica.stopped().is_some() {
                return;
            }
            let Some((index, own)) = replica.hashed().filter(|(index, _)| *index > done) else { continue };
            let said = self.ask_replicas().await;
            let own_id = replica.raft_id();
            let states =
                said.into_values().flatten().filter(|state| state.raft_id != own_id && state.hashed_at == index);
            let heard: BTreeMap<String, u64> =
                states.map(|MetaState { name, state_hash, .. }| (name, state_hash)).collect();
            looks += 1;
            let verdict = judge(own.as_ref().copied().unwrap_or(0), &heard, replica.voters().len());
            match verdict {
                Verdict::Open if looks < LOOKS => continue,
                Verdict::Open | Verdict::Alike => self.0.platform.cover("states of replicas are compared"),
                Verdict::Outvoted => {
                    self.0.platform.cover("replica with another state begins anew");
                    let why =
                        own.map_or_else(|why| format!("cannot be read: {why}"), |_| "differs from the others'".into());
                    replica.drop_state(&format!("its state at entry {index} {why}"));
                    return;
                }
                Verdict::Others(names) => {
                    tracing::error!(
                        index,
                        ?names,
                        "these metaservers have another state; they begin anew if they are fewer"
                    );
                }
            }
            (done, looks) = (index, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict, judge};

    #[test]
    fn fewer_give_way_to_more() {
        let judged = |own: u64, others: &[u64], voters: usize| {
            let heard = others.iter().enumerate().map(|(at, hash)| (format!("m{at}"), *hash)).collect();
            judge(own, &heard, voters)
        };
        assert_eq!(judged(7, &[7, 7], 3), Verdict::Alike);
        assert_eq!(judged(7, &[], 1), Verdict::Alike);
        assert_eq!(judged(7, &[7], 3), Verdict::Open);
        assert_eq!(judged(7, &[8, 8], 3), Verdict::Outvoted);
        assert_eq!(judged(0, &[8, 8], 3), Verdict::Outvoted, "one that cannot be read");
        assert_eq!(judged(7, &[8], 3), Verdict::Others(vec!["m0".into()]), "one against one");
        assert_eq!(judged(7, &[8], 2), Verdict::Others(vec!["m0".into()]));
        assert_eq!(judged(7, &[8, 7], 3), Verdict::Others(vec!["m0".into()]));
        assert_eq!(judged(7, &[0, 0], 3), Verdict::Others(vec!["m0".into(), "m1".into()]), "nobody gives way to rot");
        assert_eq!(judged(7, &[8, 8, 7, 7], 5), Verdict::Others(vec!["m0".into(), "m1".into()]));
    }
}
