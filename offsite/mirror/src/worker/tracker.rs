//! What a worker remembers of each dataset between its rounds, and reports. No IO, no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::site::query::{DatasetView, Progress};
use proto::site::rows::{DatasetKind, MirrorSnapshotRow, Role, SnapshotName};
use types::ids::DatasetId;

use crate::error::SiteError;
use crate::rejoin_lag::is_leaving_newest;

/// The pause after a failure doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(5);
const RETRY_MIN: Duration = Duration::from_millis(100);

/// The kinds of work that one dataset can have at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    /// Transfers, and all else that needs the peer to move its step.
    Mirroring,
    /// A role change. It must not wait for a transfer that hangs on a dead link. Apply refuses whatever that transfer
    /// sends afterwards.
    ChangingRole,
    Verifying,
    /// Asking the primary for bytes that it could not read.
    Refetching,
    Expiring,
}

#[derive(Default)]
pub(super) struct Tracker {
    datasets: BTreeMap<DatasetId, Tracked>,
}

#[derive(Default)]
pub(super) struct Tracked {
    /// The peer's name for it, while there is no copy here.
    pub name: String,
    /// At a standby: an epoch, and the time before which it has everything that was written. This and the next are by
    /// [`steady_ms`], so a lag goes on rising when the wall clock is set back.
    current: Option<(u64, i64)>,
    /// The name of the newest snapshot, and the time up to which its row says that the standby is complete. Another
    /// process may have written that row.
    stored: Option<(SnapshotName, i64)>,
    /// When the newest snapshot was asked for. It falls only if a rejoin takes the copy back.
    newest_asked_ms: u64,
    /// The peer's revision at which nothing was left to do.
    pub seen_revision: Option<u64>,
    /// When the next snapshot is asked for.
    pub due: Option<Instant>,
    /// The primary wants no snapshot to be requested before this time.
    pub paused_until: Option<Instant>,
    /// At a primary: what the standby has last said, and when.
    pub heard: Option<(Instant, Progress)>,
    /// The primary does not know the dataset at all, although it has not deleted it.
    pub is_unknown_to_primary: bool,
    /// When a first copy was first seen here, and how far it was.
    first_seen: Option<(Instant, u64)>,
    jobs: BTreeMap<Work, JobState>,
}

#[derive(Default)]
struct JobState {
    is_running: bool,
    not_before: Option<Instant>,
    failure_count: u32,
    error: Option<SiteError>,
}

impl Tracker {
    pub fn of(&mut self, dataset: DatasetId) -> &mut Tracked {
        self.datasets.entry(dataset).or_default()
    }

    /// Forgets the datasets that neither site has.
    pub fn retain(&mut self, exists: impl Fn(DatasetId) -> bool) {
        self.datasets.retain(|id, tracked| exists(*id) || tracked.jobs.values().any(|job| job.is_running));
    }

    /// Stops reporting the datasets without a copy that this worker is not to pull.
    pub fn keep_awaited(&mut self, is_pulled: impl Fn(DatasetId) -> bool) {
        self.datasets.iter_mut().filter(|(id, _)| !is_pulled(**id)).for_each(|(_, tracked)| tracked.name.clear());
    }

    /// Marks the work as running on all these datasets, unless it runs or pauses on one.
    pub fn begin(&mut self, datasets: &[DatasetId], work: Work, now: Instant) -> bool {
        let is_free = |job: &JobState| !job.is_running && job.not_before.is_none_or(|at| at <= now);
        let may_begin = datasets.iter().all(|id| self.of(*id).jobs.get(&work).is_none_or(is_free));
        for id in datasets.iter().filter(|_| may_begin) {
            self.of(*id).jobs.entry(work).or_default().is_running = true;
        }
        may_begin
    }

    /// `result` is the pause before the same work may run again. Returns whether a failure is news.
    pub fn end(
        &mut self,
        datasets: &[DatasetId],
        work: Work,
        now: Instant,
        result: &Result<Duration, SiteError>,
    ) -> bool {
        let mut is_news = false;
        for id in datasets {
            let job = self.of(*id).jobs.entry(work).or_default();
            job.failure_count = if result.is_ok() { 0 } else { job.failure_count + 1 };
            let pause = *result.as_ref().unwrap_or(&(RETRY_MIN * (1 << job.failure_count.min(8))).min(RETRY_MAX));
            let error = result.as_ref().err().filter(|error| !matches!(error, SiteError::Outdated)).cloned();
            is_news |= error.is_some() && job.error.is_none();
            (job.is_running, job.not_before, job.error) = (false, Some(now + pause), error);
        }
        is_news
    }

    /// Cuts the pause after a failure short, while the dataset takes writes at neither site.
    pub fn hurry(&mut self, dataset: DatasetId) {
        for work in [Work::Mirroring, Work::ChangingRole] {
            self.of(dataset).jobs.entry(work).or_default().not_before = None;
        }
    }

    /// Makes the next snapshot of every dataset due at once, regardless of its interval.
    pub fn make_all_due(&mut self) {
        self.datasets.values_mut().for_each(|tracked| tracked.due = tracked.paused_until);
    }

    /// The datasets of the peer that have no copy here.
    pub fn without_copy(&self) -> impl Iterator<Item = Progress> {
        let named = self.datasets.iter().filter(|(_, tracked)| !tracked.name.is_empty());
        named.map(|(id, tracked)| {
            tracked.with_problem(Progress { dataset: id.0, name: tracked.name.clone(), ..Progress::default() })
        })
    }
}

impl Tracked {
    /// The standby has everything that was written up to `age_ms` before `asked`.
    pub fn advance(&mut self, epoch: u64, asked: Instant, age_ms: u64) {
        self.current = self.current.max(Some((epoch, steady_ms(asked).saturating_sub_unsigned(age_ms))));
    }

    pub fn has_problem(&self) -> bool {
        self.jobs.get(&Work::Mirroring).is_some_and(|job| job.error.is_some())
    }

    pub fn progress(&mut self, view: &DatasetView, now: Instant, now_ms: u64) -> Progress {
        self.name.clear();
        self.forget_ended_failures(now);
        let row = &view.row;
        let stored_ms = view.newest.as_ref().and_then(|newest| self.stored_ms(newest, now, now_ms));
        let asked_ms = view.newest.as_ref().map_or(0, |newest| newest.asked_ms);
        if asked_ms < std::mem::replace(&mut self.newest_asked_ms, asked_ms) {
            self.current = None;
        }
        let lag_since = |known_ms: i64| steady_ms(now).saturating_sub(known_ms).max(0) as u64;
        let is_volume = row.kind() == DatasetKind::Volume;
        let own =
            Progress { dataset: row.id, name: view.name.clone(), role: row.role, is_volume, ..Progress::default() };
        if !row.is_receiving() || view.newest.as_ref().is_some_and(|newest| newest.name.epoch == 0) {
            self.forget_being_ahead();
        }
        if row.role() != Role::Standby {
            let Some((at, heard)) = &self.heard else {
                // A snapshot that was only offered may never have arrived.
                let is_at_both = view.newest.as_ref().is_some_and(|newest| newest.history.is_some());
                return Progress { lag_ms: stored_ms.filter(|_| is_at_both).map(lag_since), ..own };
            };
            let lag_ms = heard.lag_ms.map(|lag_ms| lag_ms.saturating_add(now.saturating_since(*at).as_millis() as u64));
            return Progress { name: own.name, role: own.role, is_volume, lag_ms, ..heard.clone() };
        }
        let current_ms = self.current.filter(|(epoch, _)| *epoch == row.epoch).map(|(_, current_ms)| current_ms);
        let known_ms = stored_ms.max(current_ms).filter(|_| view.newest.is_some() && !is_leaving_newest(row));
        let mut progress = Progress { lag_ms: known_ms.map(lag_since), ..own };
        progress.awaits_handover = row.awaits_handover();
        progress.unreadable_count = row.unreadable.len() as u64;
        let first_unreadable = row.unreadable.first().and_then(|first| tree::s3_rows::object_key(&first.key).ok());
        progress.first_unreadable = first_unreadable.unwrap_or_default();
        progress.difference_count = if row.verification.snapshot == 0 { row.verification.difference_count } else { 0 };
        match row.transfer.as_ref().filter(|transfer| transfer.base.is_none()) {
            Some(copy) => {
                let (since, bytes_then) = *self.first_seen.get_or_insert((now, copy.copied_bytes));
                let elapsed_ms = now.saturating_since(since).as_millis().max(1) as u64;
                progress.bytes_per_second =
                    copy.copied_bytes.saturating_sub(bytes_then).saturating_mul(1000) / elapsed_ms;
                (progress.copied_bytes, progress.total_bytes) =
                    (copy.copied_bytes, copy.goal.total_bytes.max(copy.copied_bytes));
            }
            None => self.first_seen = None,
        }
        self.with_problem(progress)
    }

    /// The time of the newest snapshot on the steady clock. Of all ages that the wall clock has given for the snapshot,
    /// the highest counts. A snapshot time in the future is ignored.
    fn stored_ms(&mut self, newest: &MirrorSnapshotRow, now: Instant, now_ms: u64) -> Option<i64> {
        let age_ms = now_ms.checked_sub(newest.asked_ms).filter(|_| newest.asked_ms > 0);
        let read_ms = age_ms.map(|age_ms| steady_ms(now).saturating_sub_unsigned(age_ms));
        let earlier_ms = self.stored.filter(|(name, _)| *name == newest.name).map(|(_, stored_ms)| stored_ms);
        let stored_ms = earlier_ms.into_iter().chain(read_ms).min();
        self.stored = stored_ms.map(|stored_ms| (newest.name, stored_ms));
        stored_ms
    }

    /// Work that has failed and is not tried again is no longer needed, for example because another worker has done it.
    /// Mirroring is always needed.
    fn forget_ended_failures(&mut self, now: Instant) {
        let is_left = |job: &JobState| !job.is_running && job.not_before.is_some_and(|at| at + RETRY_MAX < now);
        self.jobs.retain(|work, job| *work == Work::Mirroring || job.error.is_none() || !is_left(job));
    }

    /// An operator has decided, by a failover or a rejoin.
    fn forget_being_ahead(&mut self) {
        self.is_unknown_to_primary = false;
        for job in self.jobs.values_mut() {
            job.error.take_if(|error| matches!(error, SiteError::WentBack));
        }
    }

    fn with_problem(&self, progress: Progress) -> Progress {
        let unknown = self.is_unknown_to_primary.then_some(&SiteError::WentBack);
        let error = unknown.or_else(|| self.jobs.values().find_map(|job| job.error.as_ref()));
        let is_ahead = matches!(error, Some(SiteError::WentBack));
        let problem = error.map(SiteError::to_string).unwrap_or_default();
        let is_name_taken = matches!(error, Some(SiteError::NameTaken(_)));
        Progress { problem, is_name_taken, is_ahead, ..progress }
    }
}

/// Converts an instant to milliseconds on the steady (monotonic) clock. The result is signed, since a snapshot can be
/// older than that clock's origin.
fn steady_ms(at: Instant) -> i64 {
    at.saturating_since(Instant(0)).as_millis() as i64
}

#[cfg(test)]
mod tests {
    use proto::site::rows::{DatasetRow, RoleChange};

    use super::{
        DatasetId, DatasetView, Duration, Instant, MirrorSnapshotRow, Role, SiteError, SnapshotName, Tracked, Tracker,
        Work,
    };

    const HOUR_MS: u64 = 3_600_000;

    fn second(number: u64) -> Instant {
        Instant(0) + Duration::from_secs(number)
    }

    #[test]
    fn a_site_that_rejoins_takes_no_lag_from_a_snapshot_that_the_peer_never_got() {
        let lag_ms = |keeps_present, back_to| {
            let change = RoleChange { role: Role::Standby.into(), keeps_present, back_to, ..RoleChange::default() };
            let row = DatasetRow { newest: 9, role_change: Some(change), ..DatasetRow::default() };
            let newest = Some(MirrorSnapshotRow { local: 9, asked_ms: HOUR_MS, ..MirrorSnapshotRow::default() });
            let view = DatasetView { row, newest, ..DatasetView::default() };
            Tracked::default().progress(&view, second(1), HOUR_MS + 500).lag_ms
        };
        assert_eq!([lag_ms(true, 7), lag_ms(false, 7), lag_ms(true, 0)], [None; 3]);
        assert_eq!(lag_ms(true, 9), Some(500), "the newest is the common one");
        assert_eq!(lag_ms(false, 0), Some(500), "a mere undo");
    }

    #[test]
    fn a_failure_ends_when_its_work_is_no_longer_tried() {
        let problem = |work, at| {
            let mut tracker = Tracker::default();
            let dataset = DatasetId(7);
            tracker.end(&[dataset], work, second(1), &Err(SiteError::Conflict("it has lost a race".into())));
            tracker.of(dataset).progress(&standby(), second(at), HOUR_MS).problem
        };
        assert_eq!([problem(Work::ChangingRole, 2), problem(Work::Mirroring, 60)], ["it has lost a race"; 2]);
        assert_eq!(problem(Work::ChangingRole, 60), "");
    }

    #[test]
    fn a_copy_that_a_rejoin_takes_back_has_the_lag_of_its_older_snapshot() {
        let at = |asked_ms| DatasetView { newest: Some(snapshot_of(asked_ms)), ..standby() };
        let mut tracked = Tracked::default();
        tracked.advance(standby().row.epoch, second(100), 0);
        assert_eq!(tracked.progress(&at(HOUR_MS - 5000), second(100), HOUR_MS).lag_ms, Some(0));
        assert_eq!(tracked.progress(&at(HOUR_MS - 9000), second(100), HOUR_MS).lag_ms, Some(9000));
    }

    fn standby() -> DatasetView {
        DatasetView {
            row: DatasetRow { role: Role::Standby.into(), ..DatasetRow::default() },
            ..DatasetView::default()
        }
    }

    fn snapshot_of(asked_ms: u64) -> MirrorSnapshotRow {
        let name = SnapshotName { epoch: 1, number: asked_ms, ..SnapshotName::default() };
        MirrorSnapshotRow { name, asked_ms, ..MirrorSnapshotRow::default() }
    }

    #[test]
    fn a_lag_goes_on_rising_when_the_wall_clock_is_set_back() {
        let newest = Some(MirrorSnapshotRow { asked_ms: 5 * HOUR_MS, ..MirrorSnapshotRow::default() });
        let view = DatasetView { newest, ..DatasetView::default() };
        let mut tracked = Tracked::default();
        assert_eq!(tracked.progress(&view, second(1), 5 * HOUR_MS + 3000).lag_ms, Some(3000));
        assert_eq!(tracked.progress(&view, second(11), 4 * HOUR_MS).lag_ms, Some(13_000));
        tracked.advance(view.row.epoch, second(12), 500);
        assert_eq!(tracked.progress(&view, second(100), 4 * HOUR_MS).lag_ms, Some(88_500));
        let mut restarted = Tracked::default();
        assert_eq!(restarted.progress(&view, second(1), 4 * HOUR_MS).lag_ms, None);
        assert_eq!(restarted.progress(&view, second(2), 6 * HOUR_MS).lag_ms, Some(HOUR_MS), "the clock is right again");
    }
}
