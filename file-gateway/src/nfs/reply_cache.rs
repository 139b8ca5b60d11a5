//! The duplicate request cache (Juszczak, USENIX 1989): a retransmitted change gets the first one's results, and waits
//! for them if that is still running.

use std::cell::RefCell;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use lru::LruCache;
use platform::clock::{Clock, Instant};
use tokio::sync::OnceCell;

const REPLIES_MAX: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();
/// Twice the time after which Linux retransmits.
const KEPT_FOR: Duration = Duration::from_secs(120);
/// Covers two handles with their names, but not the data of a large write.
const HASHED_LEN: usize = 1024;

/// Identifies a call. The client's port is left out because it may change with a new connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct CallKey {
    pub client: IpAddr,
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
    slots: RefCell<LruCache<CallKey, Slot>>,
}

impl ReplyCache {
    pub fn new(clock: Clock) -> ReplyCache {
        ReplyCache { clock, slots: RefCell::new(LruCache::new(REPLIES_MAX)) }
    }

    /// A run that is abandoned (`None`) leaves no results, so a retransmission runs again.
    pub async fn run_once(&self, key: CallKey, run: impl Future<Output = Option<Bytes>>) -> Option<Bytes> {
        let timed = async || run.await.map(|results| (results, self.clock.now())).ok_or(());
        self.slot(key).get_or_try_init(timed).await.ok().map(|(results, _)| results.clone())
    }

    fn slot(&self, key: CallKey) -> Slot {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.get_or_insert_mut(key, Slot::default);
        if slot.get().is_some_and(|(_, finished)| self.clock.now().saturating_since(*finished) > KEPT_FOR) {
            *slot = Slot::default();
        }
        Rc::clone(slot)
    }
}
