//! A server that is far from its site's metadata and disks. Its calls are delayed, and occasionally held up for
//! seconds.
//!
//! As a result, its volume learns of a group snapshot later than the other member of the group, and its workers keep
//! working on datasets that other workers have taken over.

use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use platform::clock::Instant;
use proto::service::{Request, class, code};
use rpc::call::{Call, CallError, Handler, Reply};
use rpc::peers::Peers;

use crate::membership::site::Site;

const PERIOD: Duration = Duration::from_secs(1);
/// The probability that a response from the metadata is delayed. The next constant is that for a disk.
const LATE_METADATA: f64 = 0.12;
const LATE_DISK: f64 = 0.01;
const LATE_MS_MAX: u64 = 500;

/// What a run decides about its distant server.
pub trait Distance {
    fn run(&self) -> &Site;
    /// Its calls wait until then.
    fn held_until(&self) -> Instant;
    fn has_faults(&self) -> bool;
    /// Is called before each request is sent, and may start holding the server's calls back.
    fn observe(&self, _request: &Request) {}
}

/// A client of the same metadata as `near`, with a session of its own. `stores` is the address of the site's disks.
pub fn connect(distance: Rc<dyn Distance>, near: &MetaClient, stores: &str) -> MetaClient {
    let platform = near.platform().clone();
    let peers = near.peers();
    let distant =
        MetaClient::new(Peers::new(platform.clone(), peers.cluster(), peers.secret()), "distant", near.addresses());
    distant.peers().register_local(stores, late(&distance, peers, stores, LATE_DISK));
    let near = near.clone();
    let kept = distant.clone();
    let follow_replicas = move || {
        for address in near.addresses() {
            kept.peers().register_local(&address, late(&distance, near.peers(), &address, LATE_METADATA));
        }
        kept.set_addresses(near.addresses());
    };
    follow_replicas();
    let kept = distant.clone();
    let keep_session = async move {
        let clock = kept.platform().clock();
        loop {
            clock.sleep(PERIOD).await;
            follow_replicas();
            if kept.session() != 0 && !matches!(clock.timeout(4 * PERIOD, kept.heartbeat(Vec::new())).await, Ok(Ok(_)))
            {
                tracing::debug!("the distant server's heartbeat was not acknowledged");
            }
        }
    };
    platform.tasks().spawn(keep_session).detach();
    distant
}

fn late(distance: &Rc<dyn Distance>, peers: &Peers, address: &str, chance: f64) -> Handler {
    let distance = Rc::clone(distance);
    let peers = peers.clone();
    let address = address.to_owned();
    Rc::new(move |Call { store, request, deadline, body, payload, .. }| {
        let distance = Rc::clone(&distance);
        let peers = peers.clone();
        let address = address.clone();
        Box::pin(async move {
            let clock = peers.platform().clock();
            let timeout = deadline.saturating_since(clock.now());
            distance.observe(&body);
            clock.sleep(distance.held_until().saturating_since(distance.run().simulation.now())).await;
            let reply = peers.call(&address, store, request, body, payload, timeout).await;
            if distance.has_faults() && distance.run().draw.chance(chance) {
                clock.sleep(distance.run().draw.millis(1, LATE_MS_MAX)).await;
            }
            match reply {
                Ok(reply) => reply,
                Err(CallError::Refused(failure)) => Reply::of(proto::service::Answer::Failed(failure)),
                Err(silent) => Reply::failed(class::ELSEWHERE, code::OTHER, silent.to_string()),
            }
        })
    })
}
