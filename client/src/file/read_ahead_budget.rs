//! How many blocks the mounts of a process may read ahead.

use platform::fair_budget::{FairBudget, Holder, Portion};

/// The most blocks for one mount.
const BLOCKS_MAX: usize = 128;

/// Limits the blocks of all mounts that have a copy of it.
#[derive(Clone)]
pub struct ReadAheadBudget {
    blocks: FairBudget,
    holder: Holder,
}

impl ReadAheadBudget {
    /// For the mounts of a gateway. A tenant gets as much for all its trees as a single mount does.
    pub fn of_gateway() -> ReadAheadBudget {
        ReadAheadBudget { blocks: FairBudget::new(2 * BLOCKS_MAX), holder: Holder::Operator }
    }

    pub fn for_account(&self, holder: Holder) -> ReadAheadBudget {
        ReadAheadBudget { blocks: self.blocks.clone(), holder }
    }

    pub(super) fn of_one_mount() -> ReadAheadBudget {
        ReadAheadBudget { blocks: FairBudget::new(BLOCKS_MAX), holder: Holder::Operator }
    }

    pub(super) fn try_take_block(&self) -> Option<Portion> {
        self.blocks.try_take(self.holder, 1)
    }
}
