//! A job while it runs: what it works with, and how far it is.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use mirror::context::SiteContext;
use platform::clock::Instant;
use proto::remote::change::{JobReport, NoteFindings, RemoteChange};
use proto::remote::questions;
use proto::remote::rows::{BackupPlan, JobCounters, JobNote, JobRow, NOTES_MAX, PackFate, RemoteRow};
use proto::site::rows::Moment;
use restic::key::MasterKey;

use crate::error::{RemoteError, Result};
use crate::remote::owner::RemoteOwner;
use crate::remote_metadata::RemoteMetadata;
use crate::repository::blobs::Repository;
use crate::repository::files::Files;
use crate::repository::locks::{LockKind, Locker};

const LOCK_PAUSE: Duration = Duration::from_secs(2);
/// It is above the age at which the lock of a dead program is removed.
const PRUNE_PATIENCE: Duration = Duration::from_secs(35 * 60);
const NOTE_LEN_MAX: usize = 1200;

pub(super) struct Job<'a> {
    pub site: &'a SiteContext,
    pub meta: &'a RemoteMetadata,
    /// The remote's row as it was when the job began.
    pub remote: &'a RemoteRow,
    pub row: &'a JobRow,
    pub files: Files,
    pub key: MasterKey,
    pub locker: Locker,
    pub reporter: &'a JobReporter,
    /// The highest [`restic::files::SnapshotFacts::order`] in the repository, once a backup has read its catalog.
    pub last_order: Cell<u64>,
    /// When this worker has taken the job up, by its steady clock and by its wall clock.
    pub started: Instant,
    pub started_unix_ms: u64,
}

/// How far a job is, and what it has to say.
#[derive(Default)]
pub(super) struct JobReporter {
    progress: RefCell<JobCounters>,
    /// Why a backup lacks a dataset.
    failure: RefCell<Option<String>>,
    /// A backup has dealt with all its datasets, so a later error does not make it incomplete.
    has_saved_all: Cell<bool>,
    /// The time of the oldest earlier backup that this job counts as current instead of making a new one.
    pub oldest_counted: Cell<Option<Moment>>,
    /// At a standby: by how much the oldest data in this job's backups is older than the job.
    pub lag_ms: Cell<u64>,
    /// A backup has given up a dataset of which it had sent a part. Those packs may be what fills the remote.
    pub has_wasted_packs: Cell<bool>,
}

impl JobReporter {
    pub fn resuming(progress: JobCounters) -> JobReporter {
        JobReporter { progress: RefCell::new(progress), ..JobReporter::default() }
    }

    pub fn update(&self, change: impl FnOnce(&mut JobCounters)) {
        change(&mut self.progress.borrow_mut());
    }

    pub fn set_activity(&self, activity: impl Into<String>) {
        self.update(|progress| progress.activity = activity.into());
    }

    /// Adds to the bytes done. Where the total was not known in advance, it rises too.
    pub fn add_done(&self, bytes: u64) {
        self.update(|progress| {
            progress.done_bytes += bytes;
            progress.total_bytes = progress.total_bytes.max(progress.done_bytes);
        });
    }

    pub fn note(&self, dataset: &str, text: &str) {
        self.add_note(dataset, text, false);
    }

    pub fn note_problem(&self, dataset: &str, text: &str) {
        self.add_note(dataset, text, true);
    }

    pub fn note_failure(&self, dataset: &str, error: &RemoteError) {
        self.failure.borrow_mut().get_or_insert_with(|| format!("{dataset}: {error}"));
        self.note_problem(dataset, &format!("is not backed up: {error}"));
    }

    /// Records a problem that makes a backup incomplete, although it has saved what it could.
    pub fn note_gap(&self, dataset: &str, text: &str) {
        let named = || if dataset.is_empty() { text.to_owned() } else { format!("{dataset}: {text}") };
        self.failure.borrow_mut().get_or_insert_with(named);
        self.note_problem(dataset, text);
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    pub fn note_saved_all(&self) {
        self.has_saved_all.set(true);
    }

    pub fn has_saved_all(&self) -> bool {
        self.has_saved_all.get()
    }

    pub fn report(&self, job: u64) -> JobReport {
        JobReport { job, progress: self.progress.borrow().clone() }
    }

    /// A problem takes the place of another note if there is no room.
    fn add_note(&self, dataset: &str, text: &str, is_problem: bool) {
        let note = JobNote {
            dataset: dataset.to_owned(),
            text: text[..text.floor_char_boundary(NOTE_LEN_MAX)].to_owned(),
            is_problem,
        };
        let JobCounters { notes, problem_count, .. } = &mut *self.progress.borrow_mut();
        if notes.contains(&note) {
            return;
        }
        *problem_count += u64::from(is_problem);
        if let Some(other) =
            notes.iter().rposition(|other| !other.is_problem).filter(|_| is_problem && notes.len() == NOTES_MAX)
        {
            notes.remove(other);
        }
        notes.extend((notes.len() < NOTES_MAX).then_some(note));
    }
}

impl Job<'_> {
    /// The cluster clock.
    pub async fn clock_ms(&self) -> Result<u64> {
        Ok(self.meta.ask(questions::Jobs).await?.clock_ms)
    }

    /// The wall clock, without any jump ahead since the job's start.
    pub fn cautious_unix_ms(&self) -> u64 {
        let clock = self.site.clock();
        clock.unix_ms().min(self.started_unix_ms + clock.now().saturating_since(self.started).as_millis() as u64)
    }

    pub fn plan(&self) -> Result<&BackupPlan> {
        self.remote.plan.as_ref().ok_or_else(|| RemoteError::Conflict("the backups were stopped".into()))
    }

    pub async fn report(&self) -> Result<()> {
        self.meta.change(RemoteChange::Report(self.reporter.report(self.row.number))).await.map(drop)
    }

    /// Waits for as long as restic has the repository.
    pub async fn lock(&self, kind: LockKind) -> Result<()> {
        self.wait_until(async || self.locker.try_take(kind).await).await
    }

    /// Jobs run in turn, so a prune that waited for a long reader would keep all backups from running.
    pub async fn lock_for_prune(&self) -> Result<()> {
        let deadline = self.site.clock().now() + PRUNE_PATIENCE;
        let obstacle = async || match self.locker.try_take(LockKind::Exclusive).await? {
            Some(holder) if self.site.clock().now() >= deadline => {
                Err(RemoteError::Invalid(format!("{holder} is using the repository; prune again when that has ended")))
            }
            holder => Ok(holder),
        };
        self.wait_until(obstacle).await
    }

    /// Waits until `obstacle` names no holder of a lock.
    pub async fn wait_until(&self, obstacle: impl AsyncFn() -> Result<Option<String>>) -> Result<()> {
        while let Some(holder) = obstacle().await? {
            self.reporter.set_activity(format!("waiting for restic's lock, of {holder}"));
            self.site.clock().sleep(LOCK_PAUSE).await;
        }
        Ok(())
    }

    /// Another cluster may take the remote over while a job runs, or restic may remove its lock. It must then commit and
    /// delete nothing.
    pub async fn require_owner(&self) -> Result<()> {
        self.locker.require_held().await?;
        self.files.remote.require_owner(RemoteOwner { cluster: self.site.cluster(), remote: self.remote.id() }).await
    }

    /// A scheduled backup after one that was not complete. It leaves the datasets alone that are not due, or their backups would push
    /// the older ones out.
    pub fn is_retry(&self) -> bool {
        self.row.is_scheduled && !self.remote.record.failure.is_empty()
    }

    /// Opens the repository without the packs that are marked for deletion, whether or not they still exist.
    pub async fn open_repository(&self) -> Result<Repository> {
        self.reporter.set_activity("reading the index");
        let repository = Repository::open(&self.files, &self.key, &self.meta.marked_packs().await?).await?;
        repository.problems.values().for_each(|problem| self.reporter.note_problem("", problem));
        Ok(repository)
    }

    /// Marks the packs that reads have found damaged. The next backup then reads everything, and writes their blobs again.
    pub async fn keep_damage(&self, repository: &Repository) -> Result<()> {
        let packs = repository.found_damaged.take();
        let Some(first) = packs.first() else { return Ok(()) };
        packs.iter().for_each(|pack| self.reporter.note_problem("", &format!("the pack {pack} is damaged")));
        self.note_damage(format!("the pack {} is damaged", first.short())).await?;
        self.meta.change_marks(RemoteChange::Mark, &packs, PackFate::Damaged).await
    }

    pub async fn note_damage(&self, what: String) -> Result<()> {
        self.meta.drop_all_snapshots().await?;
        self.meta
            .change(RemoteChange::NoteFindings(NoteFindings { damage: Some(what), has_garbage: Some(true) }))
            .await
            .map(drop)
    }
}

/// Whether an error ends the whole job, and not only the work on one dataset.
pub(super) fn ends_job(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Outdated | RemoteError::Unreachable(_) | RemoteError::Denied(_))
}
