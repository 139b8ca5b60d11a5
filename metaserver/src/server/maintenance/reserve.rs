//! Reserves space for the log and the state, and notices when their disk is nearly full.

use std::cell::Cell;
use std::rc::Rc;

use platform::disk::Disk;
use proto::service::{class, code};

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::metadata_shares::MetadataShares;

/// Below this many available bytes, the metaserver refuses commands that grow its state.
const AVAILABLE_BYTES_MIN: u64 = 24 << 20;
/// Bytes that the directory keeps for the log and the state, should others fill its file system.
const RESERVE_BYTES: u64 = 32 << 20;
/// The tenants' shares leave this much more, which the log and the flushes of the state take and give back all the time.
const WORKING_BYTES: u64 = 40 << 20;
/// They also leave room for a compaction, which writes up to this much of the state anew before it frees the old files.
const COMPACTION_BYTES_MAX: u64 = 256 << 20;
/// A state is large above this many bytes, or above this part of its file system.
const LARGE_STATE_BYTES: u64 = 8 << 30;
const LARGE_STATE_SHARE: u64 = 4;

pub(super) struct Reserve {
    disk: Disk,
    is_full: Rc<Cell<bool>>,
    shares: Rc<MetadataShares>,
}

impl Reserve {
    pub(super) fn new(disk: Disk, is_full: &Rc<Cell<bool>>, shares: &Rc<MetadataShares>) -> Reserve {
        Reserve { disk, is_full: Rc::clone(is_full), shares: Rc::clone(shares) }
    }
}

impl Periodic for Reserve {
    const NAME: &str = "metadata-reserve";
    const RUNS_ON: RunsOn = RunsOn::EveryReplica;

    fn state(&self) -> String {
        if self.is_full.get() { "disk nearly full" } else { "enough space" }.to_owned()
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let filled = self.disk.fill_reserve(RESERVE_BYTES, AVAILABLE_BYTES_MIN).await;
        if let Ok(space) = self.disk.space() {
            self.is_full.set(space.available < AVAILABLE_BYTES_MIN);
            let state_bytes = context.replica.store().size_bytes();
            let kept_bytes = AVAILABLE_BYTES_MIN + WORKING_BYTES + state_bytes.min(COMPACTION_BYTES_MAX);
            self.shares.free_bytes.set(Some(space.available.saturating_sub(kept_bytes)));
            let large_bytes = LARGE_STATE_BYTES.min(space.total / LARGE_STATE_SHARE);
            context.is_state_large.set(state_bytes > large_bytes);
        }
        filled.map_err(|error| {
            MetaServerError::new(class::RETRY, code::OTHER, format!("the reserve does not grow: {error}"))
        })
    }
}
