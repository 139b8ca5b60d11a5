//! The duplicate request cache (Juszczak, USENIX 1989): a retransmitted change gets the first one's results, and waits
//! for them if that is still running.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::{Clock, Instant};
use platform::fair_budget::Holder;
use platform::fair_cache::FairCache;
use tokio::sync::OnceCell;

/// Beyond this number, the account with the most replies loses its oldest.
const REPLIES_MAX: usize = 16_384;
/// Twice the time after which Linux retransmits.
const KEPT_FOR: Duration = Duration::from_secs(120);
/// Covers two handles with their names, but not the data of a large write.
const HASHED_LEN: usize = 1024;

/// Identifies a call. The client's port is left out because it may change with a new connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallKey {
    pub client: IpAddr,
    /// A plain call must neither get the reply of a call inside TLS, nor leave one for it.
    pub has_tls: bool,
    pub xid: u32,
    pub procedure: u32,
    pub uid: u32,
    pub digest: [u8; 32],
}

pub(super) fn digest(arguments: &[u8]) -> [u8; 32] {
    crypto::hash::sha256(&arguments[..arguments.len().min(HASHED_LEN)])
}

/// The results of a call and when it finished; empty while it runs.
type Slot = Rc<OnceCell<(Bytes, Instant)>>;

pub(super) struct ReplyCache {
    clock: Clock,
    slots: RefCell<FairCache<(Holder, CallKey), Slot>>,
}

impl ReplyCache {
    pub fn new(clock: Clock) -> ReplyCache {
        ReplyCache { clock, slots: RefCell::new(FairCache::new(REPLIES_MAX)) }
    }

    /// A run that is abandoned (`None`) leaves no results, so a retransmission runs again.
    pub async fn run_once(
        &self,
        holder: Holder,
        key: CallKey,
        run: impl Future<Output = Option<Bytes>>,
    ) -> Option<Bytes> {
        let timed = async || run.await.map(|results| (results, self.clock.now())).ok_or(());
        self.slot(holder, key).get_or_try_init(timed).await.ok().map(|(results, _)| results.clone())
    }

    fn slot(&self, holder: Holder, key: CallKey) -> Slot {
        let mut slots = self.slots.borrow_mut();
        let has_expired = |slot: &Slot| {
            slot.get().is_some_and(|(_, finished)| self.clock.now().saturating_since(*finished) > KEPT_FOR)
        };
        if let Some(slot) = slots.get_mut(&(holder, key)).filter(|slot| !has_expired(slot)) {
            return Rc::clone(slot);
        }
        let slot = Slot::default();
        slots.insert(holder, (holder, key), Rc::clone(&slot));
        slot
    }
}

#[cfg(test)]
mod tests {
    use platform::sim::{SimOptions, Simulation};

    use super::*;

    #[test]
    fn a_busy_account_pushes_out_only_its_own_replies() {
        let client = [127, 0, 0, 1].into();
        let key = |xid| CallKey { client, has_tls: false, xid, procedure: 0, uid: 0, digest: [0; 32] };
        let simulation = Simulation::new(1, SimOptions::default());
        let cache = ReplyCache::new(simulation.platform().clock().clone());
        let [modest, busy] = [1, 2].map(|tenant| cache.slot(Holder::Tenant(tenant), key(0)));
        (1..REPLIES_MAX as u32).for_each(|xid| _ = cache.slot(Holder::Tenant(2), key(xid)));
        assert!(Rc::ptr_eq(&modest, &cache.slot(Holder::Tenant(1), key(0))));
        assert!(!Rc::ptr_eq(&busy, &cache.slot(Holder::Tenant(2), key(0))));
    }
}
