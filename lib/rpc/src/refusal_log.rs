//! Keeps a peer that is refused again and again, such as a revoked host, from filling the log.

use std::collections::BTreeSet;
use std::time::Duration;

use platform::clock::Instant;
use platform::shared::Shared;

/// Each cause is logged once in this time for each address.
const PERIOD: Duration = Duration::from_secs(60);
/// No more than this many are logged in one period.
const REFUSALS_MAX: usize = 256;

/// Clones are shared by the reactors of a port.
#[derive(Clone, Default)]
pub struct RefusalLog(Shared<Option<Period>>);

struct Period {
    start: Instant,
    /// Addresses without their ports, and causes.
    logged: BTreeSet<(String, String)>,
}

impl RefusalLog {
    /// Whether this refusal of the peer at HOST:PORT is to be logged. If so, it counts as logged.
    pub(crate) fn is_news(&self, peer: &str, cause: String, now: Instant) -> bool {
        let mut period = self.0.lock();
        period.take_if(|period| now.saturating_since(period.start) >= PERIOD);
        let logged = &mut period.get_or_insert_with(|| Period { start: now, logged: BTreeSet::new() }).logged;
        let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
        logged.len() < REFUSALS_MAX && logged.insert((host.to_owned(), cause))
    }
}

#[cfg(test)]
mod tests {
    use platform::clock::Instant;

    use super::{PERIOD, RefusalLog};

    #[test]
    fn each_cause_of_each_address_is_logged_once_in_a_period() {
        let log = RefusalLog::default();
        let start = Instant(1);
        assert!(log.is_news("a:1", "revoked".into(), start));
        assert!(!log.is_news("a:2", "revoked".into(), start + PERIOD / 2));
        assert!(log.is_news("a:3", "expired".into(), start) && log.is_news("b:1", "revoked".into(), start));
        assert!(log.is_news("a:4", "revoked".into(), start + PERIOD));
    }
}
