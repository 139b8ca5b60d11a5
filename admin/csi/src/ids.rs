//! The names and ids that the orchestrator stores.
//!
//! ```text
//! volume: CLUSTER/ACCOUNT/PARTITION:NUMBER     snapshot: VOLUME@NUMBER     node: NAME@ADDRESS[,ADDRESS]
//! ```
//!
//! Numbers outlive a rename and are never given out twice. With cluster and account, a driver that has a wrong address or key
//! does not take a volume for gone.

use std::fmt;

use admin_api::volumes::{FindVolume, FoundVolume};
use block_gateway::nvme::names;
use cli::failure::Failure;
use crypto::hash::{hex_decode, hex_encode, sha256};
use proto::export::VolumeTarget;
use types::ids::ClusterId;
use types::network::Network;
use types::volume::{VolumeName, parse_id};

use crate::protocol::status::{Code, Status};

/// The longest node id that the Container Storage Interface allows.
const NODE_ID_LEN_MAX: usize = 256;
const HOST_NQN_PREFIX: &str = "nqn.2026-12.bixi:csi:";
const HASHED_PREFIX: &str = "csi-";
const HASH_DIGITS: usize = 40;

#[derive(Clone)]
pub struct VolumeId {
    cluster: ClusterId,
    account: String,
    number: u64,
}

impl VolumeId {
    pub fn parse(text: &str) -> Option<VolumeId> {
        let [cluster, account, volume] = Vec::from_iter(text.split('/')).try_into().ok()?;
        let cluster = ClusterId(u64::from_str_radix(cluster, 16).ok()?);
        Some(VolumeId { cluster, account: account.to_owned(), number: parse_id(volume)? })
    }

    /// The name under which this node connects to the volume. By it, a driver that has restarted knows its own paths.
    pub fn host_nqn(&self) -> String {
        format!(
            "{HOST_NQN_PREFIX}{:016x}/{}/{}",
            self.cluster.0,
            hex_encode(self.account.as_bytes()),
            self.in_cluster()
        )
    }

    pub fn of_host_nqn(nqn: &str) -> Option<VolumeId> {
        let id = VolumeId::parse(nqn.strip_prefix(HOST_NQN_PREFIX)?)?;
        Some(VolumeId { account: String::from_utf8(hex_decode(&id.account)?).ok()?, ..id })
    }

    pub fn request(&self) -> FindVolume {
        let cluster = Some(format!("{:016x}", self.cluster.0));
        FindVolume { name: self.in_cluster(), cluster, account: Some(self.account.clone()) }
    }

    /// Parses a volume id for a call that needs the volume to exist.
    pub fn required(text: &str) -> Result<VolumeId, Status> {
        VolumeId::parse(required("volume_id", text)?).ok_or_else(|| no_volume(text))
    }

    pub fn of(found: &FoundVolume) -> Result<VolumeId, Status> {
        let text =
            format!("{}/{}/{}", found.cluster, found.volume.account, found.volume.id.as_deref().unwrap_or_default());
        VolumeId::parse(&text).ok_or_else(|| Code::Internal.because("the server has not sent the volume's id"))
    }

    /// Returns the volume's id in the form that the admin API takes.
    pub fn in_cluster(&self) -> String {
        admin_server::handlers::trash::id(self.number)
    }

    pub fn serial(&self) -> String {
        names::serial(self.cluster, VolumeTarget { volume: self.number, snapshot: 0 })
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}/{}/{}", self.cluster.0, self.account, self.in_cluster())
    }
}

#[derive(Clone)]
pub struct SnapshotId {
    pub volume: VolumeId,
    pub number: u64,
}

impl SnapshotId {
    pub fn parse(text: &str) -> Option<SnapshotId> {
        let (volume, number) = text.split_once('@')?;
        Some(SnapshotId { volume: VolumeId::parse(volume)?, number: number.parse().ok()? })
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.volume, self.number)
    }
}

/// The id of a node. It includes the node's addresses, because the controller has no other way to learn them.
pub struct NodeId {
    pub name: String,
    pub addresses: Vec<Network>,
}

impl NodeId {
    pub fn new(name: String, addresses: Vec<Network>) -> Result<NodeId, Failure> {
        let id = NodeId { name, addresses };
        if id.name.is_empty() || id.to_string().len() > NODE_ID_LEN_MAX {
            return Err(Failure::usage(format!(
                "--name is needed, and with --from has at most {NODE_ID_LEN_MAX} bytes"
            )));
        }
        Ok(id)
    }

    pub fn parse(text: &str) -> Option<NodeId> {
        let (name, addresses) = text.rsplit_once('@')?;
        NodeId::new(name.to_owned(), addresses.split(',').map(str::parse).collect::<Result<_, _>>().ok()?).ok()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.name, Vec::from_iter(self.addresses.iter().map(Network::to_string)).join(","))
    }
}

/// The name in Bixi of a volume or snapshot: the orchestrator's own, or a hash of it if that is not allowed.
pub fn stored_name(name: &str) -> Result<String, Status> {
    let is_allowed = VolumeName::new(required("name", name)?).is_ok() && !is_interim_snapshot(name);
    Ok(if is_allowed { name.to_owned() } else { format!("{HASHED_PREFIX}{}", hash(name)) })
}

/// The snapshot by way of which a volume is cloned to this name. It is deleted afterwards.
pub fn interim_snapshot(clone: &str) -> String {
    format!("{HASHED_PREFIX}clone-{}", hash(clone))
}

pub fn is_interim_snapshot(name: &str) -> bool {
    let digits = name.strip_prefix(HASHED_PREFIX).and_then(|rest| rest.strip_prefix("clone-"));
    digits.is_some_and(|digits| digits.len() == HASH_DIGITS && hex_decode(digits).is_some())
}

fn hash(name: &str) -> String {
    hex_encode(&sha256(name.as_bytes())[..HASH_DIGITS / 2])
}

pub fn required<'a>(field: &str, value: &'a str) -> Result<&'a str, Status> {
    if value.is_empty() { Err(Code::InvalidArgument.because(format!("{field} is missing"))) } else { Ok(value) }
}

pub fn no_volume(id: impl fmt::Display) -> Status {
    Code::NotFound.because(format!("there is no volume {id:.200}"))
}
