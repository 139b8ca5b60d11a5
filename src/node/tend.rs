//! A node looks after its part of the metadata: it knows who belongs to the group, begins a replica or
//! has one leave as `voters` says, and clears away what is left of one that has left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use platform::clock::Instant;
use proto::plans::{LogEnd, LogEndRequest};
use proto::query::{Ask, AskAll, DiskEntry};
use proto::rows::DiskState;
use proto::service::{Answer, Request};
use rpc::peers::split_address;
use types::ids::StoreId;

use super::cluster::{NODE_FILE, Naming, NodeFile};
use super::directories::Directories;
use super::identity::{self, Home};
use super::replicas::Replicas;
use super::voters::{Facts, Node, Step, step};
use super::{NodeError, document};

const PERIOD: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// A replica here that the group does not name for so long has left it.
const FORGOTTEN: Duration = Duration::from_secs(30);

/// One node's part.
pub struct Tender {
    /// The way to the metaserver.
    pub meta: MetaClient,
    /// The replicas here.
    pub replicas: Replicas,
    /// The directories here.
    pub directories: Directories,
    /// How the node is called.
    pub naming: Naming,
    /// What it is.
    pub file: NodeFile,
    /// Where others are reached as the operator says.
    pub contacts: Vec<String>,
}

/// What the cluster's disks tell.
struct Disks {
    nodes: Vec<Node>,
    /// Stores that are to stay in use.
    staying: BTreeSet<u64>,
    /// Numbers in the addresses of replicas that lay on disks which are not in use any more.
    gone: BTreeSet<u64>,
    /// Where the others are by now, by the same number: the group may not have decided yet that they have moved.
    placed: BTreeMap<u64, String>,
}

#[derive(Default)]
struct Seen {
    /// Since when a replica is needed here.
    needed: Option<Instant>,
    /// Since when the group does not name these.
    unnamed: BTreeMap<u64, Instant>,
}

/// Who belongs to the group, as the one says who knows most of those that answer.
///
/// # Errors
/// Nobody answers.
pub async fn ask_group(meta: &MetaClient, known: &BTreeSet<String>) -> Result<LogEnd, NodeError> {
    let peers = meta.peers();
    let asks = known.iter().map(|address| async move {
        let ask = Request::LogEnd(LogEndRequest { raft_id: 0, last_index: 0 });
        let called = peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await;
        match called.map(|reply| reply.answer) {
            Ok(Answer::LogEnd(end)) if !end.member_ids.is_empty() => Some(end),
            _ => None,
        }
    });
    let answers = futures_util::future::join_all(asks).await;
    let newest = answers.into_iter().flatten().max_by_key(|end| end.applied);
    newest.ok_or_else(|| NodeError::new("no metaserver replica answers"))
}

/// Tells the way to the metaserver who may lead, as any node knows it that answers, until it is dropped: a node that starts may
/// know only one that does not.
pub async fn find_group(meta: MetaClient, replicas: Replicas, machines: BTreeSet<String>) {
    while !machines.is_empty() {
        let mut known = machines.clone();
        known.extend(replicas.known().into_values());
        if let Ok(end) = ask_group(&meta, &known).await {
            meta.set_addresses(end.members.into_iter().chain(known).collect());
        }
        meta.platform().clock().sleep(Duration::from_secs(1)).await;
    }
}

impl Tender {
    /// Looks for ever.
    pub async fn run(mut self) {
        let clock = self.meta.platform().clock().clone();
        let mut seen = Seen::default();
        loop {
            clock.sleep(PERIOD).await;
            if let Err(error) = self.look(&mut seen).await {
                tracing::debug!(%error, "nothing is decided about replicas of the metadata now");
            }
        }
    }

    async fn look(&mut self, seen: &mut Seen) -> Result<(), NodeError> {
        let mut known: BTreeSet<String> = self.file.contacts().into_values().collect();
        known.extend(self.replicas.known().into_values().chain(self.contacts.iter().cloned()));
        // All may have moved at once, and who told the way at the start may know nothing any more.
        known.extend(self.meta.addresses());
        let end = ask_group(&self.meta, &known).await?;
        self.replicas.servers().iter().for_each(|server| server.replica().hear_of_members(&end));
        let group: BTreeMap<u64, String> = end.member_ids.iter().copied().zip(end.members).collect();
        self.learn(&group).await?;
        let Disks { nodes, staying, gone, placed } = self.disks().await?;
        let runs = |id: u64| self.replicas.servers().iter().any(|one| one.replica().raft_id() == id);
        let is_gone = |(id, address): &(&u64, &String)| gone.contains(&split_address(address).1) && !runs(**id);
        let gone = group.iter().filter(is_gone).map(|(id, _)| *id).collect();
        let now_at = |address: String| placed.get(&split_address(&address).1).cloned().unwrap_or(address);
        let group = group.into_iter().map(|(id, address)| (id, now_at(address))).collect();
        let facts = Facts { voters: end.voters.into_iter().collect(), gone, nodes, group };
        self.clear_away(&facts, seen).await?;
        let now = self.meta.platform().clock().now();
        match step(&facts, &self.naming.stores) {
            Step::Nothing => seen.needed = None,
            Step::Begin(wait) => {
                let since = *seen.needed.get_or_insert(now);
                // One that has begun is let in first.
                let are_in =
                    self.replicas.servers().iter().all(|one| facts.group.contains_key(&one.replica().raft_id()));
                if now.saturating_since(since) >= wait && are_in {
                    seen.needed = None;
                    self.begin(&facts.group, &staying).await?;
                }
            }
            Step::Leave(raft_id) => {
                tracing::warn!(replica = format!("{raft_id:x}"), "a replica of the metadata leaves: there are enough");
                if self.replicas.servers().iter().any(|one| one.replica().raft_id() == raft_id) {
                    return self.directories.let_replica_go(&self.replicas, raft_id).await;
                }
                self.meta.leave_replica(raft_id).await.map_err(|error| NodeError::new(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// Remembers where replicas are, for the next start too.
    async fn learn(&mut self, group: &BTreeMap<u64, String>) -> Result<(), NodeError> {
        self.meta.set_addresses(group.values().chain(&self.contacts).cloned().collect());
        let contacts = group.iter().map(|(id, address)| (format!("{id:016x}"), address.clone())).collect();
        if self.file.contacts == contacts {
            return Ok(());
        }
        self.file.contacts = contacts;
        for home in self.directories.homes() {
            if document::read::<NodeFile>(&home.disk, NODE_FILE).await?.is_some() {
                document::write(&home.disk, NODE_FILE, &self.file).await?;
            }
        }
        Ok(())
    }

    async fn disks(&self) -> Result<Disks, NodeError> {
        let view = self.meta.query(Ask::Disks(AskAll {})).await.map_err(|error| NodeError::new(error.to_string()))?;
        let (used, unused): (Vec<_>, Vec<_>) =
            view.disks.into_iter().partition(|disk| disk.row.state() == DiskState::In);
        let (mut nodes, mut staying): (BTreeMap<String, Node>, BTreeSet<u64>) = Default::default();
        let number = |disk: &DiskEntry| split_address(&disk.row.replica).1;
        let mut gone: BTreeSet<u64> = unused.iter().map(number).collect();
        gone.remove(&0);
        // A lost disk is not missed once another one is in its place.
        let place = |disk: &DiskEntry| (disk.row.address.clone(), disk.row.path.clone());
        let mut missed: BTreeSet<_> = unused.iter().filter(|disk| !disk.row.removed).map(place).collect();
        let mut placed = BTreeMap::new();
        for disk in used {
            gone.remove(&number(&disk));
            if number(&disk) != 0 {
                placed.insert(number(&disk), disk.row.replica.clone());
            }
            missed.remove(&place(&disk));
            let empty = Node { address: disk.row.address.clone(), alive: false, disks: 0, lost: 0 };
            let node = nodes.entry(disk.row.address).or_insert(empty);
            node.alive |= disk.alive;
            if !disk.row.draining {
                node.disks += 1;
                staying.insert(disk.row.store);
            }
        }
        for (address, _) in missed {
            if let Some(node) = nodes.get_mut(&address) {
                node.lost += 1;
            }
        }
        Ok(Disks { nodes: nodes.into_values().collect(), staying, gone, placed })
    }

    async fn begin(&self, group: &BTreeMap<u64, String>, staying: &BTreeSet<u64>) -> Result<(), NodeError> {
        let _one = self.directories.changing().await;
        for home in self.directories.homes() {
            let is_free = home.identity.as_ref().is_some_and(|own| own.raft_id == 0 && staying.contains(&own.store.0));
            if !is_free || left_over(&home).await? {
                continue;
            }
            let begun = self.replicas.start_in(&home, 0, group.clone()).await?;
            tracing::warn!(dir = %home.disk.path().display(), "a replica of the metadata begins here");
            self.directories.exchange(begun);
            return Ok(());
        }
        Err(NodeError::new("no directory here is free for a replica of the metadata until the next start"))
    }

    /// Replicas here that have left the group stop for good.
    async fn clear_away(&self, facts: &Facts, seen: &mut Seen) -> Result<(), NodeError> {
        let now = self.meta.platform().clock().now();
        let here: Vec<u64> = self.replicas.servers().iter().map(|server| server.replica().raft_id()).collect();
        seen.unnamed.retain(|id, _| here.contains(id) && !facts.group.contains_key(id));
        for raft_id in here {
            if facts.group.contains_key(&raft_id) {
                continue;
            }
            let since = *seen.unnamed.entry(raft_id).or_insert(now);
            if now.saturating_since(since) < FORGOTTEN {
                continue;
            }
            // What was heard may be old; the leader knows, and what it says is for good.
            self.directories.let_replica_go(&self.replicas, raft_id).await?;
        }
        Ok(())
    }
}

/// The directory's identity names no replica any more, durably. What the replica left is cleared away by
/// the next start: it may still be open.
///
/// # Errors
/// The disk.
pub async fn without_replica(mut home: Home) -> Result<Home, NodeError> {
    let Some(own) = home.identity.clone() else { return Ok(home) };
    identity::write_identity(&mut home, proto::identity::Identity { raft_id: 0, ..own }).await?;
    Ok(home)
}

/// Whether an earlier replica's files lie there.
///
/// # Errors
/// The disk.
pub async fn left_over(home: &Home) -> Result<bool, NodeError> {
    let found = home.disk.read_file("ballot").await;
    Ok(found.map_err(|error| NodeError::new(format!("{}: {error}", home.disk.path().display())))?.is_some())
}

/// Clears away what a replica left in a directory that has none now; done before anything is started.
#[expect(clippy::disallowed_methods, reason = "removes files of a replica that is gone, before the start")]
pub fn clear(home: &Home) -> Result<(), NodeError> {
    if home.identity.as_ref().is_none_or(|own| own.raft_id != 0) {
        return Ok(());
    }
    let path = home.disk.path();
    let failed = |error: std::io::Error| NodeError::new(format!("{}: {error}", path.display()));
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "ballot" || ["log-", "state-", "ahead"].iter().any(|like| name.starts_with(like)) {
            found.push((name, entry.path()));
        }
    }
    // The ballot goes last: it is what tells that the others may lie there.
    found.sort_by_key(|(name, _)| name == "ballot");
    for (_, path) in found {
        let gone = if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        gone.map_err(failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::ids::ClusterId;

    use super::{clear, identity};

    #[test]
    #[expect(clippy::disallowed_methods, reason = "what lies beside it is made and looked at from outside")]
    fn only_what_a_replica_left_is_cleared_away_and_only_where_none_is() {
        let path = std::env::temp_dir().join(format!("bixi-clear-{}", std::process::id()));
        let kept = ["identity", "data", "checkpoint", "node.json", "logs"];
        let left = ["ballot", "log-0000000000000001", "ahead-unfinished", "state-current"];
        let there =
            || -> Vec<&str> { kept.iter().chain(&left).copied().filter(|name| path.join(name).exists()).collect() };
        std::fs::create_dir_all(path.join("state-1")).expect("directory");
        for name in kept.iter().chain(&left) {
            std::fs::write(path.join(name), name).expect("file");
        }
        let inner = path.clone();
        let cleared = platform::run(move |platform| async move {
            let disk = platform.open_disk(&inner).expect("disk");
            let mut own = identity::fresh(&platform, ClusterId(1), [0; 32], 1, true);
            let home = |own| identity::Home::new(disk.clone(), own);
            clear(&home(Some(own.clone()))).expect("nothing to do");
            clear(&home(None)).expect("nothing to do");
            let before = inner.join("ballot").exists() && inner.join("state-1").exists();
            own.raft_id = 0;
            clear(&home(Some(own.clone()))).expect("cleared");
            // As after a crash in the middle: once more.
            clear(&home(Some(own))).expect("cleared");
            before
        });
        assert!(cleared, "a replica lives there");
        assert_eq!(there(), kept);
        assert!(!path.join("state-1").exists());
        std::fs::remove_dir_all(&path).expect("removed");
    }
}
