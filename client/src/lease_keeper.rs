//! The worker that renews a mount's read lease, and answers the recalls that come with the renewals.

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::worker::{Next, Worker};
use proto::tree::errno::Errno;
use proto::tree::lease::{AcknowledgeRecalls, EndLease, LEASE};
use proto::tree::query::Question;

use crate::tree_cache::TreeCache;
use crate::trees::{Result, TreeClient};

/// After a refusal: a cluster below feature level 16 grants no leases.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the cache of one [`TreeClient`] usable.
pub struct LeaseKeeper {
    tree: TreeClient,
    cache: Rc<TreeCache>,
    recalled_count: usize,
}

impl LeaseKeeper {
    /// `None` if the client has no cache.
    pub fn new(tree: &TreeClient) -> Option<LeaseKeeper> {
        Some(LeaseKeeper { cache: Rc::clone(tree.cache()?), tree: tree.without_timeout(), recalled_count: 0 })
    }

    async fn renew(&mut self) -> Result<()> {
        let (request, asked) = self.cache.begin_renewal();
        let renewal = self.tree.ask(Question::RenewLease(request)).await?.renewal.ok_or(Errno::Unsupported)?;
        if !self.cache.renew(request, asked, &renewal) || renewal.recalled_units.is_empty() {
            return Ok(());
        }
        self.recalled_count += renewal.recalled_units.len();
        let ack = AcknowledgeRecalls { lease: renewal.lease, after: request.received, upto: renewal.upto };
        let recalling = self.cache.downstream().map(|downstream| downstream.recall(renewal.recalled_units));
        let tree = self.tree.clone();
        // The kernel may take a second, during which the lease must be renewed.
        self.tree.meta().platform().tasks().spawn(async move {
            if let Some(recalling) = recalling {
                recalling.await;
            }
            tell(&tree, Question::AcknowledgeRecalls(ack)).await;
        });
        Ok(())
    }
}

impl Worker for LeaseKeeper {
    fn name(&self) -> String {
        "mount-lease".into()
    }

    fn state(&self) -> String {
        let (bucket, bytes) = (self.tree.bucket(), self.cache.bytes());
        format!("bucket {bucket}: {bytes} bytes cached, {} units recalled", self.recalled_count)
    }

    async fn step(&mut self) -> Next {
        // The leader holds each call for a moment, so there is no pause between them.
        if self.renew().await.is_ok() { Next::Now } else { Next::After(REFUSED_PAUSE) }
    }
}

/// Gives the lease back, so that no change waits for it. Its keeper has been stopped, and nothing downstream is left.
#[boxed(?Send)]
pub(crate) async fn end_lease(tree: &TreeClient) {
    if let Some(lease) = tree.cache().map(|cache| cache.give_up()).filter(|lease| *lease != 0) {
        tell(tree, Question::EndLease(EndLease { lease })).await;
    }
}

/// Says something that only saves the leader from waiting for the lease to expire.
async fn tell(tree: &TreeClient, question: Question) {
    _ = tree.meta().platform().clock().timeout(LEASE, tree.ask(question)).await;
}
