//! Works off the queue of restores. Each account has a lane there, and the lanes run side by side, so that an account which
//! restores a whole bucket holds no other up.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::try_join;
use futures_util::stream::{self, TryStreamExt};
use platform::clock::Clock;
use platform::fair_budget::{FairBudget, Holder};
use proto::keys::{self, table};
use proto::remote::questions;
use proto::remote::tiering::TierEntry;
use tokio::sync::mpsc;

use super::rounds::Round;
use super::{BLOBS_AT_ONCE, PAUSE_AFTER_PROBLEM, PERIOD};
use crate::error::Result;
use crate::remote_metadata::RemoteMetadata;

/// The lanes that are in a round at once. Each holds a page of its entries.
const LANES_MAX: usize = 256;

struct Restorer<'a, F> {
    clock: &'a Clock,
    meta: &'a RemoteMetadata,
    problem: &'a RefCell<String>,
    fetch: F,
    /// One for each blob that is being fetched.
    places: FairBudget,
    /// The lanes whose round has been ordered, and has not ended.
    busy: RefCell<BTreeSet<u64>>,
    /// The lanes whose last round had a failure.
    failing: RefCell<BTreeSet<u64>>,
}

pub(super) async fn run(
    clock: &Clock,
    meta: &RemoteMetadata,
    problem: &RefCell<String>,
    fetch: impl AsyncFn(TierEntry) -> Result<()>,
) -> Result<Infallible> {
    let places = FairBudget::new(2 * BLOBS_AT_ONCE);
    let restorer =
        Restorer { clock, meta, problem, fetch, places, busy: RefCell::default(), failing: RefCell::default() };
    let (orders, mut ordered) = mpsc::unbounded_channel();
    let lanes = stream::poll_fn(|context| ordered.poll_recv(context));
    let rounds = lanes.map(|lane| restorer.round(lane)).buffer_unordered(LANES_MAX).try_collect::<()>();
    let Err(error) = try_join(restorer.order_rounds(orders), rounds).await;
    Err(error)
}

impl<F: AsyncFn(TierEntry) -> Result<()>> Restorer<'_, F> {
    async fn order_rounds(&self, orders: mpsc::UnboundedSender<u64>) -> Result<Infallible> {
        loop {
            let lanes = self.lanes().await?;
            self.failing.borrow_mut().retain(|lane| lanes.contains(lane));
            if self.failing.borrow().is_empty() && self.busy.borrow().is_empty() {
                self.problem.take();
            }
            for lane in lanes.into_iter().filter(|lane| self.busy.borrow_mut().insert(*lane)) {
                _ = orders.send(lane);
            }
            self.clock.sleep(PERIOD).await;
        }
    }

    /// The lanes that have entries. It reads at most one page of each.
    async fn lanes(&self) -> Result<BTreeSet<u64>> {
        let mut lanes = BTreeSet::new();
        let mut next = Some(0);
        while let Some(first) = next {
            let page = self.meta.page(questions::Restores, self.start_of(first)).await?;
            lanes.extend(page.tier_entries.iter().map(|entry| entry.restore_lane()));
            next = page.next.and(lanes.last()).and_then(|last| last.checked_add(1));
        }
        Ok(lanes)
    }

    async fn round(&self, lane: u64) -> Result<()> {
        let fetch_in_turn = async |entry: TierEntry| {
            let _place = self.places.take(Holder::Tenant(entry.account), 1).await;
            (self.fetch)(entry).await
        };
        let mut round = Round::new(self.clock, self.problem);
        let mut next = Some(self.start_of(lane));
        while let Some(cursor) = next {
            let mut page = self.meta.page(questions::Restores, cursor).await?;
            next = page.next.filter(|_| page.tier_entries.last().is_some_and(|last| last.restore_lane() == lane));
            page.tier_entries.retain(|entry| entry.restore_lane() == lane);
            round.carry(page.tier_entries, &fetch_in_turn).await?;
        }
        if round.has_failed {
            self.failing.borrow_mut().insert(lane);
            self.clock.sleep(PAUSE_AFTER_PROBLEM).await;
        } else if self.failing.borrow_mut().remove(&lane) && self.failing.borrow().is_empty() {
            self.problem.take();
        }
        self.busy.borrow_mut().remove(&lane);
        Ok(())
    }

    fn start_of(&self, lane: u64) -> Bytes {
        keys::remotes::of_tier(table::TIER_RESTORE, self.meta.remote, &[lane]).into()
    }
}
