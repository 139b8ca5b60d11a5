//! The connections of one reactor to other processes: one for each address and traffic class, opened when the first call needs it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use platform::tls::MutualTls;
use proto::service::Request;
use proto::traffic_class::TrafficClass;
use tokio::sync::{Mutex, Notify};
use types::ids::ClusterId;

use crate::connection::Connection;
use crate::handshake;
use crate::watch::Watch;

/// After a refused connect, calls to that address fail at once for this long. An administrative call tries again, because its peer may
/// just have started.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The longest wait for a stream, and again for its handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A handshake also gets this many times as long as its stream took, because a full link may have a long queue.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;
/// A connection that has been silent for this long, and all through the timeout of a call, is given up. Its other end may be gone
/// without a word or wait for the rest of a damaged frame, or TCP may wait for seconds before it sends a lost packet again.
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Links(RefCell<BTreeMap<TrafficClass, BTreeMap<String, Rc<Link>>>>);

#[derive(Default)]
struct Link {
    state: RefCell<LinkState>,
    /// Held by the first of the callers that wait for the connection.
    queue: Mutex<()>,
    opening_ended: Notify,
}

#[derive(Default)]
enum LinkState {
    #[default]
    Unused,
    Opening,
    /// An open connection, with the generation of certificates under which it was opened.
    Open(Rc<Connection>, u64),
    /// The callers that have waited for the opening get this error, and so do most of those that ask during the pause after it.
    Failed {
        at: Instant,
        pause: Duration,
        why: String,
    },
}

enum OpenError {
    Refused(String),
    TimedOut,
}

/// What it takes to open a connection.
pub(crate) struct Opener<'a> {
    pub platform: &'a Platform,
    pub cluster: ClusterId,
    pub secret: &'a [u8],
    pub tls: Option<&'a MutualTls>,
}

impl Links {
    /// Appends get the connection in the order in which they have asked, because a store answers none before those ahead of it have
    /// crossed the link. Such a caller holds up those behind it until it is polled again.
    pub async fn connection(
        &self,
        address: &str,
        class: TrafficClass,
        request: &Request,
        opener: Opener<'_>,
    ) -> Result<Rc<Connection>, String> {
        let link = self.find(address, class).unwrap_or_else(|| {
            Rc::clone(self.0.borrow_mut().entry(class).or_default().entry(address.to_owned()).or_default())
        });
        let asked = opener.platform.clock().now();
        let _first = match link.queue.try_lock() {
            _ if !matches!(request, Request::Append(_)) => None,
            Ok(first) => Some(first),
            Err(_) => Some(link.queue.lock().await),
        };
        loop {
            match &mut *link.state.borrow_mut() {
                // A connection that was opened under older certificates is not reused. It ends when its calls in flight do.
                LinkState::Open(connection, opened_under)
                    if !connection.is_closed() && *opened_under == generation(opener.tls) =>
                {
                    return Ok(Rc::clone(connection));
                }
                LinkState::Failed { at, pause, why }
                    if asked <= *at || (asked <= *at + *pause && !request.is_administrative()) =>
                {
                    return Err(why.clone());
                }
                LinkState::Opening => {}
                state => {
                    *state = LinkState::Opening;
                    start_opening(Rc::clone(&link), address.to_owned(), class, &opener);
                }
            }
            link.opening_ended.notified().await;
        }
    }

    /// Closes the idle connections of a traffic class to all other addresses.
    pub fn keep(&self, class: TrafficClass, is_kept: impl Fn(&str) -> bool) {
        let is_idle = |link: &Rc<Link>| {
            let has_calls =
                matches!(&*link.state.borrow(), LinkState::Open(connection, _) if Rc::strong_count(connection) > 1);
            Rc::strong_count(link) == 1 && !has_calls
        };
        self.0.borrow_mut().entry(class).or_default().retain(|address, link| is_kept(address) || !is_idle(link));
    }

    pub fn local_addr(&self, class: TrafficClass) -> Option<String> {
        self.0.borrow().get(&class)?.values().find_map(|link| link.connection()?.local_addr())
    }

    /// A call has used up its `timeout`. It may have waited in a queue for longer, while earlier calls were still answered.
    pub fn close_if_silent(&self, address: &str, class: TrafficClass, timeout: Duration, now: Instant) {
        let Some(connection) = self.find(address, class).and_then(|link| link.connection()) else { return };
        if now.saturating_since(connection.heard()) > timeout.max(SILENCE_MAX) {
            tracing::debug!(address, ?class, "connection is silent and is given up");
            connection.close();
        }
    }

    fn find(&self, address: &str, class: TrafficClass) -> Option<Rc<Link>> {
        self.0.borrow().get(&class)?.get(address).cloned()
    }
}

impl Link {
    fn connection(&self) -> Option<Rc<Connection>> {
        if let LinkState::Open(connection, _) = &*self.state.borrow() { Some(Rc::clone(connection)) } else { None }
    }
}

/// The opening runs as a task of its own: a caller that gives up must not leave the other callers waiting.
fn start_opening(link: Rc<Link>, address: String, class: TrafficClass, opener: &Opener<'_>) {
    let platform = opener.platform.clone();
    let cluster = opener.cluster;
    let secret = opener.secret.to_vec();
    let tls = opener.tls.cloned();
    opener.platform.tasks().spawn(async move {
        let opened_under = generation(tls.as_ref());
        let failed = |pause, why| LinkState::Failed { at: platform.clock().now(), pause, why };
        let state = match open(&platform, &address, cluster, &secret, tls.as_ref()).await {
            Ok(opened) => LinkState::Open(Rc::new(Connection::new(&platform, cluster, opened, class)), opened_under),
            Err(OpenError::Refused(why)) => failed(CONNECT_PAUSE, why),
            // This machine's own link may be the cause, so the next caller must not take it for a second failure.
            Err(OpenError::TimedOut) => failed(Duration::ZERO, "connecting timed out".to_owned()),
        };
        link.state.replace(state);
        link.opening_ended.notify_waiters();
    });
}

fn generation(tls: Option<&MutualTls>) -> u64 {
    tls.map_or(0, MutualTls::generation)
}

async fn open(
    platform: &Platform,
    address: &str,
    cluster: ClusterId,
    secret: &[u8],
    tls: Option<&MutualTls>,
) -> Result<handshake::Opened, OpenError> {
    // It has no calls, and only leaves out the time in which this process does not run.
    let watch = Watch::new(platform, &Rc::default());
    let timed_out = |_| OpenError::TimedOut;
    let began = platform.clock().now();
    let connected = watch.timeout(CONNECT_TIMEOUT, pin!(platform.net().connect(address))).await.map_err(timed_out)?;
    let stream = connected.map_err(|error| OpenError::Refused(error.to_string()))?;
    let round_trip = platform.clock().now().saturating_since(began).min(CONNECT_TIMEOUT);
    let opening = pin!(handshake::open(stream, cluster, secret, tls, platform.random()));
    watch
        .timeout(CONNECT_TIMEOUT + round_trip * HANDSHAKE_ROUND_TRIPS, opening)
        .await
        .map_err(timed_out)?
        .map_err(|error| OpenError::Refused(error.to_string()))
}
