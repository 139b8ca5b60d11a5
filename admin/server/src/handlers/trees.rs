//! Handlers for tree buckets.

use std::rc::Rc;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::trees::{
    CheckTree, CreateTree, GetTree, IssueMountCredentials, ListTrees, MountCredentials, RestoreTreePath, SetTreeQuota,
    TakeTreeSnapshot, Tree, TreeCheck, TreeList, TreeSnapshot, TreeTotals,
};
use client::error::ObjectError;
use client::trees::TreeClient;
use proto::roles::Roles;
use proto::rows::BucketKind;
use proto::tree::change::{Action, Dentry, SetQuota};
use proto::tree::errno::Errno;
use proto::tree::query::CheckReport;
use proto::tree::rows::Quota;
use tree::inode::ROOT;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::object_error;

/// How long the status of a tree waits for a leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle<CreateTree> for AdminCall {
    async fn handle(&self, CreateTree { bucket }: CreateTree) -> ApiResult<Tree> {
        match self.objects().create_bucket_of_kind(&bucket_name(&bucket)?, &self.caller.user, BucketKind::Tree).await {
            Ok(_) | Err(ObjectError::BucketAlreadyOwnedByYou) => self.handle(GetTree { bucket }).await,
            Err(error) => Err(object_error(error)),
        }
    }
}

impl Handle<GetTree> for AdminCall {
    async fn handle(&self, GetTree { bucket }: GetTree) -> ApiResult<Tree> {
        let found = self.objects().bucket(&bucket_name(&bucket)?).await.map_err(|error| refused(error, &bucket))?;
        if found.kind != BucketKind::Tree {
            return Err(ApiError::conflict(format!(
                "{bucket} is a flat bucket; files need one made with `bixi bucket create NAME --kind tree`"
            )));
        }
        Ok(Tree { bucket, number: found.id, metadata_copies: self.parts.metadata_copies })
    }
}

impl Handle<IssueMountCredentials> for AdminCall {
    async fn handle(&self, request: IssueMountCredentials) -> ApiResult<MountCredentials> {
        self.parts
            .mounts
            .issue(self.meta(), &request.host, Roles::MOUNT)
            .await
            .map_err(|error| ApiError::conflict(error.text))
    }
}

impl Handle<ListTrees> for AdminCall {
    async fn handle(&self, _: ListTrees) -> ApiResult<TreeList> {
        let mut trees = Vec::new();
        let buckets = self.objects().list_buckets(None).await.map_err(object_error)?;
        for bucket in buckets.into_iter().filter(|bucket| bucket.kind == BucketKind::Tree) {
            match totals(&TreeClient::new(self.meta().clone(), bucket.id, STATUS_TIMEOUT), &bucket.name).await {
                Ok(totals) => trees.push(totals),
                // Deleted since the listing.
                Err(Errno::Stale) => {}
                Err(errno) => return Err(ApiError::unavailable(format!("bucket {}: {errno}", bucket.name))),
            }
        }
        Ok(TreeList { schema: 1, trees })
    }
}

impl Handle<CheckTree> for AdminCall {
    async fn handle(&self, CheckTree { bucket, id }: CheckTree) -> ApiResult<TreeCheck> {
        let Tree { bucket, number, .. } = self.handle(GetTree { bucket }).await?;
        match TreeClient::new(self.meta().clone(), number, STATUS_TIMEOUT).check(id).await {
            Ok(Some(CheckReport { problem_count, problems, unheld_orphans, over_quota, metadata_bytes })) => {
                Ok(TreeCheck { done: true, problem_count, problems, unheld_orphans, over_quota, metadata_bytes })
            }
            Ok(None) => Ok(TreeCheck::default()),
            Err(Errno::Stale) => Err(ApiError::not_found(format!("no bucket {bucket}"))),
            Err(errno) => Err(ApiError::unavailable(format!("bucket {bucket}: {errno}"))),
        }
    }
}

impl Handle<SetTreeQuota> for AdminCall {
    async fn handle(&self, SetTreeQuota { bucket, bytes }: SetTreeQuota) -> ApiResult<TreeTotals> {
        let tree = self.tree(&bucket).await?;
        let quota = Quota { bytes, ..root_quota(&tree).await.map_err(tree_error(&bucket))? };
        tree.manage(Action::SetQuota(SetQuota { inode: ROOT, quota })).await.map_err(tree_error(&bucket))?;
        totals(&tree, &bucket).await.map_err(tree_error(&bucket))
    }
}

impl Handle<TakeTreeSnapshot> for AdminCall {
    async fn handle(&self, TakeTreeSnapshot { bucket, name }: TakeTreeSnapshot) -> ApiResult<TreeTotals> {
        let tree = self.tree(&bucket).await?;
        tree.take_snapshot(&name).await.map_err(tree_error(&format!("snapshot {name:?}")))?;
        totals(&tree, &bucket).await.map_err(tree_error(&bucket))
    }
}

impl Handle<RestoreTreePath> for AdminCall {
    async fn handle(&self, RestoreTreePath { bucket, snapshot, path }: RestoreTreePath) -> ApiResult<TreeTotals> {
        let (tree, path) = (self.tree(&bucket).await?.with_hidden_snapshots(), path.trim_matches('/'));
        if path.split('/').any(|name| matches!(name, "" | "." | ".." | ".snap")) {
            return Err(ApiError::invalid("give a path inside the bucket, without `.`, `..` or `.snap`"));
        }
        if !tree.status().await.map_err(tree_error(&bucket))?.snapshots.iter().any(|known| known.name == snapshot) {
            return Err(ApiError::not_found(format!("{bucket} has no snapshot {snapshot:?}")));
        }
        let source = tree.resolve(format!(".snap/{snapshot}/{path}").as_bytes()).await;
        let source = source.map_err(tree_error(&format!("{path} in snapshot {snapshot}")))?.attributes;
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let to = Dentry::new(tree.resolve(parent.as_bytes()).await.map_err(tree_error(parent))?.attributes.inode, name);
        let (restorer, replicas, target) = (Rc::clone(&self.restorer), self.parts.metadata_copies, tree.clone());
        // As a task it finishes even if the client disconnects.
        let task =
            self.meta().platform().tasks().spawn(async move { restorer.restore(&target, replicas, source, to).await });
        task.await.unwrap_or(Err(Errno::Io)).map_err(tree_error(&format!("cannot restore {path}")))?;
        totals(&tree, &bucket).await.map_err(tree_error(&bucket))
    }
}

impl AdminCall {
    async fn tree(&self, bucket: &str) -> ApiResult<TreeClient> {
        let found = self.handle(GetTree { bucket: bucket.to_owned() }).await?;
        Ok(TreeClient::new(self.meta().clone(), found.number, STATUS_TIMEOUT))
    }
}

async fn root_quota(tree: &TreeClient) -> Result<Quota, Errno> {
    Ok(tree.resolve(b"").await?.directory.ok_or(Errno::NotDirectory)?.quota)
}

async fn totals(tree: &TreeClient, bucket: &str) -> Result<TreeTotals, Errno> {
    let status = tree.status().await?;
    let snapshots = status.snapshots.into_iter();
    let snapshots =
        snapshots.map(|row| TreeSnapshot { name: row.name, created_ms: row.created_ms, automatic: row.is_automatic });
    Ok(TreeTotals {
        bucket: bucket.to_owned(),
        inodes: (status.usage.files + status.usage.directories).try_into().unwrap_or(0),
        mounts: status.mounts.len(),
        orphans: status.orphans,
        open_orphans: status.open_orphans,
        freeing: status.is_freeing,
        bytes: status.usage.bytes.try_into().unwrap_or(0),
        files: status.usage.files.try_into().unwrap_or(0),
        quota_bytes: root_quota(tree).await?.bytes,
        snapshots: snapshots.collect(),
        snapshot_every_ms: status.schedule.every_ms,
        snapshots_hidden: status.hides_snapshots,
    })
}

/// Maps an errno to an error whose message begins with `subject`.
fn tree_error(subject: &str) -> impl Fn(Errno) -> ApiError {
    move |errno| {
        let message = format!("{subject}: {errno}");
        match errno {
            Errno::NotFound | Errno::Stale => ApiError::not_found(message),
            Errno::Invalid | Errno::NameTooLong => ApiError::invalid(message),
            Errno::Io => ApiError::unavailable(message),
            _ => ApiError::conflict(message),
        }
    }
}
