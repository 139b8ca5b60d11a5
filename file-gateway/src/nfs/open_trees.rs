//! The tree buckets that clients use. A bucket's mount core starts with the first call that names it and stops when it is idle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use client::error::ObjectError;
use client::file::mount::Mount;
use client::file::read_ahead_budget::ReadAheadBudget;
use client::file::stalls::Stalls;
use client::meta::MetaClient;
use client::object::Objects;
use client::object::api::BucketInfo;
use client::trees::{FOR_EVER, Result, TreeClient};
use platform::clock::Instant;
use platform::fair_budget::Holder;
use platform::worker::{Next, StepResult, Worker};
use proto::rows::BucketKind;
use proto::tree::errno::Errno;
use tokio::sync::Mutex;
use tree::mode;
use types::ids::BucketId;
use types::names::{BucketName, ROOT_ACCOUNT};

use super::budgets::Budgets;
use super::config::PlainNames;
use super::handles::FileId;
use super::open_tree::OpenTree;
use super::slow_reads::SlowReads;

const MOUNTED_FOR: Duration = Duration::from_secs(300);
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct OpenTrees {
    meta: MetaClient,
    objects: Objects,
    stalls: Stalls,
    plain_names: PlainNames,
    slow_reads: Rc<SlowReads>,
    read_ahead: ReadAheadBudget,
    /// By bucket, each with the time of its last use.
    active: RefCell<BTreeMap<BucketId, (Rc<OpenTree>, Instant)>>,
    /// Held while a mount starts or stops: a session may have only one for each bucket.
    changing: Mutex<()>,
    /// The names of the trees that have been used without an export.
    names: RefCell<BTreeMap<BucketId, Arc<str>>>,
}

impl OpenTrees {
    pub fn new(
        meta: MetaClient,
        objects: Objects,
        stalls: Stalls,
        plain_names: PlainNames,
        budgets: &Budgets,
    ) -> OpenTrees {
        OpenTrees {
            slow_reads: Rc::new(SlowReads::new(meta.platform().clone(), budgets)),
            read_ahead: budgets.read_ahead.clone(),
            meta,
            objects,
            stalls,
            plain_names,
            active: RefCell::default(),
            changing: Mutex::new(()),
            names: RefCell::default(),
        }
    }

    /// `/BUCKET` for each tree bucket that is served.
    pub async fn paths(&self) -> Result<Vec<String>> {
        let buckets = self.objects.list_buckets(None).await.map_err(errno)?;
        let owners = self.served_accounts().await?;
        Ok(buckets
            .iter()
            .filter(|bucket| bucket.kind == BucketKind::Tree && owners.contains(&bucket.owner))
            .map(|tree| format!("/{}", tree.name))
            .collect())
    }

    /// The directory `/BUCKET[/DIR]`.
    pub async fn resolve(&self, path: &[u8]) -> Result<FileId> {
        let mut parts = path.strip_prefix(b"/").unwrap_or(path).splitn(2, |byte| *byte == b'/');
        let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let name = BucketName::new(&name).map_err(|_| Errno::NotFound)?;
        let BucketInfo { id: bucket, owner, .. } = self.objects.bucket(&name).await.map_err(errno)?;
        if !self.served_accounts().await?.contains(&owner) {
            return Err(Errno::NotFound);
        }
        let found = self.tree(bucket).resolve(parts.next().unwrap_or_default()).await?.attributes;
        mode::is_directory(found.mode).then_some(FileId { bucket, inode: found.inode }).ok_or(Errno::NotDirectory)
    }

    /// The name of a tree that is served by its plain name. `None` if it is gone, or belongs to a tenant.
    pub async fn plain_name(&self, bucket: BucketId) -> Result<Option<Arc<str>>> {
        if let Some(name) = self.names.borrow().get(&bucket) {
            return Ok(Some(Arc::clone(name)));
        }
        let all = self.objects.list_buckets(None).await.map_err(errno)?;
        let owners = self.served_accounts().await?;
        let served = all.into_iter().find(|one| one.id == bucket && owners.contains(&one.owner));
        Ok(served.map(|one| Arc::clone(self.names.borrow_mut().entry(bucket).or_insert(one.name.into()))))
    }

    /// Returns the open tree of a bucket, and starts its mount if necessary. The caller must have checked that the
    /// client may use the bucket, which belongs to `account`.
    pub async fn get(&self, bucket: BucketId, account: &str) -> Result<Rc<OpenTree>> {
        if let Some(tree) = self.touch(bucket) {
            return Ok(tree);
        }
        let _changing = self.changing.lock().await;
        if let Some(tree) = self.touch(bucket) {
            return Ok(tree);
        }
        let blobs = self.objects.blobs().clone();
        let read_ahead = self.read_ahead.for_account(Holder::of_account(account));
        let mount = Mount::start_with_stalls(self.tree(bucket), blobs, self.stalls.clone(), read_ahead).await?;
        let tree = Rc::new(OpenTree::new(mount, Rc::clone(&self.slow_reads), account));
        self.active.borrow_mut().insert(bucket, (Rc::clone(&tree), self.now()));
        Ok(tree)
    }

    /// Stops the mounts that no call has used for `idle`.
    pub async fn stop_idle(&self, idle: Duration) {
        let _changing = self.changing.lock().await;
        let is_idle = |_: &BucketId, (tree, used): &mut (Rc<OpenTree>, Instant)| {
            Rc::strong_count(tree) == 1 && self.now().saturating_since(*used) >= idle
        };
        let removed: Vec<_> = self.active.borrow_mut().extract_if(.., is_idle).collect();
        for (bucket, (tree, _)) in removed {
            if let Err(errno) = tree.mount.stop().await {
                tracing::warn!(bucket = bucket.0, %errno, "a tree that NFS has served did not stop cleanly");
            }
        }
    }

    async fn served_accounts(&self) -> Result<Vec<String>> {
        let PlainNames::OfOperator { access_keys } = &self.plain_names else { return Ok(Vec::new()) };
        let mut accounts = vec![ROOT_ACCOUNT.to_owned()];
        for access_key in access_keys {
            accounts.extend(self.objects.accounts().access_key(access_key).await.map_err(errno)?.map(|key| key.user));
        }
        Ok(accounts)
    }

    fn touch(&self, bucket: BucketId) -> Option<Rc<OpenTree>> {
        let mut active = self.active.borrow_mut();
        let (tree, used) = active.get_mut(&bucket)?;
        *used = self.now();
        Some(Rc::clone(tree))
    }

    /// Calls wait for a leader without limit: when to give up is the client's choice (`hard` or `soft`).
    fn tree(&self, bucket: BucketId) -> TreeClient {
        TreeClient::new(self.meta.clone(), bucket, FOR_EVER).with_transitions().without_lost_and_found()
    }

    fn now(&self) -> Instant {
        self.meta.platform().clock().now()
    }
}

/// The worker that closes idle files, drops abandoned reads and stops idle mounts.
pub(super) struct Expiry(pub Rc<OpenTrees>);

impl Worker for Expiry {
    fn name(&self) -> String {
        "nfs-expiry".into()
    }

    fn state(&self) -> String {
        format!("{} buckets in use", self.0.active.borrow().len())
    }

    async fn step(&mut self) -> StepResult {
        self.0.active.borrow().values().for_each(|(tree, _)| tree.close_idle(self.0.now()));
        self.0.slow_reads.expire(self.0.now());
        self.0.stop_idle(MOUNTED_FOR).await;
        Ok(Next::After(EXPIRY_PERIOD))
    }
}

pub(super) fn errno(error: ObjectError) -> Errno {
    if matches!(error, ObjectError::NoSuchBucket) { Errno::NotFound } else { Errno::Io }
}
