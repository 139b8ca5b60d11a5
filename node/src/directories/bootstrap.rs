//! Opens the directories of a process, and creates a new cluster in them or adds new ones to an existing cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use platform::Platform;
use proto::disk::identity::Identity;
use proto::level;
use proto::operations::Body;
use proto::rows::{ClusterRow, DeviceClass, RedundancyRow};
use types::ids::ClusterId;
use types::redundancy::Redundancy;

use super::encryption::DiskPolicy;
use super::identity::{self, DataDir, Members, OpenError};
use super::key_source::KeySource;
use super::mounts::KnownMounts;
use super::naming::local;
use super::root_key;
use super::state_dir::StateDir;
use crate::NodeError;

/// Partitions of a cluster made by this version.
const PARTITIONS: u32 = 16;
/// Logical bytes of a chunk in a small cluster.
const CHUNK_CAPACITY: u64 = 128 << 20;
/// Bytes of a cell.
const CELL: u64 = 64 << 10;

/// Redundancy by the number of failure domains.
pub fn default_redundancy(domains: usize) -> Redundancy {
    match domains {
        0..=2 => Redundancy::Copies(1),
        3..=5 => Redundancy::Copies(3),
        _ => Redundancy::Erasure { data: 4, parity: 2 },
    }
}

/// Refuses a redundancy that a new standalone server cannot keep on `dirs_count` directories.
pub fn check_first_redundancy(wanted: Redundancy, dirs_count: usize) -> Result<(), String> {
    if wanted.parity() == 0 || wanted.losses_on(dirs_count) > 0 {
        return Ok(());
    }
    let needed = wanted.shards().div_ceil(wanted.parity());
    Err(format!("{wanted} takes {needed} directories or more, and there are {dirs_count}: losing one would lose data"))
}

/// The first command of a new cluster. It has no effect on a cluster that is initialized.
pub fn init_command(cluster: ClusterId, policy: Redundancy) -> Body {
    Body::InitCluster(ClusterRow {
        cluster: cluster.0,
        feature_level: level::CURRENT,
        partitions: PARTITIONS,
        redundancy: RedundancyRow::from(policy),
        chunk_capacity: CHUNK_CAPACITY,
        cell_size: CELL,
        compression_setting: Some(proto::rows::Compression::OF_NEW_CLUSTERS),
        ..ClusterRow::default()
    })
}

/// Refuses directories that do not meet the demand for encryption, before any is opened. One whose disk is not mounted passes,
/// because it will not be opened.
pub async fn check_encryption(
    platform: &Platform,
    dirs: &[PathBuf],
    state_dir: Option<&StateDir>,
    policy: &DiskPolicy,
) -> Result<(), NodeError> {
    if !policy.is_required {
        return Ok(());
    }
    let mounts =
        KnownMounts::read(platform, dirs.iter().map(PathBuf::as_path).chain(state_dir.map(StateDir::path))).await;
    for path in dirs.iter().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone())) {
        if mounts.check(platform, &path).await.is_ok() {
            policy.check(platform, &path).await?;
        }
    }
    let Some(state_dir) = state_dir else { return Ok(()) };
    policy.check(platform, state_dir.path()).await.map_err(|error| {
        let text =
            format!("the state directory {error}. XDG_STATE_HOME or systemd's STATE_DIRECTORY choose another one");
        NodeError { text, ..error }
    })
}

/// Opens the directories and names each by its position in the list, from 1. A directory on a failed or unmounted disk
/// is skipped if others belong to a cluster.
///
/// Fails if a directory is in use or is given twice, if directories are copies of each other, or if none can be opened.
pub async fn open_data_dirs(
    platform: &Platform,
    dirs: &[PathBuf],
    state_dir: Option<&StateDir>,
) -> Result<(Vec<DataDir>, Vec<String>), NodeError> {
    let mounts =
        KnownMounts::read(platform, dirs.iter().map(PathBuf::as_path).chain(state_dir.map(StateDir::path))).await;
    let (mut data_dirs, mut names): (Vec<DataDir>, Vec<String>) = Default::default();
    let mut broken = Vec::new();
    for (at, path) in dirs.iter().enumerate() {
        // Absolute, as in the file `directories`, so that the working directory of the next start does not matter.
        let path = &std::path::absolute(path).unwrap_or_else(|_| path.clone());
        if let Err(error) = mounts.check(platform, path).await {
            broken.push(error);
            continue;
        }
        let data_dir = match identity::open(platform, path).await {
            Ok(data_dir) => data_dir,
            Err(OpenError::Disk(error)) => {
                broken.push(error);
                continue;
            }
            Err(OpenError::Refused(error)) => return Err(error),
        };
        if data_dirs.iter().any(|other| other.disk.path() == data_dir.disk.path()) {
            return Err(NodeError { text: format!("{} is given twice", path.display()), exit: 2 });
        }
        if let Some(own) = &data_dir.identity
            && let Some(twin) =
                data_dirs.iter().find(|other| other.identity.as_ref().is_some_and(|it| it.store == own.store))
        {
            return Err(NodeError::conflict(format!(
                "{} and {} are the same store: one is a copy of the other; leave the copy out",
                twin.disk.path().display(),
                path.display()
            )));
        }
        data_dirs.push(data_dir);
        names.push((at + 1).to_string());
    }
    let is_founded = data_dirs.iter().any(|data_dir| data_dir.members.is_some());
    for error in broken {
        if !is_founded {
            return Err(error);
        }
        tracing::error!(%error, "this directory is not served, the others are");
    }
    if data_dirs.is_empty() {
        return Err(NodeError { text: "give at least one directory".into(), exit: 2 });
    }
    Ok((data_dirs, names))
}

/// Creates a cluster if all directories are new; otherwise adds the new ones to the cluster of the others. Returns the
/// founding replicas.
///
/// Fails if the directories belong to several clusters, or if a disk fails.
pub async fn found_or_join(
    platform: &Platform,
    data_dirs: &mut [DataDir],
    key_source: &KeySource,
) -> Result<BTreeMap<u64, String>, NodeError> {
    let old = data_dirs.iter().find(|data_dir| data_dir.members.is_some()).cloned();
    let Some(DataDir { disk, identity: Some(first), members: Some(members), .. }) = old else {
        data_dirs.iter().try_for_each(DataDir::check_new)?;
        root_key::found(platform, data_dirs, key_source).await?;
        let replicas = if data_dirs.len() >= 3 { 3 } else { 1 };
        return found(platform, data_dirs, replicas, |_, raft_id| local(raft_id)).await;
    };
    for data_dir in data_dirs.iter() {
        if let (Some(identity), Some(_)) = (&data_dir.identity, &data_dir.members)
            && identity.cluster != first.cluster
        {
            return Err(NodeError::conflict(format!(
                "{} belongs to {} but {} to {}; give each cluster its own directories",
                data_dir.disk.path().display(),
                identity.cluster,
                disk.path().display(),
                first.cluster
            )));
        }
    }
    // Restore a lost or damaged `members` file from another directory.
    for data_dir in data_dirs.iter_mut().filter(|data_dir| data_dir.lacks_members) {
        if data_dir.identity.as_ref().is_some_and(|own| own.cluster == first.cluster) {
            tracing::warn!(dir = %data_dir.disk.path().display(), "its file `members` was missing or damaged, and is \
                written again");
            if let Err(error) = identity::write_members(data_dir, &members).await {
                tracing::warn!(%error, "the next start writes it");
                data_dir.members = Some(members.clone());
            }
        }
    }
    // A crash while `members` was being written left these founders without it. With new Raft ids they could never
    // join: the group would have no majority to let them in.
    for data_dir in data_dirs.iter_mut().filter(|data_dir| data_dir.members.is_none()) {
        let is_founder = |own: &Identity| own.cluster == first.cluster && members.founders().contains_key(&own.raft_id);
        if data_dir.identity.as_ref().is_some_and(is_founder) && identity::is_founding(data_dir).await? {
            identity::write_members(data_dir, &members).await?;
        }
    }
    let present: BTreeSet<u64> = data_dirs
        .iter()
        .filter(|data_dir| data_dir.members.is_some())
        .filter_map(|data_dir| data_dir.identity.as_ref().map(|own| own.raft_id))
        .collect();
    let mut missing = members.founders().keys().filter(|id| !present.contains(id)).count();
    // A founding replica that has been replaced does not count as missing.
    let joined = present.iter().filter(|id| **id != 0 && !members.founders().contains_key(id)).count();
    missing = missing.saturating_sub(joined);
    data_dirs.iter().filter(|data_dir| data_dir.members.is_none()).try_for_each(DataDir::check_new)?;
    for data_dir in data_dirs.iter_mut().filter(|data_dir| data_dir.members.is_none()) {
        let with_replica = missing > 0;
        missing -= usize::from(with_replica);
        let own = identity::fresh(platform, first.cluster, first.cluster_secret, first.feature_level, with_replica);
        tracing::warn!(dir = %data_dir.disk.path().display(), "new directory joins the cluster as a new store");
        if with_replica {
            identity::begin_founding(data_dir).await?;
        }
        identity::write_identity(data_dir, own).await?;
        identity::write_members(data_dir, &members).await?;
    }
    Ok(members.founders())
}

/// Makes new directories a cluster. `replicas` of them get a metadata replica, SSDs first. It is reached at
/// `address(index, raft_id)`. Returns those founders.
pub async fn found(
    platform: &Platform,
    data_dirs: &mut [DataDir],
    replicas: usize,
    address: impl Fn(usize, u64) -> String,
) -> Result<BTreeMap<u64, String>, NodeError> {
    let cluster = ClusterId(identity::random_id(platform));
    let mut secret = [0; 32];
    platform.random().fill(&mut secret);
    let mut holders: Vec<usize> = (0..data_dirs.len()).collect();
    holders.sort_by_key(|index| data_dirs[*index].device() != DeviceClass::Ssd);
    holders.truncate(replicas);
    let mut founders = BTreeMap::new();
    for (index, data_dir) in data_dirs.iter_mut().enumerate() {
        let own = identity::fresh(platform, cluster, secret, level::CURRENT, holders.contains(&index));
        if own.raft_id != 0 {
            founders.insert(own.raft_id, address(index, own.raft_id));
        }
        identity::write_identity(data_dir, own).await?;
        identity::begin_founding(data_dir).await?;
    }
    let members = Members::of(&founders);
    for data_dir in data_dirs.iter_mut() {
        identity::write_members(data_dir, &members).await?;
    }
    Ok(founders)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use platform::Platform;

    use super::{KeySource, found_or_join, identity, open_data_dirs};

    /// Starts on `dirs`. Returns the Raft ids of the founders, and those that the directories hold.
    async fn start(platform: &Platform, dirs: &[PathBuf]) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let (mut data_dirs, _) = open_data_dirs(platform, dirs, None).await.expect("opened");
        let founders = found_or_join(platform, &mut data_dirs, &KeySource::Directories).await.expect("founded");
        assert!(data_dirs.iter().all(|data_dir| data_dir.members.is_some()));
        let held = data_dirs.iter().filter_map(|data_dir| data_dir.identity.as_ref()).map(|own| own.raft_id);
        (founders.into_keys().collect(), held.filter(|raft_id| *raft_id != 0).collect())
    }

    /// Founds a cluster in four directories, removes `files` from all but the first `intact`, and starts again.
    fn restart_without(files: &'static [&str], intact: usize) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let root = std::env::temp_dir().join(format!("bixi-founding-{}-{}", std::process::id(), files.len()));
        let dirs: Vec<PathBuf> = ["a", "b", "c", "d"].iter().map(|name| root.join(name)).collect();
        let first_dirs = dirs.clone();
        platform::run(|platform| async move { start(&platform, &first_dirs).await });
        for dir in &dirs[intact..] {
            files.iter().for_each(|file| std::fs::remove_file(dir.join(file)).expect("removed"));
        }
        let found = platform::run(|platform| async move { start(&platform, &dirs).await });
        std::fs::remove_dir_all(&root).expect("clean up");
        found
    }

    #[test]
    fn an_interrupted_founding_leaves_a_directory_for_every_founder() {
        for intact in 0..4 {
            let (founders, held) = restart_without(&[identity::MEMBERS], intact);
            assert_eq!(founders.len(), 3);
            assert_eq!(held, founders, "`members` had been written to {intact} directories");
        }
    }

    #[test]
    fn a_founder_that_ran_and_lost_its_log_gets_a_new_raft_id() {
        let (founders, held) = restart_without(&[identity::MEMBERS, "founding"], 2);
        assert_eq!((held.len(), held.intersection(&founders).count()), (3, 2));
    }
}
