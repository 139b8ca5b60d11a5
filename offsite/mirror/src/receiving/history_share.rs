//! An account's share of the standby. Beyond it, a dataset fetches no more bytes than it shrinks by.
//!
//! The two sites can count the same contents differently, for example beside a diverged snapshot. Each transfer would take such a
//! difference for shrinking. So an offer is compared with the offer that was received before it.

use std::cell::RefCell;
use std::collections::BTreeMap;

use proto::site::change::Named;
use proto::site::link::SnapshotOffer;
use proto::site::query::{DatasetView, HistoryUse};
use proto::site::questions;
use proto::site::rows::SnapshotName;
use types::ids::DatasetId;
use types::size::format_size;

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

    /// If the account is beyond its share: the most bytes that the transfer of a dataset, or of a whole group, may fetch, and the
    /// refusal of more. What the transfer has stored before an interruption does not put the account beyond its share.
    pub async fn limit(
        &self,
        context: &SiteContext,
        datasets: &[Dataset],
        offered_bytes: u64,
        stored_bytes: u64,
    ) -> Result<Option<(u64, SiteError)>> {
        let refusal = refusal_beyond_share(context, datasets, stored_bytes).await?;
        let bytes_before = datasets.iter().map(|dataset| self.bytes_before(dataset)).fold(0, u64::saturating_add);
        Ok(refusal.map(|error| (bytes_before.saturating_sub(offered_bytes), error)))
    }

    /// The size of the newest snapshot that the standby has. A new clone has none, whatever its base holds.
    fn bytes_before(&self, dataset: &Dataset) -> u64 {
        let DatasetView { row, newest: Some(newest), .. } = &dataset.view else { return 0 };
        match self.0.borrow().get(&row.id()) {
            Some((name, offered_bytes)) if *name == newest.name => *offered_bytes,
            // A new worker has only this site's count, which includes diverged snapshots and a half-received transfer.
            _ if row.diverged.is_empty() && row.transfer.is_none() => dataset.total_bytes,
            _ => 0,
        }
    }
}

/// The refusal, if the standby holds more for the owner of a dataset than its quota permits. Other accounts go on.
async fn refusal_beyond_share(
    context: &SiteContext,
    datasets: &[Dataset],
    exempt_bytes: u64,
) -> Result<Option<SiteError>> {
    let found = context.meta.ask(questions::History(Named { dataset: datasets[0].view.row.id })).await?.history_use;
    let beyond = found.filter(|used| used.held_bytes.saturating_sub(exempt_bytes) > used.limit_bytes);
    Ok(beyond.map(|HistoryUse { account, held_bytes, limit_bytes }| {
        let has_diverged = datasets.iter().any(|dataset| !dataset.view.row.diverged.is_empty());
        let hint = ". Its diverged writes keep bytes that never expire; bixi site diverged lists and discards them";
        SiteError::NoRoom(format!(
            "the standby holds {} for the account {account}, whose quota permits {} with history. It goes on when some history has \
             expired, or after bixi site set --history-factor{}",
            format_size(held_bytes),
            format_size(limit_bytes),
            if has_diverged { hint } else { "" }
        ))
    }))
}

#[cfg(test)]
mod tests {
    use proto::site::rows::{DatasetRow, Diverged, MirrorSnapshotRow, Transfer};

    use super::*;

    #[test]
    fn size_before_a_transfer_is_that_of_the_last_offer_or_else_a_count_that_nothing_inflates() {
        let name = |number| SnapshotName { number, ..SnapshotName::default() };
        let plain = DatasetRow::default();
        let diverged = DatasetRow { diverged: vec![Diverged::default()], ..DatasetRow::default() };
        let half_received = DatasetRow { transfer: Some(Transfer::default()), ..DatasetRow::default() };
        for (row, without_offer) in [(plain, 5000), (diverged, 0), (half_received, 0)] {
            let holding = |number: Option<u64>| {
                let newest =
                    number.map(|number| MirrorSnapshotRow { name: name(number), ..MirrorSnapshotRow::default() });
                let view = DatasetView { row: row.clone(), newest, ..DatasetView::default() };
                let description = Default::default();
                Dataset { view, snapshots: Vec::new(), description, total_bytes: 5000, keys_hash: 0, clock_ms: 0 }
            };
            let sizes = ReceivedSizes::default();
            let found = || [None, Some(1), Some(2)].map(|number| sizes.bytes_before(&holding(number)));
            assert_eq!(found(), [0, without_offer, without_offer]);
            sizes.note(row.id(), &SnapshotOffer { name: name(1), total_bytes: 1000, ..SnapshotOffer::default() });
            assert_eq!(found(), [0, 1000, without_offer], "another worker has received the second snapshot");
        }
    }
}
