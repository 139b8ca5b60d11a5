//! The RPC client: calls its own reactor by function call, other reactors by message, other processes over connections.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crypto::sealing_key::SealingKeys;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::clock::{Elapsed, Instant};
use platform::injected::InjectedBug;
use platform::reactor::remote::Remote;
use platform::reactor::{Reactor, ReactorEnded};
use platform::shared::Shared;
use platform::spans::CallSpan;
use platform::tls::MutualTls;
use proto::operations::Command;
use proto::roles::Roles;
use proto::sealing::SealingRow;
use proto::service::{Answer, Request, RequestMessage};
use proto::traffic_class::TrafficClass;
use types::ids::{ClusterId, RequestId, StoreId};

use crate::call::{Call, CallError, Handler, Reply, run};
use crate::connection::Answered;
use crate::follower_terms::FollowerTerms;
use crate::incarnation::{Incarnation, superseded};
use crate::links::{Links, Opener};
use crate::node_secrets::NodeSecrets;
use crate::replica_readers::{MakeReader, Registry, ReplicaReaders};
use crate::request;
use crate::revocations::Revocations;
use crate::watch::{Queueing, Watch};

/// The machine part of an address `HOST:PORT#REPLICA` (16 hex digits; one process may hold several
/// replicas), and the replica, 0 = none.
pub fn split_address(address: &str) -> (&str, u64) {
    match address.split_once('#') {
        Some((machine, replica)) => (machine, u64::from_str_radix(replica, 16).unwrap_or(0)),
        None => (address, 0),
    }
}

/// The store or replica that a call is meant for: the one that it names, or else the one in its address.
fn addressee(address: &str, store: StoreId) -> StoreId {
    if store.0 == 0 { StoreId(split_address(address).1) } else { store }
}

/// Calls inside the process that take longer than this are logged.
const SLOW: Duration = Duration::from_secs(1);

/// Which reactor of this process serves which address.
type Routes = Shared<BTreeMap<String, Remote<Handler>>>;

/// Serves the calls of one replica for which `Request::is_for_any_reactor` holds.
pub trait ReplicaReader {
    /// `peers` are those of the reactor on which the reader was made.
    fn serve(self: Rc<Self>, peers: Peers, call: Call) -> LocalBoxFuture<'static, Reply>;

    /// Brings the rows that a command will need into the cache.
    fn read_ahead<'a>(self: Rc<Self>, platform: &'a Platform, command: &'a Command) -> LocalBoxFuture<'a, ()>;
}

/// A call as its caller states it.
pub struct Outbound<'a> {
    pub address: &'a str,
    pub store: StoreId,
    pub request: RequestId,
    pub body: Request,
    pub payload: Bytes,
    /// It fails when the callee is to blame for this long; see [`Watch`].
    pub timeout: Duration,
    pub class: TrafficClass,
    /// A watch of the caller's, beside that of the timeout.
    pub watch: Option<&'a Watch>,
}

struct PeersState {
    platform: Platform,
    cluster: Cell<ClusterId>,
    secret: Vec<u8>,
    tls: Option<MutualTls>,
    incarnation: Incarnation,
    follower_terms: OnceCell<FollowerTerms>,
    revocations: OnceCell<Revocations>,
    node_secrets: OnceCell<NodeSecrets>,
    readers: ReplicaReaders<dyn ReplicaReader>,
    /// See [`Peers::use_helpers`].
    helpers: OnceCell<Arc<[Remote<Peers>]>>,
    local: RefCell<BTreeMap<String, Handler>>,
    /// Present once the process has several reactors.
    routes: OnceCell<Routes>,
    redirect: RefCell<Option<Rc<str>>>,
    links: Links,
    queueing: Rc<Queueing>,
    next_request: Cell<u64>,
}

/// The calling side of a reactor. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Rc<PeersState>);

/// What another reactor of the process needs to make its own [`Peers`].
#[derive(Clone)]
pub struct SharedPeers {
    cluster: ClusterId,
    secret: Vec<u8>,
    tls: Option<MutualTls>,
    incarnation: Incarnation,
    follower_terms: FollowerTerms,
    revocations: Revocations,
    node_secrets: NodeSecrets,
    readers: Registry<Rc<dyn ReplicaReader>>,
    helpers: OnceCell<Arc<[Remote<Peers>]>>,
    routes: Routes,
}

impl SharedPeers {
    /// The calling side of the reactor of `platform`. It has its own connections to other processes.
    pub fn on(self, platform: &Platform) -> Peers {
        let peers = Peers::in_incarnation(platform.clone(), self.cluster, self.secret, self.tls, self.incarnation);
        peers.0.routes.get_or_init(|| self.routes);
        peers.0.follower_terms.get_or_init(|| self.follower_terms);
        peers.0.revocations.get_or_init(|| self.revocations);
        peers.0.node_secrets.get_or_init(|| self.node_secrets);
        peers.0.readers.join(self.readers);
        if let Some(helpers) = self.helpers.into_inner() {
            peers.0.helpers.get_or_init(|| helpers);
        }
        peers
    }
}

impl Peers {
    /// Calls made by this process are of `cluster` and prove `secret`.
    pub fn new(platform: Platform, cluster: ClusterId, secret: Vec<u8>) -> Peers {
        Peers::secured(platform, cluster, secret, None)
    }

    /// As [`Peers::new`], and calls that leave the process go through mutual TLS.
    pub fn secured(platform: Platform, cluster: ClusterId, secret: Vec<u8>, tls: Option<MutualTls>) -> Peers {
        Peers::in_incarnation(platform, cluster, secret, tls, Incarnation::default())
    }

    /// As [`Peers::secured`], for a cluster whose metadata may have been recovered.
    pub fn in_incarnation(
        platform: Platform,
        cluster: ClusterId,
        secret: Vec<u8>,
        tls: Option<MutualTls>,
        incarnation: Incarnation,
    ) -> Peers {
        let first = platform.random().next_u64() & 0xffff_ffff_0000_0000;
        Peers(Rc::new(PeersState {
            platform,
            cluster: Cell::new(cluster),
            secret,
            tls,
            incarnation,
            follower_terms: OnceCell::new(),
            revocations: OnceCell::new(),
            node_secrets: OnceCell::new(),
            readers: ReplicaReaders::new(),
            helpers: OnceCell::new(),
            local: RefCell::new(BTreeMap::new()),
            routes: OnceCell::new(),
            redirect: RefCell::new(None),
            links: Links::default(),
            queueing: Rc::default(),
            next_request: Cell::new(first),
        }))
    }

    /// The platform this process runs on.
    pub fn platform(&self) -> &Platform {
        &self.0.platform
    }

    /// The cluster this process belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster.get()
    }

    pub fn secret(&self) -> Vec<u8> {
        self.0.secret.clone()
    }

    pub fn incarnation(&self) -> &Incarnation {
        &self.0.incarnation
    }

    pub fn follower_terms(&self) -> &FollowerTerms {
        self.0.follower_terms.get_or_init(FollowerTerms::default)
    }

    pub fn revocations(&self) -> &Revocations {
        self.0.revocations.get_or_init(Revocations::default)
    }

    pub fn node_secrets(&self) -> &NodeSecrets {
        self.0.node_secrets.get_or_init(NodeSecrets::default)
    }

    /// Unwraps the keys of the row. `None` if this process lacks their node secret, or if the row is damaged.
    pub fn sealing_keys(&self, row: &SealingRow) -> Option<SealingKeys> {
        self.node_secrets().open(&self.0.secret, row)
    }

    /// A checksum of the trusted certificate authorities, equal in all processes that trust the same ones; 0 without
    /// TLS.
    pub fn trust(&self) -> u64 {
        self.0.tls.as_ref().map_or(0, MutualTls::trust)
    }

    /// The certificates of this process; a standalone server has none.
    pub fn tls(&self) -> Option<&MutualTls> {
        self.0.tls.as_ref()
    }

    /// Makes calls to `address` function calls to `handler`. The whole address must match.
    pub fn register_local(&self, address: &str, handler: Handler) {
        if let Some(routes) = self.0.routes.get() {
            routes.lock().insert(address.to_owned(), self.for_other_reactors(&handler));
        }
        self.0.local.borrow_mut().insert(address.to_owned(), handler);
    }

    /// Lets every reactor of the process serve a replica's reads. It replaces the earlier replica of this address.
    pub fn register_reader(&self, address: &str, raft_id: u64, make: MakeReader<Rc<dyn ReplicaReader>>) {
        self.0.readers.register(address, [raft_id, split_address(address).1], make);
    }

    /// The reader on this reactor that serves `body` for the replica of that number, if there is one.
    pub fn reader_for(&self, replica: u64, body: &Request) -> Option<Rc<dyn ReplicaReader>> {
        body.is_for_any_reactor().then(|| self.0.readers.get(replica))?
    }

    /// A handler for another reactor than the replicas'. It serves their reads itself, reads ahead for their commands, and leaves all
    /// other work to `rest`.
    pub fn serving_readers(self, rest: Handler) -> Handler {
        Rc::new(move |call| match self.reader_for(call.store.0, &call.body) {
            Some(reader) => reader.serve(self.clone(), call),
            None if matches!(call.body, Request::Propose(_)) => {
                let peers = self.clone();
                let rest = Rc::clone(&rest);
                Box::pin(async move {
                    peers.before_passing_on(call.store, &call.body).await;
                    rest(call).await
                })
            }
            None => rest(call),
        })
    }

    /// Lets the reactor of the metadata's replicas leave to `others` what need not be done on it: its calls to other replicas, and
    /// reading ahead. It holds for the reactors that are shared with from now on. Fails if the process is stopping.
    pub async fn use_helpers(&self, others: &[Reactor]) -> Result<(), ReactorEnded> {
        let start = others.iter().map(|reactor| {
            let shared = self.share();
            self.0.platform.run_on(reactor, |platform| std::future::ready(Remote::new(platform, shared.on(platform))))
        });
        let helpers = futures_util::future::try_join_all(start).await?;
        self.0.helpers.get_or_init(|| helpers.into());
        Ok(())
    }

    /// The same `number` gives the same helper, so that calls through it keep their order. `None` without helpers.
    pub fn helper(&self, number: usize) -> Option<&Remote<Peers>> {
        let helpers = self.0.helpers.get()?;
        helpers.get(number.checked_rem(helpers.len())?)
    }

    /// Reads the rows of a command on this reactor, so that a replica finds them cached.
    pub async fn read_ahead(&self, replica: StoreId, command: &Command) {
        if let Some(reader) = self.0.readers.get(replica.0) {
            reader.read_ahead(&self.0.platform, command).await;
        }
    }

    /// With helpers, a replica leaves reading ahead to the reactor that passes it a command.
    async fn before_passing_on(&self, replica: StoreId, body: &Request) {
        if let (Request::Propose(command), Some(_)) = (body, self.helper(0)) {
            self.read_ahead(replica, command).await;
        }
    }

    /// The handler that is registered here for `address`.
    pub fn local_handler(&self, address: &str) -> Option<Handler> {
        self.0.local.borrow().get(address).cloned()
    }

    /// Whether a handler is registered here for `address`.
    pub fn is_local(&self, address: &str) -> bool {
        self.0.local.borrow().contains_key(address)
    }

    /// Whether this reactor or another one of the process serves `address`.
    pub fn is_in_process(&self, address: &str) -> bool {
        self.is_local(address) || self.0.routes.get().is_some_and(|routes| routes.lock().contains_key(address))
    }

    /// Makes the addresses that are served here, now or later, reachable from other reactors.
    pub fn share(&self) -> SharedPeers {
        let routes = self.0.routes.get_or_init(|| {
            let routes = Routes::default();
            for (address, handler) in self.0.local.borrow().iter() {
                routes.lock().insert(address.to_owned(), self.for_other_reactors(handler));
            }
            routes
        });
        SharedPeers {
            cluster: self.cluster(),
            secret: self.secret(),
            tls: self.0.tls.clone(),
            incarnation: self.0.incarnation.clone(),
            revocations: self.revocations().clone(),
            node_secrets: self.node_secrets().clone(),
            follower_terms: self.follower_terms().clone(),
            readers: self.0.readers.registry().clone(),
            helpers: self.0.helpers.clone(),
            routes: routes.clone(),
        }
    }

    fn for_other_reactors(&self, handler: &Handler) -> Remote<Handler> {
        let clock = self.0.platform.clock().clone();
        let handler = Rc::clone(handler);
        let logged: Handler = Rc::new(move |call| {
            let clock = clock.clone();
            let handler = Rc::clone(&handler);
            Box::pin(async move { run(clock, SLOW, &handler, call).await })
        });
        Remote::new(&self.0.platform, logged)
    }

    /// Sends every call to `address`, if one is given. The parts of a standalone server have no addresses of their own.
    pub fn redirect_all(&self, address: Option<String>) {
        self.0.redirect.replace(address.map(Rc::from));
    }

    /// The id for a new call: of the request that the running task works for, else a fresh one.
    pub fn new_request(&self) -> RequestId {
        if let Some(request) = request::current() {
            return request;
        }
        let id = self.0.next_request.get();
        self.0.next_request.set(id + 1);
        RequestId(id)
    }

    /// A watch for calls that name it in their [`Outbound`].
    pub fn watch(&self) -> Watch {
        Watch::new(&self.0.platform, &self.0.queueing)
    }

    /// Whether requests of this reactor have waited for the network shortly before `moment`, or after it.
    pub fn was_link_full_at(&self, moment: Instant) -> bool {
        self.0.queueing.was_link_full_at(moment)
    }

    /// Runs `future`, but drops it `limit` after this reactor was last seen to wait for its own link, or after now if that is later.
    /// It is for a wait behind writes that a full link may hold up for any time.
    pub async fn timeout_after_sending<F: Future>(&self, limit: Duration, future: F) -> Result<F::Output, Elapsed> {
        let clock = self.0.platform.clock();
        let mut future = pin!(future);
        let mut left = limit;
        loop {
            if let Ok(output) = clock.timeout(left, &mut future).await {
                return Ok(output);
            }
            let end = self.0.queueing.last_sending().map(|last| last + limit).filter(|end| *end > clock.now());
            left = end.ok_or(Elapsed(limit))?.saturating_since(clock.now());
        }
    }

    /// Calls `address` in the request's usual traffic class, and waits for the answer until the callee is to blame for `timeout`.
    ///
    /// # Errors
    /// See [`CallError`]; a refusal of the other side is an error too.
    pub fn call<'a>(
        &'a self,
        address: &'a str,
        store: StoreId,
        request: RequestId,
        body: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Reply, CallError>> {
        let class = body.traffic_class(payload.len());
        self.send(Outbound { address, store, request, body, payload, timeout, class, watch: None })
    }

    /// Like [`Peers::call`], in a traffic class and under a watch of the caller's choice.
    pub fn send<'a>(&'a self, call: Outbound<'a>) -> LocalBoxFuture<'a, Result<Reply, CallError>> {
        Box::pin(async move {
            let Outbound { request, timeout, class, .. } = call;
            let clock = self.0.platform.clock();
            let started = clock.now();
            let redirect = self.0.redirect.borrow().clone();
            let address = redirect.as_deref().unwrap_or(call.address);
            let name = call.body.name();
            let watch = self.watch();
            let work = pin!(self.dispatch(Outbound { address, ..call }, &watch));
            let outcome = watch.timeout(timeout, work).await;
            self.0.platform.call_spans().record(request, || CallSpan {
                name,
                address: address.to_owned(),
                during: started..clock.now(),
                failed: !matches!(&outcome, Ok(Ok(reply)) if !matches!(reply.answer, Answer::Failed(_))),
            });
            let reply = match outcome {
                Ok(reply) => reply?,
                Err(_) => {
                    self.0.links.close_if_silent(split_address(address).0, class, timeout, clock.now());
                    return Err(CallError::TimedOut { address: address.to_owned(), after: timeout });
                }
            };
            match reply.answer {
                Answer::Failed(failure) => Err(CallError::Refused(failure)),
                _ => Ok(reply),
            }
        })
    }

    /// Closes the idle connections of a traffic class to all other addresses.
    pub fn keep_connections(&self, class: TrafficClass, is_kept: impl Fn(&str) -> bool) {
        self.0.links.keep(class, is_kept);
    }

    /// The address of this machine's end of some connection of a traffic class.
    pub fn local_addr(&self, class: TrafficClass) -> Option<String> {
        self.0.links.local_addr(class)
    }

    async fn dispatch(&self, call: Outbound<'_>, watch: &Watch) -> Result<Reply, CallError> {
        let Outbound { address, store, request, timeout, .. } = call;
        if self.0.incarnation.superseded_by().is_some() {
            return Err(CallError::Refused(superseded()));
        }
        let for_handler = |Outbound { body, payload, .. }: Outbound<'_>| {
            let deadline = self.0.platform.clock().now() + timeout;
            Call { store, request, deadline, roles: Roles::ALL, body, payload }
        };
        if call.body.is_for_any_reactor()
            && self.is_in_process(address)
            && let Some(reader) = self.reader_for(addressee(address, store).0, &call.body)
        {
            return Ok(reader.serve(self.clone(), for_handler(call)).await);
        }
        if let Some(handler) = self.local_handler(address) {
            // Run as a task, so that a cancelled caller does not abort the handler halfway, just as with a remote call.
            let clock = self.0.platform.clock().clone();
            let call = for_handler(call);
            let task = self.0.platform.tasks().spawn(async move { run(clock, SLOW, &handler, call).await });
            return task.await.map_err(|_| CallError::Unreachable {
                address: address.to_owned(),
                why: "the process is stopping".to_owned(),
            });
        }
        if let Some(handler) = self.0.routes.get().and_then(|routes| routes.lock().get(address).cloned()) {
            self.before_passing_on(addressee(address, store), &call.body).await;
            let call = for_handler(call);
            let reply = Box::pin(handler.call(&self.0.platform, |handler| handler(call))).await;
            return reply
                .map_err(|ended| CallError::Unreachable { address: address.to_owned(), why: ended.to_string() });
        }
        Box::pin(self.send_away(call, watch)).await
    }

    async fn send_away(&self, call: Outbound<'_>, timeout_watch: &Watch) -> Result<Reply, CallError> {
        let Outbound { address, store, request, body, payload, timeout, class, watch } = call;
        let unreachable = |why: String| CallError::Unreachable { address: address.to_owned(), why };
        let machine = split_address(address).0;
        let store = addressee(address, store);
        let opener =
            Opener { platform: &self.0.platform, cluster: self.cluster(), secret: &self.0.secret, tls: self.tls() };
        let connection = self.0.links.connection(machine, class, &body, opener).await.map_err(unreachable)?;
        if !connection.peer().meets(body.servers()) {
            return Err(unreachable(format!(
                "its certificate holds {}, which does not answer {}",
                connection.peer(),
                body.name()
            )));
        }
        let own = self.0.incarnation.own();
        let ignores_incarnation = body.ignores_incarnation();
        let message = RequestMessage { body: Some(body), incarnation: own, abandoned_call: None };
        let deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let on_begin =
            |calls: &_, call| watch.into_iter().chain([timeout_watch]).for_each(|watch| watch.add(calls, call));
        let sent = connection.send(store, request, deadline_ms, &message, payload, on_begin).await;
        let Answered { reply, incarnation } = sent.map_err(|error| unreachable(error.to_string()))?;
        if ignores_incarnation || incarnation == own || self.0.platform.injected(InjectedBug::IncarnationIgnored) {
            return Ok(reply);
        }
        if incarnation < own {
            return Err(unreachable("it has not started again since the metadata was recovered".to_owned()));
        }
        self.0.incarnation.hear(incarnation);
        Err(CallError::Refused(superseded()))
    }
}

#[cfg(test)]
mod tests;
