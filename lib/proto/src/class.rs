//! Storage classes: redundancies of the cluster under the names that S3 clients accept.

use prost::Message;
use types::redundancy::Redundancy;

use crate::rows::{ClassRow, ClusterRow, DeviceClass, RedundancyRow};

/// From the warmest to the coldest. A class's number is its index, and is stored in chunk rows.
pub const NAMES: [&str; 8] = [
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "INTELLIGENT_TIERING",
    "ONEZONE_IA",
    "GLACIER_IR",
    "GLACIER",
    "DEEP_ARCHIVE",
];

/// The number of a class. Objects store `STANDARD` as the empty name.
pub fn number(name: &str) -> Option<u32> {
    (0..).zip(NAMES).find(|(_, known)| *known == name || name.is_empty()).map(|(number, _)| number)
}

/// Whether S3 clients expect to restore objects of this class before they read them.
pub fn is_archive(class: u32) -> bool {
    Some(class) >= number("GLACIER")
}

/// The number and redundancy of a class that has one of its own. All others are stored like `STANDARD`.
pub fn redundancy(cluster: &ClusterRow, name: &str) -> Option<(u32, Redundancy)> {
    let number = number(name)?;
    let ClassRow { redundancy, .. } = cluster.classes.iter().find(|row| row.class == number)?;
    Some((number, redundancy.policy()?))
}

/// The remote in which the class of this number lies.
pub fn remote(cluster: &ClusterRow, class: u32) -> Option<u64> {
    cluster.remote_classes.iter().find(|row| row.class == class).map(|row| row.remote)
}

/// The disks that the class of this number prefers.
pub fn device(classes: &[ClassRow], class: u32) -> DeviceClass {
    classes.iter().find(|row| row.class == class).map_or(DeviceClass::Unknown, ClassRow::device)
}

/// Sets the redundancy of what is written to a class from now on.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetClass {
    /// Its number, not 0.
    #[prost(uint32, tag = "1")]
    pub class: u32,
    /// None: that of the cluster.
    #[prost(message, optional, tag = "2")]
    pub redundancy: Option<RedundancyRow>,
    /// The disks that it prefers, also for what is stored already.
    #[prost(enumeration = "DeviceClass", tag = "3")]
    pub device: i32,
}
