//! Stops transfers before they fill the standby, which must have room for writes after a failover. It never drops history for
//! that, because a primary in the wrong hands could then push the good snapshots out.

use std::cell::Cell;
use std::time::Duration;

use platform::clock::Instant;
use proto::site::change::Named;
use proto::site::query::HistoryUse;
use proto::site::questions;
use types::ids::DatasetId;
use types::size::format_size;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};

const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// Whether this site's disks are nearly full, and until when that counts as known.
#[derive(Default)]
pub(super) struct Reserve(Cell<Option<(Instant, bool)>>);

impl Reserve {
    /// Fails if the disks are nearly full.
    pub async fn require(&self, context: &SiteContext) -> Result<()> {
        let now = context.clock().now();
        let is_full = match self.0.get().filter(|(until, _)| now < *until) {
            Some((_, is_full)) => is_full,
            None => {
                let is_full = context.meta.is_nearly_full().await?;
                self.0.set(Some((now + CHECK_PERIOD, is_full)));
                is_full
            }
        };
        if is_full {
            return Err(SiteError::Conflict(
                "the standby is nearly full, and keeps the rest for writes after a failover. Add disks there, or shorten its \
                 history with bixi site set --history"
                    .into(),
            ));
        }
        Ok(())
    }
}

/// Fails while the standby holds more for the owner of a dataset than its quota permits. Other accounts go on.
pub(super) async fn require_share(context: &SiteContext, dataset: DatasetId) -> Result<()> {
    let found = context.meta.ask(questions::History(Named { dataset: dataset.0 })).await?.history_use;
    let Some(HistoryUse { account, held_bytes, limit_bytes }) = found.filter(|used| used.held_bytes > used.limit_bytes)
    else {
        return Ok(());
    };
    Err(SiteError::Conflict(format!(
        "the standby holds {} for the account {account}, whose quota permits {} with history. It goes on when some history has \
         expired, or after bixi site set --history-factor",
        format_size(held_bytes),
        format_size(limit_bytes)
    )))
}
