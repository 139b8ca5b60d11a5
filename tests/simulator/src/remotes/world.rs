//! What outlives the cluster's process: the store's objects, and what the clients have written.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use platform::clock::Instant;
use platform::sim::Simulation;

use super::file_model::FileModel;
use crate::distant::Distance;
use crate::draw::Draw;
use crate::membership::site::{Machine, Site};
use crate::slots::{SLOTS, SlotState};

/// The datasets that are backed up: a flat bucket, a tree and a volume. Then a bucket that is replicated, and one of a remote class.
pub const NAMES: [&str; 5] = ["flat", "tree", "data", "copied", "cold"];
pub const TIERED: usize = 4;
pub const REMOTE_CLASS: &str = "STANDARD_IA";
pub const VOLUME: usize = 2;
pub const REPLICATED: usize = 3;
/// The slots of the flat bucket beyond the checked ones: an object that a tenant copies, and one that rots.
pub const ORIGINAL: usize = 1_000_000;
pub const ROTTING: usize = 2_000_000;
/// The names of the remotes, and of their buckets in the store.
pub const BACKUPS: &str = "backups";
pub const REPLICAS: &str = "replicas";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    SettingUp,
    Faults,
    Checking,
}

pub struct World {
    /// The cluster's machine, and what is recorded of the run.
    pub run: Site,
    pub phase: Cell<Phase>,
    /// The share of requests with which the store misbehaves.
    pub unreliability: f64,
    /// A second server competes for the remotes.
    pub has_distant_worker: bool,
    /// The store denies half of the deletes of index files. A prune then fails between marking packs and deleting them.
    pub denies_index_deletes: bool,
    /// The store lists a piece of a blob for seconds before it answers its PUT, so inventories meet pending attempts.
    pub confirms_pieces_late: bool,
    pub held_until: Cell<Instant>,
    pub down_until: Cell<Instant>,
    /// By `BUCKET/KEY`, the oldest version first. `None` is a delete marker.
    pub objects: RefCell<BTreeMap<String, Vec<Option<StoredVersion>>>>,
    /// Requests that the store will still carry out.
    pub late_count: Cell<u32>,
    /// In the order of [`NAMES`].
    pub logs: [RefCell<WriteLog>; NAMES.len()],
    pub restore_count: Cell<u32>,
    /// Present in a seed whose workload is a tree with cold files.
    pub cold_files: Option<RefCell<FileModel>>,
    /// What the run is waiting for, for the report if it never ends.
    pub waits_for: RefCell<String>,
}

#[derive(Clone)]
pub struct StoredVersion {
    pub body: Bytes,
    /// Its user metadata, as lines of a response.
    pub headers: String,
}

/// The writes to one dataset. A dataset has one writer, which repeats a write until it is acknowledged.
pub struct WriteLog {
    /// The dataset's state after each write that has begun.
    pub states: Vec<SlotState>,
    /// The slot of the last write, until that is acknowledged.
    pub open_slot: Option<usize>,
    /// The index of the oldest state that the newest backup may have.
    pub backed_up: usize,
}

impl World {
    pub fn draw(seed: u64, simulation: Simulation) -> World {
        let draw = Draw::new(seed);
        let log = |_| RefCell::new(WriteLog { states: vec![vec![None; SLOTS]], open_slot: None, backed_up: 0 });
        World {
            phase: Cell::new(Phase::SettingUp),
            unreliability: *draw.pick(&[0.02, 0.1, 0.3]),
            has_distant_worker: draw.chance(0.6),
            denies_index_deletes: seed % 4 == 1,
            confirms_pieces_late: false,
            run: Site::of(simulation, draw, vec![Machine::alone("home", 1)], None),
            held_until: Cell::new(Instant(0)),
            down_until: Cell::new(Instant(0)),
            objects: RefCell::default(),
            late_count: Cell::default(),
            logs: NAMES.map(log),
            restore_count: Cell::default(),
            cold_files: None,
            waits_for: RefCell::default(),
        }
    }
}

impl WriteLog {
    pub fn acknowledged(&self) -> usize {
        self.states.len() - 1 - usize::from(self.open_slot.is_some())
    }
}

impl Distance for World {
    fn run(&self) -> &Site {
        &self.run
    }

    fn held_until(&self) -> Instant {
        self.held_until.get()
    }

    fn has_faults(&self) -> bool {
        self.phase.get() == Phase::Faults
    }
}
