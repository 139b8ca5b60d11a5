//! Handlers for the files and directories of tree buckets.

use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::tree_paths::{
    DirectoryUsage, GetDirectory, RemoveTreePath, RemovedTreePath, RestoreTreePath, RestoredTreePath,
    SetDirectoryQuota, is_inside,
};
use i18n::sentence;
use node::gateways::tree_restore::Restore;
use platform::fair_budget::Holder;
use proto::tree::change::{Action, Dentry, SetQuota};
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use proto::tree::rows::{Directory, Quota};

use super::AdminCall;
use super::trees::{TreeBucket, tree_error};

/// How long a request waits for a restore about which its caller will ask again.
const RESTORE_WAIT: Duration = Duration::from_millis(500);

impl Handle<GetDirectory> for AdminCall {
    async fn handle(&self, GetDirectory { bucket, path }: GetDirectory) -> ApiResult<DirectoryUsage> {
        let tree = self.tree(&bucket).await?;
        tree.client.flush_mounts().await.map_err(tree_error(&bucket))?;
        Ok(describe(tree.directory(&path).await?.1))
    }
}

impl Handle<SetDirectoryQuota> for AdminCall {
    async fn handle(&self, request: SetDirectoryQuota) -> ApiResult<DirectoryUsage> {
        let SetDirectoryQuota { bucket, path, bytes, inodes } = request;
        let tree = self.tree(&bucket).await?;
        let (inode, found) = tree.directory(&path).await?;
        let quota = Quota { bytes: bytes.unwrap_or(found.quota.bytes), inodes: inodes.unwrap_or(found.quota.inodes) };
        if quota != found.quota {
            let set = Action::SetQuota(SetQuota { inode, quota });
            tree.client.manage(set).await.map_err(tree_error(&tree.subject(&path)))?;
        }
        Ok(describe(Directory { quota, ..found }))
    }
}

impl Handle<RemoveTreePath> for AdminCall {
    async fn handle(&self, RemoveTreePath { bucket, path, dry_run }: RemoveTreePath) -> ApiResult<RemovedTreePath> {
        let tree = self.tree(&bucket).await?;
        let at = tree.dentry(&path).await?;
        let subject = tree.subject(&path);
        let found = tree.client.ask(Question::Lookup(at.clone())).await.map_err(tree_error(&subject))?;
        if !dry_run {
            tree.client.manage(Action::RemoveAll(at)).await.map_err(tree_error(&subject))?;
        }
        Ok(RemovedTreePath { files: found.directory.map_or(1, |directory| describe(directory).files) })
    }
}

impl Handle<RestoreTreePath> for AdminCall {
    async fn handle(&self, request: RestoreTreePath) -> ApiResult<RestoredTreePath> {
        let RestoreTreePath { bucket, snapshot, path, id, resume, dry_run } = request;
        let mut tree = self.tree(&bucket).await?;
        tree.client = tree.client.with_hidden_snapshots();
        let running = match id.and_then(|id| self.restorer.find(tree.bucket.id, id)) {
            Some(running) => running,
            None if resume => {
                let text = "this server does not know that restore: it was restarted, or another one has answered";
                return Err(ApiError::conflict(format!(
                    "{text}; look at {} before you try again",
                    tree.subject(&path)
                )));
            }
            None => {
                let restore = tree.plan_restore(&snapshot, &path).await?;
                if dry_run {
                    return Ok(RestoredTreePath { tree: tree.totals().await?, done: false });
                }
                let holder = Holder::of_account(&tree.bucket.owner);
                self.restorer.start(&tree.client, holder, self.parts.metadata_copies, restore, id)
            }
        };
        let result = match id {
            Some(_) => self.meta().platform().clock().timeout(RESTORE_WAIT, running.end()).await.ok(),
            None => Some(running.end().await),
        };
        let ended = result.transpose().map_err(tree_error(&format!("cannot restore {}", tree.subject(&path))))?;
        if ended.is_some() {
            self.note_event(sentence!("event.tree_restored", name = bucket)).await;
        }
        Ok(RestoredTreePath { tree: tree.totals().await?, done: ended.is_some() })
    }
}

impl TreeBucket {
    /// The inode number and totals of a directory.
    pub(super) async fn directory(&self, path: &str) -> ApiResult<(u64, Directory)> {
        let view = self.client.resolve(path.as_bytes()).await;
        let found = view.and_then(|view| Ok((view.attributes.inode, view.directory.ok_or(Errno::NotDirectory)?)));
        found.map_err(tree_error(&self.subject(path)))
    }

    /// The last name of a path, which need not exist.
    async fn dentry(&self, path: &str) -> ApiResult<Dentry> {
        if !is_inside(path) {
            return Err(ApiError::invalid("give a path inside the bucket, without `.`, `..` or `.snap`"));
        }
        let path = path.trim_matches('/');
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        Ok(Dentry::new(self.directory(parent).await?.0, name))
    }

    async fn plan_restore(&self, snapshot: &str, path: &str) -> ApiResult<Restore> {
        let to = self.dentry(path).await?;
        let bucket = &self.bucket.name;
        let known = self.client.status().await.map_err(tree_error(bucket))?.snapshots;
        if !known.iter().any(|known| known.name == snapshot) {
            let text = format!("{bucket} has no snapshot {snapshot:?}; bixi fs snapshots lists them");
            return Err(ApiError::not_found(text));
        }
        let source = self.client.resolve(format!(".snap/{snapshot}/{path}").as_bytes()).await;
        let source = source.map_err(tree_error(&format!("{} in snapshot {snapshot}", self.subject(path))))?.attributes;
        Ok(Restore { source, to, path: path.trim_matches('/').as_bytes().to_vec() })
    }

    /// `BUCKET[/PATH]`, for messages.
    fn subject(&self, path: &str) -> String {
        format!("{}/{}", self.bucket.name, path.trim_start_matches('/')).trim_end_matches('/').to_owned()
    }
}

fn describe(Directory { usage, quota, .. }: Directory) -> DirectoryUsage {
    let count = |signed: i64| signed.try_into().unwrap_or(0);
    DirectoryUsage {
        bytes: count(usage.bytes),
        files: count(usage.files),
        directories: count(usage.directories),
        quota_bytes: quota.bytes,
        quota_inodes: quota.inodes,
    }
}
