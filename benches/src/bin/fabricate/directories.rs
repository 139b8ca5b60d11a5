//! Opens the data directories of stopped nodes.

use std::path::PathBuf;

use node::NodeError;
use node::directories::identity::{self, DataDir};
use platform::Platform;

use crate::Fallible;

/// Locks the directories, which fails while their servers run.
pub async fn open(platform: &Platform, dirs: &[PathBuf]) -> Fallible<Vec<DataDir>> {
    let mut data_dirs: Vec<DataDir> = Vec::new();
    let cluster = |data_dir: &DataDir| data_dir.identity.as_ref().map(|own| own.cluster);
    for dir in dirs {
        if !dir.join(identity::IDENTITY).exists() {
            return Err(format!("{} is no data directory", dir.display()).into());
        }
        let data_dir = identity::open(platform, dir).await.map_err(NodeError::from)?;
        if data_dirs.first().is_some_and(|first| cluster(first) != cluster(&data_dir)) {
            return Err(format!("{} belongs to another cluster than the first directory", dir.display()).into());
        }
        data_dirs.push(data_dir);
    }
    Ok(data_dirs)
}
