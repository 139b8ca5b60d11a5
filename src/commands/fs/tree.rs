//! The direct connection to a tree bucket that `bixi mount` has.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use admin_api::trees::GetTree;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Access;
use client::file::mount::Mount;
use client::trees::TreeClient;
use node::gateways::{self, ChunkLayer};
use platform::Platform;
use proto::tree::errno::Errno;
use proto::tree::mounts::SESSION_INFIX;
use types::ids::BucketId;

use super::local_rescue::{DEFAULT_DIRECTORY, LocalDirectory};
use crate::host::{self, Purpose};

/// The read cache of a mount. It is small because the kernel caches pages too.
const CACHE_BYTES: usize = 32 << 20;

/// A tree bucket, and a session in its cluster.
pub struct Tree {
    pub client: TreeClient,
    /// Where the mount saves changes that the tree does not take.
    pub rescue_directory: PathBuf,
    metadata_copies: usize,
}

impl Tree {
    /// Connects to the bucket. Later calls fail if no leader answers within `timeout`.
    pub async fn connect(
        platform: &Platform,
        access: &Access,
        bucket: &str,
        timeout: Duration,
    ) -> Result<Tree, Failure> {
        let admin = Admin::new(platform, access)?;
        let found = admin.call(&GetTree { bucket: bucket.to_owned() }).await?;
        // The session's name has a random part, because host names and process ids repeat among containers.
        let owner = format!("{}{SESSION_INFIX}{:016x}", host::name(platform).await, platform.random().next_u64());
        let meta = host::connect(platform, admin, Purpose::Mount, &owner).await?;
        Ok(Tree {
            client: TreeClient::new(meta, BucketId(found.number), timeout),
            rescue_directory: DEFAULT_DIRECTORY.into(),
            metadata_copies: found.metadata_copies,
        })
    }

    /// Starts the mount core. The caller stops it.
    pub async fn mount(&self) -> Result<Mount, Failure> {
        let meta = self.client.meta();
        let (cluster, policy) = gateways::cluster(meta).await?;
        let objects =
            gateways::objects(meta, &ChunkLayer::new(meta, CACHE_BYTES), &cluster, policy, self.metadata_copies);
        objects.blobs().follow_policy();
        let mount = Mount::start(self.client.clone(), objects.blobs().clone())
            .await
            .map_err(failure("cannot register the mount"))?;
        mount.set_local_rescue(Rc::new(LocalDirectory {
            platform: meta.platform().clone(),
            path: self.rescue_directory.clone(),
        }));
        Ok(mount)
    }
}

/// The bucket and path of `[s3://]BUCKET[/PATH]`.
pub fn split(source: &str) -> (&str, &str) {
    let source = source.strip_prefix("s3://").unwrap_or(source);
    let (bucket, path) = source.split_once('/').unwrap_or((source, ""));
    (bucket, path.trim_matches('/'))
}

/// Maps an errno to a failure whose message begins with `subject`.
pub fn failure(subject: &str) -> impl Fn(Errno) -> Failure {
    move |errno| {
        let message = format!("{subject}: {errno}");
        match errno {
            Errno::NotFound | Errno::Stale => Failure::not_found(message),
            Errno::Exists | Errno::NotDirectory | Errno::ReadOnly | Errno::TooMany => Failure::conflict(message),
            _ => Failure::failed(message),
        }
    }
}
