//! Restores files from a snapshot inside a server.
//!
//! A session has one mount of a tree, and the server's own belongs to NFS. So restores have a session of their own,
//! and run one at a time.

use client::file::mount::Mount;
use client::meta::MetaClient;
use client::object::Objects;
use client::trees::TreeClient;
use proto::tree::change::Dentry;
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tokio::sync::Mutex;

use super::ChunkLayer;
use crate::gateways;
use crate::membership::heartbeat::Heartbeat;

/// How long a step of a restore waits for a leader.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The session for restores, opened on first use.
#[derive(Default)]
pub struct TreeRestorer(Mutex<Option<(MetaClient, Objects)>>);

impl TreeRestorer {
    /// Makes `to` a copy of `source`. It must run to its end, or the mount stays registered.
    pub async fn restore(
        &self,
        tree: &TreeClient,
        replicas: usize,
        source: Attributes,
        to: Dentry,
    ) -> Result<(), Errno> {
        let mut session = self.0.lock().await;
        let (meta, objects) = match &mut *session {
            Some(open) => open,
            none => none.insert(open_session(tree.meta(), replicas).await?),
        };
        meta.set_addresses(tree.meta().addresses());
        let tree = TreeClient::new(meta.clone(), tree.bucket(), TIMEOUT).with_hidden_snapshots();
        let mount = Mount::start(tree, objects.blobs().clone()).await?;
        client::file::restore::restore(&mount, source, to).await.and(mount.stop().await)
    }
}

async fn open_session(server: &MetaClient, replicas: usize) -> Result<(MetaClient, Objects), Errno> {
    let (cluster, policy) = gateways::cluster(server).await.map_err(|_| Errno::Io)?;
    let meta = MetaClient::new(server.peers().clone(), &format!("{}:restore", server.name()), server.addresses());
    meta.platform().spawn_worker(Heartbeat::without_disks(meta.clone()));
    let objects = gateways::objects(&meta, &ChunkLayer::new(&meta, 0), &cluster, policy, replicas);
    objects.blobs().follow_policy();
    Ok((meta, objects))
}
