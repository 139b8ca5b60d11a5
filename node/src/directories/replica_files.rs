//! Cleans up a directory after its metadata replica has left the group.

use platform::disk::{Disk, DiskError};

use super::identity::{self, DataDir};
use crate::NodeError;

/// What the names of a replica's files begin with. The vote state (`ballot`) is removed last, because it marks that the
/// other files may exist.
pub const PREFIXES: [&str; 4] = [STATE, "log-", "ahead", "ballot"];
pub const STATE: &str = "state-";

/// Durably removes the replica from the directory's identity. Its files may still be open, so they stay until
/// [`clear`].
pub async fn without_replica(mut data_dir: DataDir) -> Result<DataDir, NodeError> {
    let Some(own) = data_dir.identity.clone() else { return Ok(data_dir) };
    identity::write_identity(&mut data_dir, proto::disk::identity::Identity { raft_id: 0, ..own }).await?;
    Ok(data_dir)
}

/// Whether files of an earlier replica remain.
pub async fn left_over(data_dir: &DataDir) -> Result<bool, NodeError> {
    let names = data_dir.disk.list().await.map_err(|error| failed(data_dir, &error))?;
    Ok(names.iter().any(|name| name == "ballot"))
}

/// Deletes the replica files in a directory whose identity names no replica. None of them may be open.
pub async fn clear(data_dir: &DataDir) -> Result<(), NodeError> {
    if data_dir.identity.as_ref().is_none_or(|own| own.raft_id != 0) {
        return Ok(());
    }
    data_dir.disk.remove_folders(STATE).await.map_err(|error| failed(data_dir, &error))?;
    remove_files(data_dir, &PREFIXES).await
}

/// Deletes a replica's log and vote state, and keeps its state.
pub async fn remove_log(data_dir: &DataDir) -> Result<(), NodeError> {
    remove_files(data_dir, &PREFIXES[1..]).await
}

/// Whether the directory holds a state or a log.
pub async fn has_files(disk: &Disk) -> Result<bool, DiskError> {
    Ok(disk.list().await?.iter().any(|name| name == "state-current" || name.starts_with("log-")))
}

async fn remove_files(data_dir: &DataDir, prefixes: &[&str]) -> Result<(), NodeError> {
    let names = data_dir.disk.list().await.map_err(|error| failed(data_dir, &error))?;
    for prefix in prefixes {
        for name in names.iter().filter(|name| name.starts_with(prefix)) {
            data_dir.disk.remove(name).await.map_err(|error| failed(data_dir, &error))?;
        }
    }
    Ok(())
}

fn failed(data_dir: &DataDir, error: &DiskError) -> NodeError {
    NodeError::new(format!("{}: {error}", data_dir.disk.path().display()))
}

#[cfg(test)]
mod tests {
    use types::ids::ClusterId;

    use super::{clear, identity};

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test creates and inspects files directly")]
    fn only_what_a_replica_left_is_cleared_away_and_only_where_none_is() {
        let path = std::env::temp_dir().join(format!("bixi-clear-{}", std::process::id()));
        let kept = ["identity", "data", "checkpoint", "node.json", "logs"];
        let left = ["ballot", "log-0000000000000001", "ahead-unfinished", "state-current"];
        let there =
            || -> Vec<&str> { kept.iter().chain(&left).copied().filter(|name| path.join(name).exists()).collect() };
        std::fs::create_dir_all(path.join("state-1")).expect("directory");
        for name in kept.iter().chain(&left) {
            std::fs::write(path.join(name), name).expect("file");
        }
        let inner = path.clone();
        let cleared = platform::run(move |platform| async move {
            let disk = platform.open_disk(&inner).expect("disk");
            let mut own = identity::fresh(&platform, ClusterId(1), [0; 32], 1, true);
            let data_dir = |own| identity::DataDir::new(disk.clone(), own);
            clear(&data_dir(Some(own.clone()))).await.expect("nothing to do");
            clear(&data_dir(None)).await.expect("nothing to do");
            let before = inner.join("ballot").exists() && inner.join("state-1").exists();
            own.raft_id = 0;
            clear(&data_dir(Some(own.clone()))).await.expect("cleared");
            // Repeated, as after a crash.
            clear(&data_dir(Some(own))).await.expect("cleared");
            before
        });
        assert!(cleared, "a replica lives there");
        assert_eq!(there(), kept);
        assert!(!path.join("state-1").exists());
        std::fs::remove_dir_all(&path).expect("removed");
    }
}
