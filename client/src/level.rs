//! The cluster's feature level as this reactor has last seen it. Levels only rise, so one that was seen is not asked again.

use std::cell::Cell;

use proto::ask;

use crate::error::ObjectError;
use crate::meta::MetaClient;

pub(crate) struct KnownLevel {
    meta: MetaClient,
    seen: Cell<u64>,
}

impl KnownLevel {
    pub fn new(meta: &MetaClient, seen: u64) -> KnownLevel {
        KnownLevel { meta: meta.clone(), seen: Cell::new(seen) }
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

    pub async fn require(&self, level: u64, what: &str) -> Result<(), ObjectError> {
        if self.has(level).await? {
            return Ok(());
        }
        Err(ObjectError::Trash(format!("the cluster's feature level knows no {what} yet: bixi cluster finalize")))
    }
}
