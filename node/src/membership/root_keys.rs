//! Replaces the root encryption key while the cluster runs (docs/decisions/root-keys.md).
//!
//! ```text
//! add     every node keeps the new key beside the old one
//! use     one command names it; the leader then wraps all keys anew
//! follow  each node, by itself, makes it the `root-key` of its directories
//! ```
//!
//! No step deletes a key, so after an interruption everything can still be read, and the command can be repeated.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::meta::{MetaClient, MetaError};
use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use proto::ask;
use proto::operations::Body;
use proto::protection::{KeyHolder, RootKeyReport};
use proto::root_key::{AddRootKey, UseRootKey};
use proto::rows::ClusterRow;
use proto::service::Request;
use rpc::call::CallError;
use types::ids::{Partition, StoreId};

use super::disks::Directories;
use crate::NodeError;
use crate::directories::key_source::KeySource;
use crate::directories::key_store::{KeyStore, feature_level};
use crate::directories::root_key;

/// A node may have to ask its key service twice.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the command waits for the leader to wrap all keys anew, and how often it looks.
const REWRAP_PATIENCE: Duration = Duration::from_secs(45);
const REWRAP_POLL: Duration = Duration::from_millis(200);

/// The root keys of this process, and where it keeps them. Cheap to clone.
#[derive(Clone)]
pub struct RootKeys {
    pub meta: MetaClient,
    pub directories: Directories,
    pub store: KeyStore,
    /// The name in the cluster's row, as it was last read.
    pub in_use: Rc<RefCell<Vec<u8>>>,
}

/// The names of the keys of a rotation, in hex.
pub struct Rotated {
    pub name: String,
    pub previous: String,
}

impl RootKeys {
    /// The key that the cluster uses, if this process has it.
    pub async fn current(&self) -> Result<Option<RootKey>, NodeError> {
        self.cluster().await?;
        Ok(self.last_current())
    }

    /// As [`RootKeys::current`], without asking the leader.
    fn last_current(&self) -> Option<RootKey> {
        self.store.keyring().named_or_first(&self.in_use.borrow())
    }

    /// Replaces the key here and on the nodes at `others`. Returns when nothing is wrapped by the old key any more.
    /// Fails if a node does not respond or cannot store the key; the old key then stays in use.
    pub async fn rotate(&self, others: &BTreeSet<String>, is_dry_run: bool) -> Result<Rotated, NodeError> {
        let rotated = self.replace(others, is_dry_run).await?;
        if !is_dry_run && !self.wait_until_rewrapped().await? {
            let text = "the new key is in use, but some keys are still wrapped by the old one, so keep that. The leader goes on: \
                        see key-rewrap in `bixi task list` there";
            return Err(NodeError::new(text));
        }
        Ok(rotated)
    }

    /// Like [`RootKeys::rotate`], but it returns as soon as the new key is in use.
    pub(super) async fn replace(&self, others: &BTreeSet<String>, is_dry_run: bool) -> Result<Rotated, NodeError> {
        let lacking = || {
            let why = self.store.problem().unwrap_or_else(|| "ask another node".to_owned());
            NodeError::conflict(format!("this node does not have the root encryption key; {why}"))
        };
        let previous = self.current().await?.ok_or_else(lacking)?;
        self.check_keyring().await?;
        let (new, text) = match self.store.source() {
            KeySource::File(path) => (read_next(path)?, String::new()),
            _ => {
                let new = root_key::drawn(self.meta.platform());
                (new.clone(), new.text().expose().clone())
            }
        };
        if new.name() == previous.name() {
            let file = self.report().source;
            let text = format!(
                "{file}.next holds the key in use: move it over {file}, and keep the old key. Then put a new key in the .next \
                 file on every node"
            );
            return Err(NodeError::conflict(text));
        }
        let mut ask = AddRootKey {
            name: new.name().to_vec(),
            text,
            replaces: previous.name().to_vec(),
            is_dry_run: true,
            must_be_wrapped: self.wraps(),
        };
        self.add_everywhere(others, &ask).await?;
        if !is_dry_run {
            ask.is_dry_run = false;
            self.add_everywhere(others, &ask).await?;
            self.meta.command(Partition(0), Body::UseRootKey(UseRootKey { name: ask.name })).await.map_err(failed)?;
            self.meta.platform().cover("root key is named in the cluster");
            // The worker `root-key` tries again, and reports a directory that fails.
            _ = self.follow(&new).await;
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
        match all.find(|(_, root)| !root.is_empty() && self.store.keyring().named(root).is_none()) {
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
        let previous = self.store.keyring().named(&ask.replaces).ok_or_else(|| {
            let why = self.store.problem().unwrap_or_else(|| "put back its file `root-key`".to_owned());
            NodeError::conflict(format!("it lacks the key in use; {why}"))
        })?;
        let data_dirs = self.directories.data_dirs();
        let source = self.store.source();
        let new = match source {
            // With a key both in `--root-key` and in the directories, the next start would find two different keys.
            KeySource::File(_) if root_key::is_in(&data_dirs).await => {
                return Err(NodeError::conflict("it has --root-key, and `root-key` is still in its data directories"));
            }
            _ if ask.must_be_wrapped && !self.wraps() => {
                return Err(NodeError::conflict(
                    "it would store the key plain; give it --key-service or --key-command too",
                ));
            }
            KeySource::File(path) => read_next(path)?,
            _ => RootKey::parse(ask.text.as_bytes())
                .map_err(|_| NodeError::conflict("it lacks --root-key, which must be given on all nodes or on none"))?,
        };
        if new.name()[..] != ask.name[..] {
            return Err(NodeError::conflict("its .next file holds another key; all nodes need the same"));
        }
        if ask.is_dry_run {
            return source.stored_form(self.meta.platform(), feature_level(&data_dirs), &new, false).await.map(drop);
        }
        self.store.keep(&data_dirs, &previous, true).await?;
        self.store.keep(&data_dirs, &new, !ask.must_be_wrapped).await
    }

    /// Makes `current` the `root-key` of every directory.
    pub(super) async fn follow(&self, current: &RootKey) -> Result<(), NodeError> {
        let _one = self.directories.changing().await;
        self.store.follow(&self.directories.data_dirs(), current).await
    }

    /// Returns whether the leader has wrapped all keys by the new root key in time. If not, it goes on by itself.
    pub(super) async fn wait_until_rewrapped(&self) -> Result<bool, NodeError> {
        let clock = self.meta.platform().clock();
        let deadline = clock.now() + REWRAP_PATIENCE;
        while self.cluster().await?.rewrap_round.is_some() {
            if clock.now() > deadline {
                return Ok(false);
            }
            clock.sleep(REWRAP_POLL).await;
        }
        Ok(true)
    }

    pub(super) async fn cluster(&self) -> Result<ClusterRow, NodeError> {
        let cluster = self.meta.query(ask::Cluster).await.map_err(failed)?.unwrap_or_default();
        self.in_use.replace(cluster.root_key.clone());
        Ok(cluster)
    }

    /// What the health report says.
    pub fn report(&self) -> RootKeyReport {
        let current = self.last_current();
        let current = current.as_ref();
        let (holder, source) = match self.store.source() {
            KeySource::Directories => (KeyHolder::Directories, String::new()),
            KeySource::File(path) => (KeyHolder::File, path.display().to_string()),
            KeySource::Wrapper { wrapper, .. } => (wrapper.holder(), wrapper.location()),
        };
        RootKeyReport {
            holder: holder.into(),
            source,
            name: current.map(|key| hex_encode(&key.name())).unwrap_or_default(),
            problem: self.store.problem().unwrap_or_default(),
            has_lain_plain: self.wraps() && current.is_some_and(|key| !self.store.was_always_wrapped(key)),
            awaits_level: self.store.source().wrapper().is_some() && !self.wraps(),
        }
    }

    /// Whether this process stores its keys only wrapped.
    pub(super) fn wraps(&self) -> bool {
        self.store.wraps_in(&self.directories.data_dirs())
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
