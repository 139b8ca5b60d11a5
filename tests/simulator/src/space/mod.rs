//! Seeds in which compressible objects and a volume lie on nearly full disks, and are compacted and compressed. Their chunks
//! are larger and are released sooner than those of ordinary seeds, which seldom get that far.

mod checks;
mod holdings;
mod power_cuts;
mod stories;
mod volume_owners;

use std::rc::Rc;
use std::time::Duration;

use platform::fault::DiskFault;
use platform::injected::InjectedBug;
use types::redundancy::Redundancy;

use self::holdings::Holdings;
use crate::cluster::Cluster;
use crate::draw::Draw;
use crate::layout::{METAS, Node};
use crate::settle;
use crate::shape::{Rates, Shape};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceStory {
    /// Clients read, write and delete, the redundancy changes, and power is cut at the steps of the jobs.
    Churn,
    /// A volume is overwritten, and its owners lose their power while they compact it.
    VolumeOwners,
    /// New data is refused, and only the reserve is left for compression.
    OnlyReserve,
    /// The live bytes of no chunk fit anywhere.
    NoRoom,
    /// The end of a slot takes long to be punched out, and its shard is deleted meanwhile.
    SlowPunch,
}

impl SpaceStory {
    pub fn of_seed(seed: u64) -> SpaceStory {
        let stories = [
            SpaceStory::Churn,
            SpaceStory::VolumeOwners,
            SpaceStory::OnlyReserve,
            SpaceStory::NoRoom,
            SpaceStory::SlowPunch,
        ];
        stories[Draw::new(seed ^ 0x7374_6f72).weighted(&[14.0, 3.0, 1.0, 1.0, 1.0])]
    }

    /// Returns the story that exposes an injected bug, if one does.
    pub fn of_bug(bug: InjectedBug) -> Option<SpaceStory> {
        match bug {
            InjectedBug::FramesNotVerified
            | InjectedBug::LengthFromShards
            | InjectedBug::FramesReadAsData
            | InjectedBug::FramesCached
            | InjectedBug::TranscodeExpandsFrames
            | InjectedBug::OlderProgramsFindPolicy => Some(SpaceStory::Churn),
            InjectedBug::CompressionSparesReserve => Some(SpaceStory::OnlyReserve),
            InjectedBug::CompactionWithoutRoom => Some(SpaceStory::NoRoom),
            InjectedBug::SlotReusedWhilePunched => Some(SpaceStory::SlowPunch),
            _ => None,
        }
    }

    pub fn shape(self, seed: u64, injected: &[InjectedBug], trace_events: usize) -> Shape {
        let draw = Draw::new(seed ^ 0x7370_6163);
        let mut shape = Shape::of_seed(seed, injected, trace_events, false);
        shape.draw_layout();
        shape.level = proto::level::CURRENT;
        shape.older.clear();
        shape.rates = Rates::default();
        shape.scrub = Duration::from_secs(3600);
        shape.chunk_capacity = draw.between(2, 3) << 18;
        shape.cell_size = 4 << 10;
        shape.append_unit = 128 << 10;
        shape.partitions = 1;
        shape.checkpoint_records = 200;
        shape.times.session_silent = draw.millis(5000, 7000);
        shape.times.job_lease = draw.millis(4000, 6000);
        shape.work.volumes = None;
        shape.work.sizes = [0.0, 0.3, 3.0, 0.5, 0.0];
        shape.work.size_shift = 0;
        if matches!(self, SpaceStory::NoRoom | SpaceStory::SlowPunch) {
            // Neither striping nor large free slots give room.
            shape.policy = Redundancy::Copies(3);
            shape.slot_size = 64 << 10;
            shape.chunk_capacity = 3 << 20;
        }
        shape
    }

    pub async fn tell(self, cluster: Rc<Cluster>) {
        cluster.simulation.set_faults(false);
        let chunkservers = (0..cluster.shape.layout.chunkservers()).map(Node::Chunk);
        (0..METAS).map(Node::Meta).chain(chunkservers).for_each(|node| cluster.boot(node));
        let Some(layers) = crate::founding::found(&cluster).await else { return };
        let holdings = Holdings::new(&cluster, &layers).await;
        match self {
            SpaceStory::Churn => stories::churn(&holdings).await,
            SpaceStory::VolumeOwners => volume_owners::overwrite_and_cut_power(&holdings).await,
            SpaceStory::OnlyReserve => stories::only_reserve(&holdings).await,
            SpaceStory::NoRoom => stories::no_room(&holdings).await,
            SpaceStory::SlowPunch => stories::slow_punch(&holdings).await,
        }
        holdings.set_disks(&DiskFault::Healthy);
        if cluster.violations().is_empty() {
            holdings.wait_for_room().await;
            settle::run(cluster, &layers).await;
        }
    }
}
