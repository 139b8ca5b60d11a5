//! The file `incarnation.json`: the highest incarnation of the cluster that this node knows of (`rpc::incarnation`).
//!
//! A running process only stores a number that it hears. The next start sets the replicas of earlier incarnations aside,
//! in `before-recovery-N`, where they never vote again but can still be the source of another recovery.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::identity::DataDir;
use super::{document, replica_files};
use crate::NodeError;

const FILE: &str = "incarnation.json";
/// What the folders of old replicas begin with.
pub const SET_ASIDE: &str = "before-recovery-";

/// A directory without the file has the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IncarnationFile {
    pub number: u64,
    /// The incarnation to which a replica in this directory belongs.
    pub of_replica: u64,
    /// `bixi meta recover` has begun here and has not ended. No server may start.
    pub recovery: Option<UnfinishedRecovery>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnfinishedRecovery {
    /// The path that the recovery reads from; `None` if its source is a replica of this node.
    pub from: Option<PathBuf>,
    /// The node's incarnation when the recovery began. `after` is the incarnation that the recovery leads to.
    pub before: u64,
    pub after: u64,
}

pub async fn read(data_dir: &DataDir) -> Result<IncarnationFile, NodeError> {
    Ok(document::read(&data_dir.disk, FILE).await?.unwrap_or_default())
}

pub async fn change(data_dir: &DataDir, change: impl FnOnce(&mut IncarnationFile)) -> Result<(), NodeError> {
    let before = read(data_dir).await?;
    let mut file = before.clone();
    change(&mut file);
    if file == before { Ok(()) } else { document::write(&data_dir.disk, FILE, &file).await }
}

/// The node's incarnation, and the recovery that is unfinished in any of its directories.
pub async fn of_node(data_dirs: &[DataDir]) -> Result<(u64, Option<UnfinishedRecovery>), NodeError> {
    let mut number = 0;
    let mut recovery = None;
    for data_dir in data_dirs {
        let file = read(data_dir).await?;
        (number, recovery) = (number.max(file.number), recovery.or(file.recovery));
    }
    Ok((number, recovery))
}

/// Stores a higher incarnation number that the node has heard of. Fails if it cannot be written to any directory.
pub async fn store(data_dirs: &[DataDir], number: u64) -> Result<(), NodeError> {
    let mut stored = Err(NodeError::new("there is no directory"));
    for data_dir in data_dirs {
        let written = change(data_dir, |file| file.number = file.number.max(number)).await;
        stored = stored.or(written);
    }
    stored
}

/// Brings a directory to the node's incarnation. None of its replica's files may be open.
pub async fn adopt(data_dir: &mut DataDir, number: u64) -> Result<(), NodeError> {
    if read(data_dir).await?.of_replica < number {
        set_aside(data_dir, number).await?;
        change(data_dir, |file| (file.number, file.of_replica) = (number, number)).await?;
    }
    Ok(())
}

/// Moves the directory's replica, if it has one, into the folder of the recovery that leads to `number`.
pub async fn set_aside(data_dir: &mut DataDir, number: u64) -> Result<(), NodeError> {
    let folder = format!("{SET_ASIDE}{number}");
    if data_dir.identity.as_ref().is_some_and(|own| own.raft_id != 0) {
        tracing::warn!(dir = %data_dir.disk.path().join(&folder).display(), "a replica from before a recovery is set aside");
        *data_dir = replica_files::without_replica(data_dir.clone()).await?;
    }
    for prefix in replica_files::PREFIXES {
        let moved = data_dir.disk.move_into(&folder, prefix).await;
        moved.map_err(|error| NodeError::new(format!("{}: {error}", data_dir.disk.path().display())))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{IncarnationFile, UnfinishedRecovery};

    #[test]
    fn golden_bytes_of_incarnation_json() {
        let text = r#"{"number":2,"of_replica":1,"recovery":{"from":"/backup","before":1,"after":2}}"#;
        let recovery = Some(UnfinishedRecovery { from: Some("/backup".into()), before: 1, after: 2 });
        let file = IncarnationFile { number: 2, of_replica: 1, recovery };
        assert_eq!(serde_json::to_string(&file).ok().as_deref(), Some(text));
        assert_eq!(serde_json::from_str::<IncarnationFile>(text).ok(), Some(file));
    }
}
