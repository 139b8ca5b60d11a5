//! The NFS gateway of one reactor: its mounts, clients and workers. `server` brings it connections.
//!
//! The gateways of a process share only their [`Budgets`]. To clients and to the metadata they are like those of different
//! nodes: each has its own session, mounts, write verifiers and minor id of the server's owner.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use client::file::stalls::Stalls;
use client::meta::MetaClient;
use client::object::Objects;
use platform::Platform;
use platform::net::Stream;
use platform::stop::Stop;
use platform::tasks::TaskHandle;

use super::admission::Admission;
use super::budgets::{Budgets, CALLS_MAX};
use super::config::Config;
use super::connection::Connection;
use super::exports::Exports;
use super::handles::HandleKey;
use super::open_trees::{Expiry, OpenTrees};
use super::peer::Peer;
use super::reply_cache::ReplyCache;
use super::service::Service;
use super::start_tls::StartTls;
use super::v4::clients::{Clients, LeaseRenewal};
use super::v4::open_recorder::{OpenRecorder, OpenRecording};
use super::v4::service::CompoundService;

const LAST_OPENS_PATIENCE: Duration = Duration::from_secs(5);

pub struct Gateway {
    pub(super) platform: Platform,
    service: Rc<Service>,
    budgets: Budgets,
    recorder: Rc<OpenRecorder>,
    recording: TaskHandle<()>,
    other_workers: [TaskHandle<()>; 3],
}

impl Gateway {
    /// Starts a gateway on the reactor of `meta`. When `stop` begins, it answers the calls in flight.
    pub fn spawn(
        meta: MetaClient,
        objects: Objects,
        key: HandleKey,
        config: Config,
        budgets: Budgets,
        stop: Stop,
    ) -> Rc<Gateway> {
        let gateway = Rc::new(Gateway::start(meta, objects, key, config, budgets));
        let working = stop.work();
        let finishing = Rc::clone(&gateway);
        gateway.platform.tasks().spawn(async move {
            stop.begun().await;
            finishing.finish().await;
            drop(working);
        });
        gateway
    }

    /// Starts the workers, which run until [`Gateway::finish`].
    pub(super) fn start(
        meta: MetaClient,
        objects: Objects,
        key: HandleKey,
        config: Config,
        budgets: Budgets,
    ) -> Gateway {
        let platform = meta.platform().clone();
        let stalls = Stalls::new(platform.clock().clone());
        let stall_check = platform.spawn_worker(stalls.clone());
        let exports = Exports::new(&meta, &config.node);
        let tls = config.tls.clone().map(|tls| StartTls::new(&meta, tls));
        let tenants = Arc::clone(meta.tenants());
        let clients = Rc::new(Clients::new(&meta));
        let renewal = platform.spawn_worker(LeaseRenewal(Rc::clone(&clients)));
        let recorder = Rc::new(OpenRecorder::new(platform.clock(), Rc::clone(&clients)));
        let recording = platform.spawn_worker(OpenRecording(Rc::clone(&recorder)));
        let trees = Rc::new(OpenTrees::new(meta, objects, stalls.clone(), config.plain_names.clone(), &budgets));
        let expiry = platform.spawn_worker(Expiry(Rc::clone(&trees)));
        let admission = Rc::new(Admission { config, key: Rc::new(key), exports, trees, tenants });
        let compounds = CompoundService::new(&platform, Rc::clone(&admission), clients, Rc::clone(&recorder), &budgets);
        let replies = ReplyCache::new(platform.clock().clone());
        let call_shares = budgets.call_shares.clone();
        let service = Rc::new(Service { admission, compounds, replies, stalls, tls, call_shares });
        Gateway { platform, service, budgets, recorder, recording, other_workers: [expiry, renewal, stall_check] }
    }

    pub(super) fn stalls(&self) -> &Stalls {
        &self.service.stalls
    }

    /// Serves a connection in a task, unless all others are busy.
    pub(super) fn serve(&self, stream: Stream) {
        let Gateway { platform, service, budgets, .. } = self;
        let source = source_of(&stream);
        let peer = Peer::new(platform, source, &service.admission.config);
        let limiter = if peer.may_use_plain_names { &budgets.allowed_connections } else { &budgets.other_connections };
        // At the limit, the connection that has been silent longest is closed. Its client connects again when it needs to.
        let Some(permit) = limiter.enter(platform.clock().now()) else { return };
        let stalls_before = service.stalls.count();
        let service = Rc::clone(service);
        let all_calls = Arc::clone(&budgets.calls);
        let connection = Connection { platform: platform.clone(), service, all_calls, permit, stalls_before };
        platform.tasks().spawn(async move {
            if let Err(error) = connection.run(stream, peer).await {
                tracing::debug!(peer = %source, %error, "an NFS connection ended");
            }
        });
    }

    /// Waits for the calls in flight of the whole process, then stores the opens and stops the mounts.
    pub(super) async fn finish(&self) {
        // The semaphore is fair: no call that arrives from now on is admitted. The gateway that gets all permits closes
        // it, which ends the wait of the other gateways.
        let _all_calls = self.budgets.calls.acquire_many(CALLS_MAX).await;
        self.budgets.calls.close();
        if self.platform.clock().timeout(LAST_OPENS_PATIENCE, self.recorder.flush()).await.is_err() {
            tracing::warn!("the newest opens of NFS clients were not stored");
        }
        self.recording.abort();
        self.service.admission.trees.stop_idle(Duration::ZERO).await;
        self.other_workers.iter().for_each(TaskHandle::abort);
    }
}

/// A peer without an IP address is in no network but `0.0.0.0/0`.
pub(super) fn source_of(stream: &Stream) -> SocketAddr {
    stream.peer_addr().parse().unwrap_or(SocketAddr::from(([0; 4], u16::MAX)))
}
