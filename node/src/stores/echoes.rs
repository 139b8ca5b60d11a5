//! Measures the links to the nodes that the leader names, by echoes on connections that carry nothing else. It also measures what this
//! machine's link carries beside them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::Instant;
use platform::traffic::Traffic;
use proto::service::Request;
use proto::traffic_class::TrafficClass;
use proto::verdict::{Echo, EchoResult, EchoTarget};
use rpc::call::CallError;
use rpc::peers::Peers;
use types::ids::StoreId;

/// The best of so many echoes counts. The first may have to open the connection.
const TRIES: usize = 3;
/// No verdict depends on how far below this a round trip is, so no further echo is sent.
const QUICK: Duration = Duration::from_millis(5);
/// Further echoes only rule out an outlier, and would take 6 % of a link of 100 Mbit/s. So none follows one that takes at most this
/// percentage of the last result.
const USUAL_PERCENT: u32 = 150;
/// All echoes to one node end within this time, so that the next heartbeat has their result. Only one whose bytes still move takes longer.
const PATIENCE: Duration = Duration::from_millis(900);
/// A heartbeat waits this long for the counters of the link.
const TRAFFIC_TIMEOUT: Duration = Duration::from_millis(250);
/// In a large cluster the connections would otherwise add up to one for each node.
const CONNECTIONS_MAX: usize = 32;
static PAYLOAD: [u8; 64 << 10] = [0; 64 << 10];

pub(super) struct Echoes {
    peers: Peers,
    /// The addresses whose connections are kept for the next turn, each with its last round trip.
    connected: RefCell<BTreeMap<String, Option<Duration>>>,
    /// By node: when its measurement began.
    running: RefCell<BTreeMap<String, Instant>>,
    results: RefCell<BTreeMap<String, EchoResult>>,
    /// The counters of the link, as they were last read.
    traffic: Cell<Option<(Instant, Traffic)>>,
}

impl Echoes {
    pub(super) fn new(peers: &Peers) -> Echoes {
        Echoes {
            peers: peers.clone(),
            connected: RefCell::default(),
            running: RefCell::default(),
            results: RefCell::default(),
            traffic: Cell::default(),
        }
    }

    /// The results since the last call.
    pub(super) fn take_results(&self) -> Vec<EchoResult> {
        let now = self.peers.platform().clock().now();
        let mut results = self.results.take();
        for (node, began) in self.running.borrow().iter().filter(|(_, began)| now >= **began + PATIENCE * 2) {
            let round_trip_us = Some(now.saturating_since(*began).as_micros() as u64);
            results.entry(node.clone()).or_insert_with(|| EchoResult { node: node.clone(), round_trip_us });
        }
        results.into_values().collect()
    }

    /// The rate of this machine's link in its busier direction, since the last call.
    pub(super) async fn link_bytes_per_s(&self) -> u64 {
        let platform = self.peers.platform();
        let Some(local_addr) = self.peers.local_addr(TrafficClass::Echo) else { return 0 };
        let Ok(Some(traffic)) = platform.clock().timeout(TRAFFIC_TIMEOUT, platform.traffic(&local_addr)).await else {
            return 0;
        };
        let now = platform.clock().now();
        let Some((then, before)) = self.traffic.replace(Some((now, traffic))) else { return 0 };
        let sent_bytes = traffic.sent_bytes.saturating_sub(before.sent_bytes);
        let bytes = sent_bytes.max(traffic.received_bytes.saturating_sub(before.received_bytes));
        bytes.saturating_mul(1000) / (now.saturating_since(then).as_millis() as u64).max(1)
    }

    /// Measures each link in a task of its own, so that a cut one delays no other.
    pub(super) fn start(self: &Rc<Self>, targets: Vec<EchoTarget>) {
        let mut connected = self.connected.borrow_mut();
        if connected.len() > CONNECTIONS_MAX {
            connected.clear();
        }
        targets.iter().for_each(|target| _ = connected.entry(target.address.clone()).or_default());
        self.peers.keep_connections(TrafficClass::Echo, |address| connected.contains_key(address));
        for target in targets.into_iter().filter(|target| !self.running.borrow().contains_key(&target.node)) {
            self.running.borrow_mut().insert(target.node.clone(), self.peers.platform().clock().now());
            let this = Rc::clone(self);
            self.peers.platform().tasks().spawn(async move {
                let result = this.measure(&target).await;
                this.running.borrow_mut().remove(&target.node);
                this.results.borrow_mut().extend(result.map(|result| (target.node, result)));
            });
        }
    }

    /// Returns `None` if the node has refused the echo.
    async fn measure(&self, target: &EchoTarget) -> Option<EchoResult> {
        let clock = self.peers.platform().clock();
        let deadline = clock.now() + PATIENCE;
        let payload = Bytes::from_static(PAYLOAD.get(..target.len_bytes as usize).unwrap_or(&PAYLOAD));
        let last = self.connected.borrow().get(&target.address).copied().flatten();
        let enough = QUICK.max(last.unwrap_or_default() * USUAL_PERCENT / 100);
        let mut best: Option<Duration> = None;
        for _ in 0..TRIES {
            let began = clock.now();
            let timeout = deadline.saturating_since(began);
            if best.is_some_and(|best| best < enough || best > timeout) {
                break;
            }
            let request = self.peers.new_request();
            let echo = Request::Echo(Echo {});
            match self.peers.call(&target.address, StoreId(0), request, echo, payload.clone(), timeout).await {
                Ok(_) => best = best.into_iter().chain([clock.now().saturating_since(began)]).min(),
                Err(CallError::Refused(_)) => return None,
                Err(_) => break,
            }
        }
        self.connected.borrow_mut().entry(target.address.clone()).and_modify(|last| *last = best);
        let round_trip_us = best.map(|best| best.as_micros() as u64);
        Some(EchoResult { node: target.node.clone(), round_trip_us })
    }
}
