//! The stateful parts that both requests and workers use, and how they depend on each other.

use std::cell::Cell;
use std::rc::Rc;

use types::ids::BucketId;

use super::allocator::Allocator;
use super::backups::Backups;
use super::context::Context;
use super::inventory::InventoryChecker;
use super::metadata_shares::MetadataShares;
use super::scan::ChunkScan;
use super::scheduler::Scheduler;
use super::scheduler::repairs::Repairs;
use super::seal::Sealer;
use super::transition_queue::TransitionQueue;
use crate::store::StoreFault;

/// Handles to the shared parts. Each part keeps its own fields private.
pub(crate) struct Parts {
    pub context: Rc<Context>,
    pub allocator: Rc<Allocator>,
    pub scan: Rc<ChunkScan>,
    pub repairs: Rc<Repairs>,
    pub scheduler: Rc<Scheduler>,
    pub sealer: Rc<Sealer>,
    pub inventory: Rc<InventoryChecker>,
    pub backups: Rc<Backups>,
    pub transitions: Rc<TransitionQueue>,
    /// The metadata disk is nearly full, so commands that grow the state are refused. Set by `maintenance::reserve`.
    pub is_full: Rc<Cell<bool>>,
    pub shares: Rc<MetadataShares>,
}

impl Parts {
    pub(crate) fn new(context: Context) -> Parts {
        let context = Rc::new(context);
        let allocator = Rc::new(Allocator::new(&context));
        let backlog = Rc::default();
        let inventory = Rc::new(InventoryChecker::new(&context));
        let scan = Rc::new(ChunkScan::new(&context, &allocator, &backlog));
        let repairs = Rc::new(Repairs::new(&context));
        let scheduler = Rc::new(Scheduler::new(&context, &allocator, &scan, &backlog, &repairs, &inventory));
        let sealer = Rc::new(Sealer::new(&context, &repairs, &backlog));
        Parts {
            backups: Rc::new(Backups::new(&context)),
            context,
            allocator,
            scan,
            repairs,
            scheduler,
            sealer,
            inventory,
            transitions: Rc::default(),
            is_full: Rc::default(),
            shares: Rc::default(),
        }
    }

    /// Whether the metadata's disk takes new content for this bucket.
    pub(crate) fn has_room_for(&self, bucket: BucketId) -> Result<bool, StoreFault> {
        Ok(!self.is_full.get() && !self.shares.is_owner_beyond(self.context.replica.store(), bucket)?)
    }
}
