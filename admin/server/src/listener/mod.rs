//! The admin listener: the routes in [`admin_api::routes`], and the web console.
//!
//! | path | module | credentials |
//! |---|---|---|
//! | `/` and the console's files | `files` | none |
//! | `/v1/...`, health, metrics | `api` | as the route says: a signature or a session |
//! | `/console/session`, `/console/link` | `console` | a signature to sign in, then a session |
//! | `/console/sign-in/...` | `sign_in` | a password or a code, which a provider checks |
//! | `/console/s3/...` | `forward` | a session |
//! | `/nodes` | `api` | a signature of any key |
//!
//! The process supplies the handlers ([`api::Dispatch`]). Invariants: a signature must be in a header and cover the
//! exact body, so a presigned S3 URL grants nothing here; idle connections never lock clients out.

pub mod host_renewals;

pub mod api;
mod known_keys;
pub(crate) mod permissions;
mod recording;
mod response;
pub mod starting;
pub mod tls;

pub mod console;
pub mod files;
mod forward;
mod session;
mod sign_in;

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use admin_api::body::BODY_MAX;
use async_recursion::async_recursion as boxed;
use futures_util::future::{Either, select};
use http::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use platform::Platform;
use platform::clock::Instant;
use platform::connection_limiter::{ConnectionLimiter, Permit};
use platform::net::{Listener, NetError, Stream};
use platform::reactor::remote::Remote;
use s3_gateway::accounts::peer::Peer;
use s3_gateway::body::request_body::RequestBody;
use s3_gateway::gateway::Gateway;
use s3_gateway::server::watch::{Watch, WatchedStream};

use self::api::AdminApi;

/// Connections held at once, where there are descriptors for them.
pub const CONNECTIONS_MAX: usize = 256;
/// The longest lifetime of a connection, unless the console is transferring an object on it.
const LIFETIME: Duration = Duration::from_secs(300);
/// How long it waits for its client's next request.
const IDLE: Duration = Duration::from_secs(30);

/// Accepts clients until the listener breaks, `connections_max` at once, and serves them on the reactor of `api`.
///
/// Call it on reactor 0, so that a process whose metadata replica hangs passes no health check.
#[boxed(?Send)]
pub async fn serve(
    platform: Platform,
    api: Remote<Rc<AdminApi>>,
    listener: Listener,
    connections_max: usize,
) -> Result<Infallible, NetError> {
    let limiter = ConnectionLimiter::new(connections_max);
    loop {
        let stream = listener.accept().await?;
        let Some(permit) = limiter.enter(platform.clock().now()) else { continue };
        if let Some(api) = api.local(&platform) {
            spawn_connection(api, stream, permit);
            continue;
        }
        let detached = stream.detach();
        let take_over = async move |api| match detached.and_then(|stream| stream.attach()) {
            Ok(stream) => spawn_connection(api, stream, permit),
            Err(error) => tracing::warn!(%error, "an admin connection could not move to its reactor"),
        };
        // While that reactor hangs, further clients wait in the kernel's queue and take no descriptors.
        _ = api.call(&platform, take_over).await;
    }
}

fn spawn_connection(api: Rc<AdminApi>, stream: Stream, permit: Permit) {
    api.gateway.platform.tasks().spawn(serve_connection(Rc::clone(&api), stream, permit)).detach();
}

async fn serve_connection(api: Rc<AdminApi>, stream: Stream, permit: Permit) {
    let clock = api.gateway.platform.clock();
    let api = &*api;
    let opened = clock.now();
    let watch = &Rc::new(Watch::new(opened, permit));
    let handshake = watch.permit.unless_evicted(tls::accept(api.tls.as_ref(), clock, stream));
    let Some(Some(stream)) = handshake.await else { return };
    let needs_tls = api.tls.as_ref().is_some_and(|tls| tls.is_required) && stream.tls_version().is_none();
    let peer = Peer::of_stream(&stream);
    let service = service_fn(|request| async move {
        let (mut request, body) = RequestBody::watch(request);
        let client = peer.behind(&api.gateway.config.trusted_proxies, request.headers());
        request.extensions_mut().insert(client);
        let mut response = body.announce_close(api.respond(request, watch, needs_tls).await);
        // A client that keeps polling reconnects between two requests, before the lifetime could cut one off.
        if clock.now() > opened + LIFETIME / 2 {
            response.headers_mut().insert("connection", HeaderValue::from_static("close"));
        }
        Ok::<_, Infallible>(response)
    });
    let io = TokioIo::new(WatchedStream::new(stream, watch.clone(), api.gateway.clone()));
    let connection = http1::Builder::new().auto_date_header(false).max_buf_size(BODY_MAX).serve_connection(io, service);
    let connection = pin!(connection);
    let expired = pin!(expired(&api.gateway, watch, opened));
    let served = async {
        if let Either::Left((Err(error), _)) = select(connection, expired).await {
            tracing::debug!(%error, "an admin connection ended badly");
        }
    };
    // Neither a timeout nor an eviction needs logging.
    let _ = watch.permit.unless_evicted(served).await;
}

/// Waits until a connection has been idle for too long or has outlived its lifetime.
async fn expired(gateway: &Gateway, watch: &Watch, opened: Instant) {
    let clock = gateway.platform.clock();
    loop {
        let now = clock.now();
        let idle_end = watch.permit.waiting_since().unwrap_or(now) + IDLE;
        let is_transferring = watch.deadline(&gateway.config).is_none_or(|deadline| deadline > now);
        if idle_end <= now || opened + LIFETIME <= now && !is_transferring {
            return;
        }
        clock.sleep_until(idle_end).await;
    }
}
