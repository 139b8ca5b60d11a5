//! Accepts clients.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use client::meta::MetaClient;
use client::object::Objects;
use platform::Platform;
use platform::connection_limiter::ConnectionLimiter;
use platform::net::Listener;
use platform::stop::Stop;
use tokio::sync::Semaphore;

use super::config::Config;
use super::connection::Connection;
use super::exports::{Expiry, Exports};
use super::handles::HandleKey;
use super::reply_cache::ReplyCache;
use super::service::Service;

/// The most connections, if file descriptors allow. Each may hold one record that is not admitted yet.
pub const CONNECTIONS_MAX: usize = 256;
/// Calls of all connections that run or wait for their reply to be sent.
const CALLS_MAX: u32 = 256;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Exports every tree bucket. When `stop` begins, it answers the calls in flight and commits buffered writes.
#[boxed(?Send)]
pub async fn serve(listener: Listener, meta: MetaClient, objects: Objects, key: HandleKey, config: Config, stop: Stop) {
    let (platform, _working) = (meta.platform().clone(), stop.work());
    let exports = Rc::new(Exports::new(meta, objects));
    let expiry = platform.spawn_worker(Expiry(Rc::clone(&exports)));
    let service = Rc::new(Service { config, key, exports, replies: ReplyCache::new(platform.clock().clone()) });
    let calls = Arc::new(Semaphore::new(CALLS_MAX as usize));
    tokio::select! {
        biased;
        () = stop.begun() => {}
        () = accept(&platform, listener, &service, &calls) => {}
    }
    // The semaphore is fair: no call that arrives from now on is admitted.
    let _all_calls = calls.acquire_many(CALLS_MAX).await;
    calls.close();
    service.exports.stop_idle(Duration::ZERO).await;
    expiry.abort();
}

async fn accept(platform: &Platform, listener: Listener, service: &Rc<Service>, calls: &Arc<Semaphore>) {
    let limiter = ConnectionLimiter::new(service.config.connections_max);
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "an NFS client could not be accepted");
                platform.clock().sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let peer = stream.peer_addr();
        let client = peer.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical());
        let Some(client) = client.filter(|client| service.config.allows(*client)) else {
            tracing::warn!(peer, "an NFS client was refused: --nfs-allow does not name its address");
            continue;
        };
        // At the limit, the connection that has been silent longest is closed. Its client connects again when it needs to.
        let Some(permit) = limiter.enter(platform.clock().now()) else { continue };
        let (service, all_calls) = (Rc::clone(service), Arc::clone(calls));
        let connection = Connection { platform: platform.clone(), service, all_calls, client, permit };
        platform.tasks().spawn(async move {
            if let Err(error) = connection.run(stream).await {
                tracing::debug!(peer, %error, "an NFS connection ended");
            }
        });
    }
}
