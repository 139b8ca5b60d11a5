//! The parameters of the volume workload, drawn from the seed.

use std::time::Duration;

use client::volume::MaintenanceConfig;
use crypto::suite::Suite;

use crate::draw::Draw;
use crate::history::volumes::Geometry;

#[derive(Clone, Debug)]
pub struct VolumeWork {
    /// Volumes that are there from the beginning.
    pub volumes: usize,
    /// Client processes that own volumes.
    pub owners: usize,
    pub clients: usize,
    /// Mean pause of a client between requests.
    pub think: Duration,
    /// Mean time that an owner has a volume.
    pub hold: Duration,
    /// How likely an owner takes a volume from one that lives.
    pub force: f64,
    /// Mean pause between two actions of an operator.
    pub operator_pause: Duration,
    pub pace: MaintenanceConfig,
    /// What the first volume is encrypted by, and the second.
    pub ciphers: [Option<Suite>; 2],
    pub geometry: Geometry,
}

impl VolumeWork {
    pub fn draw(seed: u64, clients: usize) -> VolumeWork {
        let draw = Draw::new(seed ^ 0x766f_6c75_6d65);
        // A separate stream, so that these draws do not change the others.
        let ciphers = Draw::new(seed ^ 0x6369_7068_6572);
        let cipher = || *ciphers.pick(&[None, Some(Suite::Aes256Xts), Some(Suite::Sm4Xts)]);
        VolumeWork {
            volumes: draw.between(1, 2) as usize,
            owners: (draw.between(1, 2) as usize).min(clients),
            clients: draw.between(1, 4) as usize,
            think: draw.millis(40, 250),
            hold: draw.millis(1500, 9000),
            force: *draw.pick(&[0.1, 0.4, 0.8]),
            operator_pause: draw.millis(600, 2500),
            pace: MaintenanceConfig {
                period: draw.millis(60, 1000),
                idle: draw.millis(100, 3000),
                due_bytes: draw.between(32 << 10, 1 << 20),
                extents_max: *draw.pick(&[0, 60, 4 << 20]),
                // With the largest of these lengths, every chunk is worth compacting, again and again.
                chunk_len: *draw.pick(&[64 << 10, 128 << 10, 256 << 10, 64 << 20]),
                // With the short delays, defragmentation races with writes.
                defragment_after: Duration::from_millis(*draw.pick(&[0, 50, 300, 10_000])),
                reads_per_mib_max: draw.between(1, 5) as usize,
            },
            ciphers: [cipher(), cipher()],
            geometry: Geometry::TINY,
        }
    }

    /// Half of a chunk must take a large write. Checkpoints stay about as frequent, since each write has eight times the bytes.
    pub fn write_large(&mut self) {
        if std::mem::replace(&mut self.geometry, Geometry::BLOCKS) == Geometry::BLOCKS {
            return;
        }
        self.pace.chunk_len *= if self.pace.chunk_len < 1 << 20 { 4 } else { 1 };
        self.pace.due_bytes *= 4;
    }
}
