//! The cluster's feature level as this reactor has last seen it. Levels only rise, so one that was seen is not asked again.

use std::cell::Cell;
use std::time::Duration;

use platform::clock::Instant;
use proto::ask;

use crate::error::ObjectError;
use crate::meta::MetaClient;

const ASK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct KnownLevel {
    meta: MetaClient,
    seen: Cell<u64>,
    /// [`KnownLevel::has_seen`] does not ask before this time.
    next_ask: Cell<Instant>,
}

impl KnownLevel {
    pub fn new(meta: &MetaClient, seen: u64) -> KnownLevel {
        KnownLevel { meta: meta.clone(), seen: Cell::new(seen), next_ask: Cell::default() }
    }

    pub fn seen(&self) -> u64 {
        self.seen.get()
    }

    pub async fn has(&self, level: u64) -> Result<bool, ObjectError> {
        if self.seen() < level {
            self.seen.set(self.meta.query(ask::Cluster).await?.unwrap_or_default().feature_level);
        }
        Ok(self.seen() >= level)
    }

    /// For frequent callers that can do without the level. It may say no for a few seconds after the level has risen.
    pub async fn has_seen(&self, level: u64) -> bool {
        let now = self.meta.platform().clock().now();
        if self.seen() < level && now >= self.next_ask.get() {
            self.next_ask.set(now + ASK_INTERVAL);
            _ = self.has(level).await;
        }
        self.seen() >= level
    }

    pub async fn require(&self, level: u64, what: &str) -> Result<(), ObjectError> {
        if self.has(level).await? {
            return Ok(());
        }
        Err(ObjectError::Trash(format!("the cluster's feature level knows no {what} yet: bixi cluster finalize")))
    }
}
