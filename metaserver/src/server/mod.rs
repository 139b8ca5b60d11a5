//! The metaserver's service: commands, queries and plans of one replica.
//!
//! Any replica answers who leads; everything else is the leader's. What the leader merely hears
//! (heartbeats) lives in memory and is counted anew by each leader; what matters is in Raft.

mod abandoned;
mod agenda;
mod census;
pub mod copysets;
mod deal;
mod disk_table;
mod gone;
mod grants;
mod group;
mod heartbeat;
mod homes;
mod jobs;
pub mod keyring;
mod likeness;
mod listing;
pub mod placement;
mod planner;
mod query;
mod repairs;
mod safety;
pub mod scale;
pub mod seal;
mod trash;
mod upkeep;
mod uploads;
mod volumes;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::Platform;
use platform::disk::Disk;
use platform::injected::InjectedBug;
use proto::keys;
use proto::level;
use proto::meta::{Body, Command, CompleteUpload, DeleteObject, Outcome, PutObject, refusal};
use proto::plans::{ChunkList, LogEnd, LogEndRequest, MetaState};
use proto::rows::{ClusterRow, DiskRow};
use proto::service::{Answer, Done, Failure, Request, class, code};
use rpc::call::{Call, Reply};
use rpc::peers::Peers;
use types::ids::{DiskId, StoreId};

use self::abandoned::Turns;
use self::agenda::{Agenda, KeptPool};
use self::census::Rounds;
use self::disk_table::DiskTable;
use self::heartbeat::Liveness;
use self::jobs::Lease;
use self::keyring::Keyring;
use self::repairs::Repairs;
use crate::apply::txn::Txn;
use crate::consensus::replica::{Replica, ReplicaConfig, ReplicaError, StartError};
use crate::store::{StateStore, StoreFault};

/// Times the leader goes by. None of them decides about loss.
#[derive(Clone, Copy, Debug)]
pub struct ServerTimes {
    /// A disk that is silent for this long gets no new shards.
    pub disk_silent: Duration,
    /// A disk that is silent for this long is declared lost.
    pub disk_lost: Duration,
    /// A session that is silent for this long ends.
    pub session_silent: Duration,
    /// How long the seal of a chunk waits for a shard.
    pub fence_timeout: Duration,
    /// A repair that has not finished by then is given to somebody else.
    pub job_lease: Duration,
    /// A shard that no chunk names is deleted when that is still so after this long.
    pub quarantine: Duration,
    /// An upload is removed so long after its last part came.
    pub upload_life: Duration,
}

impl Default for ServerTimes {
    fn default() -> ServerTimes {
        ServerTimes {
            disk_silent: Duration::from_secs(3),
            disk_lost: Duration::from_secs(600),
            session_silent: Duration::from_secs(30),
            fence_timeout: Duration::from_secs(1),
            job_lease: Duration::from_secs(120),
            quarantine: Duration::from_secs(600),
            upload_life: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// With less than this left on its disk the metaserver takes only what frees space, bytes.
const RESERVE_BYTES: u64 = 24 << 20;

struct Inner {
    platform: Platform,
    peers: Peers,
    replica: Replica,
    times: ServerTimes,
    /// The highest feature level that the program knows.
    known_level: u64,
    name: String,
    liveness: RefCell<Liveness>,
    /// Chunks being sealed, so that one seal serves all who ask.
    sealing: RefCell<BTreeMap<u64, Rc<tokio::sync::Notify>>>,
    /// Chunks whose seal would leave no shard to spare, and since when their other shards are waited for.
    short_seals: RefCell<BTreeMap<u64, platform::clock::Instant>>,
    abandoned: RefCell<Turns>,
    census: RefCell<Rounds>,
    /// Pending moves, by move id.
    leased: RefCell<BTreeMap<u64, Lease>>,
    agenda: RefCell<Agenda>,
    /// As of a number of `Replica::disk_changes`.
    disk_table: RefCell<Option<(u64, DiskTable)>>,
    pool: RefCell<Option<KeptPool>>,
    repairs: RefCell<Repairs>,
    /// Silent disks that cannot be given up, and when what they hold was looked at.
    kept_disks: RefCell<BTreeMap<u64, platform::clock::Instant>>,
    /// Lost disks of which no chunk has a shard any more.
    emptied_disks: RefCell<BTreeSet<u64>>,
    /// The chunk up to which crowded and mostly dead ones were looked for, and when.
    looked_upto: Cell<u64>,
    /// The chunk at which the last look for moves ended that nobody works on.
    expired_upto: Cell<u64>,
    looked_at: Cell<platform::clock::Instant>,
    /// Chunks that are being compacted, until when nobody else tries.
    compacting: RefCell<BTreeMap<u64, platform::clock::Instant>>,
    /// How often a domain was chosen: spreads new chunks evenly.
    chosen: RefCell<BTreeMap<u64, u64>>,
    /// When it was made, and `Replica::disk_changes` then.
    status: RefCell<Option<(platform::clock::Instant, u64, proto::query::StatusView)>>,
    repaired: Cell<u64>,
    /// A command has changed a volume's row.
    volumes_changed: tokio::sync::Notify,
    keyring: Keyring,
    disk: Disk,
    /// The disk of log and state is nearly full: only what frees space is taken.
    full: Cell<bool>,
    /// Held while the removal of a disk, or a replica's leaving, is judged and carried out.
    removing: tokio::sync::Mutex<()>,
}

/// One replica's service. Cheap to clone.
#[derive(Clone)]
pub struct MetaServer(Rc<Inner>);

/// Why the leader could not do what was asked.
#[derive(Debug)]
pub(crate) enum Trouble {
    Replica(ReplicaError),
    State(StoreFault),
    Failure(Failure),
}

impl From<ReplicaError> for Trouble {
    fn from(error: ReplicaError) -> Trouble {
        Trouble::Replica(error)
    }
}

impl From<StoreFault> for Trouble {
    fn from(fault: StoreFault) -> Trouble {
        Trouble::State(fault)
    }
}

impl Trouble {
    fn new(class: u32, code: u32, text: impl Into<String>) -> Trouble {
        Trouble::Failure(Failure::new(class, code, text))
    }

    fn failure(self) -> Failure {
        match self {
            Trouble::Failure(failure) => failure,
            Trouble::Replica(ReplicaError::NotLeader(leader)) => {
                let mut failure = Failure::new(class::ELSEWHERE, code::NOT_LEADER, "not the leader");
                failure.hint = leader;
                failure
            }
            Trouble::Replica(ReplicaError::Dropped) => {
                Failure::new(class::RETRY, code::OTHER, "leadership moved before the outcome was known")
            }
            Trouble::Replica(error @ ReplicaError::Stopped(_)) => {
                Failure::new(class::ELSEWHERE, code::NOT_LEADER, error.to_string())
            }
            Trouble::State(fault) => Failure::new(class::ELSEWHERE, code::NOT_LEADER, fault.to_string()),
        }
    }
}

impl MetaServer {
    /// Starts a replica and its service.
    ///
    /// # Errors
    /// See [`StartError`].
    #[expect(clippy::too_many_arguments, reason = "its parts, put together in one place of each program")]
    #[boxed(?Send)]
    pub async fn start(
        platform: Platform,
        disk: Disk,
        state: StateStore,
        peers: Peers,
        name: String,
        config: ReplicaConfig,
        times: ServerTimes,
        keyring: Keyring,
    ) -> Result<MetaServer, StartError> {
        let known_level = config.level;
        let replica = Replica::start(platform.clone(), disk.clone(), state, peers.clone(), config).await?;
        let server = MetaServer(Rc::new(Inner {
            platform: platform.clone(),
            peers,
            replica,
            times,
            known_level,
            name,
            liveness: RefCell::new(Liveness::default()),
            sealing: RefCell::new(BTreeMap::new()),
            short_seals: RefCell::new(BTreeMap::new()),
            abandoned: RefCell::new(Turns::default()),
            census: RefCell::new(Rounds::default()),
            leased: RefCell::new(BTreeMap::new()),
            agenda: RefCell::new(Agenda::default()),
            disk_table: RefCell::new(None),
            pool: RefCell::new(None),
            repairs: RefCell::new(Repairs::default()),
            kept_disks: RefCell::default(),
            emptied_disks: RefCell::default(),
            looked_upto: Cell::new(0),
            expired_upto: Cell::new(0),
            looked_at: Cell::new(platform::clock::Instant(0)),
            compacting: RefCell::new(BTreeMap::new()),
            chosen: RefCell::new(BTreeMap::new()),
            status: RefCell::new(None),
            repaired: Cell::new(0),
            volumes_changed: tokio::sync::Notify::new(),
            keyring,
            disk,
            full: Cell::new(false),
            removing: tokio::sync::Mutex::new(()),
        }));
        platform.tasks().spawn(server.clone().upkeep());
        platform.tasks().spawn(server.clone().take_census());
        platform.tasks().spawn(server.clone().compare_states());
        platform.tasks().spawn(server.clone().empty_trash());
        platform.tasks().spawn(server.clone().expire_uploads());
        Ok(server)
    }

    /// The replica beneath.
    pub fn replica(&self) -> &Replica {
        &self.0.replica
    }

    /// Carries out one request; `None` if it is not meant for a metaserver.
    #[boxed(?Send)]
    pub async fn handle(&self, call: Call) -> Option<Reply> {
        let reply = match call.body {
            Request::Propose(command) => {
                self.propose_for(command).await.map(|outcome| Reply::of(Answer::Outcome(outcome)))
            }
            Request::Query(query) => self.query(query).await.map(|view| Reply::of(Answer::View(Box::new(view)))),
            Request::Heartbeat(beat) => self.heartbeat(beat).await.map(|ack| Reply::of(Answer::HeartbeatAck(ack))),
            Request::Grant(ask) => self.grant(ask).await.map(|outcome| Reply::of(Answer::Outcome(outcome))),
            Request::SealChunk(ask) => {
                let sealed = self.seal_chunk(ask.chunk, ask.release).await;
                sealed.map(|entry| Reply::of(Answer::Chunks(ChunkList { chunks: vec![entry] })))
            }
            Request::LeaseJob(ask) => self.lease_job(ask).await.map(|job| Reply::of(Answer::Job(Box::new(job)))),
            Request::CheckDisk(ask) => {
                self.check_disk(ask).await.map(|checked| Reply::of(Answer::DiskChecked(checked)))
            }
            Request::VolumeKey(ask) => self.volume_key(ask.volume).await.map(|key| Reply::of(Answer::VolumeKey(key))),
            Request::Raft(bytes) => match self.0.replica.receive(&bytes, !call.payload.is_empty()).await {
                Some(payload) => Ok(Reply { answer: Answer::Done(Done::default()), payload }),
                None => Err(Trouble::new(class::GIVE_UP, code::BAD_REQUEST, "not a raft message")),
            },
            Request::SnapshotPage(ask) => match self.0.replica.snapshot_page(ask.index, ask.page as usize) {
                Some(payload) => Ok(Reply { answer: Answer::Data(Done::default()), payload }),
                None => Err(Trouble::new(class::GIVE_UP, code::OTHER, "no such page")),
            },
            Request::LogEnd(ask) => self.log_end(ask).map(|end| Reply::of(Answer::LogEnd(end))),
            Request::MetaState(_) => self.meta_state().map(|state| Reply::of(Answer::MetaState(state))),
            Request::JoinReplica(ask) => self.join(&ask).await.map(|end| Reply::of(Answer::LogEnd(end))),
            Request::LeaveReplica(ask) => {
                self.leave(ask.raft_id).await.map(|()| Reply::of(Answer::Done(Done::default())))
            }
            _ => return None,
        };
        Some(reply.unwrap_or_else(|trouble| Reply::of(Answer::Failed(trouble.failure()))))
    }

    fn log_end(&self, ask: LogEndRequest) -> Result<LogEnd, Trouble> {
        match self.0.replica.stopped() {
            Some(why) => Err(ReplicaError::Stopped(why).into()),
            None => Ok(self.0.replica.log_end(ask)),
        }
    }

    fn meta_state(&self) -> Result<MetaState, Trouble> {
        let replica = &self.0.replica;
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
            state_hash: hashed.unwrap_or(0),
            name: self.0.name.clone(),
            is_recovering: replica.is_recovering(),
            level: self.0.known_level,
        })
    }

    /// A command that came from a client.
    async fn propose_for(&self, mut command: Box<Command>) -> Result<Box<Outcome>, Trouble> {
        let free =
            matches!(command.body, Some(Body::RegisterSession(_) | Body::RegisterDisk(_) | Body::InitCluster(_)));
        if command.session == 0 && !free {
            return Err(Trouble::new(class::GIVE_UP, code::BAD_REQUEST, "command without a session"));
        }
        let rule = command.body.as_ref().map(Body::rule);
        if self.0.full.get() && rule.is_some_and(|rule| rule.grows) {
            return Err(Trouble::new(
                class::RETRY,
                code::FULL,
                "the metaserver's disk is nearly full; delete something or add space",
            ));
        }
        // The first commands come before there is a level.
        if let Some(rule) = rule.filter(|rule| rule.level > level::FIRST) {
            self.needs_level(rule.level).await?;
        }
        if self.0.platform.injected(InjectedBug::ConditionBeforeLog)
            && let Some(refusal) = crate::apply::too_early(&Txn::new(self.0.replica.store()), &command)?
        {
            return Ok(Box::new(refusal));
        }
        let registers = matches!(command.body, Some(Body::RegisterSession(_)));
        let registers_disk = matches!(command.body, Some(Body::RegisterDisk(_)));
        let changes_disks =
            matches!(command.body, Some(Body::RegisterDisk(_) | Body::DrainDisks(_) | Body::RemoveDisk(_)));
        let _one = match &command.body {
            Some(Body::RemoveDisk(_)) => Some(self.0.removing.lock().await),
            _ => None,
        };
        match &mut command.body {
            Some(Body::DrainDisks(body)) => self.can_drain(body)?,
            Some(Body::RemoveDisk(body)) => self.can_remove(body).await?,
            Some(Body::SetRedundancy(body)) => self.can_have(body).await?,
            Some(Body::RaiseLevel(body)) => self.can_raise(body.level).await?,
            Some(
                Body::PutObject(PutObject { conditions, .. })
                | Body::CompleteUpload(CompleteUpload { conditions, .. })
                | Body::DeleteObject(DeleteObject { conditions, .. }),
            ) if !conditions.not_etag.is_empty() => self.needs_level(level::OTHER_ETAG).await?,
            Some(Body::CreateVolume(body)) => self.draw_key(body).await?,
            Some(Body::AttachVolume(body)) => {
                if self.level() < level::SAME_VOLUME {
                    // Older replicas would keep another hash of the command.
                    body.only_volume = 0;
                }
                if body.for_maintenance {
                    self.needs_level(level::IDLE_MAINTENANCE).await?;
                }
                self.judge_owner(body)?;
            }
            // As above.
            Some(Body::DetachVolume(body)) if self.level() < level::IDLE_MAINTENANCE => {
                body.is_untidy = false;
                body.unused.clear();
            }
            _ => {}
        }
        let outcome = self.propose(command).await?;
        if changes_disks {
            // Other chunks lack something, and repairs that found no place or no source may find them now. Not before: who
            // asks for work meanwhile would have the order of repairs made from what was.
            self.0.repairs.borrow_mut().try_all_again();
            self.0.agenda.borrow_mut().try_all_again();
        }
        if outcome.volume.is_some() || outcome.trashed_volume.is_some() {
            self.0.volumes_changed.notify_waiters();
        }
        if registers_disk && outcome.refusal == refusal::NONE {
            self.0.census.borrow_mut().begin_again(outcome.number);
        }
        if registers {
            // Its first heartbeat comes a little later; until then this is its sign of life.
            let now = self.0.platform.clock().now();
            let mut liveness = self.0.liveness.borrow_mut();
            liveness.begin(self.0.replica.term(), now);
            liveness.hear_session(outcome.number, now);
        }
        Ok(outcome)
    }

    pub(crate) async fn propose(&self, command: impl Into<Box<Command>>) -> Result<Box<Outcome>, Trouble> {
        let mut command = command.into();
        command.now_ms = self.0.platform.clock().unix_ms();
        Ok(self.0.replica.propose(&command).await?)
    }

    /// A command of the leader itself.
    pub(crate) async fn propose_own(&self, body: Body) -> Result<Box<Outcome>, Trouble> {
        self.propose(Command { body: Some(body), ..Command::default() }).await
    }

    pub(crate) fn cluster(&self) -> Result<ClusterRow, Trouble> {
        let row = Txn::new(self.0.replica.store()).get(&keys::cluster())?;
        row.ok_or_else(|| Trouble::new(class::RETRY, code::OTHER, "the cluster is not initialised yet"))
    }

    /// The cluster's feature level in the applied state; 0 before its first command.
    pub fn level(&self) -> u64 {
        let row: Result<Option<ClusterRow>, StoreFault> = Txn::new(self.0.replica.store()).get(&keys::cluster());
        row.ok().flatten().map_or(0, |row| row.feature_level)
    }

    /// What an older level does not know is not begun in it.
    pub(crate) async fn needs_level(&self, level: u64) -> Result<(), Trouble> {
        if self.level() < level {
            // Only a leader that has applied everything knows: others are behind, or empty.
            self.0.replica.read_barrier().await?;
        }
        let now = self.level();
        if now < level {
            let text = format!("the cluster is at feature level {now} and this needs {level}: bixi cluster finalize");
            return Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text));
        }
        Ok(())
    }

    pub(crate) fn address_of(disks: &BTreeMap<u64, DiskRow>, disk: u64) -> Option<(String, StoreId)> {
        let row = disks.get(&disk)?;
        Some((row.address.clone(), StoreId(row.store)))
    }

    /// Moves made good since this replica started.
    pub fn repaired(&self) -> u64 {
        self.0.repaired.get()
    }

    pub(crate) fn disk_name(disk: u64) -> DiskId {
        DiskId(disk)
    }
}

#[cfg(test)]
mod tests;
