//! The RPC client: calls its own reactor by function call, other reactors by message, other processes over connections.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::reactor::remote::Remote;
use platform::shared::Shared;
use platform::spans::CallSpan;
use platform::tls::MutualTls;
use proto::roles::Roles;
use proto::service::{Answer, Request, RequestMessage};
use types::ids::{ClusterId, RequestId, StoreId};

use crate::call::{Call, CallError, Handler, Reply, run};
use crate::connection::{Answered, Connection};
use crate::follower_terms::FollowerTerms;
use crate::incarnation::{Incarnation, superseded};
use crate::request;

/// The longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// After a failed connect the address is not tried again for this long.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);
/// A connection that has been silent for this long, and all through a call that timed out, is
/// given up: its other end may be gone without a word, or wait for the rest of a damaged frame.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The machine part of an address `HOST:PORT#REPLICA` (16 hex digits; one process may hold several
/// replicas), and the replica, 0 = none.
pub fn split_address(address: &str) -> (&str, u64) {
    match address.split_once('#') {
        Some((machine, replica)) => (machine, u64::from_str_radix(replica, 16).unwrap_or(0)),
        None => (address, 0),
    }
}

/// Calls inside the process that take longer than this are logged.
const SLOW: Duration = Duration::from_secs(1);

/// Which reactor of this process serves which address.
type Routes = Shared<BTreeMap<String, Remote<Handler>>>;

enum Link {
    /// An open connection, with the generation of certificates under which it was opened.
    Open(Rc<Connection>, u64),
    Opening(Rc<tokio::sync::Notify>),
    Failed(Instant, String),
}

struct PeersState {
    platform: Platform,
    cluster: Cell<ClusterId>,
    secret: RefCell<Vec<u8>>,
    tls: Option<MutualTls>,
    incarnation: Incarnation,
    follower_terms: OnceCell<FollowerTerms>,
    local: RefCell<BTreeMap<String, Handler>>,
    /// Present once the process has several reactors.
    routes: OnceCell<Routes>,
    redirect: RefCell<Option<Rc<str>>>,
    links: RefCell<BTreeMap<String, Link>>,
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
    routes: Routes,
}

impl SharedPeers {
    /// The calling side of the reactor of `platform`. It has its own connections to other processes.
    pub fn on(self, platform: &Platform) -> Peers {
        let peers = Peers::in_incarnation(platform.clone(), self.cluster, self.secret, self.tls, self.incarnation);
        peers.0.routes.get_or_init(|| self.routes);
        peers.0.follower_terms.get_or_init(|| self.follower_terms);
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
            secret: RefCell::new(secret),
            tls,
            incarnation,
            follower_terms: OnceCell::new(),
            local: RefCell::new(BTreeMap::new()),
            routes: OnceCell::new(),
            redirect: RefCell::new(None),
            links: RefCell::new(BTreeMap::new()),
            next_request: Cell::new(first),
        }))
    }

    /// A caller with the same credentials and with connections of its own, whose calls do not queue behind those of this one.
    #[must_use]
    pub fn with_own_connections(&self) -> Peers {
        let PeersState { platform, tls, incarnation, .. } = &*self.0;
        Peers::in_incarnation(platform.clone(), self.cluster(), self.secret(), tls.clone(), incarnation.clone())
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
        self.0.secret.borrow().clone()
    }

    pub fn incarnation(&self) -> &Incarnation {
        &self.0.incarnation
    }

    pub fn follower_terms(&self) -> &FollowerTerms {
        self.0.follower_terms.get_or_init(FollowerTerms::default)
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

    /// The handler that is registered here for `address`.
    pub fn local_handler(&self, address: &str) -> Option<Handler> {
        self.0.local.borrow().get(address).cloned()
    }

    /// Whether a handler is registered here for `address`.
    pub fn is_local(&self, address: &str) -> bool {
        self.0.local.borrow().contains_key(address)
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
            follower_terms: self.follower_terms().clone(),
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

    /// Calls `address` and waits for the answer at most `timeout`.
    ///
    /// # Errors
    /// See [`CallError`]; a refusal of the other side is an error too.
    #[boxed(?Send)]
    pub async fn call(
        &self,
        address: &str,
        store: StoreId,
        request: RequestId,
        body: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let clock = self.0.platform.clock();
        let started = clock.now();
        let redirect = self.0.redirect.borrow().clone();
        let address = redirect.as_deref().unwrap_or(address);
        let name = body.name();
        let work = self.dispatch(address, store, request, body, payload, timeout);
        let outcome = clock.timeout(timeout, work).await;
        self.0.platform.call_spans().record(request, || CallSpan {
            name,
            address: address.to_owned(),
            during: started..clock.now(),
            failed: !matches!(&outcome, Ok(Ok(reply)) if !matches!(reply.answer, Answer::Failed(_))),
        });
        let reply = match outcome {
            Ok(reply) => reply?,
            Err(_) => {
                self.close_if_silent(address, started);
                return Err(CallError::TimedOut { address: address.to_owned(), after: timeout });
            }
        };
        match reply.answer {
            Answer::Failed(failure) => Err(CallError::Refused(failure)),
            _ => Ok(reply),
        }
    }

    /// Closes the idle connections to all other addresses.
    pub fn keep_connections(&self, is_kept: impl Fn(&str) -> bool) {
        self.0.links.borrow_mut().retain(|address, link| match link {
            Link::Open(connection, _) if !is_kept(address) && Rc::strong_count(connection) == 1 => {
                connection.close();
                false
            }
            _ => true,
        });
    }

    fn close_if_silent(&self, address: &str, since: Instant) {
        let links = self.0.links.borrow();
        let Some(Link::Open(connection, _)) = links.get(split_address(address).0) else { return };
        let heard = connection.heard();
        if heard < since && self.0.platform.clock().now().saturating_since(heard) >= SILENCE_MAX {
            tracing::debug!(address, "connection is silent and is given up");
            connection.close();
        }
    }

    async fn dispatch(
        &self,
        address: &str,
        store: StoreId,
        request: RequestId,
        body: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        if self.0.incarnation.superseded_by().is_some() {
            return Err(CallError::Refused(superseded()));
        }
        if let Some(handler) = self.local_handler(address) {
            let deadline = self.0.platform.clock().now() + timeout;
            // Run as a task, so that a cancelled caller does not abort the handler halfway, just as with a remote call.
            let clock = self.0.platform.clock().clone();
            let call = Call { store, request, deadline, roles: Roles::ALL, body, payload };
            let task = self.0.platform.tasks().spawn(async move { run(clock, SLOW, &handler, call).await });
            return task.await.map_err(|_| CallError::Unreachable {
                address: address.to_owned(),
                why: "the process is stopping".to_owned(),
            });
        }
        if let Some(handler) = self.0.routes.get().and_then(|routes| routes.lock().get(address).cloned()) {
            let call = Call {
                store,
                request,
                deadline: self.0.platform.clock().now() + timeout,
                roles: Roles::ALL,
                body,
                payload,
            };
            let reply = Box::pin(handler.call(&self.0.platform, |handler| handler(call))).await;
            return reply
                .map_err(|ended| CallError::Unreachable { address: address.to_owned(), why: ended.to_string() });
        }
        Box::pin(self.send_away(address, store, request, body, payload, timeout)).await
    }

    async fn send_away(
        &self,
        address: &str,
        store: StoreId,
        request: RequestId,
        body: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let unreachable = |why: String| CallError::Unreachable { address: address.to_owned(), why };
        let (machine, replica) = split_address(address);
        let store = if store.0 == 0 { StoreId(replica) } else { store };
        let connection = self.link(machine).await.map_err(unreachable)?;
        if !connection.peer().meets(body.servers()) {
            return Err(unreachable(format!(
                "its certificate holds {}, which does not answer {}",
                connection.peer(),
                body.name()
            )));
        }
        let own = self.0.incarnation.own();
        let ignores_incarnation = body.ignores_incarnation();
        let message = RequestMessage { body: Some(body), incarnation: own };
        let deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let sent = connection.send(store, request, deadline_ms, &message, payload).await;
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

    async fn link(&self, address: &str) -> Result<Rc<Connection>, String> {
        loop {
            let wait = {
                let mut links = self.0.links.borrow_mut();
                match links.get(address) {
                    // A connection that was opened under older certificates is not reused. It ends when its calls in
                    // flight do.
                    Some(Link::Open(connection, generation))
                        if !connection.is_closed() && *generation == self.generation() =>
                    {
                        return Ok(Rc::clone(connection));
                    }
                    Some(Link::Opening(notify)) => Some(Rc::clone(notify)),
                    Some(Link::Failed(until, why)) if *until > self.0.platform.clock().now() => return Err(why.clone()),
                    _ => {
                        links.insert(address.to_owned(), Link::Opening(Rc::new(tokio::sync::Notify::new())));
                        None
                    }
                }
            };
            if let Some(notify) = wait {
                notify.notified().await;
                continue;
            }
            // The opening runs as a task of its own: a caller that gives up must not leave the other callers waiting.
            let this = self.clone();
            let target = address.to_owned();
            let opening = self.0.platform.tasks().spawn(async move { this.open(&target).await });
            // A cancelled task means the process is going down.
            let _ = opening.await;
        }
    }

    fn generation(&self) -> u64 {
        self.0.tls.as_ref().map_or(0, MutualTls::generation)
    }

    async fn open(&self, address: &str) {
        let secret = self.secret();
        let generation = self.generation();
        let work = Connection::open(&self.0.platform, address, self.cluster(), &secret, self.0.tls.as_ref());
        let result = match self.0.platform.clock().timeout(CONNECT_TIMEOUT, work).await {
            Ok(Ok(connection)) => Link::Open(Rc::new(connection), generation),
            Ok(Err(error)) => Link::Failed(self.0.platform.clock().now() + CONNECT_PAUSE, error.to_string()),
            Err(_) => Link::Failed(self.0.platform.clock().now() + CONNECT_PAUSE, "connecting timed out".to_owned()),
        };
        let before = self.0.links.borrow_mut().insert(address.to_owned(), result);
        if let Some(Link::Opening(notify)) = before {
            notify.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests;
