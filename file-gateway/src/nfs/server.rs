//! Accepts clients, and serves them on this reactor or hands them to the gateways of others.
//!
//! Invariant: all connections of one address go to the same gateway, which has the client's sessions and the replies to
//! its retransmissions.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use client::file::stalls::{STALL, Stalls};
use client::meta::MetaClient;
use client::object::Objects;
use platform::Platform;
use platform::net::{Listener, Stream};
use platform::reactor::remote::Remote;
use platform::stop::Stop;
use types::checksum::crc32;

use super::budgets::Budgets;
use super::config::Config;
use super::gateway::{Gateway, source_of};
use super::handles::HandleKey;

/// The most connections, if file descriptors allow. Each may hold one record that is not admitted yet.
pub const CONNECTIONS_MAX: usize = 1024;
/// The most connections on their way to one reactor. Otherwise a reactor that hangs would collect descriptors without end.
const MOVING_MAX: usize = 256;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The most connections that Linux queues for a listener by default.
const BACKLOG_MAX: usize = 4096;
/// The queue counts as empty when no connection comes for this long.
const BACKLOG_WAIT: Duration = Duration::from_millis(2);

/// Serves exports, and the operator's tree buckets by their plain names, on this reactor. When `stop` begins, it answers the
/// calls in flight.
#[boxed(?Send)]
pub async fn serve(listener: Listener, meta: MetaClient, objects: Objects, key: HandleKey, config: Config, stop: Stop) {
    let _working = stop.work();
    let budgets = Budgets::new(config.connections_max);
    let gateway = Gateway::start(meta, objects, key, config, budgets);
    tokio::select! {
        biased;
        () = stop.begun() => {}
        () = listen(&gateway.platform, listener, gateway.stalls(), |stream| gateway.serve(stream)) => {}
    }
    gateway.finish().await;
}

/// Accepts clients for the `gateways` of other reactors, until `stop` begins.
#[boxed(?Send)]
pub async fn spread(platform: Platform, listener: Listener, gateways: Vec<Remote<Rc<Gateway>>>, stop: Stop) {
    let stalls = Stalls::new(platform.clock().clone());
    let stall_check = platform.spawn_worker(stalls.clone());
    let homes = Vec::from_iter(gateways.into_iter().map(|gateway| OtherGateway { gateway, moving: Arc::default() }));
    let hand_over = |stream: Stream| homes[home_of(source_of(&stream).ip(), homes.len())].hand_over(&platform, stream);
    tokio::select! {
        biased;
        () = stop.begun() => {}
        () = listen(&platform, listener, &stalls, hand_over) => {}
    }
    stall_check.abort();
}

/// A gateway on another reactor.
struct OtherGateway {
    gateway: Remote<Rc<Gateway>>,
    /// Each connection on its way there holds a clone.
    moving: Arc<()>,
}

impl OtherGateway {
    fn hand_over(&self, platform: &Platform, stream: Stream) {
        if Arc::strong_count(&self.moving) > MOVING_MAX {
            tracing::debug!(peer = stream.peer_addr(), "an NFS client was turned away: its reactor does not keep up");
            return;
        }
        let moving = Arc::clone(&self.moving);
        let accepted = platform.clock().now();
        let detached = stream.detach();
        self.gateway.send(move |gateway| {
            drop(moving);
            // The calls of a connection that has waited through a stall are as outdated as those in the backlog.
            if gateway.platform.clock().now().saturating_since(accepted) >= STALL {
                return;
            }
            match detached.and_then(|stream| stream.attach()) {
                Ok(stream) => gateway.serve(stream),
                Err(error) => tracing::warn!(%error, "an NFS connection could not move to its reactor"),
            }
        });
    }
}

/// The gateway, out of `count`, of a client.
fn home_of(client: IpAddr, count: usize) -> usize {
    crc32(client.to_canonical().to_string().as_bytes()) as usize % count
}

async fn listen(platform: &Platform, listener: Listener, stalls: &Stalls, serve: impl Fn(Stream)) {
    loop {
        stalls.unless_stalled(stalls.count(), accept(platform, &listener, &serve)).await;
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

async fn accept(platform: &Platform, listener: &Listener, serve: &impl Fn(Stream)) {
    loop {
        match listener.accept().await {
            Ok(stream) => serve(stream),
            Err(error) => {
                tracing::warn!(%error, "an NFS client could not be accepted");
                platform.clock().sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use super::home_of;

    #[test]
    fn clients_are_spread_and_an_address_has_one_gateway_in_both_its_forms() {
        let clients = Vec::from_iter((1..200).map(|host| Ipv4Addr::new(10, 0, 0, host)));
        let homes = BTreeSet::from_iter(clients.iter().map(|client| home_of((*client).into(), 7)));
        assert_eq!(homes, (0..7).collect());
        assert!(clients.iter().all(|one| home_of((*one).into(), 7) == home_of(one.to_ipv6_mapped().into(), 7)));
    }
}
