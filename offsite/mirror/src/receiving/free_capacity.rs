//! Stops transfers before they fill the standby, which must have room for writes after a failover. It never drops history for
//! that, because a primary in the wrong hands could then push the good snapshots out.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use platform::clock::Instant;
use types::ids::DatasetId;
use types::size::format_size;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};

const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// What was received within this time may not show in the disks' reports yet.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// A received byte takes at most this many on the disks.
const STORED_PER_BYTE: u64 = 3;
/// Fewer bytes are simply fetched, and fetched again.
pub(super) const WORTH_CHECKING: u64 = 8 << 20;
const MISFIT_PAUSE_MIN: Duration = Duration::from_secs(60);
const MISFIT_PAUSE_MAX: Duration = Duration::from_secs(6 * 3600);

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
            return Err(nearly_full("the standby is nearly full"));
        };
        let fits = unreported * STORED_PER_BYTE < last.spare_bytes;
        last.admitted_bytes += if fits { len } else { 0 };
        Ok(fits)
    }
}

fn nearly_full(state: &str) -> SiteError {
    SiteError::NoRoom(format!(
        "{state}, and keeps the rest for writes after a failover. Delete the data that is too large at the primary, add disks at \
         the standby, or shorten its history with bixi site set --history"
    ))
}

/// Fails if the disks cannot take this many bytes at all, so that none of them is fetched in vain.
pub(super) async fn require_room(context: &SiteContext, len: u64) -> Result<()> {
    if len < WORTH_CHECKING || len <= context.meta.spare_bytes().await? {
        return Ok(());
    }
    Err(nearly_full(&format!("the standby would be nearly full after the next {}", format_size(len))))
}

/// The transfers that have found no room and were undone, by their first dataset. One that has fetched much is not begun again at
/// once, because it would take the room of all others each time.
#[derive(Default)]
pub(super) struct Misfits(RefCell<BTreeMap<DatasetId, Misfit>>);

#[derive(Clone)]
struct Misfit {
    /// The size of the snapshots that did not fit.
    total_bytes: u64,
    fetched_bytes: u64,
    /// The disks' spare bytes when it began.
    spare_bytes: u64,
    pause: Duration,
    until: Instant,
    error: SiteError,
}

/// A transfer that has ended with [`SiteError::NoRoom`].
pub(super) struct FailedTransfer {
    pub total_bytes: u64,
    pub fetched_bytes: u64,
    pub spare_bytes: u64,
    pub error: SiteError,
}

impl Misfits {
    pub fn contains(&self, dataset: DatasetId) -> bool {
        self.0.borrow().contains_key(&dataset)
    }

    pub fn forget(&self, dataset: DatasetId) {
        self.0.borrow_mut().remove(&dataset);
    }

    pub fn note(&self, dataset: DatasetId, now: Instant, failed: FailedTransfer) {
        let FailedTransfer { total_bytes, fetched_bytes, spare_bytes, error } = failed;
        let before = self.0.borrow().get(&dataset).map_or(Duration::ZERO, |misfit| misfit.pause);
        let is_cheap = fetched_bytes < WORTH_CHECKING;
        let pause = if is_cheap { before } else { (before * 2).clamp(MISFIT_PAUSE_MIN, MISFIT_PAUSE_MAX) };
        let until = if is_cheap { now } else { now + pause };
        self.0.borrow_mut().insert(dataset, Misfit { total_bytes, fetched_bytes, spare_bytes, pause, until, error });
    }

    /// Fails as the last attempt did, until the snapshots are clearly smaller, there is clearly more room, or the pause is over.
    pub fn require_chance(&self, dataset: DatasetId, now: Instant, total_bytes: u64, spare_bytes: u64) -> Result<()> {
        let Some(last) = self.0.borrow().get(&dataset).cloned() else { return Ok(()) };
        let clearly = last.fetched_bytes / 8;
        let has_chance = now >= last.until
            || total_bytes.saturating_add(clearly) < last.total_bytes
            || spare_bytes > last.spare_bytes.max(last.fetched_bytes).saturating_add(clearly);
        if has_chance { Ok(()) } else { Err(last.error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_that_did_not_fit_begins_again_when_something_has_changed_or_after_a_growing_pause() {
        const MIB: u64 = 1 << 20;
        let misfits = Misfits::default();
        let id = DatasetId(7);
        let fail = |now, fetched_bytes| {
            let error = SiteError::NoRoom(String::new());
            misfits.note(
                id,
                now,
                FailedTransfer { total_bytes: 500 * MIB, fetched_bytes, spare_bytes: 80 * MIB, error },
            );
        };
        let may_begin = |now, total, spare| misfits.require_chance(id, now, total * MIB, spare * MIB).is_ok();
        let start = Instant(0);
        fail(start, MIB);
        assert!(may_begin(start, 500, 80), "it has cost nothing");
        fail(start, 80 * MIB);
        assert!(!may_begin(start, 499, 81));
        assert!(
            may_begin(start, 100, 80) && may_begin(start, 500, 200) && may_begin(start + MISFIT_PAUSE_MIN, 500, 80)
        );
        fail(start, 80 * MIB);
        assert!(!may_begin(start + MISFIT_PAUSE_MIN, 500, 80) && may_begin(start + 2 * MISFIT_PAUSE_MIN, 500, 80));
    }
}
