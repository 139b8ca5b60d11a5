//! What a standby does about bytes that the primary cannot read.
//!
//! At first it only tries again, because a disk or a node may be away for a moment. Then it takes the objects of a flat bucket
//! without those bytes, so that the other objects go on. If that does not help, as in a tree or a volume, it asks for later
//! snapshots, one of which no longer has the bytes once they are deleted or overwritten.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::site::change::{Named, SiteChange};
use proto::site::link::{PeerQuestion, ReadRequest};
use proto::site::query::DatasetView;
use types::ids::DatasetId;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;

/// For how long each remedy is tried before the next.
pub(crate) const PATIENCE: Duration = Duration::from_secs(8);

/// Since when the transfers of each dataset have failed for unreadable bytes.
#[derive(Default)]
pub(super) struct ReadFailures(RefCell<BTreeMap<DatasetId, Instant>>);

/// How the next transfer deals with unreadable bytes.
#[derive(Clone, Copy)]
pub(super) struct Remedy {
    pub takes_without_bytes: bool,
    pub wants_later: bool,
}

impl ReadFailures {
    pub fn remedy(&self, dataset: DatasetId, now: Instant) -> Remedy {
        let mut all = self.0.borrow_mut();
        let failing = all.get(&dataset).map_or(Duration::ZERO, |since| now.saturating_since(*since));
        let wants_later = failing >= 2 * PATIENCE;
        if wants_later {
            all.entry(dataset).and_modify(|since| *since = *since + (failing - PATIENCE));
        }
        Remedy { takes_without_bytes: failing >= PATIENCE, wants_later }
    }

    pub fn note<T>(&self, dataset: DatasetId, now: Instant, result: &Result<T>) {
        match result {
            Ok(_) => _ = self.0.borrow_mut().remove(&dataset),
            Err(SiteError::Unreadable(_)) => _ = self.0.borrow_mut().entry(dataset).or_insert(now),
            Err(_) => {}
        }
    }
}

/// Asks the primary for the bytes that a copy lacks. If it can read any of them again, the next transfer fetches them.
pub(crate) async fn try_again(context: &SiteContext, link: &Link, view: &DatasetView) -> Result<()> {
    let Some(newest) = &view.newest else { return Ok(()) };
    let dataset = view.row.id;
    for lacking in &view.row.unreadable {
        let request = ReadRequest { dataset, snapshot: newest.name, sources: vec![lacking.source] };
        match link.read(PeerQuestion::Read(request)).await {
            Ok(_) => return context.meta.change(SiteChange::FetchUnreadable(Named { dataset })).await.map(drop),
            Err(SiteError::Unreadable(_)) => {}
            Err(SiteError::SnapshotGone) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{DatasetId, Instant, PATIENCE, ReadFailures, SiteError};

    #[test]
    fn each_remedy_comes_after_the_one_before_and_a_success_ends_them() {
        let failures = ReadFailures::default();
        let remedy_after = |periods: u32| {
            let remedy = failures.remedy(DatasetId(7), Instant(0) + PATIENCE * periods);
            (remedy.takes_without_bytes, remedy.wants_later)
        };
        failures.note::<()>(DatasetId(7), Instant(0), &Err(SiteError::Unreadable(String::new())));
        let expected = [(false, false), (true, false), (true, true), (true, false), (true, true)];
        assert_eq!([0, 1, 2, 2, 3].map(remedy_after), expected);
        failures.note(DatasetId(7), Instant(0), &Ok(()));
        assert_eq!(remedy_after(9), (false, false));
    }
}
