//! Handlers for the trees of shared claims. Each takes several commands, and is complete when it is repeated after a crash:
//! a new tree gets its note last.

use std::time::Duration;

use admin_api::bucket_snapshots::CloneBucket;
use admin_api::error::{ApiError, ApiResult};
use admin_api::provisioned_trees::{
    ChangeProvisionedTree, ListProvisionedTrees, NAME_DIGITS, NAME_PREFIX, ProvisionTree, ProvisionedSnapshot,
    ProvisionedTree, ProvisionedTrees,
};
use admin_api::routes::Handle;
use admin_api::volumes::SNAPSHOT_NAME_TAKEN;
use client::object::api::BucketInfo;
use proto::export::Selection;
use proto::level;
use proto::rows::BucketKind;
use proto::tree::change::{Action, SnapshotName};
use proto::tree::errno::Errno;
use types::export::format_id;

use super::AdminCall;
use super::buckets::{bucket_name, refused};
use super::errors::{meta_error, object_error};
use super::resources::bucket_arn;
use super::tree_notes::{TreeNote, is_provisioned_name};
use super::trees::{TreeBucket, tree_error};

const PAGE: usize = 200;
const TEXT_LEN_MAX: usize = 1024;
const KEEP_SECONDS_MAX: u64 = 36_525 * 86_400;
/// A small clone is waited for. The provisioner asks again for a large one.
const PATIENCE: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(100);

impl Handle<ProvisionTree> for AdminCall {
    async fn handle(&self, wanted: ProvisionTree) -> ApiResult<ProvisionedTree> {
        self.require(self.action(), &bucket_arn(&wanted.bucket))?;
        check(&wanted)?;
        self.require_level(level::NFS4).await?;
        if !self.is_begun(&wanted.bucket).await? {
            self.make_tree(&wanted).await?;
        }
        self.wait_until("the clone", async || Ok(self.bucket_if_any(&wanted.bucket).await?.is_some())).await?;
        let ProvisionTree { bucket, bytes, request, claim, keep_seconds, .. } = wanted;
        let tree = self.tree(&bucket).await?;
        if let Some(note) = tree.note().await? {
            return self.describe_provisioned(&tree, &note).await;
        }
        tree.set_quota(bytes.max(tree.totals().await?.bytes)).await?;
        let note = TreeNote {
            bucket,
            cluster: self.cluster_text(),
            number: tree.bucket.id.0,
            request,
            claim,
            keep_seconds,
            is_deleted: false,
        };
        note.write(&tree.client).await.map_err(tree_error(&note.bucket))?;
        self.describe_provisioned(&tree, &note).await
    }
}

impl Handle<ListProvisionedTrees> for AdminCall {
    async fn handle(&self, ListProvisionedTrees { from, only }: ListProvisionedTrees) -> ApiResult<ProvisionedTrees> {
        let account = self.own_account();
        let mut page = ProvisionedTrees {
            cluster: self.cluster_text(),
            account: account.to_owned(),
            ..ProvisionedTrees::default()
        };
        let mut buckets;
        if let Some(name) = &only {
            self.require(self.action(), &bucket_arn(name))?;
            buckets = Vec::from_iter(self.bucket_if_any(name).await?.filter(|bucket| self.may_be_provisioned(bucket)));
            let trash =
                if buckets.is_empty() { self.objects().list_trash().await.map_err(object_error)? } else { Vec::new() };
            page.in_trash = trash.iter().any(|one| one.bucket.name == *name && one.bucket.owner == account);
        } else {
            buckets = self.provisioned_buckets().await?;
            self.keep_listable_buckets(&mut buckets)?;
            buckets.retain(|bucket| from.as_ref().is_none_or(|first| bucket.name >= *first));
            page.next = buckets.get(PAGE).map(|bucket| bucket.name.clone());
        }
        for bucket in buckets.into_iter().take(PAGE) {
            let tree = self.tree_of(bucket)?;
            let Some(note) = tree.note().await? else { continue };
            match self.describe_provisioned(&tree, &note).await {
                Err(_) if self.bucket_if_any(&note.bucket).await?.is_none() => {}
                described => page.trees.push(described?),
            }
        }
        if let Some(name) = only.filter(|_| page.trees.is_empty()) {
            page.unfinished = self.is_begun(&name).await?;
        }
        Ok(page)
    }
}

impl Handle<ChangeProvisionedTree> for AdminCall {
    async fn handle(&self, request: ChangeProvisionedTree) -> ApiResult<ProvisionedTree> {
        let (tree, mut note) = self.provisioned_tree(&request.bucket).await?;
        if request.take_snapshot.iter().chain(&request.delete_snapshot).any(|name| !name.starts_with(NAME_PREFIX)) {
            return Err(ApiError::invalid(format!("the name of a provisioner's snapshot begins with {NAME_PREFIX}")));
        }
        if let Some(bytes) = request.bytes
            && bytes > tree.totals().await?.quota_bytes
        {
            tree.set_quota(bytes).await?;
        }
        if let Some(name) = &request.take_snapshot {
            self.take_unique_snapshot(&tree, name).await?;
        }
        if request.delete {
            self.require_unexported(&tree).await?;
        }
        let is_kept = |snapshot: &ProvisionedSnapshot| Some(&snapshot.name) != request.delete_snapshot.as_ref();
        let mut described = self.describe_provisioned(&tree, &note).await?;
        described.snapshots.retain(is_kept);
        described.deleted |= request.delete;
        // The last snapshot goes to the trash with the tree, so that a crash cannot leave a tree that nothing refers to.
        if described.deleted && described.snapshots.is_empty() {
            let keep = note.keep_seconds.map_or(self.parts.trash_keep, Duration::from_secs);
            self.objects()
                .trash_bucket(&bucket_name(&note.bucket)?, keep)
                .await
                .map_err(|error| refused(error, &note.bucket))?;
            return Ok(described);
        }
        if let Some(name) = request.delete_snapshot {
            match tree.client.manage(Action::DeleteSnapshot(SnapshotName { name })).await {
                Ok(_) | Err(Errno::NotFound) => {}
                Err(errno) => return Err(tree_error(&note.bucket)(errno)),
            }
        }
        if request.delete {
            note.is_deleted = true;
            note.write(&tree.client).await.map_err(tree_error(&note.bucket))?;
        }
        Ok(described)
    }
}

impl AdminCall {
    /// A tree that has come back from the trash is its claim's again.
    pub(super) async fn undelete_claim(&self, bucket: &BucketInfo) -> ApiResult<()> {
        let Ok(tree) = self.tree_of(bucket.clone()) else { return Ok(()) };
        let Some(note) = tree.note().await?.filter(|note| note.is_deleted) else { return Ok(()) };
        TreeNote { is_deleted: false, ..note }.write(&tree.client).await.map_err(tree_error(&bucket.name))
    }

    async fn make_tree(&self, wanted: &ProvisionTree) -> ApiResult<()> {
        let name = &wanted.bucket;
        let Some(source) = &wanted.source else {
            let made =
                self.objects().create_bucket_of_kind(&bucket_name(name)?, self.own_account(), BucketKind::Tree).await;
            return if self.is_begun(name).await? { Ok(()) } else { made.map(drop).map_err(object_error) };
        };
        self.provisioned_tree(source).await?;
        self.handle(CloneBucket {
            bucket: source.clone(),
            snapshot: wanted.snapshot.clone(),
            name: name.clone(),
            without_locks: false,
            dry_run: false,
        })
        .await
        .map(drop)
    }

    async fn is_begun(&self, name: &str) -> ApiResult<bool> {
        let is_filled_now = self.clone_named(name).await?.is_some_and(|row| row.bucket.owner == self.own_account());
        Ok(is_filled_now || self.bucket_if_any(name).await?.is_some_and(|bucket| self.may_be_provisioned(&bucket)))
    }

    async fn wait_until(&self, what: &str, is_done: impl AsyncFn() -> ApiResult<bool>) -> ApiResult<()> {
        let clock = self.meta().platform().clock();
        let deadline = clock.now() + PATIENCE;
        while !is_done().await? {
            if clock.now() >= deadline {
                return Err(ApiError::unavailable(format!("{what} is not finished yet; ask again")));
            }
            clock.sleep(POLL).await;
        }
        Ok(())
    }

    async fn take_unique_snapshot(&self, tree: &TreeBucket, name: &str) -> ApiResult<()> {
        for other in self.provisioned_buckets().await? {
            // A tree that cannot be asked has just been deleted, or the snapshot fails too.
            if self.provisioned_snapshots(&other).await.unwrap_or_default().iter().any(|snapshot| snapshot.name == name)
            {
                let taken = ApiError {
                    code: SNAPSHOT_NAME_TAKEN,
                    ..ApiError::conflict(format!("{} has a snapshot of this name", other.name))
                };
                return if other.id == tree.bucket.id { Ok(()) } else { Err(taken) };
            }
        }
        match tree.client.take_snapshot(name).await {
            // An earlier request waits for the mounts to flush.
            Err(Errno::Exists) => {
                self.wait_until("the snapshot", async || {
                    Ok(self.provisioned_snapshots(&tree.bucket).await?.iter().any(|one| one.name == name))
                })
                .await
            }
            taken => taken.map(drop).map_err(tree_error(&tree.bucket.name)),
        }
    }

    async fn require_unexported(&self, tree: &TreeBucket) -> ApiResult<()> {
        let exports = self.exports().page(Some(Selection::Bucket(tree.bucket.id.0)), 0).await.map_err(object_error)?;
        exports.first().map_or(Ok(()), |export| {
            Err(ApiError::conflict(format!(
                "{} is in use by the export {}",
                tree.bucket.name,
                format_id(export.row.id)
            )))
        })
    }

    async fn provisioned_tree(&self, name: &str) -> ApiResult<(TreeBucket, TreeNote)> {
        let tree = self.tree(name).await?;
        let note = tree.note().await?.ok_or_else(|| ApiError::conflict(format!("{name} was not made for a claim")))?;
        Ok((tree, note))
    }

    async fn provisioned_buckets(&self) -> ApiResult<Vec<BucketInfo>> {
        let all = self.objects().list_buckets(Some(self.own_account())).await.map_err(object_error)?;
        Ok(all.into_iter().filter(|bucket| self.may_be_provisioned(bucket)).collect())
    }

    fn may_be_provisioned(&self, bucket: &BucketInfo) -> bool {
        bucket.kind == BucketKind::Tree && bucket.owner == self.own_account() && is_provisioned_name(&bucket.name)
    }

    async fn provisioned_snapshots(&self, bucket: &BucketInfo) -> ApiResult<Vec<ProvisionedSnapshot>> {
        let all = self.objects().snapshots(bucket.id).await.map_err(meta_error)?.snapshots;
        let own = all.into_iter().filter(|row| row.name.starts_with(NAME_PREFIX));
        Ok(own
            .map(|row| ProvisionedSnapshot {
                number: row.number().into(),
                created_ms: row.created_ms,
                bytes: row.totals.unwrap_or_default().bytes,
                name: row.name,
            })
            .collect())
    }

    async fn describe_provisioned(&self, tree: &TreeBucket, note: &TreeNote) -> ApiResult<ProvisionedTree> {
        let totals = tree.totals().await?;
        let held = self
            .exports()
            .list(Some(Selection::Bucket(tree.bucket.id.0)), |export| !export.row.holder.is_empty())
            .await
            .map_err(object_error)?;
        Ok(ProvisionedTree {
            bucket: totals.bucket,
            account: totals.account,
            cluster: note.cluster.clone(),
            number: note.number,
            bytes: totals.quota_bytes,
            used_bytes: totals.bytes,
            request: note.request.clone(),
            deleted: note.is_deleted,
            snapshots: self.provisioned_snapshots(&tree.bucket).await?,
            held_exports: held.iter().map(|export| self.describe_export(export)).collect(),
        })
    }

    fn cluster_text(&self) -> String {
        format!("{:016x}", self.meta().peers().cluster().0)
    }
}

fn check(wanted: &ProvisionTree) -> ApiResult<()> {
    let is_line = |text: &String| text.len() <= TEXT_LEN_MAX && !text.contains(char::is_control);
    let rules = [
        (
            is_provisioned_name(&wanted.bucket),
            format!("a provisioned tree is named {NAME_PREFIX} and {NAME_DIGITS} hexadecimal digits"),
        ),
        (wanted.bytes > 0, "a provisioned tree has a quota above 0".into()),
        (
            is_line(&wanted.request) && wanted.claim.iter().all(is_line),
            format!("a request or a claim is one line of up to {TEXT_LEN_MAX} bytes"),
        ),
        (wanted.keep_seconds <= Some(KEEP_SECONDS_MAX), "the trash keeps a tree for at most a hundred years".into()),
        (wanted.snapshot.is_none() || wanted.source.is_some(), "a snapshot needs its source".into()),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, text)| Err(ApiError::invalid(text)))
}
