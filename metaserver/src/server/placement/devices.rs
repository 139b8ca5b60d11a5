//! Device classes in a cluster that has both SSDs and hard disks. Pure.
//!
//! A chunk's *home* is the class that its storage class names, or else the hard disks. Small appends begin on SSDs, and
//! go home when they are striped or their SSD fills. A class is only a preference: it never costs a failure domain.

use std::collections::BTreeSet;

use proto::rows::{ClassRow, DeviceClass, DiskRow, DiskState};

/// An SSD accepts new chunks whose home is the hard disks while its fill is below `GUEST_FILL_MAX`, and moves them away
/// while it is above `EVICTION_FILL`. Both are in thousandths. The remaining space is left to the metadata.
pub(crate) const GUEST_FILL_MAX: u64 = 800;
pub(crate) const EVICTION_FILL: u64 = 700;
/// No shard is moved to its home class on a disk that is this full, in thousandths. An SSD that holds the metadata
/// takes no shard at all at this fill.
pub(crate) const HOME_FILL_MAX: u64 = 900;

/// Which disks are SSDs. The others count as hard disks, also those of an unknown class.
#[derive(Clone)]
pub(crate) struct Devices {
    ssds: BTreeSet<u64>,
}

impl Devices {
    /// `None` unless disks of both classes take shards.
    pub(crate) fn of<'a>(rows: impl Iterator<Item = (&'a u64, &'a DiskRow)> + Clone) -> Option<Devices> {
        let has = |class| rows.clone().any(|(_, row)| row.takes_shards() && row.device() == class);
        let ssds = rows.clone().filter(|(_, row)| row.state() == DiskState::In && row.device() == DeviceClass::Ssd);
        (has(DeviceClass::Ssd) && has(DeviceClass::Hdd))
            .then(|| Devices { ssds: ssds.map(|(disk, _)| *disk).collect() })
    }

    pub(crate) fn class_of(&self, disk: u64) -> DeviceClass {
        if self.ssds.contains(&disk) { DeviceClass::Ssd } else { DeviceClass::Hdd }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct HomeClass {
    pub device: DeviceClass,
    /// The storage class explicitly names this device class, so no shard may stay on the other one.
    pub is_named: bool,
}

impl HomeClass {
    /// The home device class for the chunks of a storage class.
    pub(crate) fn of(classes: &[ClassRow], class: u32) -> HomeClass {
        match proto::class::device(classes, class) {
            DeviceClass::Unknown => HomeClass::default(),
            device => HomeClass { device, is_named: true },
        }
    }
}

impl Default for HomeClass {
    fn default() -> HomeClass {
        HomeClass { device: DeviceClass::Hdd, is_named: false }
    }
}
