//! What a node records outside its data directories, so that it can notice when those have been emptied.
//!
//! It is only a safeguard: a node works without it, so a failure to write is only logged.

use std::path::{Path, PathBuf};

use crypto::hash::{hex_encode, sha256};
use platform::Platform;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::document;

/// A node's folder on the machine's own file system.
#[derive(Clone, Debug)]
pub struct StateDir {
    path: PathBuf,
    /// systemd starts the node, at every boot and without an operator. So it must not found a cluster on emptied
    /// directories, even if all nodes that it remembers are stopped.
    pub is_of_service: bool,
}

impl StateDir {
    /// Several nodes may share `base`; each is known by its first data directory.
    pub fn new(base: &Path, first_dir: &Path) -> StateDir {
        let first_dir: PathBuf = std::path::absolute(first_dir).unwrap_or_default().components().collect();
        let hash = sha256(first_dir.as_os_str().as_encoded_bytes());
        StateDir { path: base.join(format!("node-{}", hex_encode(&hash[..8]))), is_of_service: false }
    }

    #[must_use]
    pub fn of_service(self) -> StateDir {
        StateDir { is_of_service: true, ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The default if the file is absent or damaged.
    pub async fn read<T: DeserializeOwned + Default>(&self, platform: &Platform, name: &str) -> T {
        document::peek(platform, &self.path.join(name)).await.unwrap_or_default()
    }

    /// Makes the folder only when there is something to remember.
    pub async fn keep<T>(&self, platform: &Platform, name: &str, value: &T)
    where
        T: Serialize + DeserializeOwned + Default + PartialEq,
    {
        if self.read::<T>(platform, name).await == *value {
            return;
        }
        let written = match platform.open_disk(&self.path) {
            Ok(disk) => document::write(&disk, name, value).await.map_err(|error| error.text),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = written {
            tracing::warn!(
                error,
                "if all data directories are found empty, this node will not know that they were in use"
            );
        }
    }
}
