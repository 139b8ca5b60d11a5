//! The file `nodes.json`: where the cluster's nodes were last known to be. It is needed when no replica answers.

use std::collections::BTreeMap;

use platform::Platform;
use proto::rows::DiskRow;
use serde::{Deserialize, Serialize};

use super::document;
use super::identity::DataDir;
use super::naming::check_address;
use super::state_dir::StateDir;

pub const FILE: &str = "nodes.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownNodes {
    /// Name to HOST:PORT.
    pub nodes: BTreeMap<String, String>,
}

impl KnownNodes {
    /// The nodes of the disks that were not removed, in the order of their numbers.
    pub fn of<'a>(disks: impl IntoIterator<Item = &'a DiskRow>) -> KnownNodes {
        let reachable = disks.into_iter().filter(|row| !row.removed && check_address("", &row.address).is_ok());
        KnownNodes { nodes: reachable.map(|row| (row.node.clone(), row.address.clone())).collect() }
    }

    /// The first intact copy. The list is only a hint, so without one it is empty.
    pub async fn read(data_dirs: &[DataDir]) -> KnownNodes {
        document::read_copies(data_dirs, FILE).await.ok().flatten().map(|(_, known)| known).unwrap_or_default()
    }

    pub async fn write(&self, data_dirs: &[DataDir]) {
        for data_dir in data_dirs {
            if let Err(error) = document::write(&data_dir.disk, FILE, self).await {
                tracing::warn!(%error, "the list of nodes was not written");
            }
        }
    }

    /// Notes the other nodes in the state directory. A node that was removed has none.
    pub async fn keep_outside(&self, platform: &Platform, state_dir: &StateDir, own: &str) {
        let mut others = self.clone();
        if others.nodes.remove(own).is_none() {
            others.nodes.clear();
        }
        state_dir.keep(platform, FILE, &others).await;
    }

    /// The addresses of all but `own`.
    pub fn others(&self, own: &str) -> Vec<String> {
        self.nodes.iter().filter(|(name, _)| *name != own).map(|(_, address)| address.clone()).collect()
    }
}
