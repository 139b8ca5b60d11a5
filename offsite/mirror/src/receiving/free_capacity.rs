//! Stops transfers before they fill the standby, which must have room for writes after a failover. It never drops history for
//! that, because a primary in the wrong hands could then push the good snapshots out.

use std::cell::RefCell;
use std::collections::VecDeque;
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
/// What was received within this time may not show in the disks' reports yet.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// A received byte takes at most this many on the disks.
const STORED_PER_BYTE: u64 = 3;

/// Admits reads while the disks have room to spare.
#[derive(Default)]
pub(super) struct Reserve(RefCell<VecDeque<Period>>);

/// The time from one look at the disks to the next.
struct Period {
    began: Instant,
    spare_bytes: u64,
    admitted_bytes: u64,
}

impl Reserve {
    /// Fails if the disks are nearly full. Close to that, it waits until their reports show what was admitted before.
    pub async fn admit(&self, context: &SiteContext, len: u64) -> Result<()> {
        loop {
            let now = context.clock().now();
            if self.0.borrow().back().is_none_or(|last| now >= last.began + CHECK_PERIOD) {
                let spare_bytes = context.meta.spare_bytes().await?;
                let mut periods = self.0.borrow_mut();
                periods.retain(|period| now < period.began + REPORT_DELAY);
                periods.push_back(Period { began: now, spare_bytes, admitted_bytes: 0 });
            }
            if self.try_admit(len)? {
                return Ok(());
            }
            context.clock().sleep(CHECK_PERIOD).await;
        }
    }

    fn try_admit(&self, len: u64) -> Result<bool> {
        let mut periods = self.0.borrow_mut();
        let unreported: u64 = periods.iter().map(|period| period.admitted_bytes).sum();
        let Some(last) = periods.back_mut().filter(|last| last.spare_bytes > 0) else {
            return Err(SiteError::Conflict(
                "the standby is nearly full, and keeps the rest for writes after a failover. Add disks there, or shorten its \
                 history with bixi site set --history"
                    .into(),
            ));
        };
        let fits = unreported * STORED_PER_BYTE < last.spare_bytes;
        last.admitted_bytes += if fits { len } else { 0 };
        Ok(fits)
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
