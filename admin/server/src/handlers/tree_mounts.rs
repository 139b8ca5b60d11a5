//! The mounts of a tree bucket: what they hold, their eviction, and the changes that they have saved.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::tree_mounts::{
    AcknowledgeSavedChanges, EvictMount, FileLock, ListLocks, ListMounts, LockList, MountList, SavedChanges, TreeMount,
};
use proto::level;
use proto::tree::change::Action;
use proto::tree::mounts::{LockInfo, MountInfo, MountState, SESSION_INFIX, host_of};
use proto::tree::rows::LockKind;

use super::AdminCall;
use super::trees::{TreeBucket, tree_error};

impl Handle<ListMounts> for AdminCall {
    async fn handle(&self, ListMounts { bucket }: ListMounts) -> ApiResult<MountList> {
        list(&self.tree_of(self.any_bucket(&bucket).await?)?).await
    }
}

impl Handle<ListLocks> for AdminCall {
    async fn handle(&self, ListLocks { bucket, after }: ListLocks) -> ApiResult<LockList> {
        let tree = self.tree_of(self.any_bucket(&bucket).await?)?;
        let page = tree.client.locks(after).await.map_err(tree_error(&bucket))?;
        Ok(LockList { locks: page.locks.into_iter().map(describe_lock).collect(), next_after: page.next_after_inode })
    }
}

impl Handle<EvictMount> for AdminCall {
    async fn handle(&self, EvictMount { bucket, mount, dry_run }: EvictMount) -> ApiResult<TreeMount> {
        let tree = self.tree_of(self.any_bucket(&bucket).await?)?;
        self.require_level(level::DURABLE_DELEGATIONS).await?;
        let find = async || {
            let found = list(&tree).await?.mounts.into_iter().find(|found| found.id == mount);
            found
                .ok_or_else(|| ApiError::not_found(format!("{bucket} has no mount {mount}; bixi fs mounts lists them")))
        };
        if find().await?.gateway {
            return Err(ApiError::conflict(format!(
                "mount {mount} is a server; to shut out an NFS client, delete its export"
            )));
        }
        if !dry_run {
            tree.client.manage(Action::Evict(mount)).await.map_err(tree_error(&format!("mount {mount}")))?;
        }
        find().await
    }
}

impl Handle<AcknowledgeSavedChanges> for AdminCall {
    async fn handle(&self, AcknowledgeSavedChanges { bucket, ids }: AcknowledgeSavedChanges) -> ApiResult<MountList> {
        let tree = self.tree_of(self.any_bucket(&bucket).await?)?;
        self.require_level(level::DURABLE_DELEGATIONS).await?;
        for id in ids {
            tree.client
                .manage(Action::AcknowledgeSaved(id))
                .await
                .map_err(tree_error(&format!("saved changes {id}")))?;
        }
        list(&tree).await
    }
}

async fn list(tree: &TreeBucket) -> ApiResult<MountList> {
    let view = tree.client.mounts().await.map_err(tree_error(&tree.bucket.name))?;
    let saved = view.saved.into_iter().map(|row| SavedChanges {
        id: row.id,
        mount: row.mount,
        saved_ms: row.noted_ms,
        changes: row.change_count,
        path: row.path,
        local: row.is_local,
    });
    Ok(MountList { mounts: view.mounts.into_iter().map(describe_mount).collect(), saved_changes: saved.collect() })
}

fn describe_mount(mount: MountInfo) -> TreeMount {
    let state = match mount.state() {
        MountState::Live => "live",
        MountState::Silent => "silent",
        MountState::Evicted => "evicted",
    };
    TreeMount {
        id: mount.session,
        host: host_of(&mount.name).to_owned(),
        gateway: !mount.writes_back && !mount.name.contains(SESSION_INFIX),
        place: mount.place,
        state: state.to_owned(),
        writeback: mount.writes_back,
        delegations: mount.delegation_count,
        delegated_paths: mount.delegated_paths.iter().map(|path| String::from_utf8_lossy(path).into_owned()).collect(),
    }
}

fn describe_lock(LockInfo { inode, path, lock, holder, is_waiting }: LockInfo) -> FileLock {
    let kind = match lock {
        _ if lock.is_reservation => "reserved",
        _ if lock.is_flock => "flock",
        _ => "fcntl",
    };
    FileLock {
        path: String::from_utf8_lossy(&path).into_owned(),
        inode,
        mount: lock.session,
        host: host_of(&holder).to_owned(),
        pid: lock.pid,
        kind: kind.to_owned(),
        exclusive: lock.kind() == LockKind::Exclusive,
        first: lock.first,
        last: Some(lock.last).filter(|last| *last < i64::MAX as u64),
        waiting: is_waiting,
    }
}
