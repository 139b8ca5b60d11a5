//! Volumes, snapshots and clones. Sizes are bytes, rounded up to sectors of 512.
//!
//! A name means a volume of the caller's account. The operator names those of other accounts as `ACCOUNT/NAME`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::request_without_body;
use crate::exports::{Export, NbdEndpoint};
use crate::outcome::Disposition;

/// The error code with which [`FindVolume`] says that there is no such volume.
pub const NO_SUCH_VOLUME: &str = "NoSuchVolume";
/// The error code for a snapshot whose name was requested to be unique, but is already in use.
pub const SNAPSHOT_NAME_TAKEN: &str = "SnapshotNameTaken";

request_without_body! {
    /// Requests the volumes that the caller may list.
    ListVolumes
}

/// Volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeList {
    /// The volumes, sorted by name.
    pub volumes: Vec<Volume>,
}

/// A volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Volume {
    /// `PARTITION:NUMBER`. It never changes, and no other volume gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Its name; `ACCOUNT/NAME` if it is of another account than the caller's.
    pub name: String,
    /// The account that owns it.
    pub account: String,
    /// Its size in bytes.
    pub size: u64,
    /// Allocated bytes.
    pub used: u64,
    /// `copies:N` or `ec:K+M`.
    pub redundancy: Option<String>,
    /// Creation time, Unix milliseconds.
    pub created_ms: u64,
    /// The process that serves it to clients.
    pub attached_by: Option<String>,
    /// The snapshot that a clone depends on.
    pub cloned_from: Option<String>,
    /// Bytes that a clone still reads from that snapshot.
    pub borrowed: u64,
    /// Whether the clone is being flattened, which copies the bytes that it still reads from its base snapshot.
    pub flattening: bool,
    /// Its cipher.
    pub encryption: Option<String>,
    /// It was created without compression. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_compression: bool,
    /// Its rate limits.
    pub qos: RateLimits,
    /// Where this process exports it. Only for the root account's volumes, in the responses to create, clone and status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nbd: Option<NbdEndpoint>,
    /// The number of its snapshots. Only in the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_count: Option<usize>,
    /// When the newest was taken, Unix milliseconds. Only in the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_snapshot_ms: Option<u64>,
    /// What the provisioner stores with the volume. Present only if a provisioner, such as the CSI driver, has created
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisioning: Option<Provisioning>,
}

/// What a provisioner keeps with a volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Provisioning {
    /// Its summary of the request that made the volume.
    pub request: String,
    /// Whether a host may make a file system on it.
    pub format: Format,
    /// Its claim in Kubernetes, as `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// What its class says about the trash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<TrashTerms>,
}

/// How the trash treats a provisioned volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct TrashTerms {
    /// For how long it is kept; null for the server's default.
    pub keep_seconds: Option<u64>,
    /// It is purged early if a volume of its account needs the quota.
    #[serde(default)]
    pub purge_for_quota: bool,
}

/// Whether a provisioned volume is still unused, is being formatted, or may hold data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// No host has used it.
    New,
    /// It was found empty, and a host may have written a part of a file system.
    Begun,
    /// It may hold data, and is never formatted.
    #[default]
    Done,
}

/// Records that a host begins to format a new volume, or that a host is about to use it. Beginning to format is refused
/// unless the volume is empty.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NoteFormat {
    /// The volume's name or id.
    pub name: String,
    /// Whether the host is about to use the volume, which may hold data from then on.
    #[serde(default)]
    pub done: bool,
}

/// Requests one volume without measuring it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindVolume {
    /// Its name, or its id, which also finds it in the trash.
    pub name: String,
    /// The cluster that has given out the id. The request is refused unless that is this one, or one whose volumes this one has
    /// taken over. This ensures that `NoSuchVolume` is not the result of asking the wrong cluster.
    pub cluster: Option<String>,
    /// The request is refused unless the caller can see this account's volumes. This ensures that `NoSuchVolume` is not
    /// the result of using the wrong key.
    pub account: Option<String>,
}

/// A volume with its snapshots and holders.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FoundVolume {
    /// The volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// The cluster's id, 16 hexadecimal digits.
    pub cluster: String,
    /// It is deleted.
    pub in_trash: bool,
    /// Its snapshots.
    pub snapshots: Vec<Snapshot>,
    /// The exports of it and of its snapshots that have a holder.
    pub held_exports: Vec<Export>,
    /// The ids that it has had in the clusters from which it was mirrored or restored, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Alias>,
}

/// The id of a volume or snapshot in some cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Alias {
    /// The cluster's id, 16 hexadecimal digits.
    pub cluster: String,
    /// A volume's `PARTITION:NUMBER`, and for a snapshot `@NUMBER` after it.
    pub id: String,
}

/// The rate limits of a volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RateLimits {
    /// Requests per second; 0: unlimited.
    pub iops: u64,
    /// Bytes per second; 0: unlimited.
    pub bytes: u64,
    /// Seconds for which unused allowance accumulates.
    pub burst_s: u32,
    /// The operator has set limits, which others can only tighten. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub set_by_operator: bool,
}

/// Requests one volume with its space usage and snapshots.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetVolume {
    /// The volume.
    pub name: String,
}

/// A volume with its space usage and snapshots.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeStatus {
    /// The volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// Bytes in its journal chunks, without redundancy.
    pub journal: u64,
    /// Bytes in chunks that only snapshots need, without redundancy.
    pub kept_for_snapshots: u64,
    /// Bytes on all disks.
    pub stored: u64,
    /// Its snapshots.
    pub snapshots: Vec<SnapshotUsage>,
}

/// A snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Snapshot {
    /// It rises with each snapshot of the volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// Its name, without the volume's.
    pub name: String,
    /// The volume's size at the time, in bytes.
    pub size: u64,
    /// Allocated bytes.
    pub used: u64,
    /// Creation time, Unix milliseconds.
    pub created_ms: u64,
    /// Clones that depend on it.
    pub clones: u32,
    /// Its index is stored.
    pub ready: bool,
    /// Its ids at the sites that it was mirrored from, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Alias>,
}

/// A snapshot with its space usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SnapshotUsage {
    /// The snapshot.
    #[serde(flatten)]
    pub snapshot: Snapshot,
    /// Bytes that only it references. Null until its index is stored, and with very many snapshots.
    pub unique: Option<u64>,
}

/// The volume that a request changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamedVolume {
    /// Its name now.
    pub name: String,
}

/// Creates a volume.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateVolume {
    /// Its name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// `copies:N` or `ec:K+M`; by default the cluster's.
    #[serde(default)]
    pub redundancy: String,
    /// Its cipher; by default it is not encrypted.
    #[serde(default)]
    pub cipher: String,
    /// For a provisioner: a summary of its request, of at most 1,024 bytes, which the volume keeps. It marks the volume as new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioning_request: Option<String>,
    /// Its data is never compressed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_compression: bool,
    /// Only with `provisioning_request`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<TrashTerms>,
}

/// Resizes a volume.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResizeVolume {
    /// The volume.
    pub name: String,
    /// The new size in bytes.
    pub size: u64,
    /// Shrink it even if data is stored beyond the new size.
    #[serde(default)]
    pub discard: bool,
}

/// Renames a volume.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RenameVolume {
    /// The volume.
    pub name: String,
    /// The new name.
    pub to: String,
}

/// Detaches a volume.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DetachVolume {
    /// The volume.
    pub name: String,
    /// Fence its owner even if that is alive.
    #[serde(default)]
    pub force: bool,
}

/// A detached volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DetachedVolume {
    /// Its name.
    pub name: String,
    /// `detached`.
    pub state: Disposition,
}

/// Takes a snapshot.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshot {
    /// The volume.
    pub name: String,
    /// The new snapshot's name.
    pub snapshot: String,
    /// Refuse it if another volume of the account has a snapshot of this name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unique: bool,
}

/// Resets a volume to one of its snapshots.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollBackVolume {
    /// The volume.
    pub name: String,
    /// The snapshot.
    pub snapshot: String,
}

/// A volume that was reset.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RolledBackVolume {
    /// The volume.
    pub name: String,
    /// The snapshot.
    pub snapshot: String,
}

/// Creates a volume from a snapshot.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloneVolume {
    /// The source volume's name, or its id, which also finds it in the trash.
    pub from: String,
    /// Its snapshot.
    pub snapshot: String,
    /// The new volume.
    pub name: String,
    /// Its size in bytes; by default the snapshot's.
    #[serde(default)]
    pub size: u64,
    /// `copies:N` or `ec:K+M`; by default the source's.
    #[serde(default)]
    pub redundancy: String,
    /// For a provisioner: a summary of its request, of at most 1,024 bytes, which the volume keeps. It marks the volume as new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioning_request: Option<String>,
    /// Only with `provisioning_request`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<TrashTerms>,
}

/// Makes a clone copy the data that it still reads from its snapshot.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlattenVolume {
    /// The clone.
    pub name: String,
    /// Cancel the copying.
    #[serde(default)]
    pub stop: bool,
}

/// Replaces the rate limits of a volume.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRateLimits {
    /// The volume.
    pub name: String,
    /// Requests per second; 0: unlimited.
    #[serde(default)]
    pub iops: u64,
    /// Bytes per second; 0: unlimited.
    #[serde(default)]
    pub bytes: u64,
    /// Seconds for which unused allowance accumulates.
    #[serde(default)]
    pub burst_s: u32,
}

/// Requests what a host needs to attach volumes directly.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssueHostCredentials {
    /// The host's name.
    pub host: String,
}

/// The secrets and addresses with which a host calls the cluster directly.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct HostCredentials {
    /// The cluster's id, 16 hex digits.
    pub cluster: String,
    /// The cluster's secret, in hex.
    pub secret: String,
    /// The cluster's incarnation, which rises when its metadata is recovered. Older servers omit it.
    #[serde(default)]
    pub incarnation: u64,
    /// Addresses of the metadata replicas.
    pub addresses: Vec<String>,
    /// Certificates with the role that was asked for.
    pub certificates: HostCertificates,
}

/// A host's identity for mutual TLS.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct HostCertificates {
    /// Format version: 1.
    pub version: u32,
    /// The trusted certificate authorities, PEM.
    pub authorities: String,
    /// The host's certificate, PEM.
    pub certificate: String,
    /// Its private key, PKCS 8 in PEM.
    pub key: String,
    /// Its expiry, Unix seconds.
    pub ends: u64,
}
