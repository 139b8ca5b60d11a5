//! The load of one gateway. Requests come faster than its link carries them, however many are waiting, until the link has work
//! for the length of the seed. Small requests go on beside them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::clients::{Clients, LEN_MAX, Request, SMALL_LEN};
use super::nodes::APPEND_BYTES;
use super::shape::{BusyShape, Kind, Shortage};
use crate::checkers::Checker;
use crate::membership::site::Site;

/// At most one large request begins in this time.
const TICK: Duration = Duration::from_millis(20);
const SMALL_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Load {
    site: Rc<Site>,
    shape: Rc<BusyShape>,
    pub clients: Clients,
    /// The bytes that the requests in flight have to move between machines.
    pub waiting_bytes: Cell<u64>,
    /// The same for the requests that have succeeded.
    pub useful_bytes: Cell<u64>,
    pub has_ended: Cell<bool>,
    last_acknowledged: RefCell<BTreeMap<Kind, Request>>,
}

impl Load {
    pub fn new(site: Rc<Site>, shape: Rc<BusyShape>, clients: Clients) -> Load {
        Load {
            site,
            shape,
            clients,
            waiting_bytes: Cell::default(),
            useful_bytes: Cell::default(),
            has_ended: Cell::default(),
            last_acknowledged: RefCell::default(),
        }
    }

    /// Returns when every request has its answer.
    pub async fn run(self: Rc<Load>) {
        join(self.offer(), self.send_small_requests()).await;
    }

    /// Reads the last acknowledged request of each kind.
    pub async fn read_back(self: Rc<Load>) {
        for request in self.last_acknowledged.take().into_values() {
            if let Err(error) = self.clients.read_back(request).await {
                self.site.violated(Checker::Bytes, format!("{request:?} on {}: {error}", self.name()));
            }
        }
    }

    async fn offer(self: &Rc<Load>) {
        let Site { simulation, draw, .. } = &*self.site;
        let BusyShape { link, overload, length, mix, .. } = &*self.shape;
        let platform = self.clients.node.platform();
        let began = simulation.now();
        let before = simulation.traffic(self.name());
        let mut requests = Vec::new();
        while simulation.now() < began + *length {
            let due = simulation.now().saturating_since(began).mul_f64(*overload).min(*length);
            // A download may find its bytes on this machine, so what the link has carried is measured.
            let traffic = simulation.traffic(self.name());
            let carried = (traffic.sent_bytes - before.sent_bytes).max(traffic.received_bytes - before.received_bytes);
            if (carried + self.waiting_bytes.get()) as f64 <= due.as_secs_f64() * link.bytes_per_s as f64 {
                let len = APPEND_BYTES * draw.between(1, (LEN_MAX / APPEND_BYTES) as u64) as usize;
                let request = Request { kind: *draw.pick(mix), number: self.next_number(), len };
                self.waiting_bytes.update(|bytes| bytes + self.shape.needed_bytes(request.kind, len));
                requests.push(platform.tasks().spawn(self.clone().send(request)));
            }
            platform.clock().sleep(TICK).await;
        }
        join_all(requests).await;
        self.has_ended.set(true);
    }

    async fn send(self: Rc<Load>, request: Request) {
        let needed_bytes = self.shape.needed_bytes(request.kind, request.len);
        match self.clients.send(request).await {
            Ok(()) => {
                self.useful_bytes.update(|bytes| bytes + needed_bytes);
                self.last_acknowledged.borrow_mut().insert(request.kind, request);
            }
            Err(error) => self.note_failure(&format!("{request:?}"), &*error),
        }
        self.waiting_bytes.update(|bytes| bytes - needed_bytes);
    }

    async fn send_small_requests(&self) {
        while !self.has_ended.get() {
            match self.clients.put_and_get_small(self.next_number()).await {
                // The body goes to the leader, from there to two followers, and back to the reader.
                Ok(()) => self.useful_bytes.update(|bytes| bytes + 4 * SMALL_LEN as u64),
                Err(error) => self.note_failure("a small request", &*error),
            }
            self.clients.node.platform().clock().sleep(SMALL_PAUSE).await;
        }
    }

    fn note_failure(&self, what: &str, error: &dyn Error) {
        let what = format!("{what} fails on {}: {error}", self.name());
        match self.shape.shortage {
            Shortage::StalledGateway => self.site.log(&what),
            _ => self.site.violated(Checker::Load, what),
        }
    }

    fn next_number(&self) -> u64 {
        self.site.operations.update(|count| count + 1);
        self.site.operations.get()
    }

    fn name(&self) -> &str {
        self.clients.node.stack.meta.name()
    }
}
