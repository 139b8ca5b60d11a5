//! Restores files from a snapshot inside a server.
//!
//! A session has one mount of a tree, and the server's own belongs to NFS. So restores have a session of their own,
//! and those of one tree run one at a time. Each is a task, which finishes even if its client disconnects.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use client::exports::ExportClient;
use client::file::mount::Mount;
use client::meta::{MetaClient, MetaError};
use client::object::Objects;
use client::trees::TreeClient;
use platform::fair_budget::Holder;
use platform::fair_cache::FairCache;
use proto::export::{ListedExport, Selection};
use proto::tree::change::Dentry;
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tokio::sync::{Mutex, OnceCell, watch};
use types::ids::BucketId;

use super::ChunkLayer;
use crate::gateways;
use crate::membership::heartbeat::Heartbeat;

/// How long a step of a restore waits for a leader.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// Restores whose results are kept for their clients to fetch.
const RESULTS_MAX: usize = 1024;

pub struct TreeRestorer {
    /// Opened on first use.
    session: OnceCell<(MetaClient, Objects)>,
    /// A lock for each bucket, which makes its restores run one at a time.
    turns: RefCell<BTreeMap<BucketId, Weak<Mutex<()>>>>,
    /// The restores to which a client has given an id, by bucket and id.
    named: RefCell<FairCache<(BucketId, u64), RunningRestore>>,
}

/// Makes `to` a copy of `source`, an inode in a snapshot.
pub struct Restore {
    pub source: Attributes,
    pub to: Dentry,
    /// The path of `to`, without a slash at either end.
    pub path: Vec<u8>,
}

/// A restore that has begun.
#[derive(Clone)]
pub struct RunningRestore(watch::Receiver<Option<Result<(), Errno>>>);

impl Default for TreeRestorer {
    fn default() -> TreeRestorer {
        TreeRestorer {
            session: OnceCell::new(),
            turns: RefCell::default(),
            named: RefCell::new(FairCache::new(RESULTS_MAX)),
        }
    }
}

impl RunningRestore {
    /// Waits for its result.
    pub async fn end(mut self) -> Result<(), Errno> {
        self.0.wait_for(Option::is_some).await.ok().and_then(|result| *result).unwrap_or(Err(Errno::Io))
    }
}

impl TreeRestorer {
    /// Starts a restore in a tree of the account `holder`. If it has an `id`, [`TreeRestorer::find`] can find it later.
    pub fn start(
        self: &Rc<Self>,
        tree: &TreeClient,
        holder: Holder,
        replicas: usize,
        restore: Restore,
        id: Option<u64>,
    ) -> RunningRestore {
        let (result, running) = watch::channel(None);
        let restorer = Rc::clone(self);
        let target = tree.clone();
        let running = RunningRestore(running);
        let work = async move { _ = result.send_replace(Some(restorer.restore(&target, replicas, restore).await)) };
        tree.meta().platform().tasks().spawn(work).detach();
        if let Some(id) = id {
            self.named.borrow_mut().insert(holder, (tree.bucket(), id), running.clone());
        }
        running
    }

    pub fn find(&self, bucket: BucketId, id: u64) -> Option<RunningRestore> {
        self.named.borrow_mut().get_mut(&(bucket, id)).cloned()
    }

    /// Runs one restore. The future must not be dropped early, or its mount would stay registered.
    async fn restore(
        &self,
        tree: &TreeClient,
        replicas: usize,
        Restore { source, to, path }: Restore,
    ) -> Result<(), Errno> {
        let turn = self.turn_of(tree.bucket());
        let _turn = turn.lock().await;
        let (meta, objects) = self.session.get_or_try_init(|| open_session(tree.meta(), replicas)).await?;
        meta.set_addresses(tree.meta().addresses());
        let tree = TreeClient::new(meta.clone(), tree.bucket(), TIMEOUT).with_hidden_snapshots();
        let exports = ExportClient::new(meta);
        let is_replaced = |export: &ListedExport| {
            let below = export.path.as_ref().and_then(|own| own.strip_prefix(&path[..]));
            below.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
        };
        let replaced =
            exports.list(Some(Selection::Bucket(tree.bucket().0)), is_replaced).await.map_err(|_| Errno::Io)?;
        let mount = Mount::start(tree.clone(), objects.blobs().clone()).await?;
        let restored = client::file::restore::restore(&mount, source, to).await.and(mount.stop().await);
        // Exports are moved even if the restore has failed, because it may have failed after the directory was
        // replaced.
        restored.and(move_exports(&exports, &tree, replaced).await)
    }

    fn turn_of(&self, bucket: BucketId) -> Rc<Mutex<()>> {
        let mut turns = self.turns.borrow_mut();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&bucket).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(bucket, Rc::downgrade(&turn));
        turn
    }
}

/// Points each export at the directory that is at its path after the restore. If there is none, the export is left
/// without a directory.
async fn move_exports(exports: &ExportClient, tree: &TreeClient, replaced: Vec<ListedExport>) -> Result<(), Errno> {
    for export in replaced {
        let inode = match tree.resolve(&export.path.unwrap_or_default()).await {
            Err(Errno::NotFound | Errno::NotDirectory) => continue,
            found => found?.attributes.inode,
        };
        match exports.move_to(export.row.id, inode).await {
            // A refusal means that the export was deleted meanwhile, or that the path is not a directory.
            Ok(()) | Err(MetaError::Refused { .. }) => {}
            Err(_) => return Err(Errno::Io),
        }
    }
    Ok(())
}

async fn open_session(server: &MetaClient, replicas: usize) -> Result<(MetaClient, Objects), Errno> {
    let (cluster, policy) = gateways::cluster(server).await.map_err(|_| Errno::Io)?;
    let meta = MetaClient::new(server.peers().clone(), &format!("{}:restore", server.name()), server.addresses());
    meta.platform().spawn_worker(Heartbeat::without_disks(meta.clone()));
    let objects = gateways::objects(&meta, &ChunkLayer::new(&meta, 0), &cluster, policy, replicas);
    objects.blobs().follow_policy();
    Ok((meta, objects))
}
