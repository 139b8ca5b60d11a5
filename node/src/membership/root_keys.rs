//! Replaces the root encryption key while the cluster runs (docs/decisions/root-keys.md).
//!
//! ```text
//! add     every node keeps the new key beside the old one
//! use     one command names it; the leader then wraps all keys anew
//! follow  each node, by itself, makes it the `root-key` of its directories
//! ```
//!
//! No step deletes a key, so after an interruption everything can still be read, and the command can be repeated.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use client::meta::{MetaClient, MetaError};
use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use metaserver::server::keyring::Keyring;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::operations::Body;
use proto::root_key::{AddRootKey, UseRootKey};
use proto::rows::ClusterRow;
use proto::service::Request;
use rpc::call::CallError;
use types::ids::{Partition, StoreId};

use super::disks::Directories;
use crate::NodeError;
use crate::directories::root_key;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the command waits for the leader to wrap all keys anew, and how often it looks.
const REWRAP_PATIENCE: Duration = Duration::from_secs(45);
const REWRAP_POLL: Duration = Duration::from_millis(200);
const FOLLOW_PERIOD: Duration = Duration::from_secs(2);

/// The root keys of this process, and where it keeps them. Cheap to clone.
#[derive(Clone)]
pub struct RootKeys {
    pub meta: MetaClient,
    pub directories: Directories,
    pub keyring: Keyring,
    /// `--root-key`. The operator's keys are neither written nor sent to other nodes.
    pub given: Option<PathBuf>,
}

/// The names of the keys of a rotation, in hex.
pub struct Rotated {
    pub name: String,
    pub previous: String,
}

impl RootKeys {
    /// The key that the cluster uses, if this process has it.
    pub(super) async fn current(&self) -> Result<Option<RootKey>, NodeError> {
        Ok(self.keyring.current(&self.cluster().await?))
    }

    /// Replaces the key here and on the nodes at `others`. Returns when nothing is wrapped by the old key any more.
    /// Fails if a node does not respond or cannot store the key; the old key then stays in use.
    pub async fn rotate(&self, others: &BTreeSet<String>, is_dry_run: bool) -> Result<Rotated, NodeError> {
        let lacking = || NodeError::conflict("this node does not have the root encryption key; ask another node");
        let previous = self.current().await?.ok_or_else(lacking)?;
        self.check_keyring().await?;
        let (new, text) = match &self.given {
            Some(path) => (read_next(path)?, String::new()),
            None => {
                let new = root_key::drawn(self.meta.platform());
                (new.clone(), new.text().expose().clone())
            }
        };
        if new.name() == previous.name() {
            let text = "the .next file holds the key in use: move it over the file of --root-key, and keep the old key. Then \
                        put a new key in the .next file on every node";
            return Err(NodeError::conflict(text));
        }
        let mut ask =
            AddRootKey { name: new.name().to_vec(), text, replaces: previous.name().to_vec(), is_dry_run: true };
        self.add_everywhere(others, &ask).await?;
        if !is_dry_run {
            ask.is_dry_run = false;
            self.add_everywhere(others, &ask).await?;
            self.meta.command(Partition(0), Body::UseRootKey(UseRootKey { name: ask.name })).await.map_err(failed)?;
            // The worker `root-key` tries again, and reports a directory that fails.
            _ = self.follow(&new).await;
            self.wait_until_rewrapped().await?;
        }
        Ok(Rotated { name: hex_encode(&new.name()), previous: hex_encode(&previous.name()) })
    }

    /// Fails if this node lacks a root key that a volume or KMS key is encrypted under. The operator may have moved the
    /// wrong key file, and would move more files during a rotation.
    async fn check_keyring(&self) -> Result<(), NodeError> {
        let volumes = client::volume::list(&self.meta).await.map_err(|error| NodeError::new(error.to_string()))?;
        let kms_keys = self.meta.query(ask::KmsKeys).await.map_err(failed)?;
        let volumes =
            volumes.into_iter().filter_map(|row| Some((format!("volume {}", row.name), row.encryption?.root)));
        let mut all = volumes.chain(kms_keys.into_iter().map(|row| (format!("the key {}", row.name), row.root)));
        match all.find(|(_, root)| !root.is_empty() && self.keyring.named(root).is_none()) {
            Some((what, root)) => Err(NodeError::conflict(format!(
                "{what} is encrypted under root key {}, which this node lacks; put that key back and restart the node",
                hex_encode(&root)
            ))),
            None => Ok(()),
        }
    }

    async fn add_everywhere(&self, others: &BTreeSet<String>, ask: &AddRootKey) -> Result<(), NodeError> {
        self.add(ask).await?;
        let peers = self.meta.peers();
        for address in others {
            let request = Request::AddRootKey(Box::new(ask.clone()));
            let why =
                match peers.call(address, StoreId(0), peers.new_request(), request, Bytes::new(), CALL_TIMEOUT).await {
                    Ok(_) => continue,
                    Err(CallError::Refused(failure)) => failure.text,
                    Err(error) => format!("{error}; start that node, or remove it if it is gone"),
                };
            return Err(NodeError::conflict(format!(
                "the key is not replaced, because {address} does not take it: {why}"
            )));
        }
        Ok(())
    }

    /// Keeps a further key, durably.
    pub(super) async fn add(&self, ask: &AddRootKey) -> Result<(), NodeError> {
        let previous = self.keyring.named(&ask.replaces);
        let previous =
            previous.ok_or_else(|| NodeError::conflict("it lacks the key in use; put back its file `root-key`"))?;
        let new = match &self.given {
            // With a key both in `--root-key` and in the directories, the next start would find two different keys.
            Some(_) if root_key::is_in(&self.directories.data_dirs()).await => {
                return Err(NodeError::conflict("it has --root-key, and `root-key` is still in its data directories"));
            }
            Some(path) => read_next(path)?,
            None => RootKey::parse(ask.text.as_bytes())
                .map_err(|_| NodeError::conflict("it lacks --root-key, which must be given on all nodes or on none"))?,
        };
        if new.name()[..] != ask.name[..] {
            return Err(NodeError::conflict("its .next file holds another key; all nodes need the same"));
        }
        if ask.is_dry_run {
            return Ok(());
        }
        self.keep(&previous).await?;
        self.keep(&new).await
    }

    /// Succeeds if one directory has the key: a dead disk must not stop a rotation.
    pub(super) async fn keep(&self, root: &RootKey) -> Result<(), NodeError> {
        if self.given.is_none() {
            let mut written = Err(NodeError::new("there is no directory"));
            for data_dir in self.directories.data_dirs() {
                let here = root_key::write_named(&data_dir.disk, root).await;
                written = written.or(here);
            }
            written?;
        }
        self.keyring.add(root.clone());
        Ok(())
    }

    /// Makes `current` the `root-key` of every directory. One that fails does not hold the others up.
    pub(super) async fn follow(&self, current: &RootKey) -> Result<(), NodeError> {
        let mut result = Ok(());
        for data_dir in self.directories.data_dirs().into_iter().filter(|_| self.given.is_none()) {
            let _one = self.directories.changing().await;
            result = result.and(root_key::replace(&data_dir.disk, &self.keyring.all(), current).await);
        }
        result
    }

    async fn wait_until_rewrapped(&self) -> Result<(), NodeError> {
        let clock = self.meta.platform().clock();
        let deadline = clock.now() + REWRAP_PATIENCE;
        while self.cluster().await?.rewrap_round.is_some() {
            if clock.now() > deadline {
                let text = "the new key is in use, but some keys are still wrapped by the old one, so keep that. The leader \
                            goes on: see key-rewrap in `bixi task list` there";
                return Err(NodeError::new(text));
            }
            clock.sleep(REWRAP_POLL).await;
        }
        Ok(())
    }

    async fn cluster(&self) -> Result<ClusterRow, NodeError> {
        Ok(self.meta.query(ask::Cluster).await.map_err(failed)?.unwrap_or_default())
    }

    /// The worker that brings the directories up to date after a rotation.
    pub fn follower(self) -> impl Worker {
        RootKeyFollower { keys: self, written: None }
    }
}

fn read_next(path: &std::path::Path) -> Result<RootKey, NodeError> {
    root_key::read_next(path).map_err(|error| {
        NodeError::conflict(format!(
            "{error}; put the same new key there on every node (`openssl rand -hex 32` makes one)"
        ))
    })
}

fn failed(error: MetaError) -> NodeError {
    NodeError::new(error.to_string())
}

struct RootKeyFollower {
    keys: RootKeys,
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
        if self.keys.keyring.all().len() > 1
            && let Ok(Some(current)) = self.keys.current().await
        {
            let paths =
                self.keys.directories.data_dirs().iter().map(|data_dir| data_dir.disk.path().to_owned()).collect();
            let wanted = Some((hex_encode(&current.name()), paths));
            if self.written != wanted {
                self.keys.follow(&current).await.map_err(|error| {
                    Problem::new("a directory has an earlier root encryption key", error, FOLLOW_PERIOD)
                })?;
                self.written = wanted;
            }
        }
        Ok(Next::After(FOLLOW_PERIOD))
    }
}
