//! One case of a damaged sector: the cluster, how it stopped, and which sector is damaged in what way.

use types::redundancy::Redundancy;

use crate::draw::Draw;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub pool: PoolShape,
    pub stop: Stop,
    pub structure: Structure,
    pub place: Place,
    pub harm: Harm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolShape {
    /// One machine runs a standalone server.
    pub machine_count: usize,
    pub disks_each: u64,
    pub policy: Redundancy,
}

const STRIPES: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };
pub const ONE_COPY: PoolShape = PoolShape { machine_count: 1, disks_each: 1, policy: Redundancy::Copies(1) };
pub const THREE_COPIES: PoolShape = PoolShape { machine_count: 3, disks_each: 1, policy: Redundancy::Copies(3) };
pub const STRIPED: PoolShape = PoolShape { machine_count: 3, disks_each: 2, policy: STRIPES };
/// Only seeds have these.
const FURTHER_SHAPES: [PoolShape; 4] = [
    PoolShape { disks_each: 2, ..ONE_COPY },
    PoolShape { machine_count: 3, ..ONE_COPY },
    PoolShape { machine_count: 1, disks_each: 3, ..THREE_COPIES },
    PoolShape { machine_count: 1, disks_each: 6, ..STRIPED },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Kill,
    InGoodOrder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Structure {
    /// All blocks of the records of one shard that holds objects and files.
    BlobShard,
    /// Only the headers of those records.
    BlobHeaders,
    /// A shard of the volume's journal, mostly the one with the last changes.
    VolumeShard,
    VolumeHeaders,
    /// The records that hold the volume's index.
    VolumeIndex,
    /// The first record of each slot, by which a start finds the slot.
    SlotHeads,
    StoreMark,
    StoreJournal,
    StoreBase,
    RaftLog,
    /// A file of this name that is replaced whole.
    SmallFile(&'static str),
}

const LARGE_STRUCTURES: [Structure; 10] = [
    Structure::BlobShard,
    Structure::BlobHeaders,
    Structure::VolumeShard,
    Structure::VolumeHeaders,
    Structure::VolumeIndex,
    Structure::SlotHeads,
    Structure::StoreMark,
    Structure::StoreJournal,
    Structure::StoreBase,
    Structure::RaftLog,
];
pub(super) const SMALL_FILES: [&str; 11] = [
    "identity",
    "copy-of-identity",
    "members",
    "ballot",
    "root-key",
    "node.json",
    "nodes.json",
    "tls.json",
    "authority.json",
    "mounts.json",
    "probe",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    First,
    Last,
    Random,
    BehindEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    Unreadable,
    Zeros,
    FlippedBit,
    OtherSector,
}

const STOPS: [Stop; 2] = [Stop::Kill, Stop::InGoodOrder];
const PLACES: [Place; 4] = [Place::First, Place::Last, Place::Random, Place::BehindEnd];
const HARMS: [Harm; 4] = [Harm::Unreadable, Harm::Zeros, Harm::FlippedBit, Harm::OtherSector];

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Case { pool: PoolShape { machine_count, disks_each, policy }, stop, structure, place, harm } = self;
        write!(f, "{policy} on {machine_count} x {disks_each} disks, {stop:?}, {structure:?}, {place:?}, {harm:?}")
    }
}

impl Case {
    /// Every case for this pool. A structure of one sector has one place.
    pub fn all(pool: PoolShape) -> Vec<Case> {
        let mut all = Vec::new();
        for structure in LARGE_STRUCTURES.into_iter().chain(SMALL_FILES.map(Structure::SmallFile)) {
            let is_one_sector = matches!(structure, Structure::StoreMark | Structure::SmallFile(_));
            for place in PLACES.into_iter().take(if is_one_sector { 1 } else { PLACES.len() }) {
                all.extend(
                    STOPS.iter().flat_map(|&stop| HARMS.map(|harm| Case { pool, stop, structure, place, harm })),
                );
            }
        }
        all
    }

    /// Most have one copy, because there the damage has the most consequences.
    pub(super) fn draw(draw: &Draw) -> Case {
        let usual = *draw.pick(&[ONE_COPY, ONE_COPY, ONE_COPY, THREE_COPIES, STRIPED]);
        let pool = if draw.chance(0.4) { *draw.pick(&FURTHER_SHAPES) } else { usual };
        let case = *draw.pick(&Case::all(pool));
        Case { place: if draw.chance(0.5) { Place::Random } else { case.place }, ..case }
    }
}
