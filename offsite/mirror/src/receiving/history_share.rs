//! An account's share of the standby. Beyond it, a dataset fetches no more bytes than it shrinks by.
//!
//! The two sites can count the same contents differently, for example beside a diverged snapshot. Each transfer would take such a
//! difference for shrinking. So an offer is compared with the offer that was received before it.

use std::cell::RefCell;
use std::collections::BTreeMap;

use proto::site::change::Named;
use proto::site::link::SnapshotOffer;
use proto::site::query::HistoryUse;
use proto::site::questions;
use proto::site::rows::SnapshotName;
use types::ids::DatasetId;
use types::size::format_size;

use super::fetching::Allowance;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::Dataset;

/// For each dataset, the last snapshot that this worker has received, and the size with which it was offered.
#[derive(Default)]
pub(super) struct ReceivedSizes(RefCell<BTreeMap<DatasetId, (SnapshotName, u64)>>);

impl ReceivedSizes {
    pub fn note(&self, dataset: DatasetId, offer: &SnapshotOffer) {
        self.0.borrow_mut().insert(dataset, (offer.name, offer.total_bytes));
    }

    /// How many bytes the transfer of this offer may fetch.
    pub async fn allowance(
        &self,
        context: &SiteContext,
        dataset: &Dataset,
        offer: &SnapshotOffer,
    ) -> Result<Allowance> {
        let refusal = refusal_beyond_share(context, dataset.view.row.id()).await?;
        Ok(Allowance { limit: refusal.map(|error| (self.shrinkage(dataset, offer), error)), ..Allowance::default() })
    }

    fn shrinkage(&self, dataset: &Dataset, offer: &SnapshotOffer) -> u64 {
        let newest = dataset.view.newest.as_ref().map(|newest| newest.name);
        let bytes_before = match self.0.borrow().get(&dataset.view.row.id()) {
            Some((name, offered_bytes)) if Some(*name) == newest => *offered_bytes,
            // A new worker has only this site's count, which is certain to be too high beside a diverged snapshot.
            _ if dataset.view.row.diverged.is_empty() => dataset.total_bytes,
            _ => 0,
        };
        bytes_before.saturating_sub(offer.total_bytes)
    }
}

/// The refusal, if the standby holds more for the owner of a dataset than its quota permits. Other accounts go on.
async fn refusal_beyond_share(context: &SiteContext, dataset: DatasetId) -> Result<Option<SiteError>> {
    let found = context.meta.ask(questions::History(Named { dataset: dataset.0 })).await?.history_use;
    let beyond = found.filter(|used| used.held_bytes > used.limit_bytes);
    Ok(beyond.map(|HistoryUse { account, held_bytes, limit_bytes }| {
        SiteError::NoRoom(format!(
            "the standby holds {} for the account {account}, whose quota permits {} with history. It goes on when some history has \
             expired, or after bixi site set --history-factor",
            format_size(held_bytes),
            format_size(limit_bytes)
        ))
    }))
}

#[cfg(test)]
mod tests {
    use proto::site::query::DatasetView;
    use proto::site::rows::{DatasetRow, Diverged, MirrorSnapshotRow};

    use super::*;

    fn offer(number: u64, total_bytes: u64) -> SnapshotOffer {
        SnapshotOffer {
            name: SnapshotName { number, ..SnapshotName::default() },
            total_bytes,
            ..SnapshotOffer::default()
        }
    }

    /// The standby's dataset once it has this offer, and counts `total_bytes` itself.
    fn holding(offer: &SnapshotOffer, total_bytes: u64, diverged: &[Diverged]) -> Dataset {
        let view = DatasetView {
            row: DatasetRow { diverged: diverged.to_vec(), ..DatasetRow::default() },
            newest: Some(MirrorSnapshotRow { name: offer.name, ..MirrorSnapshotRow::default() }),
            ..DatasetView::default()
        };
        let description = offer.description.clone();
        Dataset { view, snapshots: Vec::new(), description, total_bytes, keys_hash: 0, clock_ms: 0 }
    }

    #[test]
    fn dataset_shrinks_by_what_its_offers_lose_whatever_the_standby_counts() {
        for diverged in [&[][..], &[Diverged::default()]] {
            for own_bytes in [0, 1000, 5000] {
                let sizes = ReceivedSizes::default();
                let received = offer(1, 1000);
                let dataset = holding(&received, own_bytes, diverged);
                sizes.note(dataset.view.row.id(), &received);
                assert_eq!([1200, 1000, 300].map(|bytes| sizes.shrinkage(&dataset, &offer(2, bytes))), [0, 0, 700]);
            }
        }
    }

    #[test]
    fn worker_that_did_not_receive_the_newest_snapshot_trusts_its_own_count_unless_writes_have_diverged() {
        let sizes = ReceivedSizes::default();
        let shrinkage = |diverged| sizes.shrinkage(&holding(&offer(2, 1000), 1000, diverged), &offer(3, 300));
        let diverged = [Diverged::default()];
        assert_eq!((shrinkage(&[]), shrinkage(&diverged)), (700, 0));
        sizes.note(DatasetRow::default().id(), &offer(1, 9000));
        assert_eq!((shrinkage(&[]), shrinkage(&diverged)), (700, 0));
    }
}
