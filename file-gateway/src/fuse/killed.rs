//! Requests whose process was killed while they waited. They are answered at once, and their work goes on.
//!
//! The kernel then releases its locks, although a change may still take effect. So later changes wait for it: a `truncate` of a
//! dead process must not empty what its successor has written.

use std::cell::Cell;
use std::pin::{Pin, pin};

use client::file::mount::Mount;
use platform::Platform;
use tokio::sync::Notify;

use super::process::Process;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A request that changes names, attributes or content.
    Change,
    Other,
}

/// How far a request has come when its process stops waiting.
pub(super) enum Served<T> {
    Done(T),
    NotBegun,
    Unfinished,
}

#[derive(Default)]
pub(super) struct KilledRequests {
    count: Cell<usize>,
    ended: Notify,
}

impl KilledRequests {
    /// Runs a request for as long as its process waits. After [`Served::Unfinished`] the caller passes it to `finish`.
    pub async fn run<T>(
        &self,
        kind: Kind,
        platform: &Platform,
        mount: &Mount,
        process: Process,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Served<T> {
        while kind == Kind::Change && self.count.get() > 0 {
            if process.unless_gone(platform, mount, pin!(self.ended.notified())).await.is_none() {
                return Served::NotBegun;
            }
        }
        process.unless_gone(platform, mount, work).await.map_or(Served::Unfinished, Served::Done)
    }

    pub async fn finish(&self, kind: Kind, work: impl Future) {
        let weight = usize::from(kind == Kind::Change);
        self.count.update(|count| count + weight);
        work.await;
        self.count.update(|count| count - weight);
        self.ended.notify_waiters();
    }
}
