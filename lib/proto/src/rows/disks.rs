//! Rows of disks.

use prost::{Enumeration, Message};

/// A disk with fewer bytes available gets no new chunk.
pub const SPACE_MIN: u64 = 32 << 20;

/// Whether a disk's shards count; read with [`DiskRow::state()`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum DiskState {
    /// In use.
    In = 0,
    /// The cluster does without it: it was silent for too long, has failed, or was removed.
    Lost = 1,
}

/// The kind of drive under a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum DeviceClass {
    /// Not detected, or not chosen.
    Unknown = 0,
    Ssd = 1,
    Hdd = 2,
}

impl DeviceClass {
    /// As operators write it; `None` for `Unknown`.
    pub fn name(self) -> Option<&'static str> {
        match self {
            DeviceClass::Unknown => None,
            DeviceClass::Ssd => Some("ssd"),
            DeviceClass::Hdd => Some("hdd"),
        }
    }

    pub fn named(name: &str) -> Option<DeviceClass> {
        [DeviceClass::Ssd, DeviceClass::Hdd].into_iter().find(|class| class.name() == Some(&name.to_ascii_lowercase()))
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiskRow {
    /// Random name of the store on it.
    #[prost(uint64, tag = "1")]
    pub store: u64,
    /// Process name.
    #[prost(string, tag = "2")]
    pub node: String,
    /// Failure domain path: zone/rack/host, the smallest domain last.
    #[prost(string, tag = "3")]
    pub domain: String,
    /// Address of the process for frames; empty when it is in this process.
    #[prost(string, tag = "4")]
    pub address: String,
    /// The directory's path. It is shown to operators, and reveals when a different store appears at the same path.
    #[prost(string, tag = "5")]
    pub path: String,
    /// 0 in use, 1 lost.
    #[prost(enumeration = "DiskState", tag = "6")]
    pub state: i32,
    /// It takes no new shards, and those it has are moved away. It is in use all the same.
    #[prost(bool, tag = "7")]
    pub draining: bool,
    /// An operator has taken it out of the pool for good; `state` is `Lost` then.
    #[prost(bool, tag = "8")]
    pub removed: bool,
    /// Address of the metaserver replica that lives in the same directory; empty = none.
    #[prost(string, tag = "9")]
    pub replica: String,
    /// The device class that the node has detected. The next field is an operator's override; see [`DiskRow::device`].
    #[prost(enumeration = "DeviceClass", tag = "10")]
    pub detected_device: i32,
    #[prost(enumeration = "DeviceClass", tag = "11")]
    pub chosen_device: i32,
    /// It is kept for a replica of the metadata: like a draining disk it takes no shards, and gives up those it has.
    #[prost(bool, tag = "12")]
    pub is_metadata_only: bool,
    /// It is `Lost`, but chunks keep its shards until they are replaced, and it is taken back if it works again.
    #[prost(bool, tag = "13")]
    pub may_return: bool,
    /// Until this reading of the cluster clock its silence is no reason to give it up.
    #[prost(uint64, optional, tag = "14")]
    pub maintenance_until_clock_ms: Option<u64>,
    /// An operator has accepted that it is slower than the others, so it is not compared with them.
    #[prost(bool, tag = "15")]
    pub is_slow_by_design: bool,
}

impl DiskRow {
    pub fn device(&self) -> DeviceClass {
        match self.chosen_device() {
            DeviceClass::Unknown => self.detected_device(),
            chosen => chosen,
        }
    }

    /// Whether new shards may go there, if it works and has room.
    pub fn takes_shards(&self) -> bool {
        self.state() == DiskState::In && !self.gives_up_shards()
    }

    /// Whether what it holds may be read again some day.
    pub fn holds_shards(&self) -> bool {
        self.state() == DiskState::In || self.may_return
    }

    /// Whether its shards are moved to other disks.
    pub fn gives_up_shards(&self) -> bool {
        self.draining || self.is_metadata_only
    }

    pub fn replica_fitness(&self) -> ReplicaFitness {
        match (self.device(), self.is_metadata_only) {
            (_, true) => ReplicaFitness::MetadataOnly,
            (DeviceClass::Ssd, false) => ReplicaFitness::Ssd,
            (_, false) => ReplicaFitness::Other,
        }
    }
}

/// How well a directory suits a replica of the metadata. The best sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaFitness {
    MetadataOnly,
    Ssd,
    Other,
}
