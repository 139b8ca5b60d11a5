//! What every part of the service needs: the replica and its state, the platform, the network, and disk liveness.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::work::Work;
use proto::keys;
use proto::leader_time::LeaderTime;
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::periodic_check::{CheckRecord, ChecksRow, WallClockRecord};
use proto::plans::{MetaState, MetaStateRequest};
use proto::query::DiskEntry;
use proto::rows::{BucketRow, ChunkRow, ClockRow, ClusterRow, DiskRow, DiskState};
use proto::service::{Answer, Request, class, code};
use proto::tree::change::{Action, ManageTree};
use proto::tree::lease::{Leases, Units};
use rpc::peers::{Peers, split_address};
use types::ids::{BucketId, ChunkId, Partition, StoreId};

use super::cluster_clock::{ClusterClock, follow_wall_clock};
use super::error::MetaServerError;
use super::lock_queues::LockQueues;
use super::periodic_checks::{Check, LeaderMoment, PeriodicChecks};
use super::placement::absence::Patience;
use super::placement::disk_table::DiskTable;
use super::placement::liveness::{Liveness, Presence};
use super::space::SpaceState;
use super::times::ServerTimes;
use super::tree_leases::TreeLeases;
use super::verdicts::Verdicts;
use crate::apply::txn::{Row, Txn};
use crate::consensus::read_index::SharedReplica;
use crate::consensus::replica::{Replica, ReplicaError};
use crate::store::StoreFault;

/// How long another replica may take to report its state.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// A node's first heartbeat to a new leader may be this much later than others, because its call to the old one must time out.
const FINDING_THE_LEADER: Duration = Duration::from_secs(2);
/// A node whose replica answers is running, and gets this much longer still to register its disks.
const REGISTERING: Duration = Duration::from_secs(5);
/// How often a command is proposed again because it turned out to change more units than were recalled. After that it
/// fails, and the client retries.
const RECALL_ROUNDS_MAX: usize = 8;
/// How often a read is repeated because it turned out to depend on further delegations that must be revoked.
pub(crate) const REVOCATION_ROUNDS_MAX: usize = 16;

/// What judgements about chunks depend on, besides the chunks.
#[derive(PartialEq, Eq)]
pub(crate) struct DiskStates {
    /// See `Replica::disk_changes`.
    changes: u64,
    /// The disks in use that send heartbeats and have not failed.
    pub working: BTreeSet<u64>,
    /// The disks in use that are neither heard nor silent.
    pub undecided: BTreeMap<u64, Presence>,
}

impl DiskStates {
    /// Whether it is not known yet if some disk works. See `DiskEntry::is_pending`.
    pub(crate) fn has_pending(&self) -> bool {
        self.undecided.values().any(|presence| *presence != Presence::Stalled)
    }

    /// Whether a disk that was of no use in `earlier` may be read now.
    pub(crate) fn has_gained_on(&self, earlier: &DiskStates) -> bool {
        let mut usable = self.working.iter().chain(self.undecided.keys());
        usable.any(|disk| !earlier.working.contains(disk) && !earlier.undecided.contains_key(disk))
    }
}

/// Shared by all parts of one replica's service, on one thread.
pub(crate) struct Context {
    pub platform: Platform,
    pub peers: Peers,
    pub replica: Replica,
    pub shared_replica: SharedReplica,
    pub times: ServerTimes,
    /// The highest feature level that the program knows.
    pub known_level: u64,
    /// The node's name, for messages.
    pub name: String,
    pub liveness: RefCell<Liveness>,
    pub tree_leases: Rc<TreeLeases>,
    /// See `WriteAdvice::is_state_large`. Set by `maintenance::reserve`.
    pub is_state_large: Cell<bool>,
    /// See `HealthView::trees_with_saved_changes`. Set by `maintenance::tree_maintenance`.
    pub trees_with_saved_changes: RefCell<Vec<String>>,
    /// Set by `stored_secrets::exposure`.
    pub exposed_secrets: Cell<Option<ExposedCount>>,
    pub lock_queues: LockQueues,
    pub space: SpaceState,
    pub checks: PeriodicChecks,
    /// Each walk over chunks that goes first holds a clone; see `Refreshed::GOES_FIRST`.
    pub first_walks: Rc<()>,
    /// How often this replica has marked shards as damaged. A count of chunks from before is not reused.
    pub damage_marks: std::cell::Cell<u64>,
    /// The decoded disk rows, and the value of `Replica::disk_changes` when they were read.
    disk_table: RefCell<Option<(u64, DiskTable)>>,
    cluster_clock: RefCell<Option<ClusterClock>>,
    /// What is believed of the wall clock, and the term in which it was last read.
    wall_clock: Cell<Option<(u64, WallClockRecord)>>,
    verdicts: RefCell<Verdicts>,
}

/// How many secrets were older than this generation of the sealing key when they were last counted, in this term.
#[derive(Clone, Copy)]
pub(crate) struct ExposedCount {
    pub term: u64,
    pub generation: u64,
    pub count: u64,
}

impl Context {
    pub(crate) fn new(
        platform: Platform,
        peers: Peers,
        replica: Replica,
        times: ServerTimes,
        known_level: u64,
        name: String,
    ) -> Context {
        let liveness = RefCell::default();
        let disk_table = RefCell::default();
        Context {
            tree_leases: Rc::new(TreeLeases::new(platform.clone(), replica.clone())),
            lock_queues: LockQueues::new(platform.clone(), replica.clone()),
            shared_replica: replica.share(times.busy_percent),
            trees_with_saved_changes: RefCell::default(),
            exposed_secrets: Cell::default(),
            space: SpaceState::default(),
            checks: PeriodicChecks::default(),
            first_walks: Rc::default(),
            damage_marks: Default::default(),
            platform,
            peers,
            replica,
            times,
            known_level,
            name,
            liveness,
            is_state_large: Cell::new(false),
            disk_table,
            cluster_clock: RefCell::default(),
            wall_clock: Cell::default(),
            verdicts: RefCell::default(),
        }
    }

    /// Stamps a command with the time, replicates it and returns its outcome. What it changes in a tree is first recalled from
    /// the mounts' caches.
    pub(crate) async fn propose(&self, command: impl Into<Box<Command>>) -> Result<Box<Outcome>, MetaServerError> {
        let mut command = command.into();
        let sender = command.leases.take().map_or(0, |leases| leases.sender);
        command.leases = Some(Leases { sender, recalled: None });
        self.stamp(&mut command).await?;
        if let Some(bucket) = self.tree_of(&command)?
            && self.tree_leases.may_have_queues(BucketId(bucket), command.session)
        {
            Box::pin(self.revoke_what_it_reads(BucketId(bucket), &command)).await?;
            self.stamp(&mut command).await?;
        }
        let units = match self.expected_units(&command, sender)? {
            Some(units) => units,
            None => {
                let mut outcome = self.replica.propose(&command).await?;
                let Some(units) = outcome.to_recall.take() else { return Ok(outcome) };
                units
            }
        };
        Box::pin(self.recall_and_propose(command, units, sender)).await
    }

    /// Stamps a command with the current time. The command must enter the log in the same Raft term.
    async fn stamp(&self, command: &mut Command) -> Result<(), MetaServerError> {
        command.clock_ms = self.cluster_clock_ms().await?;
        command.now_ms = match command.body {
            // Their time decides that an hour of the ledger has ended, or that old rows are forgotten.
            Some(Body::CloseHour(_) | Body::DropHour(_) | Body::RevokeSession(_)) => {
                Box::pin(self.cautious_unix_ms()).await?
            }
            _ => self.platform.clock().unix_ms(),
        };
        Ok(())
    }

    /// The tree bucket on whose files the outcome of a command depends, from the level on at which mounts cache them.
    fn tree_of(&self, command: &Command) -> Result<Option<u64>, StoreFault> {
        let store = self.replica.store();
        let bucket = match &command.body {
            Some(Body::ChangeTree(body)) => body.bucket,
            Some(Body::ManageTree(body)) => body.bucket,
            Some(Body::ChangePath(body)) => body.bucket,
            Some(Body::MaintainTree(body)) => body.bucket,
            Some(Body::PutObject(body)) => body.bucket,
            Some(Body::CopyObject(body)) => body.bucket,
            Some(Body::DeleteObject(body)) => body.bucket,
            Some(Body::CompleteUpload(body)) => body.bucket,
            Some(Body::RenameObject(body)) => body.source.version.bucket,
            Some(Body::AppendObject(body)) => body.target.version.bucket,
            Some(Body::UpdateObject(body)) => body.target.bucket,
            Some(Body::DeleteBucket(body)) => {
                Txn::new(store).get::<BucketRow>(&keys::bucket(&body.name))?.map_or(0, |row| row.id)
            }
            _ => return Ok(None),
        };
        let is_tree = crate::apply::trees::exists(&Txn::new(store), BucketId(bucket))?;
        Ok((is_tree && self.level() >= proto::level::READ_LEASES).then_some(bucket))
    }

    /// Makes other mounts commit the queued changes on which a command's outcome depends. The recall revokes only the
    /// units that the command changes, and a command that fails changes none.
    async fn revoke_what_it_reads(&self, bucket: BucketId, command: &Command) -> Result<(), MetaServerError> {
        let leases = &self.tree_leases;
        // These depend on totals, or change the quotas under which delegations were granted.
        if matches!(
            command.body,
            Some(Body::DeleteBucket(_) | Body::ManageTree(ManageTree { action: Some(Action::SetQuota(_)), .. }))
        ) {
            return Ok(leases.revoke_all(bucket, command.session).await?);
        }
        for _ in 0..REVOCATION_ROUNDS_MAX {
            let start = leases.start_read(bucket);
            let units = {
                let mut txn = Txn::gathering_units(self.replica.store());
                crate::apply::apply(&mut txn, command)?;
                txn.take_read_units()
            };
            if leases.confirm_read(bucket, command.session, &units, start).await? {
                return Ok(());
            }
        }
        Err(files_keep_changing())
    }

    /// The units that a command will probably change. A wrong guess costs another entry in the log, since apply checks them.
    fn expected_units(&self, command: &Command, sender: u64) -> Result<Option<Units>, MetaServerError> {
        if let Some(Body::ApplyQueued(body)) = &command.body {
            self.tree_leases.adopt(body, sender);
            let units: BTreeSet<u64> = body.changes.iter().flat_map(|one| &one.counters).map(|one| one.unit).collect();
            return Ok(Some(Units { bucket: body.bucket, units: units.into_iter().collect(), is_whole_tree: false }));
        }
        let Some(bucket) = self.tree_of(command)? else { return Ok(None) };
        if self.tree_leases.is_unshared(BucketId(bucket), sender)
            && !self.tree_leases.has_rows_beside(BucketId(bucket), command.session)?
        {
            return Ok(Some(Units::whole_tree(BucketId(bucket))));
        }
        self.platform.charge(Work::TreeChange, 1);
        Ok(crate::apply::apply(&mut Txn::new(self.replica.store()), command)?.to_recall)
    }

    async fn recall_and_propose(
        &self,
        mut command: Box<Command>,
        mut units: Units,
        sender: u64,
    ) -> Result<Box<Outcome>, MetaServerError> {
        for _ in 0..RECALL_ROUNDS_MAX {
            let guard = self.tree_leases.recall(units.clone(), sender).await?;
            self.tree_leases.wait_for_rows(&guard, command.session, self.times.session_silent).await?;
            command.leases = Some(Leases { sender, recalled: Some(units.clone()) });
            self.stamp(&mut command).await?;
            let replica = self.replica.clone();
            // In a task of its own, so that the guard lasts until the command is applied even if this call is dropped.
            let proposal = self.platform.tasks().spawn(async move {
                guard.check()?;
                let outcome = replica.propose(&command).await;
                drop(guard);
                outcome.map(|outcome| (outcome, command))
            });
            let outcome;
            (outcome, command) = proposal.await.map_err(|_| ReplicaError::Dropped)??;
            match &outcome.to_recall {
                Some(more) if more.bucket == units.bucket => units.extend(more),
                Some(other) => units = other.clone(),
                None => return Ok(outcome),
            }
        }
        Err(files_keep_changing())
    }

    /// The leader's reading of the cluster clock; 0 while the feature level has none.
    pub(crate) async fn cluster_clock_ms(&self) -> Result<u64, MetaServerError> {
        if !self.replica.has_read() {
            self.replica.read_barrier().await?;
        }
        if !self.replica.has_read() {
            return Err(ReplicaError::NotLeader(self.replica.leader()).into());
        }
        if self.platform.injected(InjectedBug::PeriodsByWallClock) {
            return Ok(self.platform.clock().unix_ms());
        }
        let term = self.replica.term();
        let now = self.platform.clock().now();
        let mut clock = self.cluster_clock.borrow_mut();
        if clock.is_none_or(|clock| clock.term != term) && self.level() >= proto::level::S3_SETTINGS {
            let stored_ms = self.stored_clock_ms()?.unwrap_or_else(|| self.platform.clock().unix_ms());
            *clock = Some(ClusterClock::start(term, stored_ms, now));
        }
        Ok(clock.as_mut().map_or(0, |clock| clock.read_ms(now)))
    }

    /// The reading of the cluster clock, if this leader has started it.
    pub(crate) fn running_clock_ms(&self) -> Option<u64> {
        let mut clock = self.cluster_clock.borrow_mut();
        let clock = clock.as_mut().filter(|clock| clock.term == self.replica.term())?;
        Some(clock.read_ms(self.platform.clock().now()))
    }

    /// Reads the wall clock, and returns what is believed of it; `None` while there is no cluster clock to hold it against.
    pub(crate) async fn wall_clock(&self) -> Result<Option<WallClockRecord>, MetaServerError> {
        let clock_ms = self.cluster_clock_ms().await?;
        if clock_ms == 0 {
            return Ok(None);
        }
        let term = self.replica.term();
        let believed = match self.wall_clock.get().filter(|(read_in, _)| *read_in == term) {
            Some((_, believed)) => Some(believed),
            None => self.row::<ChecksRow>(&keys::checks())?.and_then(|row| row.wall_clock),
        };
        let believed = follow_wall_clock(believed, self.platform.clock().unix_ms(), clock_ms);
        self.wall_clock.set(Some((term, believed)));
        Ok(Some(believed))
    }

    /// Whether the wall clock has just jumped, and may jump back.
    pub(crate) async fn doubts_wall_clock(&self) -> Result<bool, MetaServerError> {
        Ok(self.wall_clock().await?.is_some_and(|believed| believed.doubted_clock_ms.is_some()))
    }

    /// The wall clock, without a jump ahead that is still in doubt.
    pub(crate) async fn cautious_unix_ms(&self) -> Result<u64, MetaServerError> {
        let believed = self.wall_clock().await?.filter(|believed| believed.doubted_clock_ms.is_some());
        let unix_ms = self.platform.clock().unix_ms();
        let Some((believed, clock_ms)) = believed.zip(self.running_clock_ms()) else { return Ok(unix_ms) };
        Ok(unix_ms.min(clock_ms.saturating_add_signed(believed.ahead_ms)))
    }

    /// How far each of [`Check::ALL`] is, and the reading of the cluster clock that goes with that.
    pub(crate) fn check_records(&self) -> Result<(Vec<CheckRecord>, u64), StoreFault> {
        let now = self.platform.clock().now();
        // Below the level of the cluster clock nothing is stored, so any clock will do.
        let clock_ms = self.running_clock_ms().or(self.stored_clock_ms()?).unwrap_or(now.0 / 1_000_000);
        let at = LeaderMoment { now, clock_ms, leading_since: self.liveness_of_term().leading_since().unwrap_or(now) };
        let stored = self.row::<ChecksRow>(&keys::checks())?.unwrap_or_default().checks;
        Ok((Check::ALL.map(|check| self.checks.record(check, &stored, at)).into(), clock_ms))
    }

    pub(crate) async fn leader_time(&self) -> Result<LeaderTime, MetaServerError> {
        let clock_ms = self.cluster_clock_ms().await?;
        Ok(LeaderTime { term: self.replica.term(), clock_ms })
    }

    /// For how much longer no shard is deleted after a recovery; `None` once that is finished.
    pub(crate) async fn keeps_shards_ms(&self) -> Result<Option<u64>, MetaServerError> {
        let cluster: Option<ClusterRow> = Txn::new(self.replica.store()).get(&keys::cluster())?;
        let Some(until_ms) = cluster.and_then(|row| row.keeps_shards_until_clock_ms) else { return Ok(None) };
        Ok(Some(until_ms.saturating_sub(self.cluster_clock_ms().await?)))
    }

    /// The value at which the next leader would start the cluster clock.
    pub(crate) fn stored_clock_ms(&self) -> Result<Option<u64>, StoreFault> {
        Ok(Txn::new(self.replica.store()).get::<ClockRow>(&keys::clock())?.map(|row| row.clock_ms))
    }

    /// Proposes a command of the leader itself in the partition of a bucket or volume.
    pub(crate) async fn propose_in(
        &self,
        bucket_or_volume: impl Into<u64>,
        body: Body,
    ) -> Result<Box<Outcome>, MetaServerError> {
        self.propose(Command {
            partition: keys::partition_of(bucket_or_volume).0.into(),
            body: Some(body),
            ..Command::default()
        })
        .await
    }

    /// Proposes a command of the leader itself, without a session.
    pub(crate) async fn propose_own(&self, body: Body) -> Result<Box<Outcome>, MetaServerError> {
        self.propose(Command { body: Some(body), ..Command::default() }).await
    }

    pub(crate) fn cluster(&self) -> Result<ClusterRow, MetaServerError> {
        let row = Txn::new(self.replica.store()).get(&keys::cluster())?;
        row.ok_or_else(|| MetaServerError::new(class::RETRY, code::OTHER, "the cluster is not initialised yet"))
    }

    /// The cluster's feature level in the applied state; 0 before its first command.
    pub(crate) fn level(&self) -> u64 {
        let row: Result<Option<ClusterRow>, StoreFault> = Txn::new(self.replica.store()).get(&keys::cluster());
        row.ok().flatten().map_or(0, |row| row.feature_level)
    }

    /// Fails unless the cluster has reached this feature level.
    pub(crate) async fn needs_level(&self, level: u64) -> Result<(), MetaServerError> {
        if self.level() < level {
            // This replica's state may be behind or empty: refuse only after a read barrier.
            self.replica.read_barrier().await?;
        }
        let now = self.level();
        if now < level {
            let text = format!("the cluster is at feature level {now} and this needs {level}: bixi cluster finalize");
            return Err(MetaServerError::new(class::GIVE_UP, code::CONFLICT, text));
        }
        Ok(())
    }

    /// The disks of the applied state, cached until one changes.
    pub(crate) fn disk_table(&self) -> Result<DiskTable, MetaServerError> {
        // Read the counter before the rows: a change in between then invalidates the cache instead of being missed.
        let changes = self.replica.disk_changes();
        if let Some((at, table)) = &*self.disk_table.borrow()
            && *at == changes
        {
            return Ok(table.clone());
        }
        let mut rows = BTreeMap::new();
        let txn = Txn::new(self.replica.store());
        for (key, value) in txn.scan_prefix(&[keys::table::DISK], usize::MAX)? {
            if let Some(disk) = keys::last_u64(&key) {
                rows.insert(disk, DiskRow::from_bytes(&value)?);
            }
        }
        let table = DiskTable::new(rows);
        *self.disk_table.borrow_mut() = Some((changes, table.clone()));
        Ok(table)
    }

    pub(crate) fn disks(&self) -> Result<Rc<BTreeMap<u64, DiskRow>>, MetaServerError> {
        Ok(self.disk_table()?.rows)
    }

    /// The heartbeats, without those that this replica received in an earlier term.
    pub(crate) fn liveness_of_term(&self) -> Ref<'_, Liveness> {
        self.liveness.borrow_mut().begin(self.replica.term(), self.platform.clock().now());
        self.liveness.borrow()
    }

    /// The verdicts of this term.
    pub(crate) fn verdicts(&self) -> RefMut<'_, Verdicts> {
        let mut verdicts = self.verdicts.borrow_mut();
        verdicts.begin(self.replica.term());
        verdicts
    }

    /// Whether a disk is known to be slow, on a slow machine, or silent.
    pub(crate) fn is_sick(&self, disk: u64) -> bool {
        let now = self.platform.clock().now();
        self.verdicts().is_slow(disk) || self.liveness_of_term().is_silent(disk, now, self.times.disk_silent)
    }

    /// Whether a disk sends heartbeats and has not failed.
    pub(crate) fn is_healthy(&self, disk: u64, now: Instant) -> bool {
        let liveness = self.liveness.borrow();
        liveness.disk(disk, now, self.times.disk_silent).is_some_and(|heard| !heard.failed)
    }

    pub(crate) fn disk_states(&self) -> Result<DiskStates, MetaServerError> {
        let undecided = self.undecided_disks()?;
        let now = self.platform.clock().now();
        let disks = self.disks()?;
        let working = disks.iter().filter(|(disk, row)| row.state() == DiskState::In && self.is_healthy(**disk, now));
        let working = working.map(|(disk, _)| *disk).collect();
        Ok(DiskStates { changes: self.replica.disk_changes(), working, undecided })
    }

    /// The disks in use that are neither heard nor silent.
    pub(crate) fn undecided_disks(&self) -> Result<BTreeMap<u64, Presence>, MetaServerError> {
        let table = self.disk_table()?;
        let now = self.platform.clock().now();
        let silent = self.times.disk_silent;
        let mut liveness = self.liveness.borrow_mut();
        liveness.begin(self.replica.term(), now);
        let mut undecided = BTreeMap::new();
        for of_node in table.nodes.values() {
            let is_node_heard = of_node.iter().any(|disk| liveness.has_heard_of(*disk));
            for disk in of_node {
                if liveness.disk(*disk, now, silent).is_some() {
                    continue;
                }
                liveness.see_disk(*disk, now);
                let first_report = if is_node_heard { silent } else { self.first_report_time(&table.rows[disk]) };
                let presence = liveness.presence(*disk, now, silent, first_report);
                undecided.extend((presence != Presence::Silent).then_some((*disk, presence)));
            }
        }
        Ok(undecided)
    }

    /// How long a new leader waits for the first heartbeat of a disk's node.
    fn first_report_time(&self, row: &DiskRow) -> Duration {
        let members = self.replica.members();
        let is_there = |address: &String| *address == row.replica || split_address(address).0 == row.address;
        let runs = self.replica.answering().iter().any(|id| members.get(id).is_some_and(is_there));
        self.times.disk_silent + FINDING_THE_LEADER + if runs { REGISTERING } else { Duration::ZERO }
    }

    /// How long silent disks are waited for, as of now.
    pub(crate) fn patience(&self) -> Result<Patience, StoreFault> {
        let cluster: Option<ClusterRow> = Txn::new(self.replica.store()).get(&keys::cluster())?;
        let set_s = cluster.and_then(|row| row.rebuild_delay_s);
        let mut clock = self.cluster_clock.borrow_mut();
        let clock_ms = match clock.as_mut().filter(|clock| clock.term == self.replica.term()) {
            Some(clock) => clock.read_ms(self.platform.clock().now()),
            None => self.stored_clock_ms()?.unwrap_or(0),
        };
        Ok(Patience { rebuild_delay: set_s.map_or(self.times.disk_lost, Duration::from_secs), clock_ms })
    }

    /// Every disk with its latest heartbeat.
    pub(crate) fn disk_entries(&self) -> Result<Vec<DiskEntry>, MetaServerError> {
        let patience = self.patience()?;
        let undecided = self.undecided_disks()?;
        let now = self.platform.clock().now();
        let liveness = self.liveness.borrow();
        let verdicts = self.verdicts();
        let entry = |(disk, row): (&u64, &DiskRow)| {
            let heard = liveness.disk(*disk, now, self.times.disk_silent);
            DiskEntry {
                disk: *disk,
                row: row.clone(),
                alive: heard.is_some(),
                total_bytes: heard.map_or(0, |heard| heard.total_bytes),
                available_bytes: heard.map_or(0, |heard| heard.available_bytes),
                failed: heard.is_some_and(|heard| heard.failed),
                free_slot_bytes: heard.map_or(0, |heard| heard.free_slot_bytes),
                filesystem: heard.map_or(0, |heard| heard.filesystem),
                is_starting: liveness.presence(*disk, now, self.times.disk_silent, Duration::ZERO)
                    == Presence::Starting,
                is_awaited: heard.is_none() && undecided.get(disk) == Some(&Presence::Awaited),
                maintenance_left_ms: patience.maintenance_left_ms(row),
                is_overdue: match heard {
                    Some(heard) => heard.failed,
                    None => patience.has_ended(row, liveness.disk_silence(*disk, now).unwrap_or_default()),
                },
                is_measured: verdicts.is_measured(*disk, now),
                is_slow: verdicts.is_slow(*disk),
                ..DiskEntry::default()
            }
        };
        Ok(self.disks()?.iter().map(entry).collect())
    }

    pub(crate) fn chunk(&self, chunk: u64) -> Result<Option<ChunkRow>, MetaServerError> {
        Ok(self.row(&keys::chunk(ChunkId(chunk)))?)
    }

    /// Runs a function on a tree and discards what it writes.
    pub(crate) fn read_tree<T>(
        &self,
        bucket: BucketId,
        read: impl FnOnce(&mut tree::store::Tree<'_>) -> tree::rows::Result<T>,
    ) -> tree::rows::Result<T> {
        crate::apply::trees::inspect(self.replica.store(), bucket, self.platform.clock().unix_ms(), read)
    }

    /// Reads one row on the reactor.
    pub(crate) fn row<R: Row>(&self, key: &[u8]) -> Result<Option<R>, StoreFault> {
        Txn::new(self.replica.store()).get(key)
    }

    /// Runs a read that grows with a table, off the reactor unless it turns out to be short. `read` may be called twice.
    pub(crate) fn read_tables<T: Send + 'static>(
        &self,
        read: impl Fn(&Txn<'_>) -> Result<T, StoreFault> + Send + 'static,
    ) -> LocalBoxFuture<'_, Result<T, StoreFault>> {
        Box::pin(self.replica.store().look_up_many(&self.platform, move |state| read(&Txn::new(state))))
    }

    /// Waits until a new leader has had the time to hear from every gateway.
    pub(crate) async fn wait_for_first_reports(&self) {
        const FIRST_REPORTS: std::time::Duration = std::time::Duration::from_secs(2);
        let since = self.liveness_of_term().leading_since();
        if let Some(since) = since {
            self.platform.clock().sleep_until(since + FIRST_REPORTS).await;
        }
    }

    /// This replica's Raft position, state hash and known feature level.
    pub(crate) fn meta_state(&self) -> Result<MetaState, MetaServerError> {
        let replica = &self.replica;
        if let Some(why) = replica.stopped() {
            return Err(ReplicaError::Stopped(why).into());
        }
        let (hashed_at, hashed) = replica.hashed().unwrap_or((0, Ok(0)));
        Ok(MetaState {
            raft_id: replica.raft_id(),
            leader: replica.leader(),
            term: replica.term(),
            applied: replica.applied(),
            hashed_at,
            recent_hashes: self.checks.recent_hashes.borrow().clone(),
            state_hash: hashed.unwrap_or(0),
            name: self.name.clone(),
            is_recovering: replica.is_recovering(),
            level: self.known_level,
        })
    }

    /// Asks every member for its state; `None` for one that does not answer.
    pub(crate) async fn ask_replicas(&self) -> BTreeMap<u64, Option<MetaState>> {
        let asks = self.replica.members().into_iter().map(|(id, address)| async move {
            if id == self.replica.raft_id() {
                return (id, self.meta_state().ok());
            }
            let ask = Request::MetaState(MetaStateRequest {});
            let request = self.peers.new_request();
            let call = self.peers.call(&address, StoreId(0), request, ask, Bytes::new(), ASK_TIMEOUT);
            match call.await.map(|reply| reply.answer) {
                // The Raft id is checked because another replica may be listening at this member's address by now.
                Ok(Answer::MetaState(state)) if state.raft_id == id => (id, Some(state)),
                _ => (id, None),
            }
        });
        futures_util::future::join_all(asks).await.into_iter().collect()
    }
}

/// After this error the client tries again.
pub(crate) fn files_keep_changing() -> MetaServerError {
    MetaServerError::new(class::RETRY, code::OTHER, "the files keep moving while they are recalled from mounts")
}

/// The network address and store id of a disk.
pub(crate) fn address_of(disks: &BTreeMap<u64, DiskRow>, disk: u64) -> Option<(String, StoreId)> {
    let row = disks.get(&disk)?;
    Some((row.address.clone(), StoreId(row.store)))
}

/// Whether there is a bucket of this number that is not in the trash.
pub(crate) fn bucket_exists(txn: &Txn<'_>, bucket: BucketId) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::bucket_number(keys::partition_of(bucket), bucket))?.is_some())
}

pub(crate) fn bucket_of_upload(key: &[u8]) -> Option<(Partition, BucketId)> {
    let partition = u16::from_be_bytes(key.get(1..3)?.try_into().ok()?);
    Some((Partition(partition), BucketId(u64::from_be_bytes(key.get(3..11)?.try_into().ok()?))))
}
