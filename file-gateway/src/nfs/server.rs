//! Accepts clients.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use client::file::stalls::Stalls;
use client::meta::MetaClient;
use client::object::Objects;
use platform::Platform;
use platform::connection_limiter::ConnectionLimiter;
use platform::fair_budget::FairBudget;
use platform::net::Listener;
use platform::stop::Stop;
use tokio::sync::Semaphore;

use super::admission::Admission;
use super::config::Config;
use super::connection::Connection;
use super::exports::Exports;
use super::handles::HandleKey;
use super::open_trees::{Expiry, OpenTrees};
use super::peer::Peer;
use super::reply_cache::ReplyCache;
use super::service::Service;
use super::v4::clients::{Clients, LeaseRenewal};
use super::v4::open_recorder::{OpenRecorder, OpenRecording};
use super::v4::service::CompoundService;

/// The most connections, if file descriptors allow. Each may hold one record that is not admitted yet.
pub const CONNECTIONS_MAX: usize = 1024;
/// Calls of all connections that run or wait for their reply to be sent.
const CALLS_MAX: u32 = 256;
const LAST_OPENS_PATIENCE: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The most connections that Linux queues for a listener by default.
const BACKLOG_MAX: usize = 4096;
/// The queue counts as empty when no connection comes for this long.
const BACKLOG_WAIT: Duration = Duration::from_millis(2);

/// Serves exports, and the operator's tree buckets by their plain names. When `stop` begins, it answers the calls in flight.
#[boxed(?Send)]
pub async fn serve(listener: Listener, meta: MetaClient, objects: Objects, key: HandleKey, config: Config, stop: Stop) {
    let platform = meta.platform().clone();
    let _working = stop.work();
    let stalls = Stalls::new(platform.clock().clone());
    let stall_check = platform.spawn_worker(stalls.clone());
    let exports = Exports::new(&meta, &config.node);
    let tenants = Arc::clone(meta.tenants());
    let call_shares = FairBudget::new(CALLS_MAX as usize);
    let clients = Rc::new(Clients::new(&meta));
    let renewal = platform.spawn_worker(LeaseRenewal(Rc::clone(&clients)));
    let recorder = Rc::new(OpenRecorder::new(platform.clock(), Rc::clone(&clients)));
    let recording = platform.spawn_worker(OpenRecording(Rc::clone(&recorder)));
    let trees = Rc::new(OpenTrees::new(meta, objects, stalls.clone(), config.plain_names.clone()));
    let expiry = platform.spawn_worker(Expiry(Rc::clone(&trees)));
    let admission = Rc::new(Admission { config, key: Rc::new(key), exports, trees, tenants });
    let compounds = CompoundService::new(&platform, Rc::clone(&admission), clients, Rc::clone(&recorder));
    let replies = ReplyCache::new(platform.clock().clone());
    let service = Rc::new(Service { admission, compounds, replies, stalls, call_shares });
    let calls = Arc::new(Semaphore::new(CALLS_MAX as usize));
    tokio::select! {
        biased;
        () = stop.begun() => {}
        () = listen(&platform, listener, &service, &calls) => {}
    }
    // The semaphore is fair: no call that arrives from now on is admitted.
    let _all_calls = calls.acquire_many(CALLS_MAX).await;
    calls.close();
    if platform.clock().timeout(LAST_OPENS_PATIENCE, recorder.flush()).await.is_err() {
        tracing::warn!("the newest opens of NFS clients were not stored");
    }
    recording.abort();
    service.admission.trees.stop_idle(Duration::ZERO).await;
    expiry.abort();
    renewal.abort();
    stall_check.abort();
}

/// Separate connection limits. Any client may connect to ask for an export, and such clients must not evict those that
/// `--nfs-allow` names.
struct Limiters {
    allowed: ConnectionLimiter,
    others: ConnectionLimiter,
}

async fn listen(platform: &Platform, listener: Listener, service: &Rc<Service>, calls: &Arc<Semaphore>) {
    let most = service.admission.config.connections_max;
    let stalls = &service.stalls;
    let limiters = Limiters { allowed: ConnectionLimiter::new(most), others: ConnectionLimiter::new(most) };
    loop {
        stalls.unless_stalled(stalls.count(), accept(platform, &listener, &limiters, service, calls)).await;
        while stalls.unless_stalled(stalls.count(), close_backlog(platform, &listener)).await.is_none() {}
    }
}

/// Closes the connections in the listener's backlog after a stall. The kernel completes connections during a stall too,
/// and the calls in them are just as outdated.
async fn close_backlog(platform: &Platform, listener: &Listener) {
    for _ in 0..BACKLOG_MAX {
        if platform.clock().timeout(BACKLOG_WAIT, listener.accept()).await.is_err() {
            break;
        }
    }
}

async fn accept(
    platform: &Platform,
    listener: &Listener,
    limiters: &Limiters,
    service: &Rc<Service>,
    calls: &Arc<Semaphore>,
) {
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "an NFS client could not be accepted");
                platform.clock().sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // A peer without an IP address is in no network but `0.0.0.0/0`.
        let source = stream.peer_addr().parse().unwrap_or(SocketAddr::from(([0; 4], u16::MAX)));
        let peer = Rc::new(Peer::new(platform, source, &service.admission.config));
        let limiter = if peer.may_use_plain_names { &limiters.allowed } else { &limiters.others };
        // At the limit, the connection that has been silent longest is closed. Its client connects again when it needs to.
        let Some(permit) = limiter.enter(platform.clock().now()) else { continue };
        let stalls_before = service.stalls.count();
        let service = Rc::clone(service);
        let all_calls = Arc::clone(calls);
        let connection = Connection { platform: platform.clone(), service, all_calls, peer, permit, stalls_before };
        platform.tasks().spawn(async move {
            if let Err(error) = connection.run(stream).await {
                tracing::debug!(peer = %source, %error, "an NFS connection ended");
            }
        });
    }
}
