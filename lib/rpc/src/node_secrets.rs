//! The node secrets of a process. Unlike the cluster's secret they never reach a host, and they wrap the sealing keys.

use std::collections::BTreeSet;

use crypto::sealing_key::{SealingKey, SealingKeys};
use platform::shared::Shared;
use proto::members::NodeSecret;
use proto::sealing::SealingRow;

/// Clones are shared by the reactors of a process.
#[derive(Clone, Default)]
pub struct NodeSecrets(Shared<BTreeSet<NodeSecret>>);

impl NodeSecrets {
    /// They must be stored already.
    pub fn add(&self, secrets: impl IntoIterator<Item = NodeSecret>) {
        self.0.lock().extend(secrets);
    }

    pub fn all(&self) -> BTreeSet<NodeSecret> {
        self.0.get()
    }

    /// 0 if there is none.
    pub fn newest_generation(&self) -> u64 {
        self.0.lock().last().map_or(0, |secret| secret.generation)
    }

    /// `None` if this process lacks the secret that wraps the keys of the row, or if the row is damaged.
    pub(crate) fn open(&self, cluster_secret: &[u8], row: &SealingRow) -> Option<SealingKeys> {
        let open = |secret: &[u8]| {
            SealingKeys::derived_from(cluster_secret)
                .with_wrapped(&SealingKey::derived_from(secret), row.wrapped_keys())
        };
        match row.generation {
            0 => open(cluster_secret),
            generation => {
                self.0.lock().iter().filter(|one| one.generation == generation).find_map(|one| open(&one.secret))
            }
        }
    }
}
