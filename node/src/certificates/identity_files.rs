//! Node identity files: the small files that a process needs to start and to read all stored data.
//!
//! Every directory has them, so any surviving directory suffices. Missing copies are restored at each start, and an
//! added directory gets them before it is served. `node.json` is always written last: a directory that has it has all
//! of them.

use std::collections::BTreeSet;

use platform::Platform;
use platform::disk::Disk;
use proto::members::NodeSecret;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AUTHORITY_FILE, Authority, FILE as CERTIFICATES_FILE, NodeCertificates, seconds};
use crate::NodeError;
use crate::directories::added::{DirectoryList, FILE as DIRECTORIES_FILE};
use crate::directories::document::{read, read_copies, write};
use crate::directories::identity::DataDir;
use crate::directories::naming::{NODE_FILE, NodeFile};
use crate::directories::{copies, node_secrets, root_key};

/// The file with the root user's access key, for the operator.
pub const CREDENTIALS: &str = "credentials";

/// The best copy of each file across the directories. No `Debug`: it holds secrets.
#[derive(Default)]
pub struct IdentityFiles {
    /// Seconds since 1970.
    now: u64,
    root_key: Option<Vec<u8>>,
    credentials: Option<Vec<u8>>,
    node_secrets: BTreeSet<NodeSecret>,
    authority: Option<Authority>,
    certificates: Option<NodeCertificates>,
    added: Option<DirectoryList>,
    node: Option<NodeFile>,
}

impl IdentityFiles {
    /// Collects the files from directories of one cluster, skipping unreadable copies. With `is_given` the root key
    /// comes from `--root-key` and is left out.
    pub async fn of(platform: &Platform, data_dirs: &[DataDir], is_given: bool) -> IdentityFiles {
        let now = seconds(platform);
        let mut found =
            IdentityFiles { now, node_secrets: node_secrets::read(data_dirs).await, ..IdentityFiles::default() };
        let mut authorities = Vec::new();
        for data_dir in data_dirs {
            let disk = &data_dir.disk;
            found.credentials = found.credentials.or(plain(disk, CREDENTIALS).await);
            authorities.extend(known::<Authority>(disk, AUTHORITY_FILE).await);
            let held = known::<NodeCertificates>(disk, CERTIFICATES_FILE).await;
            found.certificates = later(found.certificates, held, |held| held.rank(now));
            found.added = later(found.added, known(disk, DIRECTORIES_FILE).await, DirectoryList::generation);
            found.node = found.node.or(known(disk, NODE_FILE).await);
        }
        // A directory that was offline during a rotation still has the old authority.
        let signs = |one: &Authority| {
            found.certificates.as_ref().is_some_and(|held| held.authorities.starts_with(&one.certificate))
        };
        let at = authorities.iter().position(signs).unwrap_or(0);
        found.authority = authorities.into_iter().nth(at);
        if !is_given {
            let root = root_key::most_held(&data_dirs.iter().map(|data_dir| &data_dir.disk).collect::<Vec<_>>()).await;
            found.root_key = root.map(|root| root.text().expose().clone().into_bytes());
        }
        found
    }

    /// Writes the files that a directory lacks or has in an older version. Fails on a disk error, in which case the
    /// files that were already copied stay.
    pub async fn copy_to(&self, data_dir: &DataDir) -> Result<(), NodeError> {
        let disk = &data_dir.disk;
        for (name, text) in [(root_key::FILE, &self.root_key), (CREDENTIALS, &self.credentials)] {
            let failed = |error| NodeError::new(format!("{}: {error}", disk.path().join(name).display()));
            if let Some(text) = text
                && !matches!(disk.read_file(name).await, Ok(Some(_)))
            {
                copies::write(disk, name, text).await.map_err(failed)?;
            }
        }
        node_secrets::add_to(disk, &self.node_secrets).await?;
        let authority = self.authority.as_ref();
        let is_other = |held: &Authority| authority.is_some_and(|one| one.certificate != held.certificate);
        copy_to(disk, AUTHORITY_FILE, authority, is_other).await?;
        let newest = self.certificates.as_ref();
        let now = self.now;
        let is_older = |held: &NodeCertificates| newest.is_some_and(|newest| held.rank(now) < newest.rank(now));
        copy_to(disk, CERTIFICATES_FILE, newest, is_older).await?;
        let list = self.added.as_ref();
        copy_to(disk, DIRECTORIES_FILE, list, |held| list.is_some_and(|list| held.generation() < list.generation()))
            .await?;
        copy_to(disk, NODE_FILE, self.node.as_ref(), |_| false).await
    }

    /// The highest-ranked certificates, and the signing authority.
    pub fn trust(self) -> (Option<NodeCertificates>, Option<Authority>) {
        (self.certificates, self.authority)
    }
}

/// Brings the files in every directory up to date. Failures are only logged.
pub async fn spread(platform: &Platform, data_dirs: &[DataDir], is_given: bool) {
    let files = IdentityFiles::of(platform, data_dirs, is_given).await;
    for data_dir in data_dirs {
        if let Err(error) = files.copy_to(data_dir).await {
            tracing::warn!(%error, "the process could not be started from this directory alone");
        }
    }
}

/// Returns the authority that signs, and the authorities that the process trusts; `None` if no directory has one.
/// Damaged copies are replaced by intact ones. Fails if some copies are damaged and none is intact.
pub async fn authority(platform: &Platform, data_dirs: &[DataDir]) -> Result<Option<(Authority, String)>, NodeError> {
    let Some((_, first)) = read_copies::<Authority>(data_dirs, AUTHORITY_FILE).await? else { return Ok(None) };
    let (held, authority) = IdentityFiles::of(platform, data_dirs, true).await.trust();
    let authority = authority.unwrap_or(first);
    // The trusted set must include the signing authority.
    let trusted = held.map(|held| held.authorities).filter(|trusted| trusted.contains(&authority.certificate));
    let trusted = trusted.unwrap_or_else(|| authority.certificate.clone());
    Ok(Some((authority, trusted)))
}

/// Writes a file to all directories, continuing after failures. Fails only if every write fails.
pub async fn put<T: Serialize>(data_dirs: &[DataDir], name: &str, value: &T) -> Result<(), NodeError> {
    let mut written = false;
    let mut last = NodeError::new("there is no directory");
    for data_dir in data_dirs {
        match write(&data_dir.disk, name, value).await {
            Ok(()) => written = true,
            Err(error) => last = error,
        }
    }
    if written { Ok(()) } else { Err(last) }
}

async fn copy_to<T: Serialize + DeserializeOwned>(
    disk: &Disk,
    name: &str,
    value: Option<&T>,
    is_older: impl Fn(&T) -> bool,
) -> Result<(), NodeError> {
    let Some(value) = value else { return Ok(()) };
    // A damaged one is replaced as well.
    match read::<T>(disk, name).await {
        Ok(Some(held)) if !is_older(&held) => Ok(()),
        _ => write(disk, name, value).await,
    }
}

fn later<T, R: PartialOrd>(one: Option<T>, other: Option<T>, of: impl Fn(&T) -> R) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(if of(&other) > of(&one) { other } else { one }),
        (one, other) => one.or(other),
    }
}

async fn known<T: DeserializeOwned>(disk: &Disk, name: &str) -> Option<T> {
    read(disk, name).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "an unreadable copy of this file is ignored");
        None
    })
}

async fn plain(disk: &Disk, name: &str) -> Option<Vec<u8>> {
    disk.read_file(name).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "an unreadable copy of this file is ignored");
        None
    })
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use types::ids::ClusterId;

    use super::*;
    use crate::directories::identity;

    #[test]
    fn missing_identity_files_are_copied_and_the_longest_valid_certificates_win() {
        let dir = std::env::temp_dir().join(format!("bixi-identity-files-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let mut data_dirs = Vec::new();
            for name in ["a", "b", "c"] {
                let Ok(data_dir) = identity::open(&platform, &path.join(name)).await else { panic!("no directory") };
                data_dirs.push(data_dir);
            }
            let authority = Authority::new(&platform, ClusterId(7)).expect("authority");
            let issue = |days| authority.issue(&platform, "n", proto::roles::Roles::ALL, days, &authority.certificate);
            let old = issue(10).expect("issued");
            let new = issue(20).expect("issued");
            write(&data_dirs[0].disk, AUTHORITY_FILE, &authority).await.expect("written");
            write(&data_dirs[0].disk, CERTIFICATES_FILE, &old).await.expect("written");
            write(&data_dirs[1].disk, CERTIFICATES_FILE, &new).await.expect("written");
            data_dirs[1].disk.write_file(CREDENTIALS, b"access_key=a\n").await.expect("written");
            // A damaged copy does not block the others, and is repaired.
            data_dirs[2].disk.write_file(AUTHORITY_FILE, b"{").await.expect("written");
            root_key::keep(&platform, &[&data_dirs[1].disk], true).await.expect("root key");
            spread(&platform, &data_dirs, true).await;
            let has = |name: &str| data_dirs.iter().filter(|data_dir| data_dir.disk.path().join(name).exists()).count();
            assert_eq!((has(AUTHORITY_FILE), has(CREDENTIALS), has(NODE_FILE), has(root_key::FILE)), (3, 3, 0, 1));
            spread(&platform, &data_dirs, false).await;
            assert_eq!(has(root_key::FILE), 3);
            for data_dir in &data_dirs {
                let held: Option<NodeCertificates> = read(&data_dir.disk, CERTIFICATES_FILE).await.expect("read");
                assert!(held == Some(new.clone()), "in {}", data_dir.disk.path().display());
                assert!(read::<Authority>(&data_dir.disk, AUTHORITY_FILE).await.expect("read").is_some());
            }
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
