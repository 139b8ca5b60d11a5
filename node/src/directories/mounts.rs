//! The file `mounts.json`: which data directories have a file system of their own.
//!
//! After a boot without its mount, such a directory looks new. A store made there would fill the file system above,
//! put the cluster's keys on it, and pass for the disk's replacement. Each directory knows the mounts of all, and so does the
//! state directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use platform::Platform;
use platform::mount::Mount;
use serde::{Deserialize, Serialize};

use super::document;
use super::identity::{DataDir, IDENTITY};
use super::state_dir::StateDir;
use crate::NodeError;

pub const FILE: &str = "mounts.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMounts {
    /// By absolute path. An entry outlives its disk, whose path may still be on the command line.
    directories: BTreeMap<PathBuf, KnownMount>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownMount {
    point: PathBuf,
    /// See [`Mount::is_whole`].
    is_whole: bool,
}

impl KnownMounts {
    /// Reads and merges the mounts that are recorded in these directories.
    pub async fn read<'a>(platform: &Platform, dirs: impl IntoIterator<Item = &'a Path>) -> KnownMounts {
        let mut known = KnownMounts::default();
        for dir in dirs {
            known.merge(document::peek(platform, &dir.join(FILE)).await.unwrap_or_default());
        }
        known
    }

    pub fn merge(&mut self, other: KnownMounts) {
        self.directories.extend(other.directories);
    }

    /// Returns the mount point on which `path` was recorded, if that mount is missing and `path` is on the mount `now`
    /// instead.
    pub fn missing_mount(&self, path: &Path, now: &Mount) -> Option<&Path> {
        let known = self.directories.get(path)?;
        // Inside a container the mount point always exists. If the host has not mounted the disk, it shows up as a mere
        // directory of another file system.
        let is_missing = if now.point == known.point {
            known.is_whole && !now.is_whole
        } else {
            known.point.starts_with(&now.point)
        };
        is_missing.then_some(&known.point)
    }

    /// Refuses a directory whose file system is not mounted. One that was moved with its content passes.
    pub async fn check(&self, platform: &Platform, path: &Path) -> Result<(), NodeError> {
        if self.directories.contains_key(path)
            && let Some(now) = platform.mount_of(path).await
            && let Some(point) = self.missing_mount(path, &now)
            && platform.peek_file(&path.join(IDENTITY)).await.is_none()
        {
            return Err(NodeError::conflict(format!(
                "{} belongs on {}, which is not mounted; mount it and restart the server. To use the file system above \
                 on purpose, give another path",
                path.display(),
                point.display()
            )));
        }
        Ok(())
    }

    /// Records where these directories lie now, in each of them and in the state directory.
    pub async fn record(platform: &Platform, data_dirs: &[DataDir], state_dir: Option<&StateDir>) {
        let paths = data_dirs.iter().map(|data_dir| data_dir.disk.path());
        let mut known = KnownMounts::read(platform, paths.clone().chain(state_dir.map(StateDir::path))).await;
        for path in paths {
            match platform.mount_of(path).await {
                Some(Mount { point, .. }) if point == Path::new("/") => drop(known.directories.remove(path)),
                Some(Mount { point, is_whole }) => {
                    known.directories.insert(path.to_owned(), KnownMount { point, is_whole });
                }
                None => {}
            }
        }
        for disk in data_dirs.iter().map(|data_dir| &data_dir.disk) {
            if KnownMounts::read(platform, [disk.path()]).await != known
                && let Err(error) = document::write(disk, FILE, &known).await
            {
                tracing::warn!(%error, "this directory does not know which others have a mount of their own");
            }
        }
        if let Some(state_dir) = state_dir {
            state_dir.keep(platform, FILE, &known).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KnownMounts, Mount};

    #[test]
    fn a_directory_is_absent_on_the_file_system_above_and_on_a_bound_bare_mount_point() {
        let text = r#"{"directories":{"/mnt/a/bixi":{"point":"/mnt/a","is_whole":true}}}"#;
        let known: KnownMounts = serde_json::from_str(text).expect("the stored form");
        let is_absent = |path: &str, point: &str, is_whole| {
            known.missing_mount(path.as_ref(), &Mount { point: point.into(), is_whole }).is_some()
        };
        assert!(is_absent("/mnt/a/bixi", "/", true) && is_absent("/mnt/a/bixi", "/mnt/a", false));
        assert!(!is_absent("/mnt/a/bixi", "/mnt/a", true), "a new disk in its place");
        assert!(!is_absent("/mnt/a/bixi", "/mnt/a/bixi", true) && !is_absent("/mnt/b", "/", true));
    }
}
