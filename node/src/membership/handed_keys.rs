//! The root keys that a node hands to another one, which joins or has lost its own.

use crypto::envelope::RootKey;
use platform::Platform;
use proto::members::{JoinNode, NodeJoined};

use super::root_keys::RootKeys;
use crate::NodeError;
use crate::directories::key_source::KeySource;
use crate::directories::root_key_file::StoredKey;

/// The keys in a [`NodeJoined`].
pub struct HandedKeys {
    current: RootKey,
    former: Vec<RootKey>,
    has_lain_plain: bool,
}

/// The same keys in the form in which they are stored.
pub struct StoredKeys {
    pub current: StoredKey,
    pub former: Vec<StoredKey>,
}

impl RootKeys {
    /// Puts the keys into the answer to `ask`. An operator's keys are never sent, and wrapped keys never go to a node that would
    /// store them plain: its join is refused, and its renewal lacks them.
    pub(super) async fn hand_out(&self, ask: &JoinNode, answer: &mut NodeJoined) -> Result<(), NodeError> {
        let cluster = self.cluster().await?;
        answer.feature_level = cluster.feature_level;
        let would_expose = self.store.source().wraps_at(cluster.feature_level) && !ask.wraps_root_keys;
        if would_expose && !ask.renews {
            return Err(NodeError::conflict(
                "this cluster stores its root key only wrapped; join with the --key-service or --key-command of its nodes",
            ));
        }
        if would_expose || self.store.source().is_file() {
            return Ok(());
        }
        let Some(current) = self.store.keyring().current(&cluster) else {
            return match self.store.problem().filter(|_| !ask.renews) {
                Some(why) => Err(NodeError::new(format!("the node that gave the token lacks its root key: {why}"))),
                None => Ok(()),
            };
        };
        if !ask.renews && self.store.key_count() > self.store.keyring().all().len() {
            let why = self.store.problem().unwrap_or_default();
            return Err(NodeError::new(format!("the node that gave the token lacks a former root key: {why}")));
        }
        let former = self.store.keyring().all().into_iter().filter(|key| key.name() != current.name());
        answer.former_root_keys = former.map(|key| key.text().expose().clone()).collect();
        answer.was_always_wrapped = self.store.was_always_wrapped(&current);
        answer.root_key = current.text().expose().clone();
        Ok(())
    }

    /// Whether the key in use must come from another node. One that cannot be unwrapped is not missing.
    pub(super) async fn is_missing(&self) -> Result<bool, NodeError> {
        let is_absent = !self.store.source().is_file() && self.current().await?.is_none();
        Ok(is_absent && !self.store.has_file_of(&self.in_use.borrow()))
    }

    /// Stores the keys that another node has handed to this running one.
    pub(super) async fn take(&self, handed: &HandedKeys) -> Result<(), NodeError> {
        let data_dirs = self.directories.data_dirs();
        self.store.keep(&data_dirs, &handed.current, handed.has_lain_plain).await?;
        for key in &handed.former {
            self.store.keep(&data_dirs, key, true).await?;
        }
        self.follow(&handed.current).await
    }
}

impl HandedKeys {
    /// `None` if no key came.
    pub fn of(joined: &NodeJoined) -> Result<Option<HandedKeys>, NodeError> {
        if joined.root_key.is_empty() {
            return Ok(None);
        }
        let parse = |text: &String| {
            RootKey::parse(text.as_bytes()).map_err(|error| NodeError::new(format!("the root key that came: {error}")))
        };
        let former = joined.former_root_keys.iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Some(HandedKeys { current: parse(&joined.root_key)?, former, has_lain_plain: !joined.was_always_wrapped }))
    }

    /// Fails if the service does not wrap all of them. The history of a former key is not handed on, so it counts as exposed.
    pub async fn stored(&self, platform: &Platform, source: &KeySource, level: u64) -> Result<StoredKeys, NodeError> {
        let current = source.stored_form(platform, level, &self.current, self.has_lain_plain).await?;
        let mut former = Vec::new();
        for key in &self.former {
            former.push(source.stored_form(platform, level, key, true).await?);
        }
        Ok(StoredKeys { current, former })
    }
}
