//! The incarnation of a cluster rises when its metadata is recovered. Processes of two incarnations never serve each
//! other, so an old majority that returns cannot touch the disks of the new one.
//!
//! Every request and answer carries its sender's number. A process keeps the number that it started with. Once it hears
//! of a higher one it is superseded: it makes and serves no more calls, even among its own parts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::service::{Failure, class, code};

/// The incarnation of one process. Clones are shared by its reactors.
#[derive(Clone, Default, Debug)]
pub struct Incarnation {
    own: u64,
    highest_heard: Arc<AtomicU64>,
}

impl Incarnation {
    pub fn new(own: u64) -> Incarnation {
        Incarnation { own, highest_heard: Arc::default() }
    }

    pub fn own(&self) -> u64 {
        self.own
    }

    /// The higher incarnation that this process has heard of.
    pub fn superseded_by(&self) -> Option<u64> {
        Some(self.highest_heard.load(Ordering::Relaxed)).filter(|heard| *heard > self.own)
    }

    /// Takes note of the number of another member.
    pub(crate) fn hear(&self, other: u64) {
        if other > self.own {
            self.highest_heard.fetch_max(other, Ordering::Relaxed);
        }
    }
}

/// What a superseded process gets in place of an answer.
pub(crate) fn superseded() -> Failure {
    let text = "the cluster's metadata was recovered after this process had started; start it again";
    Failure::new(class::GIVE_UP, code::SUPERSEDED, text)
}
