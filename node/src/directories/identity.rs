//! The identity of a data directory: its identity file, and which replicas the cluster was founded with.
//!
//! A cluster is founded in two steps: identities first, then the file `members` in every directory. After a crash before
//! the first `members` the directories are founded again; after a later one the founding is completed. A directory with
//! `members` belongs to a cluster forever.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::Platform;
use platform::disk::{Disk, DiskError};
use proto::disk::identity::Identity;
use proto::disk::store_files::is_store_file;
use proto::level;
use proto::rows::DeviceClass;
use serde::{Deserialize, Serialize};
use types::ids::{ClusterId, StoreId};

use super::{checked_json, copies};
use crate::NodeError;

/// Bytes of a slot of a store's data file.
pub const SLOT: u64 = 4 << 20;

/// The file that names a directory's cluster and store.
pub const IDENTITY: &str = "identity";
pub const MEMBERS: &str = "members";
/// How often a locked directory is tried again, and the pause between.
const LOCK_TRIES: u32 = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(50);
/// A marker that exists from before a replica is assigned to a directory until its first start. It distinguishes a new
/// replica from a wiped one, which must not vote again under its old id.
const FOUNDING: &str = "founding";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Members {
    /// Format version, 1.
    pub version: u32,
    /// Raft id (hex) to address of the founding replicas.
    pub founders: BTreeMap<String, String>,
}

impl Members {
    pub fn founders(&self) -> BTreeMap<u64, String> {
        let parsed =
            self.founders.iter().filter_map(|(id, address)| Some((u64::from_str_radix(id, 16).ok()?, address.clone())));
        parsed.collect()
    }

    pub fn of(founders: &BTreeMap<u64, String>) -> Members {
        let founders = founders.iter().map(|(id, address)| (format!("{id:016x}"), address.clone()));
        Members { version: 1, founders: founders.collect() }
    }
}

#[derive(Clone)]
pub struct DataDir {
    /// The directory, locked by this process.
    pub disk: Disk,
    /// Absent in a directory that is new or whose founding was interrupted.
    pub identity: Option<Identity>,
    /// Present once the founding was complete.
    pub members: Option<Members>,
    /// `members` is damaged, or missing although the directory holds a store. Initializing it again would destroy the data.
    pub lacks_members: bool,
    /// The name of a foreign file in an uninitialized directory.
    foreign: Option<String>,
}

impl DataDir {
    /// A directory that belongs to no cluster yet.
    pub fn new(disk: Disk, identity: Option<Identity>) -> DataDir {
        DataDir { disk, identity, members: None, lacks_members: false, foreign: None }
    }

    /// The class of its drive, as far as the kernel knows.
    pub fn device(&self) -> DeviceClass {
        detect_device(&self.disk)
    }

    /// Checks that a new store can be created here. Fails if the directory is not empty.
    pub fn check_new(&self) -> Result<(), NodeError> {
        let path = self.disk.path().display();
        if self.lacks_members {
            return Err(NodeError::conflict(format!(
                "{path} holds a store, but its file `members` is missing or damaged; restore it, or start with \
                 the other directories of the same server, which have it too"
            )));
        }
        match &self.foreign {
            Some(name) => {
                Err(NodeError::conflict(format!("{path} is not empty, it contains `{name}`; give an empty directory")))
            }
            None => Ok(()),
        }
    }
}

pub fn detect_device(disk: &Disk) -> DeviceClass {
    disk.is_rotational()
        .map_or(DeviceClass::Unknown, |rotates| if rotates { DeviceClass::Hdd } else { DeviceClass::Ssd })
}

/// Whether a file name shows that the directory has been served. Before that, a directory has only [`IDENTITY_FILES`].
pub fn is_of_a_store(name: &str) -> bool {
    is_store_file(name)
        || matches!(name, "reserve" | "ballot")
        || name.starts_with("log-")
        || name.starts_with("state-")
}

/// The entries allowed in a directory that has no store yet: identity files, and what file systems create.
pub const IDENTITY_FILES: [&str; 26] = [
    IDENTITY,
    MEMBERS,
    FOUNDING,
    "lock",
    "directories",
    "credentials",
    "root-key",
    "tls.json",
    "authority.json",
    "node.json",
    "nodes.json",
    "node-secrets.json",
    "mounts.json",
    "probe",
    "incarnation.json",
    "process.json",
    "lost+found",
    "copy-of-identity",
    "copy-of-members",
    "copy-of-root-key",
    "copy-of-node-secrets.json",
    "copy-of-directories",
    "copy-of-incarnation.json",
    "copy-of-authority.json",
    "copy-of-tls.json",
    "copy-of-node.json",
];

/// Why a directory was not opened.
pub enum OpenError {
    /// Its disk or file system fails, or its identity files are damaged: the process can do without it if it has
    /// others.
    Disk(NodeError),
    /// It must not be used until an operator has intervened.
    Refused(NodeError),
}

impl From<OpenError> for NodeError {
    fn from(error: OpenError) -> NodeError {
        match error {
            OpenError::Disk(error) | OpenError::Refused(error) => error,
        }
    }
}

fn failed(disk: &Disk, error: &DiskError) -> NodeError {
    NodeError::new(format!("{}: {error}", disk.path().display()))
}

/// Opens and locks a directory, repairs its small files and reads its identity. Fails if another process has locked it, if it is
/// unreadable, or if its identity is damaged.
pub async fn open(platform: &Platform, path: &std::path::Path) -> Result<DataDir, OpenError> {
    let unusable = |error: DiskError| {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        let text = format!("{}: {error}{cause}; choose another directory or fix its permissions", path.display());
        OpenError::Disk(NodeError::new(text))
    };
    let disk = platform.open_disk(path).map_err(unusable)?;
    lock(platform, &disk).await.map_err(|error| match error {
        DiskError::Locked { .. } => OpenError::Refused(NodeError::conflict(format!(
            "{} is in use by another bixi process; stop that one first, or give each server its own directories",
            path.display()
        ))),
        DiskError::Io { ref source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => unusable(error),
        error => OpenError::Disk(failed(&disk, &error)),
    })?;
    let unreadable = |error: DiskError| OpenError::Disk(failed(&disk, &error));
    let mut identity = read_identity(&disk).await?;
    if identity.as_ref().is_some_and(has_copies) {
        copies::repair(&disk).await;
        // After a crash the file and its copy may have differed.
        identity = read_identity(&disk).await?;
    }
    let damaged = |text: String| OpenError::Disk(NodeError::new(format!("{}: {text}", path.display())));
    let members = match copies::read(&disk, MEMBERS).await {
        Ok(bytes) => bytes.map(|bytes| checked_json::decode(bytes.expose()).map_err(|error| error.to_string())),
        Err(error) if error.is_unreadable() => Some(Err(error.to_string())),
        Err(error) => return Err(unreadable(error)),
    };
    // The other directories of the process have the same file.
    let is_damaged = matches!(members, Some(Err(_)));
    let warn = |error: &String| tracing::warn!(file = %path.join(MEMBERS).display(), error, "this file is damaged");
    let members: Option<Members> = members.and_then(|read| read.inspect_err(warn).ok());
    let names = if members.is_none() { disk.list().await.map_err(unreadable)? } else { Vec::new() };
    let is_served = is_damaged || names.iter().any(|name| is_of_a_store(name));
    if identity.is_none() && (members.is_some() || is_served) {
        return Err(damaged(
            "file `identity` is missing but the directory is not empty; restore it, or empty the directory so that it \
             joins as a new store"
                .to_owned(),
        ));
    }
    let is_known = |name: &str| IDENTITY_FILES.contains(&name) || is_of_a_store(name) || name.starts_with('.');
    let foreign = names.into_iter().find(|name| !is_known(name));
    Ok(DataDir { members, lacks_members: is_served, foreign, ..DataDir::new(disk, identity) })
}

/// Locks a directory. A process that was killed may hold it for a moment longer, until the kernel has
/// ended its I/O.
async fn lock(platform: &Platform, disk: &Disk) -> Result<(), DiskError> {
    for _ in 0..LOCK_TRIES {
        match disk.try_lock() {
            Err(DiskError::Locked { .. }) => platform.clock().sleep(LOCK_PAUSE).await,
            other => return other,
        }
    }
    disk.try_lock()
}

/// Reads the identity of a directory without locking it; `None` if it has none. Fails if the identity file is
/// unreadable or damaged, and has no sound copy.
pub async fn read_identity(disk: &Disk) -> Result<Option<Identity>, OpenError> {
    let untrusted = |error: &dyn std::fmt::Display| {
        OpenError::Disk(NodeError::new(format!(
            "{}: {error}; the directory cannot be trusted. Restore the file `identity`, or empty the directory so \
             that it joins as a new store",
            disk.path().display()
        )))
    };
    let bytes = match copies::read(disk, IDENTITY).await {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.is_unreadable() => {
            let text = format!("{error}. Check the disk's connection. If only this file is hit, restore it");
            return Err(OpenError::Disk(NodeError::new(text)));
        }
        Err(error) => return Err(OpenError::Disk(failed(disk, &error))),
    };
    let identity = Identity::decode(bytes.expose()).map_err(|error| untrusted(&error))?;
    if identity.feature_level > level::CURRENT {
        return Err(OpenError::Refused(NodeError::conflict(format!(
            "{}: the cluster is at feature level {}, and this version of bixi knows levels up to {}; start a newer one",
            disk.path().display(),
            identity.feature_level,
            level::CURRENT
        ))));
    }
    Ok(Some(identity))
}

/// A random number that is not 0.
pub fn random_id(platform: &Platform) -> u64 {
    let mut bytes = [0; 8];
    platform.random().fill(&mut bytes);
    u64::from_le_bytes(bytes).max(1)
}

/// A new identity in a cluster.
pub fn fresh(
    platform: &Platform,
    cluster: ClusterId,
    secret: [u8; 32],
    feature_level: u64,
    with_replica: bool,
) -> Identity {
    Identity {
        cluster,
        store: StoreId(random_id(platform)),
        generation: 1,
        feature_level,
        slot_size: SLOT,
        raft_id: if with_replica { random_id(platform) } else { 0 },
        cluster_secret: secret,
    }
}

pub async fn raised(mut data_dir: DataDir, feature_level: u64) -> Result<DataDir, NodeError> {
    if let Some(own) = data_dir.identity.clone().filter(|own| own.feature_level < feature_level) {
        write_identity(&mut data_dir, Identity { feature_level, ..own }).await?;
    }
    Ok(data_dir)
}

/// Writes a directory's identity, durably.
pub async fn write_identity(data_dir: &mut DataDir, identity: Identity) -> Result<(), NodeError> {
    let disk = &data_dir.disk;
    copies::write(disk, IDENTITY, &identity.encode()).await.map_err(|error| failed(disk, &error))?;
    if has_copies(&identity) && !data_dir.identity.as_ref().is_some_and(has_copies) {
        copies::make(disk).await;
    }
    data_dir.identity = Some(identity);
    Ok(())
}

fn has_copies(identity: &Identity) -> bool {
    identity.feature_level >= level::BOUNDED_DAMAGE
}

/// Durably marks the directory's replica as never started.
pub async fn begin_founding(data_dir: &DataDir) -> Result<(), NodeError> {
    data_dir
        .disk
        .write_file(FOUNDING, b"the replica here has not been started yet\n")
        .await
        .map_err(|error| failed(&data_dir.disk, &error))
}

/// Whether the replica in this directory is yet to be started for the first time.
pub async fn is_founding(data_dir: &DataDir) -> Result<bool, NodeError> {
    let names = data_dir.disk.list().await.map_err(|error| failed(&data_dir.disk, &error))?;
    Ok(names.iter().any(|name| name == FOUNDING))
}

/// Removes the marker after the replica's first start.
pub async fn founding_is_over(data_dir: &DataDir) -> Result<(), NodeError> {
    match data_dir.disk.remove(FOUNDING).await {
        Ok(()) | Err(DiskError::NotFound { .. }) => Ok(()),
        Err(error) => Err(failed(&data_dir.disk, &error)),
    }
}

/// Writes a directory's `members`, durably: from then on it belongs to the cluster.
pub async fn write_members(data_dir: &mut DataDir, members: &Members) -> Result<(), NodeError> {
    let text = checked_json::encode(members).map_err(|error| NodeError::new(error.to_string()))?;
    copies::write(&data_dir.disk, MEMBERS, &text).await.map_err(|error| failed(&data_dir.disk, &error))?;
    (data_dir.members, data_dir.lacks_members) = (Some(members.clone()), false);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Members;

    #[test]
    fn golden_bytes_of_members() {
        let text = r#"{"version":1,"founders":{"00000000000000ab":"h:1","ffffffffffffffff":"h:2"}}"#;
        let founders = [(0xab, "h:1".to_owned()), (u64::MAX, "h:2".to_owned())].into();
        let members = Members::of(&founders);
        assert_eq!(serde_json::to_string(&members).ok().as_deref(), Some(text));
        assert_eq!(serde_json::from_str::<Members>(text).ok(), Some(members));
        assert_eq!(serde_json::from_str::<Members>(text).map(|read| read.founders()).ok(), Some(founders));
        assert!(serde_json::from_str::<Members>(&text.replace("founders", "fouders")).is_err());
    }
}
