//! The file `directories`: the directories that were added at run time. The copy with the highest generation counts.

use std::path::PathBuf;

use platform::Platform;
use serde::{Deserialize, Serialize};

use super::document;
use super::identity::{self, DataDir};
use super::mounts::KnownMounts;
use crate::NodeError;

/// The name of the list in each directory.
pub const FILE: &str = "directories";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryList {
    /// Format version, 1.
    version: u32,
    /// Rises with every change.
    pub generation: u64,
    /// Absolute paths.
    pub added: Vec<PathBuf>,
}

impl DirectoryList {
    /// Rises with every change.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Reads the newest list in the directories from the command line. Fails if a copy is damaged and none is intact.
    pub async fn read(bases: &[DataDir]) -> Result<DirectoryList, NodeError> {
        let mut found = DirectoryList { version: 1, ..DirectoryList::default() };
        let mut are_read = 0;
        let mut damaged = None;
        for data_dir in bases {
            match document::read::<DirectoryList>(&data_dir.disk, FILE).await {
                Ok(Some(read)) => {
                    are_read += 1;
                    found = if read.generation > found.generation { read } else { found };
                }
                Ok(None) => {}
                Err(error) => damaged = Some(error),
            }
        }
        match damaged {
            // The damaged copy is replaced later in the start.
            Some(error) if are_read > 0 => tracing::warn!(%error, "the copy of another directory is used"),
            Some(error) => return Err(error),
            None => {}
        }
        // An added directory may be on the command line by now.
        found.added.retain(|path| !bases.iter().any(|base| base.disk.path() == path));
        Ok(found)
    }

    /// Opens the directories that were added before this start. One that cannot be opened does not
    /// stop the others.
    pub async fn open(&self, platform: &Platform, bases: &[DataDir]) -> Vec<DataDir> {
        let mounts = KnownMounts::read(platform, bases.iter().map(|base| base.disk.path())).await;
        let cluster_of = |data_dir: &DataDir| data_dir.identity.as_ref().map(|own| own.cluster);
        let is_of_cluster = |data_dir: &DataDir| bases.iter().any(|base| cluster_of(base) == cluster_of(data_dir));
        let mut data_dirs = Vec::new();
        for path in &self.added {
            if let Err(error) = mounts.check(platform, path).await {
                tracing::error!(%error, "this directory is not served; its chunks are read from the others");
                continue;
            }
            match identity::open(platform, path).await {
                Ok(data_dir) if data_dir.identity.is_some() && data_dir.members.is_some() => data_dirs.push(data_dir),
                // The start writes `members` again.
                Ok(data_dir) if data_dir.lacks_members && is_of_cluster(&data_dir) => data_dirs.push(data_dir),
                Ok(_) => tracing::error!(
                    dir = %path.display(),
                    "this directory was added to the pool and is empty; if its disk is gone for good, say `bixi disk \
                     remove --lost`, then add the directory again"
                ),
                Err(error) => {
                    let error = NodeError::from(error);
                    tracing::error!(%error, "this directory is not served; its chunks are read from the others");
                }
            }
        }
        data_dirs
    }
}

#[cfg(test)]
mod tests {
    use super::DirectoryList;

    #[test]
    fn golden_bytes_of_directories() {
        let text = r#"{"version":1,"generation":3,"added":["/data/e","/data/f"]}"#;
        let added = DirectoryList { version: 1, generation: 3, added: vec!["/data/e".into(), "/data/f".into()] };
        assert_eq!(serde_json::to_string(&added).ok().as_deref(), Some(text));
        assert_eq!(serde_json::from_str::<DirectoryList>(text).ok(), Some(added));
        assert!(serde_json::from_str::<DirectoryList>(&text.replace("generation", "genration")).is_err());
    }
}
