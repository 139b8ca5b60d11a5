//! Sick disks, machines and links: the measures that heartbeats bring to the leader, and its verdicts on them.
//!
//! Nothing of this is stored, and older programs ignore it (docs/decisions/sick-parts.md).

use prost::{Enumeration, Message};

/// The measure of a link that does not answer.
pub const NO_ANSWER_US: u64 = u64::MAX;

/// What a process with disks has measured since its last heartbeat.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Measures {
    #[prost(message, repeated, tag = "1")]
    pub disks: Vec<DiskMeasure>,
    #[prost(message, repeated, tag = "2")]
    pub echoes: Vec<EchoResult>,
    /// What the process was last told, so that a new leader need not find it out again.
    #[prost(message, optional, tag = "3")]
    pub verdicts: Option<OwnVerdicts>,
    /// Absent from older nodes.
    #[prost(message, optional, tag = "4")]
    pub load: Option<Load>,
}

/// How busy a process and its machine were. Times that this can explain are no evidence of sickness.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Load {
    /// The longest time for which one of its reactors was late.
    #[prost(uint64, tag = "1")]
    pub lag_us: u64,
    /// What the machine's link has carried for all programs, in its busier direction; 0 if that is not known.
    #[prost(uint64, tag = "2")]
    pub link_bytes_per_s: u64,
}

/// A time is absent if no such operation was completed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DiskMeasure {
    #[prost(uint64, tag = "1")]
    pub disk: u64,
    /// The busy time of one read.
    #[prost(uint64, optional, tag = "2")]
    pub read_us: Option<u64>,
    /// The busy time of one write or flush.
    #[prost(uint64, optional, tag = "3")]
    pub flush_us: Option<u64>,
    /// The latency of the quickest flush, or of the quickest write if that is longer.
    #[prost(uint64, optional, tag = "4")]
    pub quickest_flush_us: Option<u64>,
    /// It has stopped completing operations, and is left out of the heartbeat's disks.
    #[prost(bool, tag = "5")]
    pub is_hanging: bool,
    /// Placements above this number were granted after its store started. If it is absent, the leader is asked for it.
    #[prost(uint64, optional, tag = "6")]
    pub placement_mark: Option<u64>,
    /// The latency of the quickest read.
    #[prost(uint64, optional, tag = "7")]
    pub quickest_read_us: Option<u64>,
    /// The most that the lag of the process can have added to the times of reads, and to those of flushes. Absent from older nodes.
    #[prost(uint64, optional, tag = "8")]
    pub read_lag_us: Option<u64>,
    #[prost(uint64, optional, tag = "9")]
    pub flush_lag_us: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct EchoResult {
    #[prost(string, tag = "1")]
    pub node: String,
    /// The quickest round trip, or the time so far if the first is still under way. Absent if no answer came.
    #[prost(uint64, optional, tag = "2")]
    pub round_trip_us: Option<u64>,
}

/// A node whose link is to be measured.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EchoTarget {
    #[prost(string, tag = "1")]
    pub node: String,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(uint32, tag = "3")]
    pub len_bytes: u32,
}

/// Asks a node to send the payload back.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Echo {}

/// Asks a store to write, flush and read one block.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Probe {}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum Sickness {
    /// A kind that only a newer program knows.
    Unknown = 0,
    SlowDisk = 1,
    HangingDisk = 2,
    SlowMachine = 3,
    SlowLink = 4,
    CutLink = 5,
    /// Too many disks of one device class are slow to be avoided.
    ManySlowDisks = 6,
    ManySlowMachines = 7,
}

/// The leader's verdict on one part.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Verdict {
    #[prost(enumeration = "Sickness", tag = "1")]
    pub sickness: i32,
    /// The machine, the machine of the disk, or the two ends of the link.
    #[prost(string, repeated, tag = "2")]
    pub nodes: Vec<String>,
    /// The disk, or some of the many.
    #[prost(uint64, repeated, tag = "3")]
    pub disks: Vec<u64>,
    /// The part's last measure that was too high.
    #[prost(uint64, tag = "4")]
    pub measure_us: u64,
    /// The median of its peers at that time.
    #[prost(uint64, tag = "5")]
    pub peers_us: u64,
    /// For how long it must be quick to count as healthy.
    #[prost(uint64, tag = "6")]
    pub probation_s: u64,
    /// How much of that time is left, if it is quick now.
    #[prost(uint64, optional, tag = "7")]
    pub healthy_in_s: Option<u64>,
}

/// The verdicts on one machine, its disks and its links.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OwnVerdicts {
    /// The Raft term of the leader that gave them.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(message, repeated, tag = "2")]
    pub verdicts: Vec<Verdict>,
    /// For how much longer no sick leader transfers its leadership, because one has just done so.
    #[prost(uint64, tag = "3")]
    pub transfer_pause_ms: u64,
}

/// What follows from the verdicts for the process that has sent a heartbeat.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SickParts {
    /// The disks that are slow, are on a slow machine, or lie behind a sick link of this process. Sorted.
    #[prost(uint64, repeated, tag = "1")]
    pub slow_disks: Vec<u64>,
    /// The disks in use that hang or send no heartbeats. Sorted.
    #[prost(uint64, repeated, tag = "2")]
    pub silent_disks: Vec<u64>,
    /// The disks of older nodes, which send no measures. Writers judge those themselves. Sorted.
    #[prost(uint64, repeated, tag = "3")]
    pub unmeasured_disks: Vec<u64>,
    #[prost(message, required, tag = "4")]
    pub own: OwnVerdicts,
    /// Not all disks fit into the lists, so writers judge the speed of the others themselves.
    #[prost(bool, tag = "5")]
    pub is_partial: bool,
}

impl Verdict {
    /// Whether a replica of the metadata on this disk of this machine suffers from it.
    pub fn affects(&self, node: &str, disk: u64) -> bool {
        match self.sickness() {
            Sickness::SlowDisk | Sickness::HangingDisk => self.disks.contains(&disk),
            Sickness::SlowMachine | Sickness::SlowLink | Sickness::CutLink => self.nodes.iter().any(|own| own == node),
            Sickness::ManySlowDisks | Sickness::ManySlowMachines | Sickness::Unknown => false,
        }
    }

    /// Whether it keeps this disk from counting as one that remains when other machines stop. A sick link takes both of its
    /// ends away, since each must do without the other, unless an end stops anyway.
    pub fn discounts(&self, node: &str, disk: u64, stops: impl Fn(&str) -> bool) -> bool {
        self.affects(node, disk) && !(self.is_of_link() && self.nodes.iter().any(|end| stops(end)))
    }

    pub fn is_of_link(&self) -> bool {
        matches!(self.sickness(), Sickness::SlowLink | Sickness::CutLink)
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nodes = self.nodes.join(" and ");
        let disks = Vec::from_iter(self.disks.iter().map(u64::to_string)).join(", ");
        match self.sickness() {
            Sickness::SlowDisk => write!(f, "disk {disks} of {nodes} is slow"),
            Sickness::HangingDisk => write!(f, "disk {disks} of {nodes} hangs"),
            Sickness::SlowMachine => write!(f, "machine {nodes} is slow"),
            Sickness::SlowLink => write!(f, "the link between {nodes} is slow"),
            Sickness::CutLink => write!(f, "the link between {nodes} is cut"),
            Sickness::ManySlowDisks => write!(f, "over a third of the disks of one class are slow"),
            Sickness::ManySlowMachines => write!(f, "over a third of the machines are slow"),
            Sickness::Unknown => write!(f, "a part of {nodes} is sick"),
        }
    }
}
