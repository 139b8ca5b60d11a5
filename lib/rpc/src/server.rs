//! The serving side: accepts connections, authenticates them, runs each request as a task.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::injected::InjectedBug;
use platform::net::detached::DetachedStream;
use platform::net::{Listener, Stream};
use platform::reactor::remote::Remote;
use platform::tls::{MutualTls, Shown};
use proto::frame::FrameKind;
use proto::roles::Roles;
use proto::service::{Answer, AnswerMessage, RequestMessage, class, code};
use proto::traffic_class::TrafficClass;
use tokio::sync::mpsc;
use types::ids::{ClusterId, RequestId, StoreId};

use crate::budget::Budget;
use crate::call::{Call, Handler, Reply, run};
use crate::handshake;
use crate::incarnation::{Incarnation, superseded};
use crate::refusal_log::RefusalLog;
use crate::revocations::Revocations;
use crate::socket::Socket;
use crate::wire::{Incoming, Outgoing, WireError};

/// Settings of a serving side.
#[derive(Clone)]
pub struct ServerConfig {
    /// The cluster served; frames of another one end the connection.
    pub cluster: ClusterId,
    /// The cluster secret, which both ends must prove that they hold.
    pub secret: Vec<u8>,
    /// The process's certificate. Only a simulated machine goes without.
    pub tls: Option<MutualTls>,
    /// Calls from another incarnation are refused.
    pub incarnation: Incarnation,
    /// The hosts that are refused.
    pub revocations: Revocations,
    /// The refusals that were logged lately.
    pub refusal_log: RefusalLog,
    /// Payload bytes held for requests in flight, all connections together.
    pub budget: Budget,
    /// Requests slower than this are logged, with their request id.
    pub slow: Duration,
    /// A caller's certificate is verified again at its first request after this long, or after our certificates change.
    pub look_again: Duration,
}

/// The usual [`ServerConfig::look_again`]. A certificate may have expired; a caller with a renewed one has opened
/// another connection by then.
pub const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// Time a new connection has to prove itself.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a host waits for a process that has just started to get the list of revoked hosts.
const LIST_PATIENCE: Duration = Duration::from_secs(2);
/// Answers that may wait for the socket of one connection.
const QUEUE_MAX: usize = 1024;

/// A connection remembers this many abandoned calls. Most of them had been answered already.
const ABANDONED_MAX: usize = 4096;

/// What the tasks of one connection share.
struct Served {
    socket: Socket,
    /// The calls whose answers are not to be sent.
    abandoned: RefCell<BTreeSet<u64>>,
}

impl Served {
    fn abandon(&self, call: u64) {
        let mut abandoned = self.abandoned.borrow_mut();
        abandoned.insert(call);
        if abandoned.len() > ABANDONED_MAX {
            abandoned.pop_first();
        }
    }
}

/// Accepts for ever. Returns only when the listener is gone.
#[boxed(?Send)]
pub async fn serve(platform: Platform, listener: Listener, config: ServerConfig, handler: Handler) {
    serve_spread(platform, listener, config, handler, Vec::new()).await;
}

/// As [`serve`], but with enough `others` the connections go to their reactors in turn, with their TLS and checksums.
#[boxed(?Send)]
pub async fn serve_spread(
    platform: Platform,
    listener: Listener,
    config: ServerConfig,
    handler: Handler,
    others: Vec<Remote<Handler>>,
) {
    let mut turns: VecDeque<usize> = platform::reactor::storing(1 + others.len()).collect();
    // One counter for each reactor. A socket on its way to a reactor holds a clone, so a reactor that hangs is
    // recognised and skipped.
    let in_transit: Vec<Arc<()>> = (0..=others.len()).map(|_| Arc::default()).collect();
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "accepting failed");
                platform.clock().sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        turns.rotate_left(1);
        let next = turns.iter().copied().min_by_key(|index| Arc::strong_count(&in_transit[*index]));
        let Some(index) = next.filter(|index| *index > 0 && stream.can_detach()) else {
            spawn_connection(&platform, stream, config.clone(), Rc::clone(&handler));
            continue;
        };
        let other = others[index - 1].clone();
        let config = config.clone();
        let detached = stream.detach();
        let transit = in_transit[index].clone();
        others[index - 1].reactor().send(move |platform| {
            drop(transit);
            match detached.and_then(DetachedStream::attach) {
                Ok(stream) => spawn_connection(platform, stream, config, other.at_home(platform)),
                Err(error) => tracing::warn!(%error, "a connection could not move to its reactor"),
            }
        });
    }
}

/// Serves one connection in a task, for a listener whose settings change.
pub fn spawn_connection(platform: &Platform, stream: Stream, config: ServerConfig, handler: Handler) {
    let inner = platform.clone();
    platform.tasks().spawn(async move {
        let peer = stream.peer_addr();
        let refusal_log = config.refusal_log.clone();
        match connection(inner.clone(), stream, config, handler).await {
            Ok(()) => {}
            Err(error @ (WireError::Closed | WireError::Io(_))) => tracing::debug!(%peer, %error, "connection ended"),
            Err(error) if refusal_log.is_news(&peer, error.to_string(), inner.clock().now()) => {
                tracing::warn!(%peer, %error, "connection refused");
            }
            Err(error) => tracing::debug!(%peer, %error, "connection refused again"),
        }
    });
}

async fn connection(
    platform: Platform,
    stream: Stream,
    config: ServerConfig,
    handler: Handler,
) -> Result<(), WireError> {
    let generation = || config.tls.as_ref().map_or(0, MutualTls::generation);
    // It is read first, because the trusted authorities may change while the peer delays its handshake.
    let first_generation = generation();
    let opening = handshake::welcome(stream, config.cluster, &config.secret, config.tls.as_ref(), platform.random());
    let mut opened = platform
        .clock()
        .timeout(HANDSHAKE_TIMEOUT, opening)
        .await
        .map_err(|_| WireError::Handshake("took too long"))??;
    let is_host = opened.peer.meets(Roles::HOSTS);
    if is_host && platform.clock().timeout(LIST_PATIENCE, config.revocations.until_known()).await.is_err() {
        return Err(WireError::Handshake("no host is admitted until the leader has named the revoked ones"));
    }
    let names = std::mem::take(&mut opened.names);
    let mut revoked = std::pin::pin!(config.revocations.until_revoked(&names));
    let shown = Shown::on(&opened.stream).map(Rc::new);
    let (queue, mut outgoing) = mpsc::channel::<Outgoing>(QUEUE_MAX);
    let peer = opened.peer;
    let socket = Socket::new(&platform, config.cluster, opened, TrafficClass::Metadata);
    let served = Rc::new(Served { socket, abandoned: RefCell::default() });
    let mut looked = (platform.clock().now(), first_generation);
    let sending = Rc::clone(&served);
    let sender = platform.tasks().spawn(async move {
        // The receiving side notices a broken connection too.
        let _ =
            sending.socket.write_queued(&mut outgoing, |call, _| !sending.abandoned.borrow_mut().remove(&call)).await;
    });
    let result = loop {
        let read = tokio::select! {
            biased;
            () = &mut revoked, if is_host => {
                // Answers that are still queued or being worked on must not reach it either.
                sender.abort();
                break Err(WireError::Handshake("the access key of this host is revoked"));
            }
            read = served.socket.read_frame() => read,
        };
        let frame = match read {
            Ok(frame) if frame.header.kind == FrameKind::Request => frame,
            Ok(_) => break Err(WireError::Handshake("not a request")),
            Err(error) => break Err(error),
        };
        let now = platform.clock().now();
        if let (Some(tls), Some(shown)) = (&config.tls, &shown)
            && (now.saturating_since(looked.0) >= config.look_again || looked.1 != generation())
        {
            looked = (now, generation());
            if !tls.trusts(shown, platform.clock().unix_ms()) {
                break Err(WireError::Handshake("its certificate is not good any more"));
            }
        }
        let platform_of_task = platform.clone();
        let config = config.clone();
        let handler = Rc::clone(&handler);
        let queue = queue.clone();
        let served = Rc::clone(&served);
        let certificate = config.tls.clone().zip(shown.clone());
        platform.tasks().spawn(async move {
            let call = frame.header.call;
            let request = frame.header.request;
            let cluster = config.cluster;
            let incarnation = config.incarnation.own();
            let Some(reply) = answer(&platform_of_task, config, handler, frame, peer, &served).await else { return };
            // An answer that was made after the caller's authority was dropped may hold the secrets that are to shut it out.
            if let Some((tls, shown)) = certificate
                && tls.generation() != looked.1
                && !tls.trusts(&shown, platform_of_task.clock().unix_ms())
            {
                return;
            }
            // The connection may be closed by now.
            let _ = queue.send(outgoing_answer(cluster, incarnation, call, request, reply)).await;
        });
    };
    drop(queue);
    if sender.is_finished() {
        sender.abort();
    }
    result
}

/// Returns `None` for a frame that has no answer.
async fn answer(
    platform: &Platform,
    config: ServerConfig,
    handler: Handler,
    frame: Incoming,
    peer: Roles,
    served: &Served,
) -> Option<Reply> {
    let Some(_share) = config.budget.take(frame.payload.len()) else {
        return Some(Reply::failed(class::RETRY, code::BUSY, "memory budget of the process is used up"));
    };
    let (body, incarnation) = match proto::decode_shared::<RequestMessage>(&Bytes::from(frame.message)) {
        Ok(RequestMessage { body: Some(body), incarnation, .. }) => (body, incarnation),
        Ok(RequestMessage { abandoned_call: Some(call), .. }) => {
            served.abandon(call);
            return None;
        }
        Ok(RequestMessage { body: None, .. }) => {
            return Some(Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "request is unknown to this version"));
        }
        Err(error) => return Some(Reply::failed(class::GIVE_UP, code::BAD_REQUEST, error.to_string())),
    };
    served.socket.note_request(body.traffic_class(frame.payload.len()));
    if !peer.meets(body.callers()) {
        let text = format!("the caller's certificate holds {peer}, which may not send {}", body.name());
        tracing::warn!(request = %frame.header.request, "{text}");
        return Some(Reply::failed(class::GIVE_UP, code::NOT_PERMITTED, text));
    }
    if !body.ignores_incarnation() && !platform.injected(InjectedBug::IncarnationIgnored) {
        // Accept a higher incarnation only from a peer with the metaserver role, because a host outside the cluster
        // must not be able to stop a node.
        if peer.meets(Roles::META) {
            config.incarnation.hear(incarnation);
        }
        if incarnation < config.incarnation.own() {
            return Some(Reply::of(Answer::Failed(superseded())));
        }
        if incarnation > config.incarnation.own() || config.incarnation.superseded_by().is_some() {
            return Some(Reply::failed(
                class::ELSEWHERE,
                code::OTHER,
                "this node starts again: the metadata was recovered",
            ));
        }
    }
    let started = platform.clock().now();
    let deadline_ms = if frame.header.deadline_ms == 0 { 60_000 } else { u64::from(frame.header.deadline_ms) };
    let call = Call {
        store: frame.header.store,
        request: frame.header.request,
        deadline: started + Duration::from_millis(deadline_ms),
        roles: peer,
        body,
        payload: frame.payload,
    };
    Some(run(platform.clock().clone(), config.slow, &handler, call).await)
}

fn outgoing_answer(cluster: ClusterId, incarnation: u64, call: u64, request: RequestId, reply: Reply) -> Outgoing {
    Outgoing {
        kind: FrameKind::Answer,
        cluster,
        store: StoreId(0),
        call,
        request,
        deadline_ms: 0,
        message: proto::encode(&AnswerMessage { body: Some(reply.answer), incarnation }),
        payload: if reply.payload.is_empty() { Bytes::new() } else { reply.payload },
    }
}
