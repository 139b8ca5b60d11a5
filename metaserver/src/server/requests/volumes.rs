//! The leader's part in requests about volumes: takeover from a silent owner, long polls for changes, and lookups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use platform::clock::Instant;
use proto::ask::VolumeOrTrashed;
use proto::keys::{self, table};
use proto::leader_time::LeaderTime;
use proto::snapshot_request::OwnerProgress;
use proto::volume::{AskWatch, AttachVolume, SnapshotRow, VolumeRow};
use tokio::sync::Notify;
use types::checksum::crc32;
use types::ids::VolumeId;

use crate::apply::txn::{Row, Txn};
use crate::apply::volumes::view;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::{FrozenState, StoreFault};

/// After this much silence of its owner, a volume can be taken over without force.
const SILENT: Duration = Duration::from_secs(3);
/// The longest time a poll is held; below the threshold for slow requests.
const WATCH: Duration = Duration::from_millis(800);
/// A change wakes only the polls whose volumes' names fall into the same group.
const WATCH_GROUPS: usize = 256;
/// How long a copy of the owners' reports is reused, for each report in it. This is a hundred times the time that
/// copying one report takes.
const COPY_LIFE_PER_OWNER: Duration = Duration::from_micros(20);

/// Lets an attach take the volume over without force if its current owner has fallen silent.
pub(super) fn allow_takeover_if_silent(context: &Context, body: &mut AttachVolume) -> Result<(), MetaServerError> {
    let now = context.platform.clock().now();
    let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&body.name))?;
    if let Some(row) = row.filter(VolumeRow::has_owner) {
        let silence = context.liveness_of_term().session_silence(row.session, now);
        body.take_over |= silence.is_some_and(|silence| silence > SILENT);
    }
    Ok(())
}

pub(super) fn numbered(txn: &Txn<'_>, volume: VolumeId) -> Result<VolumeOrTrashed, StoreFault> {
    let partition = keys::partition_of(volume);
    let row = match txn.get_bytes(&keys::volume_number(partition, volume))? {
        Some(name) => txn.get(&keys::volume(&String::from_utf8_lossy(&name)))?,
        None => None,
    };
    let trashed_volumes = Vec::from_iter(txn.get(&keys::trashed_volume(partition, volume))?);
    Ok(VolumeOrTrashed { volumes: view(txn, Vec::from_iter(row))?, trashed_volumes })
}

/// The volumes that have a snapshot of this name. It reads the rows of all snapshots, off the reactor.
pub(super) async fn with_snapshot(context: &Context, name: String) -> Result<Vec<u64>, StoreFault> {
    let search = move |state: &dyn FrozenState| {
        let mut volumes = Vec::new();
        state.scan(&[table::SNAPSHOT], Some(&[table::SNAPSHOT + 1]), &mut |key, value| {
            if SnapshotRow::from_bytes(value).is_ok_and(|row| !row.hidden && row.name == name) {
                volumes.extend(key[1..].first_chunk().copied().map(u64::from_be_bytes));
            }
            true
        })?;
        Ok(volumes)
    };
    context.replica.store().read_page(&context.platform, search).await
}

/// By the volume's name: when its owner has made its last report, and what it says.
type Reports = BTreeMap<String, (Instant, OwnerProgress)>;

/// Wakes the long polls when a command has changed a volume's row.
pub(super) struct VolumeWatch {
    groups: Vec<Notify>,
    owners: RefCell<Reports>,
    /// For reads on other threads, with the time at which it was made.
    copy_of_owners: RefCell<Option<(Instant, Arc<Reports>)>>,
}

pub(super) struct OwnerReports {
    reports: Arc<Reports>,
    now: Instant,
}

impl OwnerReports {
    /// The last report of a volume's owner, and its age in milliseconds.
    pub(super) fn of(&self, volume: &str) -> Option<(OwnerProgress, u64)> {
        self.reports.get(volume).map(|(at, progress)| (*progress, self.now.saturating_since(*at).as_millis() as u64))
    }
}

impl Default for VolumeWatch {
    fn default() -> VolumeWatch {
        let groups = (0..WATCH_GROUPS).map(|_| Notify::new()).collect();
        VolumeWatch { groups, owners: RefCell::default(), copy_of_owners: RefCell::default() }
    }
}

impl VolumeWatch {
    pub(super) fn notify(&self, name: &str) {
        self.group(name).notify_waiters();
    }

    pub(super) fn notify_all(&self) {
        self.groups.iter().for_each(Notify::notify_waiters);
    }

    /// The recent reports; older ones are forgotten. A long list is copied less often, and may lack the very latest.
    pub(super) fn owners(&self, now: Instant) -> OwnerReports {
        let mut owners = self.owners.borrow_mut();
        let mut copy = self.copy_of_owners.borrow_mut();
        let life = COPY_LIFE_PER_OWNER * u32::try_from(owners.len()).unwrap_or(u32::MAX);
        let reports = match copy.as_ref().filter(|(made, _)| now < *made + life) {
            Some((_, reports)) => Arc::clone(reports),
            None => {
                owners.retain(|_, (at, _)| now < *at + SILENT);
                Arc::clone(&copy.insert((now, Arc::new(owners.clone()))).1)
            }
        };
        OwnerReports { reports, now }
    }

    /// Dates a report by when it was made, since the owner has gone on writing while it was on the way.
    fn note(&self, volume: &str, progress: OwnerProgress, time: LeaderTime, now: Instant) {
        let delay = progress.made.and_then(|made| time.ms_since(made)).map(Duration::from_millis);
        let made = delay.and_then(|delay| now.0.checked_sub(u64::try_from(delay.as_nanos()).ok()?));
        self.owners.borrow_mut().extend(made.map(|made| (volume.to_owned(), (Instant(made), progress))));
    }

    fn group(&self, name: &str) -> &Notify {
        &self.groups[crc32(name.as_bytes()) as usize % WATCH_GROUPS]
    }

    /// Returns a volume's row as soon as its revision differs from the one given or its owner falls silent, or after `WATCH`.
    pub(super) async fn wait(&self, context: &Context, ask: &AskWatch) -> Result<Vec<VolumeRow>, MetaServerError> {
        let clock = context.platform.clock();
        let mut deadline = clock.now() + WATCH;
        let progress = ask.progress.filter(|_| context.cluster().is_ok_and(|cluster| cluster.has_datasets));
        let mut arrived = None;
        if let Some(progress) = progress {
            let time = context.leader_time().await?;
            let now = clock.now();
            self.note(&ask.name, progress, time, now);
            arrived = Some((now, time));
        }
        loop {
            let changed = self.group(&ask.name).notified();
            let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&ask.name))?;
            let now = clock.now();
            let owner = row.as_ref().filter(|row| row.has_owner());
            let silence = owner.and_then(|row| context.liveness_of_term().session_silence(row.session, now));
            let silence = silence.unwrap_or_default();
            if silence <= SILENT {
                deadline = deadline.min(now + (SILENT - silence) + Duration::from_millis(1));
            }
            let left = deadline.saturating_since(now);
            if left.is_zero() || row.as_ref().is_none_or(|row| row.revision != ask.revision) {
                let answered = arrived.map(|(at, time)| time.after(now.saturating_since(at)));
                let row = row.map(|row| VolumeRow { has_silent_owner: silence > SILENT, answered, ..row });
                let rows = view(&Txn::new(context.replica.store()), Vec::from_iter(row))?;
                // A leader that was deposed meanwhile must not answer.
                context.replica.read_barrier().await?;
                return Ok(rows);
            }
            // Read the row again after either a change or the timeout.
            let _ = clock.timeout(left, changed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, LeaderTime, OwnerProgress, VolumeWatch};

    #[test]
    fn a_report_is_as_old_as_when_it_was_made_and_one_for_another_leader_is_left_out() {
        let watch = VolumeWatch::default();
        let now = Instant(0) + Duration::from_secs(60);
        for (volume, term) in [("late", 2), ("from before the election", 1)] {
            let progress = OwnerProgress { made: Some(LeaderTime { term, clock_ms: 4300 }), epoch: 1, sequence: 9 };
            watch.note(volume, progress, LeaderTime { term: 2, clock_ms: 5000 }, now);
        }
        let owners = watch.owners(now);
        let ages = ["late", "from before the election"].map(|volume| owners.of(volume).map(|(_, age_ms)| age_ms));
        assert_eq!(ages, [Some(700), None]);
    }
}
