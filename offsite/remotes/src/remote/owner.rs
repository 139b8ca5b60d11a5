//! The object that says which cluster writes to a remote. Two clusters that pruned one repository would delete each other's packs.

use bytes::Bytes;
use crypto::hash::sha256;
use types::ids::RemoteId;

use super::store::Remote;
use crate::error::{RemoteError, Result};

const DIRECTORY: &str = ".bixi/";
const OWNER: &str = ".bixi/owner";
const PROBE: &str = ".bixi/probe";
const OWNER_LEN_MAX: u64 = 256;

/// A remote of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RemoteOwner {
    pub cluster: u64,
    pub remote: RemoteId,
}

impl RemoteOwner {
    fn text(self) -> String {
        format!("cluster {:016x} remote {:016x}\n", self.cluster, self.remote)
    }

    fn parse(bytes: &[u8]) -> Option<RemoteOwner> {
        let (cluster, remote) = str::from_utf8(bytes).ok()?.trim().strip_prefix("cluster ")?.split_once(" remote ")?;
        Some(RemoteOwner {
            cluster: u64::from_str_radix(cluster, 16).ok()?,
            remote: RemoteId(u64::from_str_radix(remote, 16).ok()?),
        })
    }
}

impl Remote {
    /// The cluster that is recorded as the remote's owner; `None` if there is none.
    pub async fn owner(&self) -> Result<Option<RemoteOwner>> {
        Ok(self.get(OWNER, None, Some(0..OWNER_LEN_MAX)).await?.and_then(|bytes| RemoteOwner::parse(&bytes)))
    }

    /// Fails if another cluster has taken the remote over. If the remote names no owner, it records this cluster.
    pub async fn require_owner(&self, own: RemoteOwner) -> Result<()> {
        match self.owner().await? {
            Some(owner) if owner == own => Ok(()),
            Some(other) => Err(RemoteError::Conflict(format!(
                "cluster {:016x} has taken the remote {} over",
                other.cluster, self.name
            ))),
            None => self.set_owner(own).await,
        }
    }

    pub async fn set_owner(&self, own: RemoteOwner) -> Result<()> {
        self.put_text(OWNER, own.text()).await
    }

    /// Removes this cluster's ownership record, so that any cluster may use the remote.
    pub async fn clear_owner(&self, own: RemoteOwner) -> Result<()> {
        if self.owner().await? == Some(own) { self.delete(OWNER).await } else { Ok(()) }
    }

    pub async fn try_reading(&self) -> Result<()> {
        self.list(DIRECTORY).await.map(drop)
    }

    /// Writes, reads, lists and deletes an object.
    pub async fn try_writing(&self) -> Result<()> {
        let text = format!("{:016x}\n", self.platform().random().next_u64());
        self.put_text(PROBE, text.clone()).await?;
        let is_read = self.get(PROBE, None, None).await?.is_some_and(|bytes| bytes == text);
        let is_listed = self.list(DIRECTORY).await?.contains_key(PROBE);
        self.delete(PROBE).await?;
        match (is_read, is_listed) {
            (true, true) => Ok(()),
            (false, _) => {
                Err(RemoteError::Conflict(format!("the remote {} does not return what was just written", self.name)))
            }
            (_, false) => {
                Err(RemoteError::Conflict(format!("the remote {} does not list what was just written", self.name)))
            }
        }
    }

    async fn put_text(&self, name: &str, text: String) -> Result<()> {
        let hash = sha256(text.as_bytes());
        self.put(name, Bytes::from(text), hash).await
    }
}
