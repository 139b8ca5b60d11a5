//! A standby's lag around a rejoin, which is the only change that takes its copy back to an earlier state.

use proto::site::query::DatasetView;
use proto::site::rows::{DatasetRow, Role};

/// In a rejoin, the newest snapshot may be one that this site took while the peer was primary too. Its age says nothing of a lag.
pub(crate) fn is_leaving_newest(row: &DatasetRow) -> bool {
    let rejoin = row.role_change.as_ref().filter(|change| change.role() == Role::Standby);
    rejoin.is_some_and(|change| (change.keeps_present || change.back_to != 0) && change.back_to != row.newest)
}

/// Corrects a lag that a worker may have reported before a rejoin. `clock_ms` is the cluster clock, and `now_ms` the wall clock.
pub(crate) fn corrected(view: &DatasetView, reported_ms: u64, clock_ms: u64, now_ms: u64) -> Option<u64> {
    if is_leaving_newest(&view.row) {
        return None;
    }
    let has_returned = view.row.is_receiving() && view.row.diverged.iter().any(|one| one.base == view.row.newest);
    let Some(newest) = view.newest.as_ref().filter(|newest| has_returned && newest.asked_ms > 0) else {
        return Some(reported_ms);
    };
    // The primary may have confirmed since then that it has nothing newer.
    let is_confirmed =
        newest.history.is_none_or(|period| period.arrived_clock_ms.saturating_add(reported_ms) <= clock_ms);
    Some(if is_confirmed { reported_ms } else { reported_ms.max(now_ms.saturating_sub(newest.asked_ms)) })
}

#[cfg(test)]
mod tests {
    use proto::site::rows::{Diverged, HistoryPeriod, MirrorSnapshotRow, RoleChange};

    use super::*;

    #[test]
    fn lag_from_before_a_rejoin_gives_way_to_the_age_of_the_common_snapshot() {
        let history = Some(HistoryPeriod { arrived_clock_ms: 9000, replaced_clock_ms: None });
        let mut view = DatasetView {
            row: DatasetRow { role: Role::Standby.into(), newest: 2, ..DatasetRow::default() },
            newest: Some(MirrorSnapshotRow { local: 2, asked_ms: 40_000, history, ..MirrorSnapshotRow::default() }),
            ..DatasetView::default()
        };
        let lags = |view: &DatasetView| [500, 5000, 70_000].map(|lag_ms| corrected(view, lag_ms, 10_000, 100_000));
        let as_reported = [500, 5000, 70_000].map(Some);
        assert_eq!(lags(&view), as_reported);
        view.row.diverged = vec![Diverged { base: 2, local: 8, ..Diverged::default() }];
        assert_eq!(lags(&view), [500, 60_000, 70_000].map(Some));
        view.row.newest = 9;
        assert_eq!(lags(&view), as_reported);
        view.row.role_change = Some(RoleChange { role: Role::Standby.into(), back_to: 2, ..RoleChange::default() });
        assert_eq!(lags(&view), [None; 3]);
    }
}
