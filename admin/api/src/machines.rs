//! Machines and their disks, as an operator in front of the rack needs them.

use i18n::Sentence;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::disks::Disk;
use crate::overview::{Level, Verdict};

request_without_body! {
    /// Requests all machines.
    ListMachines
}

/// All machines.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MachineList {
    /// By name.
    pub machines: Vec<Machine>,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Machine {
    /// Its name in the cluster.
    pub name: String,
    /// Its host name.
    pub host: Option<String>,
    /// Where other nodes reach it.
    pub address: String,
    /// HOST:PORT on which its admin API listens.
    pub admin: Option<String>,
    /// Version of its program; null if it has not reported one.
    pub version: Option<String>,
    /// The highest feature level that its program supports.
    pub feature_level: Option<u64>,
    /// When its process started, by its own clock.
    pub started_ms: Option<u64>,
    /// It sends heartbeats or, while the metadata does not answer, responds to this server.
    pub answering: bool,
    /// It is not answering because it has had no time yet to report to the metadata's leader.
    pub awaited: bool,
    /// It has a replica of the metadata.
    pub holds_metadata: bool,
    /// The severity of the worst finding about this machine.
    pub level: Level,
    /// All data stays readable without it, and new data can be written.
    pub may_stop: bool,
    /// What happens if it stops now.
    pub if_it_fails: Verdict,
    /// Its disks.
    pub disks: Vec<MachineDisk>,
    /// The end of the machine's maintenance in Unix milliseconds. Until then its data is not rebuilt even if it does
    /// not respond.
    pub maintenance_until_ms: Option<u64>,
}

/// A disk with its hardware and health.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MachineDisk {
    /// The disk as `GET /v1/status` reports it.
    #[serde(flatten)]
    pub disk: Disk,
    /// Its number, machine, and bay and serial number where known.
    pub name: Sentence,
    /// The severity of the worst finding about this disk.
    pub level: Level,
    /// The kernel's name of its block device.
    pub device: Option<String>,
    /// Its slot in the enclosure.
    pub bay: Option<String>,
    /// Its serial number.
    pub serial: Option<String>,
    /// Its model.
    pub model: Option<String>,
    /// Other disks on the same file system.
    pub shares_filesystem_with: Vec<u64>,
    /// 99th percentile of the last minute's reads, in microseconds.
    pub read_p99_us: Option<u64>,
    /// When it was first seen silent, failed or lost.
    pub died_ms: Option<u64>,
    /// Why it is out of service.
    pub died_of: Option<Sentence>,
    /// How much of its data has been rebuilt elsewhere, from 0 to 1.
    pub share_rebuilt: Option<f64>,
}
