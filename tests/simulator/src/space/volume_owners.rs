//! A volume is overwritten on nearly full disks, and one owner after the other loses its power at a step of a compaction.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use client::volume::{AttachOptions, MaintenanceConfig, Volume};
use node::membership::heartbeat::Heartbeat;
use platform::Platform;
use platform::fault::DiskFault;

use super::holdings::{
    Holdings, PIECE_LEN, ROOM_FOR_GRANTS, VOLUME, VOLUME_CHUNK_LEN, VOLUME_PIECES, is_made_of, volume_context,
};
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::content::content;
use crate::layout::Node;
use crate::nodes::client::layers;

const OWNER: &str = "owner";
const POWER_CUTS: usize = 3;
/// The coverage mark of each step, and the kind of the fault there.
const STEPS: [(&str, &str); 3] = [
    ("volume chunk is copied out", "power cut while a volume compacts"),
    ("volume chunk is compacted", "power cut before a volume's checkpoint"),
    ("volume index is half stored", "power cut in a volume's checkpoint"),
];
/// An owner that does not reach its step within this time loses its power wherever it is.
const STEP_WAIT: Duration = Duration::from_secs(6);

/// What the guest has written, through all owners.
struct Guest {
    cluster: Rc<Cluster>,
    /// For each piece: the value of the last acknowledged write, and those of the later ones, which may have arrived.
    values: RefCell<Vec<Vec<u64>>>,
    next_value: Cell<u64>,
}

pub(super) async fn overwrite_and_cut_power(holdings: &Holdings) {
    let cluster = &holdings.cluster;
    let draw = &cluster.draw;
    let clock = holdings.layers.meta.platform().clock();
    let values = RefCell::new((0..VOLUME_PIECES).map(|piece| vec![piece]).collect());
    let guest = Rc::new(Guest { cluster: cluster.clone(), values, next_value: Cell::new(VOLUME_PIECES) });
    let first = holdings.write_volume().await;
    for _ in 0..VOLUME_PIECES {
        guest.overwrite(&first).await;
    }
    drop(first);
    holdings.compress_after(draw.below(3)).await;
    let least = *draw.pick(&[1 << 20, ROOM_FOR_GRANTS, ROOM_FOR_GRANTS]);
    holdings.leave_room(|| least + draw.below(4 << 20)).await;
    for _ in 0..POWER_CUTS {
        let platform = cluster.simulation.node(OWNER);
        platform.tasks().spawn(Rc::clone(&guest).run_on(platform.clone())).detach();
        let (mark, kind) = *draw.pick(&STEPS);
        if clock.timeout(STEP_WAIT, cluster.simulation.trap(OWNER, mark)).await.is_ok() {
            cluster.fault(kind, kind);
        }
        cluster.simulation.crash(OWNER);
        if draw.chance(0.3) {
            // This cuts their power first.
            (0..cluster.shape.layout.chunkservers()).for_each(|index| cluster.boot(Node::Chunk(index)));
        }
        holdings.sleep(draw.millis(1, 1500)).await;
    }
    holdings.set_disks(&DiskFault::Healthy);
    holdings.wait_for_room().await;
    let values = guest.values.take();
    holdings.take_volume_over(|piece| values[piece as usize].clone()).await;
}

impl Guest {
    /// Takes the volume over, and reads and overwrites it until the power is cut. Full or starting disks may refuse any of that.
    async fn run_on(self: Rc<Guest>, platform: Platform) {
        let cluster = &self.cluster;
        let layers = layers(cluster, &platform, OWNER, &cluster.row(), 0);
        platform.spawn_worker(Heartbeat::without_disks(layers.meta.clone()));
        let config = MaintenanceConfig {
            period: Duration::from_millis(200),
            idle: Duration::from_millis(100),
            chunk_len: VOLUME_CHUNK_LEN,
            ..MaintenanceConfig::default()
        };
        let options = AttachOptions { config, force: true, ..AttachOptions::default() };
        let Ok(volume) = Volume::attach_as(&volume_context(&layers, OWNER), VOLUME, options).await else { return };
        loop {
            self.read(&volume).await;
            self.overwrite(&volume).await;
            platform.clock().sleep(cluster.draw.millis(1, 500)).await;
        }
    }

    async fn overwrite(&self, volume: &Volume) {
        let piece = self.cluster.draw.below(VOLUME_PIECES);
        let value = self.next_value.replace(self.next_value.get() + 1);
        self.values.borrow_mut()[piece as usize].push(value);
        if volume.write(piece * PIECE_LEN, content(value, PIECE_LEN as usize)).await.is_ok() {
            self.values.borrow_mut()[piece as usize] = vec![value];
        }
    }

    async fn read(&self, volume: &Volume) {
        let piece = self.cluster.draw.below(VOLUME_PIECES);
        let Ok(bytes) = volume.read(piece * PIECE_LEN, PIECE_LEN).await else { return };
        if !is_made_of(&bytes, &self.values.borrow()[piece as usize]) {
            self.cluster.violated(Checker::Volumes, format!("piece {piece} of the volume has wrong bytes"));
        }
    }
}
