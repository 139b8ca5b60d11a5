//! Metaserver client: finds the leader, keeps a session, makes commands exactly-once.

mod any_replica;
pub mod grants;
pub mod heartbeat;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use crypto::secret::Secret;
use platform::Platform;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Holder, Portion};
use proto::account::Generations;
use proto::ask::{TypedQuery, View};
use proto::event::EventOrigin;
use proto::meta::{ChunkEntry, RegisterSession};
use proto::operations::{Ask, Body, Command, Query};
use proto::outcome::{Outcome, Registered};
use proto::plans::{CheckDisk, DiskChecked, Job, LeaseJobRequest, SealRequest, WriteAdvice};
use proto::refusal::Refusal;
use proto::rows::{BucketKind, RedundancyRow};
use proto::service::{Answer, Failure, Request, class, code};
use proto::tree::lease::Leases;
use proto::volume::AskVolumeKey;
use rpc::call::{CallError, Reply};
use rpc::peers::{Peers, split_address};
use thiserror::Error;
use types::ids::{Partition, RequestId, StoreId, VolumeId};

use crate::owned::Owned;
use crate::tenants::registry::Tenants;

/// How long an operation tries before it gives up.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a seal tries before it gives up.
const SEAL_PATIENCE: Duration = Duration::from_secs(2);
/// How long a disk's inventory check is retried.
const CHECK_PATIENCE: Duration = Duration::from_secs(15);
/// How long one call may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long one inventory check may take: it lists the disk twice, a second apart.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Commands outstanding at once; the metaserver refuses more than 1,024.
const OUTSTANDING_MAX: usize = 512;
/// A tenant may have three quarters of those that others leave.
const TENANT_FACTOR: usize = 3;

/// Why the metaserver did not do what was asked.
#[derive(Debug, Error, Clone)]
pub enum MetaError {
    /// No leader answered in time; the command may or may not have been applied.
    #[error("metaserver unavailable: {0}")]
    Unavailable(String),
    /// This process's session has ended; a new one is being registered.
    #[error("the session has ended")]
    SessionEnded,
    /// The state machine refused the command.
    #[error("refused: {text}")]
    Refused { refusal: Refusal, text: String },
    /// The leader could not serve the request; the failure's class says whether a retry can help.
    #[error("{}", .0.text)]
    Failed(Failure),
}

/// A writer that gives up open chunks when the leader asks for them.
pub(crate) trait ReleasesChunks {
    fn release(&self, chunks: &[u64]);
}

struct MetaClientState {
    peers: Peers,
    name: String,
    addresses: RefCell<Vec<String>>,
    at: Cell<usize>,
    session: Cell<u64>,
    /// Checksum of the certificate authorities that the cluster trusts, and when it was received.
    trust: Cell<(u64, Instant)>,
    admin_addresses: RefCell<Vec<String>>,
    advice: Cell<WriteAdvice>,
    heard_level: Cell<u64>,
    verdicts: RefCell<heartbeat::HeardVerdicts>,
    replica_choice: RefCell<any_replica::ReplicaChoice>,
    /// The cluster's redundancy, as reported in the reply to the last heartbeat.
    redundancy: Cell<Option<RedundancyRow>>,
    redundancy_changed: tokio::sync::Notify,
    /// The writers whose chunks the leader may ask for.
    writers: RefCell<Vec<Weak<dyn ReleasesChunks>>>,
    registering: Cell<bool>,
    next_sequence: Cell<u64>,
    outstanding: RefCell<BTreeSet<u64>>,
    /// The accounts' shares of `outstanding`.
    window: FairBudget,
    changed: tokio::sync::Notify,
    owned: Owned,
    tenants: Arc<Tenants>,
}

/// One process's client of the metaserver. Cheap to clone. Any call fails with `Unavailable` if no leader answers in time.
#[derive(Clone)]
pub struct MetaClient(Rc<MetaClientState>);

/// Held while a task registers the session; dropped when it finishes or is cancelled.
struct Registering(Rc<MetaClientState>);

impl Drop for Registering {
    fn drop(&mut self) {
        self.0.registering.set(false);
    }
}

/// A sequence number in use; dropped when the outcome arrives or the command is cancelled.
struct Ticket {
    inner: Rc<MetaClientState>,
    session: u64,
    sequence: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.inner.session.get() == self.session {
            self.inner.outstanding.borrow_mut().remove(&self.sequence);
            self.inner.changed.notify_waiters();
        }
    }
}

impl MetaClient {
    /// Talks to the replicas at `addresses`; `name` identifies the process to operators.
    pub fn new(peers: Peers, name: &str, addresses: Vec<String>) -> MetaClient {
        MetaClient::with_tenants(peers, name, addresses, Arc::default())
    }

    /// The accounts that this process serves.
    pub fn tenants(&self) -> &Arc<Tenants> {
        &self.0.tenants
    }

    /// The client of a further reactor of a process.
    pub fn with_tenants(peers: Peers, name: &str, addresses: Vec<String>, tenants: Arc<Tenants>) -> MetaClient {
        assert!(!addresses.is_empty(), "a metaserver address is needed");
        let now = peers.platform().clock().now();
        MetaClient(Rc::new(MetaClientState {
            peers,
            name: name.to_owned(),
            addresses: RefCell::new(addresses),
            at: Cell::new(0),
            session: Cell::new(0),
            trust: Cell::new((0, now)),
            admin_addresses: RefCell::default(),
            advice: Cell::default(),
            heard_level: Cell::default(),
            verdicts: RefCell::default(),
            replica_choice: RefCell::default(),
            redundancy: Cell::default(),
            redundancy_changed: tokio::sync::Notify::new(),
            writers: RefCell::default(),
            registering: Cell::new(false),
            next_sequence: Cell::new(1),
            outstanding: RefCell::new(BTreeSet::new()),
            window: FairBudget::with_factor(OUTSTANDING_MAX, TENANT_FACTOR),
            changed: tokio::sync::Notify::new(),
            owned: Owned::default(),
            tenants,
        }))
    }

    /// Adds a replica to those tried when looking for the leader.
    pub fn add_address(&self, address: &str) {
        self.0.addresses.borrow_mut().push(address.to_owned());
    }

    /// The replicas that may lead, as far as is known here.
    pub fn addresses(&self) -> Vec<String> {
        self.0.addresses.borrow().clone()
    }

    /// Replaces the list of replicas. An empty list changes nothing.
    pub fn set_addresses(&self, addresses: Vec<String>) {
        let mut known = self.0.addresses.borrow_mut();
        if !addresses.is_empty() && *known != addresses {
            let at = known[self.0.at.get() % known.len()].clone();
            // Keep pointing at the last known leader.
            self.0.at.set(addresses.iter().position(|address| *address == at).unwrap_or(0));
            *known = addresses;
        }
    }

    /// Removes a metaserver replica from the Raft group permanently.
    ///
    /// Fails if it is the last replica, or if no leader answers in time.
    #[boxed(?Send)]
    pub async fn leave_replica(&self, raft_id: u64) -> Result<(), MetaError> {
        let ask = Request::LeaveReplica(proto::members::LeaveReplica { raft_id });
        self.ask(self.0.peers.new_request(), &ask).await.map(|_| ())
    }

    /// The volumes that the process has attached.
    pub(crate) fn owned(&self) -> &Owned {
        &self.0.owned
    }

    pub fn platform(&self) -> &Platform {
        self.0.peers.platform()
    }

    /// The RPC client of the process.
    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Commands that wait for their outcome.
    pub fn commands_in_flight(&self) -> usize {
        self.0.outstanding.borrow().len()
    }

    /// The present session, 0 = none yet.
    pub fn session(&self) -> u64 {
        self.0.session.get()
    }

    /// Sends a request to the leader, trying the replicas in turn until one answers.
    async fn ask(&self, request: RequestId, body: &Request) -> Result<Reply, MetaError> {
        self.ask_for(request, body, PATIENCE).await
    }

    async fn ask_for(&self, request: RequestId, body: &Request, patience: Duration) -> Result<Reply, MetaError> {
        Ok(self.ask_counting(request, body, patience).await?.0)
    }

    /// The reply, and how many attempts failed before it.
    #[boxed(?Send)]
    async fn ask_counting(
        &self,
        request: RequestId,
        body: &Request,
        patience: Duration,
    ) -> Result<(Reply, usize), MetaError> {
        let clock = self.0.peers.platform().clock();
        let deadline = clock.now() + patience;
        let mut pause = Duration::from_millis(5);
        let mut last = MetaError::Unavailable("no replica answered".to_owned());
        let mut tried = 0;
        while clock.now() < deadline {
            let address = self.likely_leader();
            let timeout = if matches!(body, Request::CheckDisk(_)) { CHECK_TIMEOUT } else { CALL_TIMEOUT };
            let called = self.0.peers.call(&address, StoreId(0), request, body.clone(), Bytes::new(), timeout).await;
            match called {
                Ok(reply) => return Ok((reply, tried)),
                Err(CallError::Refused(failure)) if failure.class == class::ELSEWHERE => {
                    self.turn_to_unknown_leader(&failure.leader_address);
                    // Only the first hint is followed, because an outdated one would lead in a circle.
                    self.pass_over(&address, (failure.code == code::NOT_LEADER && tried == 0).then_some(failure.hint));
                    last = MetaError::Unavailable(failure.text);
                }
                // A writer decides for itself whether it waits for a grant.
                Err(CallError::Refused(failure)) if failure.is_room_coming() && !matches!(body, Request::Grant(_)) => {
                    last = MetaError::Failed(failure)
                }
                Err(CallError::Refused(failure)) if failure.code == code::DELEGATED => {
                    last = MetaError::Failed(failure)
                }
                Err(CallError::Refused(failure)) if failure.class == class::RETRY && failure.code != code::FULL => {
                    last = MetaError::Unavailable(failure.text);
                }
                Err(CallError::Refused(failure)) => return Err(MetaError::Failed(failure)),
                Err(error) => {
                    last = MetaError::Unavailable(error.to_string());
                    self.pass_over(&address, None);
                }
            }
            tried += 1;
            if tried % self.0.addresses.borrow().len() == 0 {
                clock.sleep(pause).await;
                pause = (pause * 2).min(Duration::from_millis(200));
            }
        }
        Err(last)
    }

    fn likely_leader(&self) -> String {
        let addresses = self.0.addresses.borrow();
        addresses[self.0.at.get() % addresses.len()].clone()
    }

    /// Adds a leader that has joined the group since the replicas were last named, and tries it next.
    fn turn_to_unknown_leader(&self, address: &str) {
        let mut addresses = self.0.addresses.borrow_mut();
        if !address.is_empty() && !addresses.iter().any(|known| known == address) {
            self.0.at.set(addresses.len());
            addresses.push(address.to_owned());
        }
    }

    /// Turns from a replica that has failed a call to the one with the Raft id `leader`, or else to the next. It does nothing
    /// if another call has done so, or a late timeout would lead away from the leader that the other call has found.
    fn pass_over(&self, failed: &str, leader: Option<u64>) {
        let addresses = self.0.addresses.borrow();
        if addresses[self.0.at.get() % addresses.len()] == failed {
            let leader = leader.filter(|leader| *leader != 0);
            let named = addresses.iter().position(|address| Some(split_address(address).1) == leader);
            self.0.at.set(named.unwrap_or(self.0.at.get() + 1));
        }
    }

    /// Registers this process start; needed before commands. Idempotent.
    #[boxed(?Send)]
    pub async fn register(&self) -> Result<u64, MetaError> {
        loop {
            if self.0.session.get() != 0 {
                return Ok(self.0.session.get());
            }
            if self.0.registering.replace(true) {
                self.platform().clock().sleep(Duration::from_millis(20)).await;
                continue;
            }
            let _guard = Registering(Rc::clone(&self.0));
            let nonce = self.platform().random().next_u64() | 1;
            let body = Body::RegisterSession(RegisterSession {
                name: self.0.name.clone(),
                nonce,
                known_level: proto::level::CURRENT,
            });
            let command = Command { body: Some(body), ..Command::default() };
            let registered = self.ask(self.0.peers.new_request(), &Request::Propose(Box::new(command))).await;
            let outcome = outcome_of(registered?)?;
            self.0.outstanding.borrow_mut().clear();
            self.0.next_sequence.set(1);
            self.0.session.set(outcome.read::<Registered>().id);
        }
    }

    /// Waits until an account may have another command under way. The caller holds the result until it has the outcome.
    pub(crate) async fn place_in_window(&self, holder: Holder) -> Portion {
        match self.0.window.try_take(holder, 1) {
            Some(place) => place,
            None => Box::pin(self.0.window.take(holder, 1)).await,
        }
    }

    async fn ticket(&self) -> Result<Ticket, MetaError> {
        loop {
            let session = self.register().await?;
            let room = {
                let outstanding = self.0.outstanding.borrow();
                let next = self.0.next_sequence.get();
                let oldest = outstanding.first().copied().unwrap_or(next);
                outstanding.len() < OUTSTANDING_MAX && next - oldest < OUTSTANDING_MAX as u64
            };
            if room {
                let sequence = self.0.next_sequence.get();
                self.0.next_sequence.set(sequence + 1);
                self.0.outstanding.borrow_mut().insert(sequence);
                return Ok(Ticket { inner: Rc::clone(&self.0), session, sequence });
            }
            self.0.changed.notified().await;
        }
    }

    /// The sequence number up to which all outcomes have arrived.
    fn floor(&self) -> u64 {
        let outstanding = self.0.outstanding.borrow();
        outstanding.first().copied().unwrap_or(self.0.next_sequence.get()) - 1
    }

    /// Carries out a command exactly once.
    ///
    /// # Errors
    /// `Refused` when apply decided so; `Unavailable` when the outcome is unknown.
    #[boxed(?Send)]
    pub async fn command(&self, partition: Partition, body: Body) -> Result<Box<Outcome>, MetaError> {
        self.command_at(partition, body, None, None).await
    }

    /// [`MetaClient::command`], refused unless `generations` are current.
    pub(crate) async fn command_at(
        &self,
        partition: Partition,
        body: Body,
        generations: Option<Generations>,
        origin: Option<Box<EventOrigin>>,
    ) -> Result<Box<Outcome>, MetaError> {
        let ticket = self.ticket().await?;
        let proposal =
            self.proposal(&ticket, partition, Command { body: Some(body), generations, origin, ..Command::default() });
        let reply = self.ask(self.0.peers.new_request(), &proposal).await?;
        self.checked_outcome(&ticket, reply)
    }

    /// [`MetaClient::command`], but only in `session`, and for as long as the caller wants to wait.
    ///
    /// # Errors
    /// `SessionEnded` only if the command was certainly not applied. Unless the session keeps its outcomes beyond its
    /// end, the error after an attempt without an answer is `Unavailable`.
    pub(crate) async fn command_in_session(
        &self,
        session: u64,
        partition: Partition,
        body: Body,
        leases: Option<Leases>,
        patience: Duration,
    ) -> Result<Box<Outcome>, MetaError> {
        let ticket =
            self.ticket().await.ok().filter(|ticket| ticket.session == session).ok_or(MetaError::SessionEnded)?;
        let proposal = self.proposal(&ticket, partition, Command { body: Some(body), leases, ..Command::default() });
        let (reply, failed_attempts) = self.ask_counting(self.0.peers.new_request(), &proposal, patience).await?;
        let is_certain =
            matches!(&reply.answer, Answer::Outcome(outcome) if outcome.refusal() == Some(Refusal::NeverApplied));
        match self.checked_outcome(&ticket, reply) {
            Err(MetaError::SessionEnded) if failed_attempts > 0 && !is_certain => {
                Err(MetaError::Unavailable("the session ended before the outcome was known".into()))
            }
            outcome => outcome,
        }
    }

    fn proposal(&self, ticket: &Ticket, partition: Partition, command: Command) -> Request {
        Request::Propose(Box::new(Command {
            session: ticket.session,
            sequence: ticket.sequence,
            floor: self.floor().min(ticket.sequence - 1),
            partition: u32::from(partition.0),
            ..command
        }))
    }

    fn checked_outcome(&self, ticket: &Ticket, reply: Reply) -> Result<Box<Outcome>, MetaError> {
        match outcome_of(reply) {
            Err(MetaError::Refused { refusal: Refusal::NoSession | Refusal::NeverApplied, .. }) => {
                if self.0.session.get() == ticket.session {
                    tracing::warn!(session = ticket.session, "session has ended, registering again");
                    self.0.session.set(0);
                }
                Err(MetaError::SessionEnded)
            }
            other => other,
        }
    }

    /// A linearizable read.
    pub async fn query<Q: TypedQuery>(&self, query: Q) -> Result<Q::Answer, MetaError> {
        Ok(Q::answer(*self.view(query.into()).await?))
    }

    /// [`MetaClient::query`] with the answer as it was sent.
    #[boxed(?Send)]
    pub(crate) async fn view(&self, ask: Ask) -> Result<Box<View>, MetaError> {
        self.look_up(query_of(ask)).await
    }

    /// [`MetaClient::query`] for as long as the caller wants to wait.
    pub(crate) async fn query_within<Q: TypedQuery>(
        &self,
        query: Q,
        patience: Duration,
    ) -> Result<Q::Answer, MetaError> {
        Ok(Q::answer(*self.send_query(query_of(query.into()), patience).await?))
    }

    /// [`MetaClient::view`] about a bucket of this kind, answered only if `generations` are current.
    #[boxed(?Send)]
    pub(crate) async fn view_in_bucket(
        &self,
        kind: BucketKind,
        ask: Ask,
        generations: Option<Generations>,
    ) -> Result<Box<View>, MetaError> {
        let query = Query { generations, ..query_of(ask) };
        match kind {
            BucketKind::Flat => self.look_up(query).await,
            BucketKind::Tree => self.send_query(query, PATIENCE).await,
        }
    }

    /// Sends a lookup to any replica while the leader is busy. All else goes to the leader, as does what that replica refuses.
    async fn look_up(&self, query: Query) -> Result<Box<View>, MetaError> {
        if !query.is_lookup() {
            return self.send_query(query, PATIENCE).await;
        }
        let answered = match self.replica_for_lookups() {
            Some(replica) => Box::pin(self.ask_any_replica(&replica, query.clone())).await,
            None => None,
        };
        let view = match answered {
            Some(view) => view,
            None => self.send_query(query, PATIENCE).await?,
        };
        self.0.replica_choice.borrow_mut().is_leader_busy = view.is_leader_busy;
        Ok(view)
    }

    async fn send_query(&self, mut query: Query, patience: Duration) -> Result<Box<View>, MetaError> {
        query.follower_terms = self.0.peers.follower_terms().get();
        match self.ask_for(self.0.peers.new_request(), &Request::Query(Box::new(query)), patience).await?.answer {
            Answer::View(view) => Ok(view),
            _ => Err(unexpected_answer()),
        }
    }

    /// Fences and seals a chunk. `release` declares that no later commit of this session will name the chunk. It tries
    /// only briefly, and the caller decides when to ask again.
    ///
    /// Fails if too few shards answer, or if no leader answers in time.
    #[boxed(?Send)]
    pub async fn seal(&self, chunk: u64, release: bool) -> Result<ChunkEntry, MetaError> {
        let ask = Request::SealChunk(SealRequest { chunk, session: self.session(), release });
        match self.ask_for(self.0.peers.new_request(), &ask, SEAL_PATIENCE).await?.answer {
            Answer::Chunks(list) => list.chunks.into_iter().next().ok_or_else(unexpected_answer),
            _ => Err(unexpected_answer()),
        }
    }

    /// Reports the last job (a move, or the chunk that was compacted) and asks for another.
    pub async fn lease_job(&self, report: LeaseJobRequest) -> Result<Box<Job>, MetaError> {
        let ask = Request::LeaseJob(LeaseJobRequest { executor: self.0.name.clone(), ..report });
        match self.ask(self.0.peers.new_request(), &ask).await?.answer {
            Answer::Job(job) => Ok(job),
            _ => Err(unexpected_answer()),
        }
    }

    /// Asks the leader to compare one page of a disk's inventory with the metadata.
    ///
    /// # Errors
    /// The disk does not answer, no leader in time.
    #[boxed(?Send)]
    pub async fn check_disk(&self, disk: u64, after: u64) -> Result<DiskChecked, MetaError> {
        let ask = Request::CheckDisk(CheckDisk { disk, after });
        match self.ask_for(self.0.peers.new_request(), &ask, CHECK_PATIENCE).await?.answer {
            Answer::DiskChecked(checked) => Ok(checked),
            _ => Err(unexpected_answer()),
        }
    }

    /// The key of an encrypted volume, and the key's id.
    ///
    /// # Errors
    /// The leader lacks the root key that wraps it; no leader in time.
    pub async fn volume_key(&self, volume: VolumeId) -> Result<(Vec<u8>, Secret<Vec<u8>>), MetaError> {
        let ask = Request::VolumeKey(AskVolumeKey { volume: volume.0 });
        match self.ask(self.0.peers.new_request(), &ask).await?.answer {
            Answer::VolumeKey(reply) => Ok((reply.number, Secret::new(reply.key))),
            _ => Err(unexpected_answer()),
        }
    }

    /// Sends a request of the metadata's backup to the leader.
    ///
    /// # Errors
    /// It is refused; no leader in time.
    #[boxed(?Send)]
    pub async fn ask_for_backup(&self, request: Request) -> Result<Reply, MetaError> {
        self.ask(self.0.peers.new_request(), &request).await
    }

    /// A command that needs no session (cluster, disks).
    ///
    /// # Errors
    /// See [`MetaClient::command`].
    #[boxed(?Send)]
    pub async fn bare_command(&self, body: Body) -> Result<Box<Outcome>, MetaError> {
        let command = Command { body: Some(body), ..Command::default() };
        outcome_of(self.ask(self.0.peers.new_request(), &Request::Propose(Box::new(command))).await?)
    }
}

fn unexpected_answer() -> MetaError {
    MetaError::Failed(Failure::new(
        class::GIVE_UP,
        code::OTHER,
        "the metaserver answered something else than was asked",
    ))
}

fn outcome_of(reply: Reply) -> Result<Box<Outcome>, MetaError> {
    let Answer::Outcome(outcome) = reply.answer else { return Err(unexpected_answer()) };
    match outcome.refusal() {
        None => Ok(outcome),
        Some(refusal) => Err(MetaError::Refused { refusal, text: outcome.text().to_owned() }),
    }
}

fn query_of(ask: Ask) -> Query {
    let known_level = if matches!(ask, Ask::Cluster(_)) { proto::level::CURRENT } else { 0 };
    Query { ask: Some(ask), known_level, ..Query::default() }
}

#[cfg(test)]
mod tests {
    use platform::sim::{SimOptions, Simulation};
    use proto::plans::{Heartbeat, HeartbeatAck};
    use proto::service::{Answer, Failure, class, code};
    use types::ids::ClusterId;

    use super::{Duration, MetaClient, Peers, Rc, Reply};

    #[test]
    fn a_leader_that_has_just_joined_is_found_through_a_follower() {
        let simulation = Simulation::new(1, SimOptions::default());
        let peers = Peers::new(simulation.node("host"), ClusterId(1), b"secret".to_vec());
        let not_leader = Failure::new(class::ELSEWHERE, code::NOT_LEADER, "not the leader");
        let refusal = Answer::Failed(Failure { hint: 4, leader_address: "d#4".to_owned(), ..not_leader });
        for (address, answer) in [("a#1", refusal), ("d#4", Answer::HeartbeatAck(Box::<HeartbeatAck>::default()))] {
            peers.register_local(address, Rc::new(move |_| Box::pin(std::future::ready(Reply::of(answer.clone())))));
        }
        let meta = MetaClient::new(peers, "host", vec!["a#1".to_owned()]);
        let story = async move { meta.send_heartbeat(Heartbeat::default()).await.is_ok() };
        assert!(simulation.run(story, Duration::from_secs(1)).expect("the story ends"));
    }
}
