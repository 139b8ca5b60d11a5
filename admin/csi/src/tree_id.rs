//! The ids of shared claims and of their snapshots, and the way from an id to its tree.
//!
//! ```text
//! claim: tree/CLUSTER/ACCOUNT/BUCKET/NUMBER     snapshot: CLAIM@NAME
//! ```
//!
//! The bucket's name finds the tree at any site. Cluster and number are those that it was made with, and tell it from a later tree
//! of the same name.

use std::fmt;

use admin_api::provisioned_trees::{ListProvisionedTrees, ProvisionedTree};
use types::names::BucketName;

use super::cluster::Cluster;
use super::ids::no_volume;
use crate::protocol::status::{Code, Status};

#[derive(Clone, PartialEq, Eq)]
pub struct TreeId {
    cluster: String,
    account: String,
    pub bucket: String,
    number: u64,
}

impl TreeId {
    pub fn parse(text: &str) -> Option<TreeId> {
        let ["tree", cluster, account, bucket, number] = Vec::from_iter(text.split('/'))[..] else { return None };
        BucketName::new(bucket).ok()?;
        Some(TreeId {
            cluster: cluster.into(),
            account: account.into(),
            bucket: bucket.into(),
            number: number.parse().ok()?,
        })
    }

    /// The tree and the name of a snapshot.
    pub fn of_snapshot(text: &str) -> Option<(TreeId, &str)> {
        let (tree, name) = text.rsplit_once('@')?;
        Some((TreeId::parse(tree)?, name))
    }

    pub fn of(tree: &ProvisionedTree) -> TreeId {
        TreeId {
            cluster: tree.cluster.clone(),
            account: tree.account.clone(),
            bucket: tree.bucket.clone(),
            number: tree.number,
        }
    }

    /// Also finds a deleted tree that stays for its snapshots. `None` proves that the tree is gone.
    pub async fn find(&self, cluster: &Cluster) -> Result<Option<ProvisionedTree>, Status> {
        let page = match cluster.call(&ListProvisionedTrees { from: None, only: Some(self.bucket.clone()) }).await {
            // The server does not know the route.
            Err(status) if status.code == Code::NotFound => return Err(Code::Unavailable.because(status.message)),
            page => page?,
        };
        let found = page.trees.into_iter().find(|tree| TreeId::of(tree) == *self);
        if found.is_some()
            || page.account == self.account
                && (page.cluster == self.cluster || page.in_trash || self.has_come_here(cluster).await?)
        {
            return Ok(found);
        }
        Err(Code::FailedPrecondition
            .because(format!("volume {self} is of another cluster, or of another account than this key")))
    }

    /// Whether this cluster has taken over trees from the one of this id, by a failover or a restore.
    async fn has_come_here(&self, cluster: &Cluster) -> Result<bool, Status> {
        Ok(cluster.call(&ListProvisionedTrees::default()).await?.trees.iter().any(|tree| tree.cluster == self.cluster))
    }

    pub async fn existing(&self, cluster: &Cluster) -> Result<ProvisionedTree, Status> {
        self.find(cluster).await?.filter(|tree| !tree.deleted).ok_or_else(|| no_volume(self))
    }
}

impl fmt::Display for TreeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "tree/{}/{}/{}/{}", self.cluster, self.account, self.bucket, self.number)
    }
}
