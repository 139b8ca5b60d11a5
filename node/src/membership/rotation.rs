//! Online rotation of the cluster's certificate authority (`bixi cluster rotate-certificates --authority`). Afterwards
//! certificates of the old authority are invalid.
//!
//! ```text
//! ask     every node responds and can take part
//! trust   every node trusts the new authority and the old one
//! sign    every node presents a certificate of the new authority
//! forget  every node trusts only the new authority
//! ```
//!
//! One node coordinates, and starts a phase when all nodes have completed the previous one. After an interruption at
//! any point the nodes still trust each other, and the command can be repeated. Nodes are always contacted in the same
//! order, so the first one refuses a concurrent rotation. Hosts that attach volumes learn of the change from heartbeat
//! replies and fetch new certificates between the phases.
//!
//! Invariant: only the nodes that were known before the first phase get the new authority. One that appears later may have joined
//! with a thief's token.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use proto::ask;
use proto::members::{ExchangeAuthority, exchange};
use proto::roles::Roles;
use proto::rows::{DiskRow, DiskState};
use proto::service::{Answer, Failure, Request, class, code};
use rpc::call::{CallError, Reply};
use rpc::peers::split_address;
use types::ids::StoreId;

use super::rotation_state::UNDER_WAY;
use super::service::NodeService;
use crate::NodeError;
use crate::certificates::identity_files::{self, IdentityFiles};
use crate::certificates::{AUTHORITY_FILE, Authority, NODE_DAYS, NodeCertificates};

/// The pause between phases, in which hosts that attach volumes renew their certificates.
const PAUSE: Duration = Duration::from_secs(10);
/// How long a node may take for a step.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The retry interval for an unreachable node.
const TRY_AGAIN: Duration = Duration::from_millis(300);

/// The trusted authorities after a phase, the signing one first.
fn trusted(step: u32, held: &str, new: &str) -> String {
    let others = held.replace(new, "");
    match step {
        exchange::TRUST => format!("{others}{new}"),
        exchange::SIGN => format!("{new}{others}"),
        _ => new.to_owned(),
    }
}

/// The names of nodes, by their addresses.
pub type Nodes = BTreeMap<String, String>;

impl NodeService {
    /// Rotates the authority on these nodes, in about 20 seconds. Fails if one of them fails a phase, or if a further node has
    /// appeared meanwhile; the error names it.
    pub async fn exchange_authority(&self, nodes: &Nodes) -> Result<(), NodeError> {
        let new = self.draw_authority()?;
        for step in [exchange::ASK, exchange::TRUST, exchange::SIGN, exchange::FORGET] {
            if step > exchange::TRUST {
                self.platform.clock().sleep(PAUSE).await;
            }
            for address in nodes.keys() {
                self.send_step(address, &new, step).await.map_err(|why| {
                    NodeError::conflict(format!(
                        "{address} does not exchange its authority: {why}. All nodes still trust each other; give the command \
                         again in a minute, when each of them answers, or remove those that are gone"
                    ))
                })?;
            }
        }
        match self.nodes().await?.into_iter().find(|(address, _)| !nodes.contains_key(address)) {
            None => Ok(()),
            Some((address, name)) => Err(NodeError::conflict(format!(
                "the authority is exchanged, but node {name} at {address} has appeared meanwhile, and is shut out. Run `bixi \
                 cluster remove {name} --lost --yes`. If it is yours, let it join again with empty directories"
            ))),
        }
    }

    /// Checks that each node could take part in a rotation, and changes nothing.
    pub(super) async fn require_all_ready(&self, nodes: &Nodes) -> Result<(), NodeError> {
        let unused = self.draw_authority()?;
        for (address, name) in nodes {
            self.send_step(address, &unused, exchange::ASK).await.map_err(|why| {
                if why.contains(UNDER_WAY) {
                    return NodeError::conflict(format!(
                        "nothing was changed, because {UNDER_WAY} on node {name}. If that was interrupted, try again in a minute"
                    ));
                }
                NodeError::conflict(format!(
                    "nothing was changed, because node {name} at {address} does not take part: {why}. If it is down, start it. \
                     If it is stolen or gone, run `bixi cluster remove {name} --lost --yes`"
                ))
            })?;
        }
        Ok(())
    }

    fn draw_authority(&self) -> Result<String, NodeError> {
        let new = Authority::new(&self.platform, self.cluster.0)?;
        serde_json::to_string(&new).map_err(|error| NodeError::new(error.to_string()))
    }

    /// Returns the addresses of the other nodes, including those that are down. Fails if the metaserver does not
    /// respond.
    pub async fn other_nodes(&self) -> Result<BTreeSet<String>, NodeError> {
        Ok(self.nodes().await?.into_keys().filter(|address| *address != self.file.internal).collect())
    }

    /// The nodes of the cluster, including those that are down. Fails if the metaserver does not respond.
    pub async fn nodes(&self) -> Result<Nodes, NodeError> {
        let disks = self.meta.query(ask::Disks).await.map_err(|error| NodeError::new(error.to_string()))?;
        let in_use = |row: &DiskRow| row.state() == DiskState::In;
        let present: BTreeSet<&String> =
            disks.iter().filter(|disk| in_use(&disk.row)).map(|disk| &disk.row.node).collect();
        // A node that has been down until all its disks count as lost may still return, so it must take part.
        let counts = |row: &&DiskRow| in_use(row) || !row.removed && !present.contains(&row.node);
        let rows = || disks.iter().map(|disk| &disk.row);
        let mut nodes = Nodes::from_iter(rows().filter(counts).map(|row| (row.address.clone(), row.node.clone())));
        nodes.insert(self.file.internal.clone(), self.file.name.clone());
        for replica in self.group().await?.values() {
            let address = split_address(replica).0;
            // A node that was removed may be a stolen one, whose replica has not left the group yet.
            if !rows().any(|row| row.address == address) {
                nodes.entry(address.to_owned()).or_insert_with(|| address.to_owned());
            }
        }
        Ok(nodes)
    }

    /// The error says why the node has not taken the step.
    async fn send_step(&self, address: &str, authority: &str, step: u32) -> Result<(), String> {
        let ask = ExchangeAuthority { authority: authority.to_owned(), step };
        if address == self.file.internal {
            return self.take_step(&ask).await.map_err(|error| error.text);
        }
        self.send_until_answered(address, Request::ExchangeAuthority(ask)).await
    }

    /// Sends a request that can be repeated, also to a node that is just starting.
    pub(super) async fn send_until_answered(&self, address: &str, request: Request) -> Result<(), String> {
        let peers = self.meta.peers();
        let clock = self.platform.clock();
        let deadline = clock.now() + TIMEOUT;
        loop {
            match peers.call(address, StoreId(0), peers.new_request(), request.clone(), Bytes::new(), TIMEOUT).await {
                Ok(_) => return Ok(()),
                Err(CallError::Refused(failure)) => return Err(failure.text),
                Err(error) if clock.now() >= deadline => return Err(error.to_string()),
                Err(_) => clock.sleep(TRY_AGAIN).await,
            }
        }
    }

    /// Handles one phase for the coordinating node.
    pub(super) async fn exchange_step(&self, ask: &ExchangeAuthority) -> Reply {
        match self.take_step(ask).await {
            Ok(()) => Reply::of(Answer::Done(Default::default())),
            Err(error) => Reply::of(Answer::Failed(Failure::new(class::GIVE_UP, code::CONFLICT, error.text))),
        }
    }

    /// Runs one phase locally. A crash leaves either the old certificates or the new ones.
    async fn take_step(&self, ask: &ExchangeAuthority) -> Result<(), NodeError> {
        let new: Authority = serde_json::from_str(&ask.authority)
            .map_err(|error| NodeError::new(format!("the authority that came: {error}")))?;
        if new.cluster()? != self.cluster.0 {
            return Err(NodeError::new("the authority that came is of another cluster"));
        }
        let _turn = self.exchange.identity_files.lock().await;
        let data_dirs = self.directories.data_dirs();
        let (Some(held), Some(present)) = IdentityFiles::of(&self.platform, &data_dirs, true).await.trust() else {
            return Err(NodeError::new(format!("node {} does not keep {AUTHORITY_FILE}", self.file.name)));
        };
        let admitted = self.exchange.admit(new.serial, ask.step, self.platform.clock().now());
        admitted.map_err(NodeError::new)?;
        if ask.step == exchange::ASK {
            return Ok(());
        }
        let authorities = trusted(ask.step, &held.authorities, &new.certificate);
        let signs = if ask.step == exchange::TRUST { &present } else { &new };
        let made: NodeCertificates =
            signs.issue(&self.platform, &self.file.name, Roles::ALL, NODE_DAYS, &authorities)?;
        if ask.step != exchange::TRUST {
            identity_files::put(&data_dirs, AUTHORITY_FILE, &new).await?;
        }
        self.install_certificates(&data_dirs, &made).await?;
        self.platform.cover("authority is exchanged by a step");
        let what = ["it is trusted besides the old one", "it signs", "it alone is trusted"];
        let what = what.get(ask.step.saturating_sub(1) as usize).unwrap_or(&"");
        tracing::info!(authority = %format!("{:016x}", new.serial), "the cluster's authority is exchanged: {what}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::members::exchange::{ASK, FORGET, SIGN, TRUST};

    use platform::clock::Instant;

    use super::trusted;
    use crate::membership::rotation_state::{ABANDONED_AFTER, RotationState};

    #[test]
    fn every_node_trusts_the_certificates_of_every_other_one_while_an_authority_is_exchanged() {
        let signer = |step: u32| if step >= SIGN { "new;" } else { "old;" };
        let mut held = vec!["old;".to_owned()];
        for step in [TRUST, SIGN, FORGET] {
            held.push(trusted(step, &held[held.len() - 1], "new;"));
        }
        assert_eq!(held, ["old;", "old;new;", "new;old;", "new;"]);
        // Nodes are one step apart at most.
        for step in 0..3u32 {
            for (one, other) in [(step, step + 1), (step + 1, step)] {
                assert!(held[one as usize].contains(signer(other)), "{one} {other}");
            }
        }
        // The command is repeated after an interruption, with yet another authority.
        assert_eq!(trusted(TRUST, "new;old;", "newer;"), "new;old;newer;");
        assert_eq!(trusted(FORGET, "newer;new;old;", "newer;"), "newer;");
    }

    #[test]
    fn two_exchanges_do_not_mix() {
        let under_way = RotationState::default();
        let now = Instant(1);
        assert!(under_way.admit(1, SIGN, now).is_err(), "a node that has just started trusts no new authority");
        assert!(under_way.admit(3, ASK, now).is_ok(), "asking begins nothing");
        assert!(under_way.admit(1, TRUST, now).is_ok());
        assert!(under_way.admit(2, TRUST, now).is_err() && under_way.admit(2, ASK, now).is_err());
        assert!(under_way.admit(1, SIGN, now).is_ok());
        assert!(under_way.admit(2, SIGN, now + ABANDONED_AFTER * 2).is_err());
        assert!(
            under_way.admit(2, TRUST, now + ABANDONED_AFTER + Duration::from_secs(1)).is_ok(),
            "the first was given up"
        );
        assert!(under_way.admit(1, FORGET, now + ABANDONED_AFTER * 2).is_err());
        assert!(under_way.admit(2, SIGN, now + ABANDONED_AFTER * 2).is_ok());
        assert!(under_way.admit(2, FORGET, now + ABANDONED_AFTER * 2).is_ok());
        assert!(under_way.admit(2, FORGET, now + ABANDONED_AFTER * 2).is_ok(), "its answer was lost");
        assert!(!under_way.is_on(now + ABANDONED_AFTER * 2));
        assert!(under_way.admit(3, TRUST, now + ABANDONED_AFTER * 2).is_ok(), "the next one begins at once");
        assert!(under_way.is_on(now + ABANDONED_AFTER * 2) && !under_way.is_on(now + ABANDONED_AFTER * 4));
    }
}
