//! `bixi cluster rotate-secrets`: replaces all that the thief of a node has (docs/decisions/secrets.md).
//!
//! ```text
//! check      every confirmed node answers, and could store a new root key; nothing has changed yet
//! begin      one command refuses joins from now on
//! authority  it comes first, because the new keys travel over the connections that it secures
//! root key   as `bixi kms rotate-root-key`
//! sealing    every node keeps a new node secret; one command begins a generation; the leader seals stored secrets anew
//! end        one command allows joins again
//! ```
//!
//! No step deletes a key. After an interruption the command is repeated, and takes every step again with new secrets.

use std::collections::BTreeSet;
use std::time::Duration;

use client::accounts::Accounts;
use client::accounts::sealing::KEYS_CACHED;
use client::meta::MetaClient;
use crypto::sealing_key::SealingKey;
use platform::injected::InjectedBug;
use proto::ask;
use proto::members::NodeSecret;
use proto::operations::Body;
use proto::sealing::{ExposureView, FormerKey, ReplaceSealingKey, RotationAttempt};
use proto::service::Request;
use types::ids::Partition;

use super::node_secrets;
use super::root_keys::RootKeys;
use super::rotation::Nodes;
use super::service::NodeService;
use crate::NodeError;
use crate::directories::key_source::KeySource;
use crate::directories::node_secrets::SECRET_LEN;
use crate::directories::root_key;

/// How long the command waits for the leader to seal the stored secrets anew, and how often it looks.
const RESEAL_PATIENCE: Duration = Duration::from_secs(30);
const RESEAL_POLL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct SecretRotation {
    pub root_keys: RootKeys,
    /// `None` for a standalone server, which stores no authority.
    pub node: Option<NodeService>,
    pub accounts: Accounts,
}

pub struct RotationResult {
    pub nodes: Nodes,
    /// What the thief still knows.
    pub exposure: ExposureView,
    /// No key of a volume and no named key is wrapped by the old root key any more.
    pub is_rewrapped: bool,
}

impl SecretRotation {
    /// Returns the nodes that would take part. Fails if one of them could not, and changes nothing.
    pub async fn check(&self) -> Result<Nodes, NodeError> {
        let nodes = match &self.node {
            Some(node) => node.nodes().await?,
            None => Nodes::from([(String::new(), self.meta().name().to_owned())]),
        };
        if let Some(node) = &self.node {
            node.require_all_ready(&nodes).await?;
        }
        if !self.has_used_operators_next_key().await? {
            let checked = self.root_keys.replace(&self.others(&nodes), true).await;
            checked.map_err(|error| NodeError { text: format!("nothing was changed: {error}"), ..error })?;
        }
        Ok(nodes)
    }

    /// Like [`SecretRotation::check`], but it also fails unless the nodes have just the names that the operator has confirmed.
    pub async fn check_confirmed(&self, confirmed: &BTreeSet<String>) -> Result<Nodes, NodeError> {
        let nodes = self.check().await?;
        let names = BTreeSet::from_iter(nodes.values().cloned());
        if names != *confirmed || names.len() != nodes.len() {
            let all = Vec::from_iter(nodes.values().cloned()).join(", ");
            return Err(NodeError::conflict(format!(
                "nothing was changed, because the nodes of the cluster are not those that you have confirmed. They are: {all}. \
                 Remove any that is not yours with `bixi cluster remove NAME --lost --yes`"
            )));
        }
        Ok(nodes)
    }

    /// Rotates the secrets of the confirmed nodes.
    pub async fn run(&self, confirmed: &BTreeSet<String>) -> Result<RotationResult, NodeError> {
        let nodes = self.check_confirmed(confirmed).await?;
        let attempt = RotationAttempt { attempt: self.meta().platform().random().next_u64() };
        let result = self.take_steps(&nodes, attempt).await.map_err(|error| {
            let text = format!(
                "{error}. The rotation is not finished, and no node can join until it is: run the command again"
            );
            NodeError { text, ..error }
        })?;
        tracing::info!(generation = result.exposure.generation, "the cluster's secrets are rotated");
        Ok(result)
    }

    async fn take_steps(&self, nodes: &Nodes, attempt: RotationAttempt) -> Result<RotationResult, NodeError> {
        let platform = self.meta().platform();
        self.command(Body::BeginRotation(attempt)).await?;
        if let Some(node) = &self.node {
            node.exchange_authority(nodes).await?;
        }
        platform.cover("rotation of secrets has exchanged the authority");
        if !self.has_used_operators_next_key().await? {
            self.root_keys.replace(&self.others(nodes), false).await?;
        }
        platform.cover("rotation of secrets has replaced the root key");
        self.replace_sealing_key(nodes, attempt).await?;
        platform.cover("sealing key is replaced");
        platform.clock().sleep(KEYS_CACHED).await;
        let exposure = self.wait_until_resealed().await?;
        // A repetition would begin the leader's work anew, so a slow one is no reason to fail.
        let is_rewrapped = self.root_keys.wait_until_rewrapped().await?;
        self.command(Body::EndRotation(attempt)).await?;
        Ok(RotationResult { nodes: nodes.clone(), exposure, is_rewrapped })
    }

    /// Whether an interrupted attempt has already taken the operator's `.next` file into use. Bixi cannot draw another one.
    async fn has_used_operators_next_key(&self) -> Result<bool, NodeError> {
        let KeySource::File(path) = self.root_keys.store.source() else { return Ok(false) };
        let Some(rotation) = node_secrets::sealing_row(self.meta()).await?.rotation else { return Ok(false) };
        let in_use = self.root_keys.cluster().await?.root_key;
        let is_further = root_key::read_next(path).is_ok_and(|next| next.name()[..] != in_use[..]);
        Ok(in_use != rotation.root_key_before && !is_further)
    }

    async fn replace_sealing_key(
        &self,
        nodes: &Nodes,
        RotationAttempt { attempt }: RotationAttempt,
    ) -> Result<(), NodeError> {
        let meta = self.meta();
        let fill = |bytes: &mut [u8]| meta.platform().random().fill(bytes);
        let sealer = self.accounts.read_sealer().await.map_err(|error| NodeError::new(error.to_string()))?;
        let stored = sealer.keys().generations().keys().next_back().copied().unwrap_or(0);
        // After a recovery from an older backup the nodes know of later generations than the metadata.
        let generation = stored.max(meta.peers().node_secrets().newest_generation()) + 1;
        let mut new = NodeSecret { generation, secret: vec![0; SECRET_LEN] };
        fill(&mut new.secret);
        node_secrets::keep(&self.root_keys.directories, meta, [new.clone()]).await?;
        if let Some(node) = self.node.as_ref().filter(|_| !meta.platform().injected(InjectedBug::NodeSecretNotSpread)) {
            for address in self.others(nodes) {
                let sent = node.send_until_answered(&address, Request::AddNodeSecret(new.clone())).await;
                sent.map_err(|why| NodeError::conflict(format!("{address} does not take the new node secret: {why}")))?;
            }
        }
        let wrapping = SealingKey::derived_from(&new.secret);
        let former = sealer.keys().wrapped_by(&wrapping, fill).into_iter();
        let former_keys = former.map(|(generation, wrapped_key)| FormerKey { generation, wrapped_key }).collect();
        let wrapped_key = wrapping.wrap_new(fill);
        self.command(Body::ReplaceSealingKey(ReplaceSealingKey { attempt, generation, wrapped_key, former_keys })).await
    }

    /// With very many secrets the leader goes on by itself, and the result says how many are left.
    async fn wait_until_resealed(&self) -> Result<ExposureView, NodeError> {
        let clock = self.meta().platform().clock();
        let deadline = clock.now() + RESEAL_PATIENCE;
        loop {
            let view = self.meta().query(ask::Exposure).await.map_err(|error| NodeError::new(error.to_string()))?;
            let view = view.unwrap_or_default();
            if view.old_seal_count == 0 || clock.now() > deadline {
                return Ok(view);
            }
            clock.sleep(RESEAL_POLL).await;
        }
    }

    async fn command(&self, body: Body) -> Result<(), NodeError> {
        self.meta().command(Partition(0), body).await.map(drop).map_err(|error| NodeError::new(error.to_string()))
    }

    fn others(&self, nodes: &Nodes) -> BTreeSet<String> {
        let own = self.node.as_ref().map(|node| node.file.internal.as_str()).unwrap_or_default();
        nodes.keys().filter(|address| *address != own).cloned().collect()
    }

    fn meta(&self) -> &MetaClient {
        &self.root_keys.meta
    }
}
