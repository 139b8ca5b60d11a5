//! What the CSI driver asks about all its volumes, and the claims that they belong to.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::volumes::FoundVolume;

/// Records the claim that a volume belongs to.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NoteClaim {
    /// The volume's name or id.
    pub name: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The id in an existing claim's handle, by which the volume is to be found too.
    pub alias: Option<NewAlias>,
}

/// The id that a volume had in some cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAlias {
    /// The cluster's id, 16 hexadecimal digits.
    pub cluster: String,
    /// The volume's `PARTITION:NUMBER`.
    pub id: String,
}

/// Requests a page of the provisioned volumes of the caller's account, with those in the trash, in the order of their ids.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListProvisioned {
    /// The id at which the page begins.
    pub from: Option<String>,
    /// In place of the provisioned volumes, all that have a snapshot of this name.
    pub snapshot: Option<String>,
}

/// A page of volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProvisionedPage {
    /// The volumes.
    pub volumes: Vec<FoundVolume>,
    /// The id at which the next page begins.
    pub next: Option<String>,
}

/// Asks how large the new volumes of the caller's account may be.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetVolumeCapacity {
    /// `copies:N` or `ec:K+M`; by default the cluster's.
    #[serde(default)]
    pub redundancy: String,
}

/// The room for new volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeCapacity {
    /// What both the quota and the disks have left. Deleted volumes that are purged for the quota count as gone.
    pub available_bytes: u64,
}
