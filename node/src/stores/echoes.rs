//! Measures the links to the nodes that the leader names, by echoes on connections that carry nothing else.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use proto::service::Request;
use proto::verdict::{Echo, EchoResult, EchoTarget};
use rpc::call::CallError;
use rpc::peers::Peers;
use types::ids::StoreId;

/// The best of so many echoes counts. The first may have to open the connection.
const TRIES: usize = 3;
/// No verdict depends on how far below this a round trip is, so no further echo is sent.
const QUICK: Duration = Duration::from_millis(5);
/// All echoes to one node end within this time, so that the next heartbeat has their result.
const PATIENCE: Duration = Duration::from_millis(900);
/// In a large cluster the connections would otherwise add up to one for each node.
const CONNECTIONS_MAX: usize = 32;
static PAYLOAD: [u8; 64 << 10] = [0; 64 << 10];

pub(super) struct Echoes {
    peers: Peers,
    /// The addresses whose connections are kept for the next turn.
    connected: RefCell<BTreeSet<String>>,
    running: RefCell<BTreeSet<String>>,
    results: RefCell<BTreeMap<String, EchoResult>>,
}

impl Echoes {
    pub(super) fn new(peers: &Peers) -> Echoes {
        Echoes {
            peers: peers.with_own_connections(),
            connected: RefCell::default(),
            running: RefCell::default(),
            results: RefCell::default(),
        }
    }

    /// The results since the last call.
    pub(super) fn take_results(&self) -> Vec<EchoResult> {
        self.results.take().into_values().collect()
    }

    /// Measures each link in a task of its own, so that a cut one delays no other.
    pub(super) fn start(self: &Rc<Self>, targets: Vec<EchoTarget>) {
        let mut connected = self.connected.borrow_mut();
        if connected.len() > CONNECTIONS_MAX {
            connected.clear();
        }
        connected.extend(targets.iter().map(|target| target.address.clone()));
        self.peers.keep_connections(|address| connected.contains(address));
        for target in targets.into_iter().filter(|target| self.running.borrow_mut().insert(target.node.clone())) {
            let this = Rc::clone(self);
            self.peers.platform().tasks().spawn(async move {
                let result = this.measure(&target).await;
                this.running.borrow_mut().remove(&target.node);
                this.results.borrow_mut().extend(result.map(|result| (target.node, result)));
            });
        }
    }

    /// Returns `None` if nothing was learnt: the node has refused the echo, or this process was paused meanwhile.
    async fn measure(&self, target: &EchoTarget) -> Option<EchoResult> {
        let clock = self.peers.platform().clock();
        let deadline = clock.now() + PATIENCE;
        let payload = Bytes::from_static(PAYLOAD.get(..target.len_bytes as usize).unwrap_or(&PAYLOAD));
        let mut best: Option<Duration> = None;
        for _ in 0..TRIES {
            let began = clock.now();
            let timeout = deadline.saturating_since(began);
            if best.is_some_and(|best| best < QUICK || best > timeout) {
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
        let round_trip_us = best.map(|best| best.as_micros() as u64);
        (clock.now() < deadline + PATIENCE / 2).then(|| EchoResult { node: target.node.clone(), round_trip_us })
    }
}
