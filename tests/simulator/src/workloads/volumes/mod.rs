//! The volume workload and its checker, on the real device (`client::volume`). Owners write, read and lose volumes;
//! operators snapshot, clone, roll back and delete them.
//!
//! ```text
//! owner (one a process): attach, by force or not -> clients at once -> detach, or just stop, or be fenced
//! operator (one a process): snapshot, read, clone, roll back, delete
//! history -> registers: each granule is a register, each snapshot a moment of all of them
//! ```
//!
//! An owner that has lost a volume keeps sending requests for a moment, and their responses are checked too.

pub mod finish;
pub mod operators;
pub mod owner;

use std::rc::Rc;
use std::time::Duration;

use client::volume::{VolumeContext, VolumeError};
use platform::Platform;
use platform::clock::Instant;

use super::layers::Layers;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::draw::Draw;
use crate::history::volumes::Geometry;

/// An owner or operator of volumes in one process.
#[derive(Clone)]
pub struct VolumeActor {
    pub cluster: Rc<Cluster>,
    pub platform: Platform,
    pub layers: Layers,
    pub name: String,
    /// A separate stream, so that these draws do not change the others.
    pub draw: Rc<Draw>,
}

impl VolumeActor {
    /// For a process that has just started.
    pub fn new(cluster: Rc<Cluster>, layers: &Layers, name: String) -> VolumeActor {
        let platform = layers.meta.platform().clone();
        let salt = name.bytes().fold(0u64, |salt, byte| salt.wrapping_mul(131).wrapping_add(byte.into()));
        let draw = Rc::new(Draw::new(cluster.shape.seed ^ salt ^ (platform.clock().now().0 << 8)));
        VolumeActor { cluster, platform, layers: layers.clone(), name, draw }
    }

    fn geometry(&self) -> Geometry {
        self.cluster.shape.work.volumes.as_ref().map_or(Geometry::TINY, |work| work.geometry)
    }

    fn now(&self) -> u64 {
        self.platform.clock().now().0
    }

    fn later(&self, duration: Duration) -> Instant {
        self.platform.clock().now() + duration
    }

    async fn sleep(&self, duration: Duration) {
        self.platform.clock().sleep(duration).await;
    }

    fn wrong(&self, what: String) {
        self.cluster.violated(Checker::Volumes, what);
    }

    fn is_over(&self) -> bool {
        self.cluster.stopping.get()
    }

    /// A volume that is not to be deleted, by its number.
    fn some_volume(&self) -> (usize, String) {
        let histories = self.cluster.volumes.histories.borrow();
        let there: Vec<usize> =
            (0..histories.len()).filter(|volume_index| !histories[*volume_index].may_be_deleted).collect();
        // Mostly one of the initial volumes, so that actors contend for them.
        let chosen = if self.draw.chance(0.7) {
            self.draw.below(self.cluster.shape.work.volumes.as_ref().map_or(1, |work| work.volumes) as u64) as usize
        } else {
            *self.draw.pick(&there)
        };
        (chosen, histories[chosen].name.clone())
    }

    /// Reports an error that no fault explains. `may_be_deleted`: the volume or snapshot may be gone.
    fn judge(&self, what: &str, error: &VolumeError, may_be_deleted: bool) {
        match error {
            VolumeError::Unavailable(_) | VolumeError::Busy(_) | VolumeError::Fenced(_) => {
                tracing::debug!(what, %error, "volume operation failed")
            }
            VolumeError::NoSpace(_) => self.cluster.check_no_space_error(what, error),
            VolumeError::NotFound(_) if may_be_deleted => {}
            error => self.wrong(format!("{what}: {error} ({error:?})")),
        }
    }

    /// Its handles as an owner of volumes.
    pub(super) fn context(&self) -> VolumeContext {
        let Layers { meta, shards, reader, .. } = self.layers.clone();
        VolumeContext { meta, shards, reader, owner: self.name.clone() }
    }
}
