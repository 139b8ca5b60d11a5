//! The datasets of a seed.

use proto::site::rows::DatasetKind;

pub struct Slots {
    pub name: &'static str,
    pub kind: DatasetKind,
}

pub const ALL: [Slots; 4] = [
    Slots { name: "flat", kind: DatasetKind::Bucket },
    Slots { name: "tree", kind: DatasetKind::Tree },
    Slots { name: "data", kind: DatasetKind::Volume },
    Slots { name: "log", kind: DatasetKind::Volume },
];
/// The places of the group's volumes in [`ALL`].
pub const GROUP: [usize; 2] = [2, 3];
