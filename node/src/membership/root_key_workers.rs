//! The background work on root keys: following a rotation, checking the key service, and leaving the leadership to a node
//! that has the key.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use crypto::hash::hex_encode;
use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::root_key::HasRootKey;
use proto::service::Request;
use rpc::peers::split_address;
use types::ids::StoreId;

use super::replicas::Replicas;
use super::root_keys::RootKeys;
use crate::directories::key_source::KeySource;

const PERIOD: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the check of the key service, if there is one. It needs no leader.
pub fn spawn_check(keys: &RootKeys) {
    if let KeySource::Wrapper { check_every, .. } = keys.store.source() {
        let platform = keys.meta.platform();
        let checked = keys.store.problem().is_none().then(|| Checked::now(keys));
        platform.spawn_worker(KeyServiceCheck { keys: keys.clone(), every: *check_every, checked });
    }
}

pub fn spawn_follower(keys: &RootKeys, replicas: &Replicas) {
    let follower = RootKeyFollower { keys: keys.clone(), replicas: replicas.clone(), has_key: false, written: None };
    keys.meta.platform().spawn_worker(follower);
}

fn paths(keys: &RootKeys) -> Vec<PathBuf> {
    keys.directories.data_dirs().iter().map(|data_dir| data_dir.disk.path().to_owned()).collect()
}

struct KeyServiceCheck {
    keys: RootKeys,
    every: Duration,
    /// `None` if the last check has failed.
    checked: Option<Checked>,
}

/// A check that has passed, and what it holds for.
struct Checked {
    at: Instant,
    wraps: bool,
    paths: Vec<PathBuf>,
}

impl Checked {
    fn now(keys: &RootKeys) -> Checked {
        Checked { at: keys.meta.platform().clock().now(), wraps: keys.wraps(), paths: paths(keys) }
    }
}

impl Worker for KeyServiceCheck {
    fn name(&self) -> String {
        "key-service-check".to_owned()
    }

    fn state(&self) -> String {
        match &self.checked {
            Some(Checked { wraps: true, .. }) => "the stored root keys can be unwrapped",
            Some(_) => "the root keys stay plain until `bixi cluster finalize`",
            None => "failing",
        }
        .to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let now = Checked::now(&self.keys);
        let holds =
            |last: &Checked| now.at < last.at + self.every && last.wraps == now.wraps && last.paths == now.paths;
        if !self.checked.as_ref().is_some_and(holds) {
            self.checked = None;
            let checked = self.keys.store.check(&self.keys.directories.data_dirs()).await;
            checked.map_err(|error| {
                let problem = Problem::new("the stored root keys are not in order", error, PERIOD);
                if self.keys.store.keyring().is_awaiting() { problem.without_backoff() } else { problem }
            })?;
            self.checked = Some(now);
        }
        Ok(Next::After(PERIOD.min(self.every)))
    }
}

struct RootKeyFollower {
    keys: RootKeys,
    replicas: Replicas,
    /// The process was last found to have the key that the cluster uses.
    has_key: bool,
    /// The name of the key that all directories were last found with, and their paths.
    written: Option<(String, Vec<PathBuf>)>,
}

impl Worker for RootKeyFollower {
    fn name(&self) -> String {
        "root-key".to_owned()
    }

    fn state(&self) -> String {
        self.written
            .as_ref()
            .map_or_else(|| "watching".to_owned(), |(name, _)| format!("the directories have key {name}"))
    }

    async fn step(&mut self) -> StepResult {
        // Every node gets a new key before the cluster uses it. So one that has a single key need not ask.
        let has_several = self.keys.store.key_count() > 1;
        if self.has_key && !has_several {
            return Ok(Next::After(PERIOD));
        }
        let Ok(current) = self.keys.current().await else { return Ok(Next::After(PERIOD)) };
        self.has_key = current.is_some();
        let Some(current) = current else {
            self.hand_over().await;
            return Ok(Next::After(PERIOD / 2));
        };
        let wanted = Some((hex_encode(&current.name()), paths(&self.keys)));
        if has_several && self.written != wanted {
            let followed = self.keys.follow(&current).await;
            followed.map_err(|error| Problem::new("a directory has an earlier root encryption key", error, PERIOD))?;
            self.written = wanted;
        }
        Ok(Next::After(PERIOD))
    }
}

impl RootKeyFollower {
    /// Only the leader wraps keys, so one without the root key passes the leadership to a voter that has it.
    async fn hand_over(&self) {
        let servers = self.replicas.servers();
        let Some(leader) = servers.iter().map(|server| server.replica()).find(|one| one.is_leader()) else { return };
        let members = leader.members();
        let mut voters = Vec::from_iter(leader.answering().into_iter().filter(|id| leader.voters().contains(id)));
        voters.sort_by_key(|id| std::cmp::Reverse(leader.matched(*id)));
        let peers = self.keys.meta.peers();
        for id in voters.into_iter().filter(|id| servers.iter().all(|own| own.replica().raft_id() != *id)) {
            let Some(address) = members.get(&id) else { continue };
            let ask = Request::HasRootKey(HasRootKey { name: self.keys.in_use.borrow().clone() });
            let node = split_address(address).0;
            if peers.call(node, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await.is_ok() {
                tracing::warn!(successor = node, "this leader lacks the root key, and hands over");
                peers.platform().cover("leader without the root key hands over");
                return leader.transfer_leadership(id);
            }
        }
    }
}
