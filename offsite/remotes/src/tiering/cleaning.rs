//! Deletes in a remote what no blob needs: the names that the metadata has freed, and what an inventory finds of late requests.
//!
//! An inventory of 200 million blobs takes hours, so deletes do not wait for it, and it goes on where it was interrupted.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::try_join;
use futures_util::{StreamExt, stream};
use mirror::context::SiteContext;
use proto::keys::{self, table};
use proto::remote::questions;
use proto::remote::tiering::{BATCH_MAX, FreedName, FreedNames, TierChange};
use proto::site::change::Nothing;

use super::pieces::Pieces;
use super::{BLOBS_AT_ONCE, PAUSE_AFTER_PROBLEM, PERIOD};
use crate::error::{RemoteError, Result};
use crate::remote_metadata::RemoteMetadata;

pub(super) struct Cleaner<'a> {
    site: &'a SiteContext,
    meta: &'a RemoteMetadata,
    pieces: &'a Pieces,
    /// The last delete that failed. It is kept until that name has been deleted.
    failed_delete: RefCell<Option<FailedDelete>>,
    /// Why the inventory does not get further.
    inventory_problem: RefCell<Option<String>>,
}

struct FailedDelete {
    name: u64,
    why: String,
}

impl<'a> Cleaner<'a> {
    pub fn new(site: &'a SiteContext, meta: &'a RemoteMetadata, pieces: &'a Pieces) -> Cleaner<'a> {
        Cleaner { site, meta, pieces, failed_delete: RefCell::default(), inventory_problem: RefCell::default() }
    }

    pub fn problem(&self) -> Option<String> {
        let of_delete = self.failed_delete.borrow().as_ref().map(|failed| failed.why.clone());
        of_delete.or_else(|| self.inventory_problem.borrow().clone())
    }

    /// Deletes freed names and takes inventories for ever. A remote that is down delays this, but does not end it.
    pub async fn run(&self, inventory_period: Duration) -> Result<Infallible> {
        let Err(error) = try_join(self.keep_deleting(), self.keep_taking_inventory(inventory_period)).await;
        Err(error)
    }

    /// Goes round the freed names, so that one which cannot be deleted holds no other up.
    async fn keep_deleting(&self) -> Result<Infallible> {
        let mut from = 0;
        loop {
            match self.delete_page(from).await {
                Ok(Some(next)) => from = next,
                Ok(None) => {
                    from = 0;
                    self.site.clock().sleep(PERIOD).await;
                }
                Err(error) => self.pause_after(error).await?,
            }
        }
    }

    /// Returns the name that follows the page; `None` if there was nothing to delete now.
    async fn delete_page(&self, from: u64) -> Result<Option<u64>> {
        let cursor = keys::remotes::of_tier(table::TIER_FREED, self.meta.remote, &[from]);
        let mut freed = self.meta.page(questions::Freed, cursor.into()).await?.freed;
        freed.truncate(BATCH_MAX);
        let Some(next) = freed.last().map(|last| last.name + 1) else { return Ok(None) };
        let deletes = stream::iter(&freed).map(|one| self.delete(*one)).buffer_unordered(BLOBS_AT_ONCE);
        let names = Vec::from_iter(deletes.collect::<Vec<_>>().await.into_iter().flatten());
        let has_failed = names.len() < freed.len();
        if !names.is_empty() {
            self.meta.change_tier(TierChange::NoteDeleted(FreedNames { names })).await?;
        }
        if has_failed {
            self.site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
        }
        Ok(Some(next))
    }

    /// Returns the name if it is gone.
    async fn delete(&self, freed: FreedName) -> Option<FreedName> {
        if let Err(error) = self.pieces.delete(freed).await {
            self.failed_delete.replace(Some(FailedDelete { name: freed.name, why: error.to_string() }));
            return None;
        }
        self.failed_delete.borrow_mut().take_if(|failed| failed.name == freed.name);
        Some(freed)
    }

    async fn keep_taking_inventory(&self, period: Duration) -> Result<Infallible> {
        loop {
            match self.take_inventory_if_due(period).await {
                Ok(()) => self.site.clock().sleep(PERIOD).await,
                Err(error) => self.pause_after(error).await?,
            }
        }
    }

    /// When no class and no blob is left, a whole inventory that finds nothing ends the tier.
    async fn take_inventory_if_due(&self, period: Duration) -> Result<()> {
        let (tier, clock_ms) = self.meta.tier().await?;
        let is_over = tier.is_empty && tier.classes.is_empty();
        if !is_over && clock_ms < tier.row.inventory_clock_ms + period.as_millis() as u64 {
            return Ok(());
        }
        let free = async |listed: Vec<FreedName>| {
            for names in listed.chunks(BATCH_MAX) {
                self.meta.change_tier(TierChange::FreeUnknown(FreedNames { names: names.to_vec() })).await?;
            }
            self.inventory_problem.take();
            Ok(())
        };
        let listed = self.pieces.list(if is_over { 0 } else { tier.row.inventory_from }, free).await;
        self.inventory_problem.replace(listed.as_ref().err().map(ToString::to_string));
        listed?;
        self.meta.change_tier(TierChange::NoteInventory(Nothing {})).await?;
        if is_over && self.meta.tier().await?.0.is_empty {
            self.meta.change_tier(TierChange::End(Nothing {})).await?;
        }
        Ok(())
    }

    /// Fails if another worker has the remote now.
    async fn pause_after(&self, error: RemoteError) -> Result<()> {
        if matches!(error, RemoteError::Outdated) {
            return Err(error);
        }
        tracing::debug!(remote = self.pieces.store.name, %error, "freed blobs stay in the remote for now");
        self.site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
        Ok(())
    }
}
