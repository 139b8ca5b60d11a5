//! Handles on one directory on several reactors.

use std::path::PathBuf;
use std::sync::Arc;

use super::activity::Activity;
use super::poison::Poison;
use super::real::SharedRealDisk;
use super::reserve::Reserve;
use super::{Disk, DiskKind};
use crate::{Machine, Platform};

/// A disk on its way to another reactor. The handle that it becomes there shares the reserve, the meter and the mark of
/// a failed flush with the original.
pub struct SharedDisk {
    kind: SharedKind,
    reserve: Arc<Reserve>,
    activity: Activity,
}

enum SharedKind {
    Real(SharedRealDisk),
    Simulated(PathBuf, Arc<Poison>),
}

impl SharedDisk {
    /// A handle that uses the reactor of `platform`, which must be of the same process.
    pub fn open(self, platform: &Platform) -> Disk {
        let kind = match (self.kind, &platform.inner.machine) {
            (SharedKind::Real(disk), _) => disk.open(|| platform.ring()),
            (SharedKind::Simulated(path, poison), Machine::Simulated(process)) => {
                super::simulated::open(process, &path, poison)
            }
            (SharedKind::Simulated(..), Machine::Real { .. }) => unreachable!("a simulated disk stays in its process"),
        };
        Disk { kind, reserve: self.reserve, activity: self.activity }
    }
}

impl Disk {
    /// For a handle on another reactor.
    pub fn share(&self) -> SharedDisk {
        let kind = match &self.kind {
            DiskKind::Real(disk) => SharedKind::Real(disk.share()),
            DiskKind::Simulated(disk) => SharedKind::Simulated(disk.path.clone(), disk.poison.clone()),
        };
        SharedDisk { kind, reserve: self.reserve.clone(), activity: self.activity.clone() }
    }
}
