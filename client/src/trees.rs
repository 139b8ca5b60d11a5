//! Commands and queries of one tree. They wait through leader changes and restarts.

mod registration;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::injected::InjectedBug;
use proto::ask;
use proto::meta::ChunkEntry;
use proto::operations::Body;
use proto::outcome::QueueApplied;
use proto::refusal::Refusal;
use proto::service::code;
use proto::tree::change::{
    Action, AfterWrite, Caller, Change, ChangeTree, Changed, Dentry, ManageTree, SetSnapDirectory, SetXattr,
    SnapshotName, Write,
};
use proto::tree::delegation::{ApplyQueued, RevokeAll};
use proto::tree::errno::Errno;
use proto::tree::lease::{AskFacts, Leases};
use proto::tree::mounts::{AskLocks, AskMounts, MountInfo, MountsView};
use proto::tree::query::{
    AskCheck, AskEntries, AskInode, AskMap, AskStatus, AskTree, AskXattr, CheckReport, Question, TreeStatus, TreeView,
};
use proto::tree::rows::SnapshotRow;
use tree::inode::ROOT;
use types::ids::{BucketId, Partition};

use self::registration::Registration;
use crate::level::KnownLevel;
use crate::meta::{MetaClient, MetaError};
use crate::tree_cache::local::LocalChange;
use crate::tree_cache::{TreeCache, changes_units};
use crate::write_queue::WriteQueue;

/// The result of an operation on files.
pub type Result<T> = std::result::Result<T, Errno>;

/// As a timeout: never give up.
pub const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 86_400);
/// The interval at which to poll whether a requested snapshot has been taken.
const SNAPSHOT_POLL: Duration = Duration::from_millis(50);

/// Why a command has no outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SendError {
    Refused(Errno),
    /// Its session or its chunks were gone before it arrived: it may be made again.
    NotApplied,
    /// It may or may not have been applied.
    Unknown,
}

impl From<SendError> for Errno {
    fn from(error: SendError) -> Errno {
        match error {
            SendError::Refused(errno) => errno,
            SendError::NotApplied | SendError::Unknown => Errno::Io,
        }
    }
}

/// What a change relies on.
#[derive(Clone, Copy)]
pub(crate) struct Fence {
    /// The session whose lock protects it.
    pub lock_session: Option<u64>,
    /// How often the mount's queue had been discarded when the call began. A later discard may have dropped changes
    /// that must precede this one.
    pub discard_count: u64,
}

/// One tree bucket. Cheap to clone.
#[derive(Clone)]
pub struct TreeClient {
    meta: MetaClient,
    bucket: BucketId,
    timeout: Duration,
    sees_hidden_snapshots: bool,
    wants_transitions: bool,
    cache: Option<Rc<TreeCache>>,
    level: Rc<KnownLevel>,
    hides_lost_and_found: bool,
    registration: Rc<Registration>,
}

impl TreeClient {
    /// A call that no leader has answered after `timeout` fails with EIO. Calls to a bucket that is no tree fail with ESTALE.
    pub fn new(meta: MetaClient, bucket: BucketId, timeout: Duration) -> TreeClient {
        let level = Rc::new(KnownLevel::new(&meta, proto::level::TREES));
        TreeClient {
            meta,
            bucket,
            timeout,
            sees_hidden_snapshots: false,
            wants_transitions: false,
            cache: None,
            level,
            hides_lost_and_found: false,
            registration: Rc::default(),
        }
    }

    /// The same tree with a new cache of this size, which stays empty until a mount or a `LeaseRenewer` is started on it.
    #[must_use]
    pub fn with_cache(self, bytes_max: usize) -> TreeClient {
        TreeClient { cache: Some(Rc::new(TreeCache::new(self.meta.platform().clone(), bytes_max, None))), ..self }
    }

    /// Like `with_cache`, for a mount that completes changes locally in directories that no other mount uses, and
    /// commits them afterwards.
    #[must_use]
    pub fn with_write_back(self, cache_bytes_max: usize) -> TreeClient {
        let cache = TreeCache::new(self.meta.platform().clone(), cache_bytes_max, Some(WriteQueue::default()));
        TreeClient { cache: Some(Rc::new(cache)), ..self }
    }

    /// A client of the same tree whose changes return the attributes from before and after them.
    #[must_use]
    pub fn with_transitions(self) -> TreeClient {
        TreeClient { wants_transitions: true, ..self }
    }

    /// A client of the same tree that finds no directory in which mounts have saved changes.
    #[must_use]
    pub fn without_lost_and_found(self) -> TreeClient {
        TreeClient { hides_lost_and_found: true, ..self }
    }

    /// The queue of uncommitted changes, which exists only with write-back.
    pub fn queue(&self) -> Option<&WriteQueue> {
        self.cache()?.queue()
    }

    /// How often the queue was discarded.
    pub fn discard_count(&self) -> u64 {
        self.queue().map_or(0, WriteQueue::discard_count)
    }

    pub fn cache(&self) -> Option<&Rc<TreeCache>> {
        self.cache.as_ref()
    }

    /// The same tree for an operator's restore, which reads snapshots even if `.snap` is switched off.
    #[must_use]
    pub fn with_hidden_snapshots(self) -> TreeClient {
        TreeClient { sees_hidden_snapshots: true, ..self }
    }

    pub fn bucket(&self) -> BucketId {
        self.bucket
    }

    pub fn meta(&self) -> &MetaClient {
        &self.meta
    }

    /// Asks as root.
    #[boxed(?Send)]
    pub async fn ask(&self, question: Question) -> Result<TreeView> {
        Ok(self.ask_as(&Caller::default(), question).await?.0)
    }

    /// Asks on behalf of a user.
    #[boxed(?Send)]
    pub async fn ask_for(&self, caller: &Caller, question: Question) -> Result<TreeView> {
        Ok(self.ask_as(caller, question).await?.0)
    }

    /// Asks as root, from the cache if it has the answer. It may then lack a directory's totals, the attributes of its entries
    /// and a map's fingerprint.
    #[boxed(?Send)]
    pub async fn ask_cached(&self, question: Question) -> Result<TreeView> {
        Ok(self.ask_cached_as(&Caller::default(), question).await?.0)
    }

    /// Looks a path up from the root of the tree, without following symbolic links.
    #[boxed(?Send)]
    pub async fn resolve(&self, path: &[u8]) -> Result<TreeView> {
        let mut view = self.ask(Question::Stat(AskInode { inode: ROOT })).await?;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            view = self.ask(Question::Lookup(Dentry::new(view.attributes.inode, name))).await?;
        }
        Ok(view)
    }

    /// Totals, snapshots and pending work.
    #[boxed(?Send)]
    pub async fn status(&self) -> Result<TreeStatus> {
        self.ask(Question::Status(AskStatus {})).await?.status.ok_or(Errno::Io)
    }

    /// Has all mounts commit what they have completed, so that totals include it. Returns the mounts that have not answered.
    #[boxed(?Send)]
    pub async fn flush_mounts(&self) -> Result<Vec<MountInfo>> {
        match self.ask_about_mounts(Question::RevokeAll(RevokeAll {})).await {
            // A leader of an older release has no delegations, so there is nothing to flush.
            Err(Errno::Unsupported) => Ok(Vec::new()),
            view => Ok(view?.mounts),
        }
    }

    /// The mounts, and the notes of changes that they have saved.
    #[boxed(?Send)]
    pub async fn mounts(&self) -> Result<MountsView> {
        self.ask_about_mounts(Question::Mounts(AskMounts {})).await
    }

    /// A page of the locks that are held or waited for.
    #[boxed(?Send)]
    pub async fn locks(&self, after_inode: u64) -> Result<MountsView> {
        self.ask_about_mounts(Question::Locks(AskLocks { after_inode })).await
    }

    async fn ask_about_mounts(&self, question: Question) -> Result<MountsView> {
        Ok(*self.ask(question).await?.mounts.unwrap_or_default())
    }

    /// Starts the consistency check with this random id, or asks for its report. `None` until it has ended.
    #[boxed(?Send)]
    pub async fn check(&self, id: u64) -> Result<Option<CheckReport>> {
        Ok(self.ask(Question::Check(AskCheck { id })).await?.check)
    }

    /// Carries out an operator's command.
    #[boxed(?Send)]
    pub async fn manage(&self, action: Action) -> Result<()> {
        self.complete(self.fence(None), Body::ManageTree(ManageTree { bucket: self.bucket.0, action: Some(action) }))
            .await
            .map(drop)
    }

    /// Sets or removes an extended attribute, without a mount.
    #[boxed(?Send)]
    pub async fn set_xattr(&self, set: SetXattr) -> Result<()> {
        self.change(&Caller::default(), Change::SetXattr(set)).await.map(drop)
    }

    /// Switches `.snap` off or on. The error is no errno, so that it can name the feature level that the cluster lacks.
    #[boxed(?Send)]
    pub async fn set_snap_directory(&self, set: SetSnapDirectory) -> std::result::Result<(), MetaError> {
        let body = Body::ManageTree(ManageTree { bucket: self.bucket.0, action: Some(Action::SetSnapDirectory(set)) });
        self.meta.command(self.partition(), body).await.map(drop)
    }

    /// Requests a snapshot and waits until the mounts have flushed and it is taken.
    #[boxed(?Send)]
    pub async fn take_snapshot(&self, name: &str) -> Result<SnapshotRow> {
        self.manage(Action::TakeSnapshot(SnapshotName { name: name.to_owned() })).await?;
        loop {
            let status = self.status().await?;
            if status.requested.iter().all(|snapshot| snapshot.name != name) {
                return status.snapshots.into_iter().find(|snapshot| snapshot.name == name).ok_or(Errno::NotFound);
            }
            self.meta.platform().clock().sleep(SNAPSHOT_POLL).await;
        }
    }

    /// Whether any name of an inode is below the directory.
    pub(crate) async fn is_below(&self, inode: u64, directory: u64) -> Result<bool> {
        let mut above = BTreeSet::new();
        let mut pending = vec![inode];
        while let Some(inode) = pending.pop() {
            let parents = self.ask(Question::Parents(AskInode { inode })).await?.parents;
            pending.extend(parents.into_iter().filter(|parent| above.insert(*parent)));
        }
        Ok(above.contains(&directory))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Waits for something that may have to wait for written bytes. The timeout does not run while they wait for a full link.
    pub(crate) async fn wait_behind_writes<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        self.meta.peers().timeout_after_sending(self.timeout, waiting).await.map_err(|_| Errno::Io)
    }

    /// A client of the same tree without a timeout, for work that no application waits for.
    pub(crate) fn without_timeout(&self) -> TreeClient {
        TreeClient { timeout: FOR_EVER, ..self.clone() }
    }

    /// A client of the same mount that asks the leader for everything.
    pub(crate) fn without_cache(&self) -> TreeClient {
        TreeClient { cache: None, ..self.clone() }
    }

    pub(crate) fn partition(&self) -> Partition {
        proto::keys::partition_of(self.bucket)
    }

    /// The answer, and the layouts of the chunks it names.
    #[boxed(?Send)]
    pub(crate) async fn ask_as(&self, caller: &Caller, question: Question) -> Result<(TreeView, Vec<ChunkEntry>)> {
        self.wait_for_changes_behind(&question).await?;
        let (view, chunks) = self.query(caller, question, None).await?;
        view.errno().map_or(Ok((view, chunks)), Err)
    }

    /// Like `ask_as`, but through the cache. The cache checks no permissions, so it is used only for callers that need
    /// no check.
    #[boxed(?Send)]
    pub(crate) async fn ask_cached_as(
        &self,
        caller: &Caller,
        question: Question,
    ) -> Result<(TreeView, Vec<ChunkEntry>)> {
        let Some(cache) = self.cache.as_ref().filter(|_| tree::access::is_privileged(caller)) else {
            return self.ask_as(caller, question).await;
        };
        match (cache.answer(&question), &question) {
            (Some(view), _) => view.errno().map_or(Ok((view, Vec::new())), Err),
            // Ask for the names only. The entries' attributes arrive with the reply's unit facts, if they can be cached
            // at all.
            (None, Question::List(ask)) => {
                let names =
                    self.fill_cache(caller, Question::List(AskEntries { with_attributes: false, ..*ask })).await?;
                Ok(cache.answer(&question).map_or(names, |view| (view, Vec::new())))
            }
            (None, _) => self.fill_cache(caller, question).await,
        }
    }

    /// Asks the leader, and caches what it may of the reply.
    #[boxed(?Send)]
    pub(crate) async fn fill_cache(&self, caller: &Caller, question: Question) -> Result<(TreeView, Vec<ChunkEntry>)> {
        self.wait_for_changes_behind(&question).await?;
        let pending = self.cache.as_ref().and_then(|cache| cache.begin_question(&question));
        let (view, chunks) =
            self.query(caller, question.clone(), pending.as_ref().map(|pending| pending.facts)).await?;
        if let Some(pending) = pending {
            pending.answered(&question, &view);
        }
        view.errno().map_or(Ok((view, chunks)), Err)
    }

    /// Makes the cache ask again about a file whose bytes have moved.
    pub(crate) fn forget_inode(&self, inode: u64) {
        self.cache().inspect(|cache| cache.forget_inode(inode));
    }

    /// Fails with EOPNOTSUPP below a feature level.
    pub(crate) async fn require_level(&self, level: u64) -> Result<()> {
        if self.level.has(level).await.map_err(|_| Errno::Io)? { Ok(()) } else { Err(Errno::Unsupported) }
    }

    /// See [`KnownLevel::has_seen`].
    pub(crate) async fn has_seen_level(&self, level: u64) -> bool {
        self.meta.platform().clock().timeout(self.timeout, self.level.has_seen(level)).await.unwrap_or(false)
    }

    /// Returns when all that is queued by now is committed or discarded.
    pub(crate) async fn wait_for_queue(&self) -> Result<()> {
        self.wait_for_position(WriteQueue::end).await
    }

    async fn wait_for_position(&self, position: impl FnOnce(&WriteQueue) -> u64) -> Result<()> {
        let Some(queue) = self.queue() else { return Ok(()) };
        let position = position(queue);
        if queue.is_finished(position) {
            return Ok(());
        }
        self.wait_behind_writes(queue.wait_for(position)).await
    }

    /// Waits until the leader has the queued changes on which an answer may depend.
    async fn wait_for_changes_behind(&self, question: &Question) -> Result<()> {
        match question {
            Question::Stat(AskInode { inode })
            | Question::Open(AskInode { inode })
            | Question::XattrNames(AskInode { inode })
            | Question::Xattr(AskXattr { inode, .. })
            | Question::Map(AskMap { inode, .. }) => self.wait_for_position(|queue| queue.end_of(*inode)).await,
            Question::Lookup(_)
            | Question::List(_)
            | Question::TestLock(_)
            | Question::Parents(_)
            | Question::Status(_)
            | Question::Check(_)
            | Question::RevokeAll(_) => self.wait_for_queue().await,
            Question::Poll(_)
            | Question::Mounts(_)
            | Question::Locks(_)
            | Question::AwaitLock(_)
            | Question::LockRecalls(_)
            | Question::RenewLease(_)
            | Question::AcknowledgeRecalls(_)
            | Question::EndLease(_)
            | Question::Delegation(_)
            | Question::AcknowledgeRevocations(_) => Ok(()),
        }
    }

    /// Makes a command wait for the queued changes before it. A command that changes files fails if those were lost.
    async fn wait_for_turn(&self, change: Option<&Change>, discard_count: u64) -> Result<()> {
        if change.is_some_and(Change::is_about_mount)
            || self.meta.platform().injected(InjectedBug::CommandOvertakesQueue)
        {
            return Ok(());
        }
        self.wait_for_queue().await?;
        if discard_count != self.discard_count() && change.is_none_or(changes_units) { Err(Errno::Io) } else { Ok(()) }
    }

    /// Captures the lock session and the queue's discard count that a change beginning now relies on.
    pub(crate) fn fence(&self, lock_session: Option<u64>) -> Fence {
        Fence { lock_session, discard_count: self.discard_count() }
    }

    /// Returns the decided change if the mount can complete it locally, without the leader.
    pub(crate) fn decide(
        &self,
        lock_session: Option<u64>,
        caller: &Caller,
        change: &Change,
    ) -> Option<LocalChange<'_>> {
        let session =
            Some(self.meta.session()).filter(|session| lock_session.is_none_or(|locked| locked == *session))?;
        self.cache()?.decide(session, caller, change)
    }

    /// Commits queued changes in `session`.
    pub(crate) async fn apply_queued(
        &self,
        session: u64,
        body: ApplyQueued,
    ) -> std::result::Result<QueueApplied, SendError> {
        let leases = self.cache().map(|cache| Leases { sender: cache.lease_id(), recalled: None });
        let sending =
            self.meta.command_in_session(session, self.partition(), Body::ApplyQueued(body), leases, self.timeout);
        Ok(sending.await.map_err(classify)?.read())
    }

    async fn query(
        &self,
        caller: &Caller,
        question: Question,
        facts: Option<AskFacts>,
    ) -> Result<(TreeView, Vec<ChunkEntry>)> {
        let ask = ask::Tree(Box::new(AskTree {
            bucket: self.bucket.0,
            caller: caller.clone(),
            sees_hidden_snapshots: self.sees_hidden_snapshots,
            takes_remote_spans: true,
            facts,
            session: self.queue().map_or(0, |_| self.meta.session()),
            question: Some(question),
        }));
        let view = self.meta.query_within(ask, self.timeout).await.map_err(classify)?;
        let mut answer = view.tree.ok_or(Errno::Stale)?;
        if self.hides_lost_and_found {
            if answer.attributes.is_lost_and_found {
                return Err(Errno::Access);
            }
            // NFS gives a handle to each entry that has attributes.
            answer.entries.iter_mut().for_each(|entry| _ = entry.attributes.take_if(|own| own.is_lost_and_found));
        }
        Ok((*answer, view.chunks))
    }

    /// Carries out a change that names no stored bytes, in whichever session the process has.
    pub(crate) async fn change(&self, caller: &Caller, change: Change) -> Result<Changed> {
        self.change_fenced(self.fence(None), caller, change).await
    }

    /// Like `change`, but fails with EIO if the lock session or the queued changes that `fence` relies on are gone.
    pub(crate) async fn change_fenced(&self, fence: Fence, caller: &Caller, change: Change) -> Result<Changed> {
        self.require_level(change.level()).await?;
        self.wait_for_position(WriteQueue::end_of_excess).await?;
        if fence.discard_count == self.discard_count()
            && let Some(local) = self.decide(fence.lock_session, caller, &change)
        {
            return Ok(local.enqueue(fence.lock_session, None));
        }
        self.complete(fence, Body::ChangeTree(self.body(caller, change))).await
    }

    /// Carries out a change only if `session` is still alive.
    pub(crate) async fn change_in(&self, session: u64, change: Change) -> std::result::Result<Changed, SendError> {
        self.send(session, self.discard_count(), Body::ChangeTree(self.body(&Caller::default(), change))).await
    }

    /// Commits buffered writes of a user in `session`. `lock_session` held a lock on the file when they were made.
    pub(crate) async fn write_in(
        &self,
        session: u64,
        lock_session: Option<u64>,
        if_version: Option<u64>,
        caller: &Caller,
        write: Write,
        after_write: Option<Box<AfterWrite>>,
    ) -> std::result::Result<Changed, SendError> {
        let lost_lock_session = self.lost_lock_session(session, lock_session).map_err(SendError::Refused)?;
        let body = ChangeTree { lost_lock_session, if_version, after_write, ..self.body(caller, Change::Write(write)) };
        self.send(session, self.discard_count(), Body::ChangeTree(body)).await
    }

    /// The value of `ChangeTree::lost_lock_session` for a change that is sent in `session`. Only a mount with write-back
    /// commits a change whose lock has ended; any other fails with ENOLCK.
    pub(crate) fn lost_lock_session(&self, session: u64, lock_session: Option<u64>) -> Result<u64> {
        match lock_session.filter(|locked| *locked != session) {
            Some(_) if self.queue().is_none() || !self.has_joined(session) => Err(Errno::NoLocks),
            ended => Ok(ended.unwrap_or(0)),
        }
    }

    fn body(&self, caller: &Caller, change: Change) -> ChangeTree {
        let TreeClient { bucket, wants_transitions, .. } = *self;
        ChangeTree {
            bucket: bucket.0,
            caller: caller.clone(),
            wants_transitions,
            change: Some(change),
            lost_lock_session: 0,
            if_version: None,
            after_write: None,
        }
    }

    #[boxed(?Send)]
    async fn complete(&self, fence: Fence, mut body: Body) -> Result<Changed> {
        let Fence { lock_session, discard_count } = fence;
        loop {
            match self.send(lock_session.unwrap_or(self.session().await?), discard_count, body.clone()).await {
                Ok(changed) if changed.is_partial => {
                    // The change continues in a further command. Drop its ctime condition, which the first command has
                    // checked and then invalidated by changing the ctime.
                    if let Body::ChangeTree(ChangeTree { change: Some(Change::SetAttributes(set)), .. }) = &mut body {
                        set.if_changed = None;
                    }
                }
                Err(SendError::NotApplied) if lock_session.is_none() => {}
                done => return Ok(done?),
            }
        }
    }

    async fn send(&self, session: u64, discard_count: u64, body: Body) -> std::result::Result<Changed, SendError> {
        let change = if let Body::ChangeTree(body) = &body { body.change.as_ref() } else { None };
        let pending = self.cache.as_ref().map(|cache| cache.begin_command(change));
        if let Err(errno) = self.wait_for_turn(change, discard_count).await {
            pending.into_iter().for_each(|pending| pending.decided(&[]));
            return Err(SendError::Refused(errno));
        }
        let leases = pending.as_ref().map(|pending| Leases { sender: pending.lease, recalled: None });
        let result = self.meta.command_in_session(session, self.partition(), body, leases, self.timeout).await;
        match (pending, &result) {
            (Some(pending), Ok(outcome)) => pending.decided(&outcome.updates),
            (Some(pending), Err(MetaError::Refused { .. } | MetaError::SessionEnded)) => pending.decided(&[]),
            (unknown, _) => drop(unknown),
        }
        Ok(*result.map_err(classify)?.changed.unwrap_or_default())
    }
}

pub(crate) fn classify(error: MetaError) -> SendError {
    match error {
        MetaError::Refused { refusal: Refusal::Tree(errno), .. } => SendError::Refused(errno),
        MetaError::Refused { refusal: Refusal::NoBucket, .. } => SendError::Refused(Errno::Stale),
        MetaError::Refused { refusal: Refusal::NotPrimary, .. } => SendError::Refused(Errno::ReadOnly),
        MetaError::SessionEnded | MetaError::Refused { refusal: Refusal::Chunk, .. } => SendError::NotApplied,
        MetaError::Failed(failure) if failure.code == code::FULL => SendError::Refused(Errno::NoSpace),
        MetaError::Failed(failure) if failure.code == code::DELEGATED => SendError::Unknown,
        error => {
            tracing::warn!(%error, "a call about files failed");
            if matches!(error, MetaError::Unavailable(_)) { SendError::Unknown } else { SendError::Refused(Errno::Io) }
        }
    }
}
