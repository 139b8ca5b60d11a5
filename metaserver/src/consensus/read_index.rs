//! Makes a read of any replica linearizable, on any reactor (docs/decisions/reads.md).
//!
//! ```text
//! query arrives -> ask the leader for its commit index -> wait until that is applied here -> read
//!                  the leader first confirms that it leads, by the terms of a majority
//! ```
//!
//! Invariants: a query uses only an index that was asked for after it had arrived. Each reactor has one round under way at most, and
//! the queries that arrive meanwhile share the next one. No replica's own reactor takes part, unless one has entries to apply.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use platform::injected::InjectedBug;
use platform::reactor::remote::Remote;
use proto::plans::MetaStateRequest;
use proto::query::FollowerTerm;
use proto::read_index::{AskReadIndex, ReadIndex};
use proto::service::{Answer, Failure, Request, class, code};
use raft::StateRole;
use rpc::peers::Peers;
use tokio::sync::oneshot;
use types::ids::StoreId;

use super::leader_load::LeaderLoad;
use super::published::{Published, Role, Status};
use super::replica::{Core, Replica, ReplicaShared};
use crate::store::shared::SharedState;

/// How long another replica may take to answer. The call is then only dropped, because a timeout of its own could close a connection
/// that Raft uses too.
const ANSWER_MAX: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A leader asks another follower first the next time, if one has taken longer than this.
const SLOW_ANSWER: Duration = Duration::from_millis(5);
/// A replica that needs longer to apply the index lags, and passes its queries on.
const LAG_MAX: Duration = Duration::from_millis(100);

/// A replica as other reactors know it. It is thread-safe.
#[derive(Clone)]
pub(crate) struct SharedReplica {
    published: Published,
    load: LeaderLoad,
    replica: Remote<Weak<ReplicaShared>>,
}

/// A state that has every change which was acknowledged before it was asked for.
pub(crate) struct CurrentState {
    pub state: SharedState,
    pub is_leader_busy: bool,
}

type Waiter = oneshot::Sender<Result<ReadIndex, Failure>>;

/// The rounds of one reactor.
pub(crate) struct ReadRounds {
    shared: SharedReplica,
    /// The queries that wait for the next round.
    waiting: RefCell<Vec<Waiter>>,
    is_running: Cell<bool>,
    /// Which of the other voters a leader asks first.
    first_asked: Cell<usize>,
}

impl Replica {
    /// The leader's reactor counts as busy when it works for `busy_percent` of the time.
    pub(crate) fn share(&self, busy_percent: u32) -> SharedReplica {
        let platform = &self.0.platform;
        SharedReplica {
            published: self.0.published.clone(),
            load: LeaderLoad::new(platform.reactor().clone(), busy_percent, platform.clock().now()),
            replica: Remote::new(platform, Rc::downgrade(&self.0)),
        }
    }

    /// Returns when the entry is applied, or after [`LAG_MAX`].
    async fn wait_for_entry(&self, entry: ReadIndex) {
        let (sender, applied) = oneshot::channel();
        self.0.core.borrow_mut().awaited_entries.push((entry, sender));
        self.0.work.notify_one();
        _ = self.0.platform.clock().timeout(LAG_MAX, applied).await;
    }
}

impl Core {
    /// A follower would otherwise learn of a commit only with the leader's next message. If its log has the same term at that index,
    /// it has the committed entries.
    pub(super) fn commit_awaited_entries(&mut self) {
        if self.raw.raft.state == StateRole::Follower && self.recovery.is_none() {
            for (entry, _) in &self.awaited_entries {
                self.raw.raft.raft_log.maybe_commit(entry.index, entry.term);
            }
        }
    }

    /// Ends the waits for the entries that are applied and published.
    pub(super) fn release_awaited_entries(&mut self) {
        self.awaited_entries.retain(|(entry, waiter)| entry.index > self.applied && !waiter.is_closed());
    }
}

impl SharedReplica {
    /// For the leader's own reactor.
    pub(crate) fn is_leader_busy(&self, now: platform::clock::Instant) -> bool {
        self.load.is_busy(now, 0)
    }

    /// The state as it is, however old. `None` if the replica has stopped.
    pub(crate) fn state(&self) -> Option<SharedState> {
        self.published.look(|status| status.state.clone())
    }

    /// The replica's term, if it follows a leader.
    pub(crate) fn follower_term(&self) -> Result<FollowerTerm, Failure> {
        self.published.look(|status| match status.progress.role {
            Role::Follower(_) => Ok(FollowerTerm { raft_id: status.raft_id, term: status.progress.term }),
            _ => Err(cannot_answer("it follows no leader")),
        })
    }

    fn index_of(&self, peers: &Peers, leader: &Status, query_count: u64) -> ReadIndex {
        let is_leader_busy = self.load.is_busy(peers.platform().clock().now(), query_count);
        ReadIndex { index: leader.progress.committed, term: leader.progress.term, is_leader_busy }
    }
}

impl ReadRounds {
    pub(crate) fn new(shared: SharedReplica) -> ReadRounds {
        ReadRounds { shared, waiting: RefCell::default(), is_running: Cell::new(false), first_asked: Cell::new(0) }
    }

    pub(crate) fn replica(&self) -> &SharedReplica {
        &self.shared
    }

    /// Fails if no leader confirms an index, or this replica lags behind it.
    pub(crate) async fn current_state(self: &Rc<Self>, peers: &Peers) -> Result<CurrentState, Failure> {
        let followers = peers.follower_terms().get();
        let mut status = self.shared.published.get();
        // A leader whose process holds a majority needs no round.
        let read = if status.is_confirmed_by(&followers) && status.progress.applied >= status.progress.committed {
            self.shared.index_of(peers, &status, 1)
        } else {
            let read = self.next_round(peers).await?;
            status = self.shared.published.get();
            read
        };
        let has_applied =
            status.progress.applied >= read.index || peers.platform().injected(InjectedBug::ReadIndexNotAwaited);
        let state = status.state.filter(|_| has_applied).ok_or_else(|| cannot_answer("it lags behind the leader"))?;
        Ok(CurrentState { state, is_leader_busy: read.is_leader_busy })
    }

    /// The leader's answer to another replica.
    pub(crate) async fn answer(self: &Rc<Self>, peers: &Peers, ask: AskReadIndex) -> Result<ReadIndex, Failure> {
        let status = self.shared.published.get();
        if status.progress.role != Role::Leader {
            return Err(cannot_answer("it does not lead"));
        }
        let read = self.shared.index_of(peers, &status, ask.query_count);
        if status.is_confirmed_by(&ask.follower_terms) { Ok(read) } else { self.next_round(peers).await }
    }

    async fn next_round(self: &Rc<Self>, peers: &Peers) -> Result<ReadIndex, Failure> {
        let (sender, answer) = oneshot::channel();
        self.waiting.borrow_mut().push(sender);
        if !self.is_running.replace(true) {
            peers.platform().tasks().spawn(Rc::clone(self).run(peers.clone()));
        }
        answer.await.map_err(|_| cannot_answer("its process is stopping"))?
    }

    async fn run(self: Rc<Self>, peers: Peers) {
        let answer = |waiters: Vec<Waiter>, read: &Result<ReadIndex, Failure>| {
            waiters.into_iter().for_each(|waiter| _ = waiter.send(read.clone()));
        };
        while !self.waiting.borrow().is_empty() {
            let waiters = self.waiting.take();
            let read = self.round(&peers, waiters.len() as u64).await;
            answer(waiters, &read);
            if peers.platform().injected(InjectedBug::ReadIndexAskedEarlier) {
                peers.platform().clock().sleep(LAG_MAX / 5).await;
                answer(self.waiting.take(), &read);
            }
        }
        self.is_running.set(false);
    }

    /// Gets a confirmed index, and gives the replica some time to apply it.
    async fn round(&self, peers: &Peers, query_count: u64) -> Result<ReadIndex, Failure> {
        let platform = peers.platform();
        let follower_terms = peers.follower_terms().get();
        let status = self.shared.published.get();
        let read = match status.progress.role {
            Role::Leader => {
                self.confirm(peers, &status, follower_terms).await?;
                self.shared.index_of(peers, &status, query_count)
            }
            Role::Follower(leader) => {
                match call(peers, &status, leader, Request::ReadIndex(AskReadIndex { follower_terms, query_count }))
                    .await
                {
                    // Raft takes term 0 for that of any entry beyond its log.
                    Some(Answer::ReadIndex(read)) if read.term != 0 => read,
                    _ => return Err(cannot_answer("its leader names no index")),
                }
            }
            Role::Undecided => return Err(cannot_answer("it knows no leader")),
        };
        if self.shared.published.look(|status| status.progress.applied < read.index)
            && !platform.injected(InjectedBug::ReadIndexNotAwaited)
        {
            platform.cover("replica waits for its read index");
            let wait = move |replica: Weak<ReplicaShared>| async move {
                if let Some(replica) = replica.upgrade() {
                    Replica(replica).wait_for_entry(read).await;
                }
            };
            // The replica's reactor may stand still, and then cannot end the wait itself.
            _ = platform.clock().timeout(LAG_MAX, self.shared.replica.call(platform, wait)).await;
        }
        Ok(read)
    }

    /// Asks one voter after the other for its term, until a majority is in the leader's.
    async fn confirm(&self, peers: &Peers, leader: &Status, mut terms: Vec<FollowerTerm>) -> Result<(), Failure> {
        let clock = peers.platform().clock();
        if peers.platform().injected(InjectedBug::ReadIndexUnconfirmed) {
            return Ok(());
        }
        let others: Vec<u64> = leader.members.voters().filter(|voter| *voter != leader.raft_id).collect();
        let first = self.first_asked.get();
        for turn in first..first + others.len() {
            let voter = others[turn % others.len()];
            if leader.is_confirmed_by(&terms) || terms.iter().any(|known| known.raft_id == voter) {
                continue;
            }
            let asked = clock.now();
            let term = match call(peers, leader, voter, Request::FollowerTerm(MetaStateRequest {})).await {
                Some(Answer::FollowerTerm(term)) => Some(term),
                _ => None,
            };
            if term.is_none() || clock.now() > asked + SLOW_ANSWER {
                self.first_asked.set((turn + 1) % others.len());
            }
            terms.extend(term);
        }
        leader.is_confirmed_by(&terms).then_some(()).ok_or_else(|| cannot_answer("no majority confirms that it leads"))
    }
}

async fn call(peers: &Peers, own: &Status, raft_id: u64, body: Request) -> Option<Answer> {
    let address = own.members.addresses.get(&raft_id)?;
    let call = peers.call(address, StoreId(raft_id), peers.new_request(), body, Bytes::new(), CALL_TIMEOUT);
    Some(peers.platform().clock().timeout(ANSWER_MAX, call).await.ok()?.ok()?.answer)
}

fn cannot_answer(why: &str) -> Failure {
    Failure::new(class::ELSEWHERE, code::NOT_LEADER, format!("this replica cannot answer: {why}"))
}
