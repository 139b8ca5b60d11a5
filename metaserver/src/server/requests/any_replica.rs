//! Lookups that any replica answers, on the reactor where they arrive (docs/decisions/reads.md).
//!
//! Invariant: the check of a request's rights and all rows of its answer come from one state, which is as new as the leader's was
//! when the query arrived. What this replica cannot answer it refuses, and the client asks the leader.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::injected::{InjectedBug, InjectedBugs};
use platform::work::Work;
use proto::ask::{self, TypedQuery, View};
use proto::keys::{self, table};
use proto::operations::{Ask, Command, Query};
use proto::query::AskObject;
use proto::rows::ClusterRow;
use proto::service::{Answer, Failure, Request, class, code};
use rpc::call::{Call, Reply};
use rpc::peers::{Peers, ReplicaReader};

use super::kms::KmsKeys;
use super::{as_of, lookups};
use crate::apply::trees::exists as is_tree;
use crate::apply::txn::Txn;
use crate::consensus::read_ahead::ReplacedObject;
use crate::consensus::read_index::{CurrentState, ReadRounds};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::Keyring;
use crate::store::shared::{SharedState, StateReader};
use crate::store::{FrozenState, StoreFault};

/// Lets every reactor of the process answer for this replica.
pub(super) fn register(context: &Context, keyring: Keyring) {
    let shared = context.shared_replica.clone();
    let make = move || -> Rc<dyn ReplicaReader> {
        let rounds = Rc::new(ReadRounds::new(shared.clone()));
        Rc::new(Reader { rounds, state: StateReader::default(), keyring: keyring.clone() })
    };
    context.peers.register_reader(context.replica.address(), context.replica.raft_id(), Arc::new(make));
}

/// One replica's reader on one reactor.
struct Reader {
    rounds: Rc<ReadRounds>,
    state: StateReader,
    keyring: Keyring,
}

impl ReplicaReader for Reader {
    fn serve(self: Rc<Self>, peers: Peers, call: Call) -> LocalBoxFuture<'static, Reply> {
        Box::pin(async move {
            let answer = match call.body {
                Request::Query(query) => self.look_up(&peers, query).await.map(Answer::View),
                Request::ReadIndex(ask) => self.rounds.answer(&peers, ask).await.map(Answer::ReadIndex),
                Request::FollowerTerm(_) => self.rounds.replica().follower_term().map(Answer::FollowerTerm),
                _ => unreachable!("`Request::is_for_any_reactor` holds for no other kind"),
            };
            Reply::of(answer.unwrap_or_else(Answer::Failed))
        })
    }

    fn read_ahead<'a>(self: Rc<Self>, platform: &'a Platform, command: &'a Command) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(object) = ReplacedObject::of(command)
                && let Some(state) = self.rounds.replica().state()
            {
                _ = self.state.look_up(platform, state, move |state| object.read(state)).await;
            }
        })
    }
}

impl Reader {
    async fn look_up(&self, peers: &Peers, query: Box<Query>) -> Result<Box<View>, Failure> {
        let platform = peers.platform();
        let _timer = platform.meters().replica_reads.start(platform.clock());
        let CurrentState { state, is_leader_busy } = self.rounds.current_state(peers).await?;
        platform.charge(Work::Lookup, 1);
        let keyring = self.keyring.clone();
        let injected = platform.injected_bugs();
        let earlier_rows = match injected.has(InjectedBug::ReadOfTwoViews) {
            true => Box::pin(self.objects_a_while_ago(platform, state.clone())).await,
            false => Vec::new(),
        };
        let read = move |state: &dyn FrozenState| {
            let mut txn = Txn::new(state);
            earlier_rows.iter().cloned().for_each(|(key, value)| txn.put_bytes(key, value));
            answer(&txn, &query, &keyring, injected)
        };
        let found =
            self.state.look_up(platform, state, read).await.map_err(|fault| MetaServerError::from(fault).failure())?;
        let mut view =
            found.ok_or_else(|| Failure::new(class::ELSEWHERE, code::CONFLICT, "only the leader answers this"))?;
        platform.cover("replica answers a lookup");
        view.is_leader_busy = is_leader_busy;
        Ok(view)
    }

    /// For an injected bug.
    async fn objects_a_while_ago(&self, platform: &Platform, state: SharedState) -> Vec<(Vec<u8>, Vec<u8>)> {
        let objects = |state: &dyn FrozenState| Txn::new(state).scan_prefix(&[table::OBJECT], usize::MAX);
        let rows = self.state.look_up(platform, state, objects).await.unwrap_or_default();
        platform.clock().sleep(std::time::Duration::from_millis(50)).await;
        rows
    }
}

/// `None` for a tree, whose leases are the leader's, and for a standby's bucket whose first copy is not complete.
fn answer(
    txn: &Txn<'_>,
    query: &Query,
    keyring: &Keyring,
    injected: InjectedBugs,
) -> Result<Option<Box<View>>, StoreFault> {
    if let Some(refusal) = lookups::refusal(txn, query)? {
        return Ok(Some(Box::new(refusal)));
    }
    let cluster: Option<ClusterRow> = txn.get(&keys::cluster())?;
    if matches!(query.ask, Some(Ask::Cluster(_))) {
        return Ok(Some(Box::new(ask::Cluster::view(cluster))));
    }
    let bucket = query.ask.as_ref().and_then(lookups::bucket_of);
    if bucket.map_or(Ok(false), |bucket| is_tree(txn, bucket))? {
        return Ok(None);
    }
    let mirrored = bucket.filter(|_| cluster.is_some_and(|cluster| cluster.has_datasets));
    let mut found = as_of::read(txn, mirrored, |state| lookups::answer(state, query, injected))?.map(Box::new);
    if let Some(Ask::Object(AskObject { unwrap_for_origin: Some(origin), key, .. })) = &query.ask
        && let Some(view) = &mut found
    {
        // Why a key cannot be unwrapped is not told here, so the node's name is not needed.
        view.add_data_key(|object| KmsKeys { state: txn, keyring, node: "" }.data_key_of(*origin, key, object));
    }
    Ok(found)
}
