//! Copies a whole bucket, for as long as `bixi migrate` keeps asking how far it is.
//!
//! A job stores no progress: a later one finds what is copied already, and skips it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::migration::MigrationProgress;
use client::object::api::BucketInfo;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use platform::clock::Instant;
use proto::bucket::{SettingEntry, SettingKind};

use super::listing::{SourceVersion, VersionWalk};
use super::pull::{Pull, Pulled};
use super::source::{Source, failed};
use crate::errors::{S3Error, S3Result};
use crate::gateway::Gateway;

const KEYS_AT_ONCE: usize = 12;
/// The pauses before a version is tried again.
const RETRIES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
/// A job that `bixi migrate` has not polled for this long begins no further version.
const UNWATCHED_MAX: Duration = Duration::from_secs(30);
const ERRORS_MAX: usize = 100;

/// The jobs of this process, by bucket.
#[derive(Default)]
pub struct MigrationJobs(RefCell<BTreeMap<u64, Rc<MigrationJob>>>);

impl MigrationJobs {
    /// Whether polling would start a job.
    pub fn is_new(&self, bucket: &BucketInfo, run: u64) -> bool {
        self.0.borrow().get(&bucket.id).is_none_or(|job| job.run != run)
    }

    /// How far the bucket's job of this run is. A new run starts a job, and ends that of the run before.
    pub fn poll(&self, gateway: &Rc<Gateway>, bucket: BucketInfo, source: Source, run: u64) -> MigrationProgress {
        let (mut jobs, now, id) = (self.0.borrow_mut(), gateway.platform.clock().now(), bucket.id);
        if let Some(job) = jobs.get(&id).filter(|job| job.run == run) {
            job.watched.set(Some(now));
            return MigrationProgress { transferred_bytes: job.transferred.get(), ..job.progress.borrow().clone() };
        }
        let (progress, transferred) = Default::default();
        let job = Rc::new(MigrationJob {
            gateway: gateway.clone(),
            bucket,
            source,
            run,
            watched: Cell::new(Some(now)),
            progress,
            transferred,
        });
        if let Some(earlier) = jobs.insert(id, job.clone()) {
            earlier.watched.set(None);
        }
        gateway.platform.tasks().spawn(async move { job.run().await }).detach();
        MigrationProgress::default()
    }
}

struct MigrationJob {
    gateway: Rc<Gateway>,
    bucket: BucketInfo,
    source: Source,
    run: u64,
    /// When it was last asked about; none once another run has taken over.
    watched: Cell<Option<Instant>>,
    progress: RefCell<MigrationProgress>,
    transferred: Cell<u64>,
}

impl MigrationJob {
    async fn run(&self) {
        if let Err(error) = future::try_join(self.count(), self.copy()).await {
            self.note_error("", &error);
        }
        self.progress.borrow_mut().is_finished = true;
    }

    /// Lists the source ahead of the copy, for the time that is left.
    async fn count(&self) -> S3Result<()> {
        let mut walk = VersionWalk::new(&self.source, "");
        while let Some(versions) = walk.next_key().await? {
            self.progress.borrow_mut().listed_bytes += versions.iter().map(|version| version.object.size).sum::<u64>();
        }
        Ok(())
    }

    /// The bucket stops following its source only when everything is here.
    async fn copy(&self) -> S3Result<()> {
        let keys = stream::try_unfold(VersionWalk::new(&self.source, ""), |mut walk| async move {
            self.check_watched()?;
            walk.next_key().await.map(|versions| versions.map(|versions| (versions, walk)))
        });
        // An error drops no other key's copy, which would leave its unfinished upload behind.
        let copies = keys.map_ok(|versions| self.copy_key(versions)).try_buffer_unordered(KEYS_AT_ONCE);
        copies.fold(S3Result::<()>::Ok(()), |all, one| future::ready(all.and(one))).await?;
        if self.progress.borrow().failed == 0 {
            self.gateway.objects.configure(&self.bucket, vec![SettingEntry::removed(SettingKind::Source)]).await?;
        }
        Ok(())
    }

    /// The latest version comes first, and no other without it: an older one would be served as the current one.
    async fn copy_key(&self, versions: Vec<SourceVersion>) -> S3Result<()> {
        for (index, version) in versions.iter().enumerate() {
            self.check_watched()?;
            if let Err(error) = self.copy_version(version).await {
                self.note_error(&version.object.key, &error);
                if index == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    fn check_watched(&self) -> S3Result<()> {
        let now = self.gateway.platform.clock().now();
        if self.watched.get().is_none_or(|watched| now.saturating_since(watched) > UNWATCHED_MAX) {
            return Err(failed("the copy was interrupted"));
        }
        Ok(())
    }

    async fn copy_version(&self, version: &SourceVersion) -> S3Result<()> {
        let MigrationJob { gateway, bucket, source, transferred, .. } = self;
        let pull = Pull { gateway, source, bucket, version, transferred };
        let mut pulled = pull.run().await;
        for pause in RETRIES {
            if pulled.is_err() {
                gateway.platform.clock().sleep(pause).await;
                pulled = pull.run().await;
            }
        }
        let progress = &mut *self.progress.borrow_mut();
        let (count, skipped) = match pulled? {
            Pulled::Copied => (&mut progress.copied, 0),
            Pulled::Present => (&mut progress.present, version.object.size),
            Pulled::Superseded => (&mut progress.superseded, version.object.size),
        };
        *count += 1;
        progress.skipped_bytes += skipped;
        Ok(())
    }

    fn note_error(&self, key: &str, error: &S3Error) {
        let mut progress = self.progress.borrow_mut();
        progress.failed += 1;
        if progress.errors.len() < ERRORS_MAX {
            progress.errors.push(format!("{}/{key}: {} ({})", self.bucket.name, error.message, error.code.name()));
        }
    }
}
