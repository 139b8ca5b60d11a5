//! The size of an attached volume, and the changes in flight that a shrink must wait for.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use proto::volume::VolumeRow;

/// The size that requests are checked against.
pub(crate) struct SizeGuard {
    /// The size in bytes. The next field is the revision of the volume row that it came from.
    pub size: Cell<u64>,
    revision: Cell<u64>,
    /// While the volume is made smaller: its new size.
    pub limit: Cell<u64>,
    /// Every change admitted since the last shrink holds a clone until it completes.
    pub admitted: RefCell<Rc<()>>,
    pub resizing: tokio::sync::Mutex<()>,
}

impl SizeGuard {
    pub(crate) fn new(row: &VolumeRow) -> SizeGuard {
        SizeGuard {
            size: Cell::new(row.size),
            revision: Cell::new(row.revision),
            limit: Cell::new(u64::MAX),
            admitted: RefCell::default(),
            resizing: tokio::sync::Mutex::new(()),
        }
    }

    /// Takes the size from a volume row, unless a newer row has been seen.
    pub(crate) fn apply_row(&self, row: &VolumeRow) {
        if row.revision >= self.revision.get() {
            self.size.set(row.size);
            self.revision.set(row.revision);
        }
    }
}
