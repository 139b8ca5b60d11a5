//! Chunk release queue: reports to the metaserver the chunks that a writer has finished with.
//!
//! An abandoned chunk is sealed; a chunk that no later commit will name is also released. Writers do not wait for this:
//! requests run in the background, a few at once, and are retried until they succeed. A chunk that cannot be sealed yet
//! (a shard does not answer, no leader) holds no permit between attempts, so it does not block the others.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use tokio::sync::{Semaphore, mpsc};
use types::ids::ChunkId;

use crate::meta::{MetaClient, MetaError};

/// Concurrent requests.
const AT_ONCE: usize = 8;
/// First and longest pause between attempts.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Attempt {
    /// Done, or no longer needed.
    Done,
    Retry,
}

type AttemptFuture = Pin<Box<dyn Future<Output = Attempt>>>;

/// A chunk, the session it was granted to, and whether it is released.
type ReleaseRequest = (u64, u64, bool);

struct Releaser {
    platform: Platform,
    /// One try to seal (chunk, session), and to release it if asked.
    ask: Box<dyn Fn(u64, u64, bool) -> AttemptFuture>,
    permits: Semaphore,
    /// Chunks in progress, and whether their release has been requested.
    pending: RefCell<BTreeMap<u64, bool>>,
}

/// The release queue of a process. Cheap to clone.
#[derive(Clone)]
pub(super) struct ReleaseQueue(mpsc::UnboundedSender<ReleaseRequest>);

impl ReleaseQueue {
    /// A queue that sends its requests through `meta`.
    pub(super) fn new(meta: MetaClient) -> ReleaseQueue {
        let platform = meta.platform().clone();
        ReleaseQueue::over(platform, move |chunk, session, release| {
            Box::pin(try_once(meta.clone(), chunk, session, release))
        })
    }

    fn over(platform: Platform, ask: impl Fn(u64, u64, bool) -> AttemptFuture + 'static) -> ReleaseQueue {
        let (sender, queue) = mpsc::unbounded_channel();
        let inner = Rc::new(Releaser {
            platform: platform.clone(),
            ask: Box::new(ask),
            permits: Semaphore::new(AT_ONCE),
            pending: RefCell::new(BTreeMap::new()),
        });
        platform.tasks().spawn(inner.listen(queue));
        ReleaseQueue(sender)
    }

    /// Queues the seal of `chunk`, granted to `session`; with `release` no later commit names it. May be called while
    /// the process ends.
    pub(super) fn push(&self, chunk: u64, session: u64, release: bool) {
        // The send fails only when the process is ending, which drops the receiver.
        let _ = self.0.send((chunk, session, release));
    }
}

impl Releaser {
    async fn listen(self: Rc<Releaser>, mut queue: mpsc::UnboundedReceiver<ReleaseRequest>) {
        while let Some((chunk, session, release)) = queue.recv().await {
            if let Some(released) = self.pending.borrow_mut().get_mut(&chunk) {
                *released |= release;
                continue;
            }
            self.pending.borrow_mut().insert(chunk, release);
            let this = Rc::clone(&self);
            self.platform.tasks().spawn(async move { this.retry_until_done(chunk, session).await });
        }
    }

    async fn retry_until_done(&self, chunk: u64, session: u64) {
        let mut pause = PAUSE_MIN;
        loop {
            let release = self.pending.borrow().get(&chunk).copied().unwrap_or(false);
            let tried = {
                // The semaphore is never closed. It is fair, so a retry queues behind the other chunks.
                let Ok(_permit) = self.permits.acquire().await else { return };
                (self.ask)(chunk, session, release).await
            };
            if tried == Attempt::Done {
                let mut pending = self.pending.borrow_mut();
                // A release that was requested during the seal needs another request.
                if pending.get(&chunk) == Some(&release) {
                    pending.remove(&chunk);
                    return;
                }
                continue;
            }
            self.platform.clock().sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

async fn try_once(meta: MetaClient, chunk: u64, session: u64, release: bool) -> Attempt {
    // When the session ends, the leader seals and releases by itself.
    if meta.session() != session {
        return Attempt::Done;
    }
    match meta.seal(chunk, release).await {
        Ok(_) => Attempt::Done,
        Err(MetaError::Failed(failure)) if failure.class == proto::service::class::GIVE_UP => Attempt::Done,
        Err(error) => {
            tracing::debug!(chunk = %ChunkId(chunk), %error, "chunk is not sealed yet");
            Attempt::Retry
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::time::Duration;

    use platform::sim::{SimOptions, Simulation};

    use super::{AT_ONCE, Attempt, ReleaseQueue};

    type Asked = Rc<RefCell<Vec<(u64, bool)>>>;

    /// A queue in front of a metaserver that takes a second for each try and never seals odd chunks.
    fn releases(simulation: &Simulation) -> (ReleaseQueue, Asked) {
        let platform = simulation.platform();
        let asked = Asked::default();
        let log = Rc::clone(&asked);
        let clock = platform.clock().clone();
        let releases = ReleaseQueue::over(platform, move |chunk, _, release| {
            let log = Rc::clone(&log);
            let clock = clock.clone();
            Box::pin(async move {
                log.borrow_mut().push((chunk, release));
                clock.sleep(Duration::from_secs(1)).await;
                if chunk % 2 == 1 { Attempt::Retry } else { Attempt::Done }
            })
        });
        (releases, asked)
    }

    #[test]
    fn chunks_that_cannot_be_sealed_do_not_hold_back_others() {
        let simulation = Simulation::new(1, SimOptions::default());
        let (releases, asked) = releases(&simulation);
        let clock = simulation.platform().clock().clone();
        let story = async move {
            for chunk in 0..10 * AT_ONCE as u64 {
                releases.push(chunk * 2 + 1, 1, false);
            }
            clock.sleep(Duration::from_secs(60)).await;
            releases.push(2, 1, true);
            clock.sleep(Duration::from_secs(12)).await;
            assert!(asked.borrow().contains(&(2, true)), "{:?}", asked.borrow().len());
            // None of the chunks that are waiting for a retry is forgotten.
            asked.borrow_mut().clear();
            clock.sleep(Duration::from_secs(12)).await;
            for chunk in 0..10 * AT_ONCE as u64 {
                assert!(asked.borrow().iter().any(|(asked, _)| *asked == chunk * 2 + 1), "chunk {chunk}");
            }
        };
        simulation.run(story, Duration::from_secs(600)).expect("story ends");
    }

    #[test]
    fn release_requested_during_the_seal_is_sent_too() {
        let simulation = Simulation::new(1, SimOptions::default());
        let (releases, asked) = releases(&simulation);
        let clock = simulation.platform().clock().clone();
        let story = async move {
            releases.push(2, 1, false);
            clock.sleep(Duration::from_millis(500)).await;
            releases.push(2, 1, true);
            clock.sleep(Duration::from_secs(5)).await;
            assert_eq!(*asked.borrow(), [(2, false), (2, true)]);
            releases.push(2, 1, true);
            clock.sleep(Duration::from_secs(5)).await;
            assert_eq!(asked.borrow().len(), 3);
        };
        simulation.run(story, Duration::from_secs(600)).expect("story ends");
    }
}
