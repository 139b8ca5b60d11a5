//! The revoked hosts that a process refuses to serve.
//!
//! Invariants: a process that enforces the list admits no host before it has got it, and never goes back to an older one.

use std::collections::BTreeSet;
use std::sync::Arc;

use platform::shared::Shared;
use proto::revoked_hosts::{KnownRevocations, RevokedHostsRow};
use proto::roles::key_uri;
use tokio::sync::Notify;
use types::ids::ClusterId;

/// Clones are shared by the reactors of a process. By default it enforces nothing, as befits a process that serves no host.
#[derive(Clone, Default)]
pub struct Revocations {
    state: Shared<ListState>,
    changed: Arc<Notify>,
}

#[derive(Default)]
enum ListState {
    #[default]
    NotEnforced,
    Awaited,
    Known {
        version: u64,
        /// The names by which certificates show the revoked keys.
        uris: BTreeSet<String>,
    },
}

impl Revocations {
    /// From now on heartbeats ask for the list. It is called before the process listens.
    pub fn enforce(&self) {
        self.state.set(ListState::Awaited);
    }

    /// What a heartbeat says; `None` if the process needs no list.
    pub fn known(&self) -> Option<KnownRevocations> {
        match &*self.state.lock() {
            ListState::NotEnforced => None,
            ListState::Awaited => Some(KnownRevocations { version: None }),
            ListState::Known { version, .. } => Some(KnownRevocations { version: Some(*version) }),
        }
    }

    /// Takes the list from the leader, and ends the connections of the hosts on it.
    pub fn adopt(&self, cluster: ClusterId, list: &RevokedHostsRow) {
        let mut state = self.state.lock();
        match *state {
            ListState::NotEnforced => return,
            ListState::Known { version, .. } if version >= list.version => return,
            ListState::Awaited | ListState::Known { .. } => {}
        }
        let uris = list.keys.iter().map(|key| key_uri(cluster, &key.access_key)).collect();
        *state = ListState::Known { version: list.version, uris };
        drop(state);
        self.changed.notify_waiters();
    }

    /// Waits until hosts can be judged.
    pub(crate) async fn until_known(&self) {
        self.until(|state| !matches!(state, ListState::Awaited)).await;
    }

    /// Waits until the host whose certificate has these URI names is revoked.
    pub(crate) async fn until_revoked(&self, names: &[String]) {
        self.until(
            |state| matches!(state, ListState::Known { uris, .. } if names.iter().any(|name| uris.contains(name))),
        )
        .await;
    }

    async fn until(&self, is_so: impl Fn(&ListState) -> bool) {
        loop {
            // Register for the notification before the check, so that none from another thread is missed.
            let notified = self.changed.notified();
            if is_so(&self.state.lock()) {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proto::revoked_hosts::{RevokedHostsRow, RevokedKey};
    use proto::roles::key_uri;
    use types::ids::ClusterId;

    use super::Revocations;

    #[test]
    fn no_host_is_judged_before_the_list_and_a_deposed_leaders_older_list_revives_none() {
        let revocations = Revocations::default();
        revocations.enforce();
        assert!(revocations.until_known().now_or_never().is_none());
        let keys = vec![RevokedKey { access_key: "a b".into(), until_clock_ms: 0 }];
        revocations.adopt(ClusterId(1), &RevokedHostsRow { version: 2, keys, finalized_ms: None });
        revocations.adopt(ClusterId(1), &RevokedHostsRow { version: 1, ..RevokedHostsRow::default() });
        assert!(revocations.until_known().now_or_never().is_some());
        let is_revoked = |key: &str| revocations.until_revoked(&[key_uri(ClusterId(1), key)]).now_or_never().is_some();
        assert_eq!(["a b", "a%20b", "a", "A b"].map(is_revoked), [true, false, false, false]);
    }
}
