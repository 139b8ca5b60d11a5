//! The worker that renews a mount's read lease, and answers the recalls and revocations that come with the renewals.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::LocalBoxFuture;
use platform::injected::InjectedBug;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::tree::delegation::AcknowledgeRevocations;
use proto::tree::errno::Errno;
use proto::tree::lease::{AcknowledgeRecalls, EndLease, LEASE};
use proto::tree::query::Question;

use crate::tree_cache::TreeCache;
use crate::trees::{Result, TreeClient};

/// The pause after the leader has refused a lease. For example, a cluster below feature level 16 grants no leases.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// How long to wait for a file's locks to be returned. That may wait for a command, which in turn may wait for another
/// mount. Until it is done, the lock reservation keeps other mounts out.
const LOCK_RETURN_WAIT: Duration = Duration::from_secs(1);

/// What a mount holds under delegations besides its queue.
pub(crate) trait DelegatedFiles {
    /// Queues the writes that are still gathering, while that is allowed.
    fn send_writes(&self);

    /// Gives back the reserved locks of files that are no longer delegated.
    fn return_locks(self: Rc<Self>) -> LocalBoxFuture<'static, ()>;
}

/// Keeps the cache of one [`TreeClient`] usable.
pub struct LeaseRenewer {
    tree: TreeClient,
    cache: Rc<TreeCache>,
    files: Option<Rc<dyn DelegatedFiles>>,
    recalled_count: usize,
}

impl LeaseRenewer {
    /// `None` if the client has no cache.
    pub fn new(tree: &TreeClient) -> Option<LeaseRenewer> {
        Some(LeaseRenewer {
            cache: Rc::clone(tree.cache()?),
            tree: tree.without_timeout(),
            files: None,
            recalled_count: 0,
        })
    }

    pub(crate) fn with_files(self, files: Rc<dyn DelegatedFiles>) -> LeaseRenewer {
        LeaseRenewer { files: Some(files), ..self }
    }

    async fn renew(&mut self) -> Result<()> {
        let (request, asked) = self.cache.begin_renewal(self.tree.meta().session());
        let renewal = self.tree.ask(Question::RenewLease(request)).await?.renewal.ok_or(Errno::Unsupported)?;
        if let Some(files) = self.files.as_ref().filter(|_| renewal.revocations.is_some()) {
            files.send_writes();
        }
        if !self.cache.renew(request, asked, &renewal) {
            return Ok(());
        }
        if let Some(revocations) = &renewal.revocations {
            self.acknowledge_when_committed(AcknowledgeRevocations { lease: renewal.lease, upto: revocations.upto });
        }
        if renewal.recalled_units.is_empty() {
            return Ok(());
        }
        self.recalled_count += renewal.recalled_units.len();
        let ack = AcknowledgeRecalls { lease: renewal.lease, after: request.received, upto: renewal.upto };
        let recalling = self.cache.downstream().map(|downstream| downstream.recall(renewal.recalled_units));
        let tree = self.tree.clone();
        // Use a separate task: the kernel may need a second to drop its copies, and the lease must be renewed
        // meanwhile.
        self.tree.meta().platform().tasks().spawn(async move {
            if let Some(recalling) = recalling {
                recalling.await;
            }
            tell(&tree, Question::AcknowledgeRecalls(ack)).await;
        });
        Ok(())
    }

    /// Acknowledges revocations once the changes that are queued at this moment are committed. It does not wait for
    /// later changes, so two mounts cannot wait for each other.
    fn acknowledge_when_committed(&self, ack: AcknowledgeRevocations) {
        let tree = self.tree.clone();
        let cache = Rc::clone(&self.cache);
        let files = self.files.clone();
        let platform = self.tree.meta().platform();
        let end =
            cache.queue().filter(|_| !platform.injected(InjectedBug::QueueNotAwaited)).map_or(0, |queue| queue.end());
        platform.tasks().spawn(async move {
            if let Some(queue) = cache.queue() {
                queue.wait_for(end).await;
            }
            if let Some(files) = files {
                let platform = tree.meta().platform();
                _ = platform.clock().timeout(LOCK_RETURN_WAIT, platform.tasks().spawn(files.return_locks())).await;
            }
            cache.note_acknowledgement(ack);
            tell(&tree, Question::AcknowledgeRevocations(ack)).await;
        });
    }
}

impl Worker for LeaseRenewer {
    fn name(&self) -> String {
        "mount-lease".into()
    }

    fn state(&self) -> String {
        let bucket = self.tree.bucket();
        let bytes = self.cache.bytes();
        format!("bucket {}: {bytes} bytes cached, {} units recalled", bucket.0, self.recalled_count)
    }

    async fn step(&mut self) -> StepResult {
        // The leader holds each call for a moment, so there is no pause between them.
        self.renew()
            .await
            .map_err(|error| Problem::new("the lease was not renewed", error, REFUSED_PAUSE).without_backoff())?;
        Ok(Next::Now)
    }
}

/// Gives the lease back, so that no change has to wait for it to expire. The caller has stopped the renewer, and the
/// kernel holds no cached copies any more.
#[boxed(?Send)]
pub(crate) async fn end_lease(tree: &TreeClient) {
    if let Some(lease) = tree.cache().map(|cache| cache.give_up()).filter(|lease| *lease != 0) {
        tell(tree, Question::EndLease(EndLease { lease })).await;
    }
}

/// Sends a best-effort message to the leader. If it is lost, the leader merely has to wait for the lease to expire.
async fn tell(tree: &TreeClient, question: Question) {
    _ = tree.meta().platform().clock().timeout(LEASE, tree.ask(question)).await;
}
