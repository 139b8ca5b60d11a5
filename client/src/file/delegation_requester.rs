//! The worker that asks for write delegations, and for the inode numbers that creates under them need.

use std::rc::Rc;
use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::tree::change::{Change, ReserveInodes};
use proto::tree::query::Question;

use crate::tree_cache::TreeCache;
use crate::trees::{Result, TreeClient};

const RESERVED_INODES: u32 = 4096;
/// The pause after a failed request. For example, a cluster below feature level 17 grants no delegations.
const FAILED_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct DelegationRequester {
    tree: TreeClient,
    cache: Rc<TreeCache>,
}

impl DelegationRequester {
    pub fn new(tree: &TreeClient, cache: &Rc<TreeCache>) -> DelegationRequester {
        DelegationRequester { tree: tree.without_timeout(), cache: Rc::clone(cache) }
    }

    async fn round(&self) -> Result<()> {
        let DelegationRequester { tree, cache } = self;
        tree.require_level(level::WRITE_BACK).await?;
        let session = tree.session().await?;
        if let Some(queue) = cache.queue().filter(|queue| !queue.is_marked(session) || cache.lacks_inodes()) {
            let reserve = Change::ReserveInodes(ReserveInodes { count: RESERVED_INODES });
            let first = tree.change_in(session, reserve).await?.first_reserved_inode;
            queue.add_inodes(session, first..first + u64::from(RESERVED_INODES));
        }
        if let Some(pending) = cache.next_wanted() {
            let answer = tree.ask(Question::Delegation(pending.ask)).await;
            cache.delegated(pending, answer.ok().and_then(|view| view.delegation));
        }
        Ok(())
    }
}

impl Worker for DelegationRequester {
    fn name(&self) -> String {
        "mount-delegations".into()
    }

    fn state(&self) -> String {
        format!("bucket {}: {} directories delegated", self.tree.bucket().0, self.cache.delegation_count())
    }

    async fn step(&mut self) -> StepResult {
        self.cache.wait_for_demand().await;
        self.round()
            .await
            .map_err(|error| Problem::new("no delegation was obtained", error, FAILED_PAUSE).without_backoff())?;
        Ok(Next::Now)
    }
}
