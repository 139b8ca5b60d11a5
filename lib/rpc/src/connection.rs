//! The caller's end of one connection: many calls at once, matched by number.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use platform::Platform;
use platform::clock::Instant;
use platform::tasks::TaskHandle;
use proto::frame::FrameKind;
use proto::roles::Roles;
use proto::service::{AnswerMessage, RequestMessage};
use proto::traffic_class::TrafficClass;
use tokio::sync::{mpsc, oneshot};
use types::ids::{ClusterId, RequestId, StoreId};

use crate::call::Reply;
use crate::handshake::Opened;
use crate::socket::{Flow, Socket};
use crate::wire::{Incoming, Outgoing, WireError};

/// Requests that may wait for the socket.
const QUEUE_MAX: usize = 1024;

/// The number of a frame that is no call. Calls count from 1.
const NOTICE: u64 = 0;

/// A reply, and the incarnation of its sender.
pub(crate) struct Answered {
    pub reply: Reply,
    pub incarnation: u64,
}

/// The calls that wait for their answers.
pub(crate) struct Calls {
    /// The stream closes as soon as both of its tasks have ended.
    socket: Weak<Socket>,
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    next_call: Cell<u64>,
    closed: Cell<bool>,
    /// When the last whole frame arrived.
    heard: Cell<Instant>,
    last_answered: Cell<u64>,
    highest_answered: Cell<u64>,
}

struct Waiting {
    answer: oneshot::Sender<Answered>,
    /// The offset in the stream at which its request ends, once it is being written.
    request_end: Option<u64>,
}

/// How far a call and its connection have come.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    pub class: TrafficClass,
    pub flow: Flow,
    /// The other machine has all of the request.
    pub is_delivered: bool,
    pub last_answered: u64,
    pub highest_answered: u64,
    pub next_call: u64,
}

pub(crate) struct Connection {
    queue: mpsc::Sender<Outgoing>,
    calls: Rc<Calls>,
    cluster: ClusterId,
    peer: Roles,
    tasks: Vec<TaskHandle<()>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl Connection {
    pub fn new(platform: &Platform, cluster: ClusterId, opened: Opened, class: TrafficClass) -> Connection {
        let peer = opened.peer;
        let socket = Rc::new(Socket::new(platform, cluster, opened, class));
        let clock = platform.clock().clone();
        let calls = Rc::new(Calls {
            socket: Rc::downgrade(&socket),
            waiting: RefCell::default(),
            next_call: Cell::new(1),
            closed: Cell::new(false),
            heard: Cell::new(clock.now()),
            last_answered: Cell::new(0),
            highest_answered: Cell::new(0),
        });
        let (queue, mut outgoing) = mpsc::channel::<Outgoing>(QUEUE_MAX);
        let sender_socket = Rc::clone(&socket);
        let sender_calls = Rc::clone(&calls);
        let sender = platform.tasks().spawn(async move {
            let is_wanted = |call, end| call == NOTICE || sender_calls.begin_writing(call, end);
            if let Err(error) = sender_socket.write_queued(&mut outgoing, is_wanted).await {
                tracing::debug!(%error, "sending side of a connection ended");
            }
            sender_calls.close();
        });
        let receiver_calls = Rc::clone(&calls);
        let receiver = platform.tasks().spawn(async move {
            loop {
                match socket.read_frame().await {
                    Ok(frame) if frame.header.kind == FrameKind::Answer => receiver_calls.answer(frame, clock.now()),
                    Ok(_) => break,
                    Err(error) => {
                        tracing::debug!(%error, "receiving side of a connection ended");
                        break;
                    }
                }
            }
            receiver_calls.close();
        });
        Connection { queue, calls, cluster, peer, tasks: vec![sender, receiver] }
    }

    pub fn is_closed(&self) -> bool {
        self.calls.closed.get()
    }

    pub fn local_addr(&self) -> Option<String> {
        Some(self.calls.socket.upgrade()?.local_addr())
    }

    /// The peer's roles, by its certificate.
    pub fn peer(&self) -> Roles {
        self.peer
    }

    /// When the last answer arrived, or when it was opened.
    pub fn heard(&self) -> Instant {
        self.calls.heard.get()
    }

    /// Gives the connection up; calls in flight fail, the next call opens another one.
    pub fn close(&self) {
        self.calls.close();
    }

    /// Sends a request, tells `on_begin` its number, and waits for the answer. It fails if the connection breaks. A request whose
    /// caller stops waiting before it is written is never sent.
    pub async fn send(
        &self,
        store: StoreId,
        request: RequestId,
        deadline_ms: u32,
        message: &RequestMessage,
        payload: Bytes,
        on_begin: impl FnOnce(&Rc<Calls>, u64),
    ) -> Result<Answered, WireError> {
        let call = self.calls.next_call.get();
        self.calls.next_call.set(call + 1);
        let (answer, answered) = oneshot::channel();
        if self.is_closed() {
            return Err(WireError::Closed);
        }
        self.calls.waiting.borrow_mut().insert(call, Waiting { answer, request_end: None });
        let forget = Forget { connection: self, call };
        on_begin(&self.calls, call);
        let frame = Outgoing {
            kind: FrameKind::Request,
            cluster: self.cluster,
            store,
            call,
            request,
            deadline_ms,
            message: proto::encode(message),
            payload,
        };
        // `send` may yield although there is room, and a later call could then pass this one.
        if let Err(refused) = self.queue.try_send(frame) {
            self.queue.send(refused.into_inner()).await.map_err(|_| WireError::Closed)?;
        }
        let reply = answered.await.map_err(|_| WireError::Closed);
        drop(forget);
        reply
    }

    /// Tells the peer to keep a large answer. Otherwise each hedge on a full link would add to the queue that has caused it.
    fn abandon(&self, call: u64) {
        if self.calls.socket.upgrade().is_none_or(|socket| socket.class() != TrafficClass::LargeReads) {
            return;
        }
        let notice = Outgoing {
            kind: FrameKind::Request,
            cluster: self.cluster,
            store: StoreId(0),
            call: NOTICE,
            request: RequestId(0),
            deadline_ms: 0,
            message: proto::encode(&RequestMessage { abandoned_call: Some(call), ..RequestMessage::default() }),
            payload: Bytes::new(),
        };
        // Without the notice the answer comes, and is dropped here.
        let _ = self.queue.try_send(notice);
    }
}

impl Calls {
    /// `None` if the call has ended.
    pub fn progress(&self, call: u64) -> Option<Progress> {
        let request_end = self.waiting.borrow().get(&call)?.request_end;
        let socket = self.socket.upgrade()?;
        let flow = socket.flow();
        Some(Progress {
            class: socket.class(),
            flow,
            is_delivered: request_end.is_some_and(|end| end <= flow.delivered_bytes),
            last_answered: self.last_answered.get(),
            highest_answered: self.highest_answered.get(),
            next_call: self.next_call.get(),
        })
    }

    /// Returns false if the caller has left.
    fn begin_writing(&self, call: u64, end: u64) -> bool {
        self.waiting.borrow_mut().get_mut(&call).map(|waiting| waiting.request_end = Some(end)).is_some()
    }

    fn answer(&self, frame: Incoming, now: Instant) {
        let call = frame.header.call;
        self.heard.set(now);
        if call == NOTICE {
            return;
        }
        self.last_answered.set(call);
        self.highest_answered.update(|highest| highest.max(call));
        let waiting = self.waiting.borrow_mut().remove(&call);
        let answer = proto::decode::<AnswerMessage>(&frame.message);
        if let (Some(waiting), Ok(AnswerMessage { body: Some(answer), incarnation })) = (waiting, answer) {
            // The send fails if the caller has stopped waiting, which is harmless.
            let _ = waiting.answer.send(Answered { reply: Reply { answer, payload: frame.payload }, incarnation });
        }
    }

    fn close(&self) {
        self.closed.set(true);
        self.waiting.borrow_mut().clear();
    }
}

/// Takes a call out of the table when its caller stops waiting.
struct Forget<'a> {
    connection: &'a Connection,
    call: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        let unanswered = self.connection.calls.waiting.borrow_mut().remove(&self.call);
        if unanswered.is_some_and(|waiting| waiting.request_end.is_some()) {
            self.connection.abandon(self.call);
        }
    }
}
