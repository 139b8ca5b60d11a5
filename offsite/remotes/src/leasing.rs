//! The worker `remotes`, which every server runs. It takes the lease of each remote that has none, and watches whether those remotes
//! answer. While it has a lease, the workers `backups`, `replication` and `tiering` run for that remote if it has work for them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::tasks::TaskHandle;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::level;
use proto::outcome::Registered;
use proto::remote::change::{NoteContact, RemoteChange, TakeLease};
use proto::remote::rows::{RemoteAccess, RemoteRow};
use types::ids::RemoteId;

use crate::backup::context::BackupContext;
use crate::backup::worker::Backups;
use crate::error::{RemoteError, Result};
use crate::lease::Lease;
use crate::remote::store::Remote;
use crate::remote::times::RetryTimes;
use crate::remote_metadata::RemoteMetadata;
use crate::replication::{self, Replicator};
use crate::tiering::worker::Tiering;

const PERIOD: Duration = Duration::from_secs(1);
/// While the cluster has no remote.
const IDLE_PERIOD: Duration = Duration::from_secs(3);
const PROBE_PERIOD: Duration = Duration::from_secs(30);
const PROBE_PERIOD_IN_OUTAGE: Duration = Duration::from_secs(5);
const ROOM_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Starts the worker, for as long as the process lives.
pub fn start(context: &Rc<BackupContext>, times: RetryTimes) {
    let worker = Leasing {
        context: Rc::clone(context),
        times,
        has_level: false,
        is_first_round: true,
        has_remotes: false,
        leases: BTreeMap::new(),
    };
    context.site.platform().spawn_worker(worker).detach();
}

struct Leasing {
    context: Rc<BackupContext>,
    times: RetryTimes,
    has_level: bool,
    /// The first round also takes the leases that this server had before a restart.
    is_first_round: bool,
    has_remotes: bool,
    /// The key is the remote.
    leases: BTreeMap<RemoteId, HeldLease>,
}

/// A lease with all that runs under it. Dropping it stops that work.
struct HeldLease {
    lease: Rc<Lease>,
    _backups: Running<()>,
    replication: Option<Running<()>>,
    tiering: Option<Running<()>>,
    /// The address and the key with which replication or tiering was started. The bandwidth is left out.
    transfer_access: RemoteAccess,
    probe: Option<Running<Result<()>>>,
    /// When the last probe began, and with which key.
    probed: Option<(Instant, RemoteAccess)>,
    /// When the worker next checks whether the disks are nearly full.
    room_check_due: Instant,
}

/// A task that ends when this is dropped.
struct Running<T>(TaskHandle<T>);

impl<T> Drop for Running<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Worker for Leasing {
    fn name(&self) -> String {
        "remotes".into()
    }

    fn state(&self) -> String {
        format!("has the leases of {} remotes", self.leases.len())
    }

    async fn step(&mut self) -> StepResult {
        let context = Rc::clone(&self.context);
        // A change during the round must not be missed.
        let changed = context.changed.notified();
        let round = Box::pin(self.round()).await;
        _ = context.site.clock().timeout(if self.has_remotes { PERIOD } else { IDLE_PERIOD }, changed).await;
        round.map_err(|error| {
            Problem::new("the remotes are not looked after", error, Duration::ZERO).without_backoff()
        })?;
        Ok(Next::Now)
    }
}

impl Leasing {
    /// An error with one remote is returned after the others have had their turn.
    async fn round(&mut self) -> Result<()> {
        self.has_level = self.has_level || self.context.site.meta.feature_level().await? >= level::REMOTES;
        if !self.has_level {
            return Ok(());
        }
        let view = self.context.remotes().await?;
        let server = self.context.site.volumes.owner.clone();
        self.has_remotes = !view.remotes.is_empty();
        let is_held = |id: u64, number: u64| {
            view.leased.contains(&id) && view.remotes.iter().any(|row| (row.id, row.lease.number) == (id, number))
        };
        self.leases.retain(|id, held| is_held(id.0, held.lease.meta.lease));
        let mut result = Ok(());
        for row in &view.remotes {
            // The answer to a command that took the lease may have been lost.
            let is_own = self.is_first_round && row.lease.server == server
                || row.lease.session == self.context.site.meta.0.register().await?;
            if !self.leases.contains_key(&row.id()) && (is_own || !view.leased.contains(&row.id)) {
                self.take_lease(row.id(), &server).await?;
            }
            if let Some(held) = self.leases.get_mut(&row.id()) {
                result = result.and(held.probe_if_due(&self.context, row).await);
                // This comes first, or backups that follow each other closely would leave no time for it.
                result = result.and(held.drop_snapshots_if_full(row).await);
                held.lease.publish(row, view.clock_ms);
                held.run_transfers(row);
            }
        }
        self.is_first_round = false;
        result
    }

    async fn take_lease(&mut self, remote: RemoteId, server: &str) -> Result<()> {
        let context = &self.context;
        let meta = context.metadata(remote);
        let lease = match meta.change(RemoteChange::TakeLease(TakeLease { server: server.to_owned() })).await {
            Err(RemoteError::Outdated | RemoteError::NotFound(_)) => return Ok(()),
            taken => taken?.read::<Registered>().id,
        };
        let meta = RemoteMetadata { lease, ..meta };
        let lease = Rc::new(Lease::new(Rc::clone(&context.site), context.secrets.clone(), meta, self.times));
        let held = HeldLease {
            _backups: Running(context.site.platform().spawn_worker(Backups::new(context, &lease))),
            lease,
            replication: None,
            tiering: None,
            transfer_access: RemoteAccess::default(),
            probe: None,
            probed: None,
            room_check_due: Instant(0),
        };
        self.leases.insert(remote, held);
        Ok(())
    }
}

impl HeldLease {
    /// Starts and stops replication and tiering as the row asks. They start anew when the remote's address or key changes.
    fn run_transfers(&mut self, row: &RemoteRow) {
        let access = RemoteAccess { bandwidth: 0, ..row.access.clone() };
        let has_new_access = std::mem::replace(&mut self.transfer_access, access) != self.transfer_access;
        let replicates = row.stream_count > 0 && !row.has_tier;
        self.replication.take_if(|_| has_new_access || !replicates);
        self.tiering.take_if(|_| has_new_access || !row.has_tier);
        let platform = self.lease.site.platform();
        if replicates {
            self.replication.get_or_insert_with(|| Running(platform.spawn_worker(Replicator::new(&self.lease))));
        }
        if row.has_tier {
            self.tiering.get_or_insert_with(|| Running(platform.spawn_worker(Tiering::new(&self.lease))));
        }
    }

    /// A probe runs as a task, since a remote may take long to answer. Returns the error of one that has ended.
    async fn probe_if_due(&mut self, context: &Rc<BackupContext>, row: &RemoteRow) -> Result<()> {
        if let Some(mut ended) = self.probe.take_if(|probe| probe.0.is_finished()) {
            (&mut ended.0).await.unwrap_or(Ok(()))?;
        }
        let now = context.site.clock().now();
        let period = if row.outage.is_some() { PROBE_PERIOD_IN_OUTAGE } else { PROBE_PERIOD };
        let is_recent = self.probed.as_ref().is_some_and(|(at, access)| now < *at + period && *access == row.access);
        if self.probe.is_some() || !self.lease.needs_probe.take() && is_recent {
            return Ok(());
        }
        self.probed = Some((now, row.access.clone()));
        let owned = Rc::clone(context);
        let meta = self.lease.meta.clone();
        let row = row.clone();
        let probing = async move { Box::pin(probe(&owned, &meta, &row)).await };
        self.probe = Some(Running(context.site.platform().tasks().spawn(probing)));
        Ok(())
    }

    /// Backups and replication must not stop writes: their snapshots keep what was deleted since.
    async fn drop_snapshots_if_full(&mut self, row: &RemoteRow) -> Result<()> {
        let Lease { site, meta, snapshots, .. } = &*self.lease;
        let now = site.clock().now();
        if row.plan.is_none() && row.stream_count == 0 || now < self.room_check_due {
            return Ok(());
        }
        // A running backup keeps its snapshots. Otherwise a nearly full cluster could have no backup.
        let Ok(_snapshots) = snapshots.try_lock() else { return Ok(()) };
        self.room_check_due = now + ROOM_CHECK_PERIOD;
        if site.meta.is_nearly_full().await?
            && (meta.drop_all_snapshots().await? || replication::drop_all_snapshots(meta, row.outage.is_some()).await?)
        {
            tracing::warn!(
                remote = row.name,
                "the disks are nearly full, so the snapshots for the remote go; the next run looks at everything"
            );
        }
        Ok(())
    }
}

/// Asks the remote whether it works, and stores the result if that differs from the last.
async fn probe(context: &BackupContext, meta: &RemoteMetadata, row: &RemoteRow) -> Result<()> {
    let asking = async {
        let mut config = context.secrets.config_of(row).await?;
        config.access.bandwidth = 0;
        let store = Remote::hasty(context.site.platform(), config)?;
        if row.is_read_only { store.try_reading().await } else { store.require_owner(context.owner_of(row)).await }
    };
    let problem = match asking.await {
        Err(error @ RemoteError::Unavailable(_)) => return Err(error),
        result => result.err().map(|error| error.to_string()).unwrap_or_default(),
    };
    if problem != row.outage.as_ref().map_or("", |outage| &outage.problem) {
        meta.change(RemoteChange::NoteContact(NoteContact { problem })).await?;
    }
    Ok(())
}
