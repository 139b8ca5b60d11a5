//! The worker that asks for write delegations and gives them back, and reserves the inode numbers that creates need.
//!
//! It sends one command at a time, so the deletion of a row never overtakes a later delegation of the same unit.

use std::rc::Rc;
use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::tree::change::{Change, ReserveInodes};
use proto::tree::delegation::{AskDelegation, Delegation};
use proto::tree::mounts::DelegatedUnits;
use proto::tree::query::Question;

use crate::tree_cache::TreeCache;
use crate::trees::{Result, TreeClient};

const RESERVED_INODES: u32 = 4096;
const RETURNED_AT_ONCE: usize = 256;
/// How often the worker looks for delegations that have become idle.
const PERIOD: Duration = Duration::from_millis(500);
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
        self.give_back().await?;
        let Some(queue) = cache.queue().filter(|_| cache.wants_delegation() || cache.delegation_count() > 0) else {
            return Ok(());
        };
        tree.require_level(level::WRITE_BACK).await?;
        // This only brings the known level up to date, so that the mount joins soon after the cluster is finalized.
        _ = tree.require_level(level::DURABLE_DELEGATIONS).await;
        let session = tree.session().await?;
        if !queue.is_marked(session) {
            // Their rows name an earlier session.
            cache.drop_delegations();
        }
        if !queue.is_marked(session) || cache.lacks_inodes() {
            let reserve = Change::ReserveInodes(ReserveInodes { count: RESERVED_INODES });
            let first = tree.change_in(session, reserve).await?.first_reserved_inode;
            queue.add_inodes(session, first..first + u64::from(RESERVED_INODES));
        }
        if let Some(pending) = cache.next_wanted() {
            cache.delegated(pending, self.obtain(session, pending.ask).await);
        }
        Ok(())
    }

    /// A delegation is used only when its row is committed, since any later leader must know of it.
    async fn obtain(&self, session: u64, ask: AskDelegation) -> Option<Delegation> {
        let delegation = self.tree.ask(Question::Delegation(ask)).await.ok()?.delegation?;
        if self.tree.has_joined(session) {
            self.cache.note_row(ask.unit);
            self.tree
                .change_in(session, Change::HoldDelegations(DelegatedUnits { units: vec![ask.unit] }))
                .await
                .ok()?;
        }
        Some(delegation)
    }

    async fn give_back(&self) -> Result<()> {
        loop {
            let units = self.cache.units_to_return(RETURNED_AT_ONCE);
            if units.is_empty() {
                return Ok(());
            }
            let session = self.tree.session().await?;
            if self.tree.has_joined(session) {
                self.tree
                    .change_in(session, Change::ReturnDelegations(DelegatedUnits { units: units.clone() }))
                    .await?;
            }
            self.cache.note_returned(&units);
        }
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
        _ = self.tree.meta().platform().clock().timeout(PERIOD, self.cache.wait_for_demand()).await;
        self.round().await.map_err(|error| {
            Problem::new("delegations were not obtained or given back", error, FAILED_PAUSE).without_backoff()
        })?;
        Ok(Next::Now)
    }
}
