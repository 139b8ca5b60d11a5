//! What damage has cost: the objects, files and ranges of volumes that cannot be read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Starts the search for damaged data, or asks for its result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindDamage {
    /// A random number that names this search. Repeat the request with it until `done` is true.
    pub id: u64,
}

/// The data that needs bytes for which every holder has shown damage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DamageReport {
    /// The search has ended. Until then the other fields are empty.
    pub done: bool,
    /// The volumes, and the first 2,000 objects and files.
    pub damaged: Vec<DamagedData>,
    /// The number of further ones. They are listed when the others are restored or deleted.
    pub unlisted_count: u64,
    /// Why there may be more damage than is listed.
    pub unexamined: Option<String>,
}

/// What kind of data is damaged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DamagedKind {
    /// The latest version of an object.
    #[default]
    Object,
    /// An earlier version of an object.
    OldVersion,
    /// A part of an unfinished multipart upload.
    Upload,
    /// A file of a tree.
    File,
    /// A snapshot of a bucket or tree. If none is named: one that Bixi keeps for a copy, or a file that is deleted but open.
    BucketSnapshot,
    /// A volume.
    Volume,
    /// A snapshot of a volume.
    VolumeSnapshot,
}

/// A damaged object, file or volume, and the places from which it can be restored.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DamagedData {
    /// What it is.
    pub kind: DamagedKind,
    /// `BUCKET/KEY`, `TREE/PATH`, `BUCKET@SNAPSHOT`, `VOLUME` or `VOLUME@SNAPSHOT`.
    pub name: String,
    /// For an object in a bucket that has versions.
    pub version_id: Option<String>,
    /// Its bucket or volume is in the trash.
    pub in_trash: bool,
    /// The bytes that cannot be read. Empty if they are not known, as for an encrypted object.
    pub ranges: Vec<ByteRange>,
    /// The last backup of its bucket or volume in each remote. For an object, only those that were taken after it was written.
    pub backups: Vec<LastBackup>,
    /// The remotes to which this version has been replicated.
    pub replicas: Vec<String>,
    /// The second site, if it has a copy of the bucket or volume. For an object, only if that copy is newer.
    pub second_site: Option<String>,
}

/// A run of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ByteRange {
    /// The offset of the first one.
    pub offset: u64,
    /// How many they are.
    pub length: u64,
}

/// A backup in a remote.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LastBackup {
    /// The name of the remote.
    pub remote: String,
    /// When it was taken, Unix milliseconds.
    pub taken_ms: u64,
    /// It has left out data that could not be read. It has this data only if an earlier backup had it.
    pub incomplete: bool,
}

/// Makes all of a detached volume readable again. Blocks whose bytes are lost become zeros, and those that a lost record may have
/// changed read as they were before it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptLoss {
    /// The volume.
    pub name: String,
}

/// What was given up.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcceptedLoss {
    /// The volume.
    pub name: String,
    /// Empty if it had no damage.
    pub ranges: Vec<ByteRange>,
}
