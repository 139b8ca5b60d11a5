//! The cluster's root key: a file of one line, readable by its owner alone.
//!
//! It is stored in the directories of every process that may hold a metaserver replica (`root-key`), or wherever the
//! operator wants it (`--root-key FILE`); never in the log or the state. It is made when a cluster is founded, or by
//! the first start of this version on a cluster of an older feature level, and handed to nodes that join by mutual TLS.
//! One that the operator keeps is never sent.
//!
//! Once it has been replaced, every key that the cluster has had is also kept as `root-key.NAME`. Beside an operator's
//! file the next key is `FILE.next`.
//!
//! A crash leaves some directories without it; the next start copies it there. Without it everything is served except
//! encrypted volumes.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use crypto::secret::Secret;
use metaserver::server::keyring::Keyring;
use platform::Platform;
use platform::disk::Disk;
use proto::level;

use super::copies;
use super::identity::DataDir;
use crate::NodeError;

pub const FILE: &str = "root-key";

/// The most bytes read from a key file; more than a valid one has.
const FILE_MAX: u64 = 256;

pub fn drawn(platform: &Platform) -> RootKey {
    RootKey::draw(|bytes| platform.random().fill(bytes))
}

fn parsed(text: &Secret<Vec<u8>>, place: &Path) -> Result<RootKey, NodeError> {
    RootKey::parse(text.expose()).map_err(|error| NodeError::conflict(format!("{}: {error}", place.display())))
}

async fn read(disk: &Disk) -> Result<Option<RootKey>, NodeError> {
    let place = disk.path().join(FILE);
    let text = copies::read(disk, FILE).await;
    let text = text.map_err(|error| NodeError::new(format!("{}: {error}", place.display())))?;
    text.map(|text| parsed(&text, &place)).transpose()
}

/// Keeps a root key in a directory, durably.
pub async fn write(disk: &Disk, root: &RootKey) -> Result<(), NodeError> {
    let place = disk.path().join(FILE);
    let written = copies::write(disk, FILE, root.text().expose().as_bytes()).await;
    written.map_err(|error| NodeError::new(format!("{}: {error}", place.display())))
}

/// Keeps a key under its name, beside the one in use.
pub async fn write_named(disk: &Disk, root: &RootKey) -> Result<(), NodeError> {
    let name = format!("{FILE}.{}", hex_encode(&root.name()));
    let text = root.text();
    let failed = |error| NodeError::new(format!("{}: {error}", disk.path().join(&name).display()));
    let stored = disk.read_file(&name).await.ok().flatten().map(Secret::new);
    if stored.is_none_or(|stored| stored.expose() != text.expose().as_bytes()) {
        disk.write_file(&name, text.expose().as_bytes()).await.map_err(failed)?;
    }
    Ok(())
}

/// Makes `current` the key in use in a directory. All keys are kept under their names first, so that none is ever lost.
pub async fn replace(disk: &Disk, all: &[RootKey], current: &RootKey) -> Result<(), NodeError> {
    let held = read(disk).await.ok().flatten();
    for root in all.iter().chain(&held) {
        write_named(disk, root).await?;
    }
    if held.is_some_and(|held| held.name() == current.name()) { Ok(()) } else { write(disk, current).await }
}

/// Returns the keys that these directories keep as `root-key.NAME`. A damaged key does not match the name of its file,
/// and is left out.
async fn named(disks: &[&Disk]) -> Vec<RootKey> {
    let mut found = Vec::new();
    for disk in disks {
        for file in disk.list().await.unwrap_or_default() {
            let Some(name) = file.strip_prefix(FILE).and_then(|rest| rest.strip_prefix('.')) else { continue };
            let text = Secret::new(disk.read_file(&file).await.ok().flatten().unwrap_or_default());
            found.extend(RootKey::parse(text.expose()).ok().filter(|root| hex_encode(&root.name()) == name));
        }
    }
    found
}

/// The key that an operator has put beside the file of `--root-key`, to replace it.
pub fn read_next(path: &Path) -> Result<RootKey, NodeError> {
    read_at(&path.with_added_extension("next"))
}

/// Whether one of these directories has a key in use.
pub async fn is_in(data_dirs: &[DataDir]) -> bool {
    !counted(&disks(data_dirs)).await.0.is_empty()
}

/// The distinct keys with the directories that hold them, most frequent first, and the error of a damaged copy.
async fn counted<'a>(disks: &[&'a Disk]) -> (Vec<(RootKey, Vec<&'a Disk>)>, Option<NodeError>) {
    let mut found: Vec<(RootKey, Vec<&Disk>)> = Vec::new();
    let mut damaged = None;
    for disk in disks.iter().copied() {
        let root = match read(disk).await {
            Ok(Some(root)) => root,
            Ok(None) => continue,
            Err(error) => {
                damaged = Some(error);
                continue;
            }
        };
        match found.iter_mut().find(|(known, _)| known.name() == root.name()) {
            Some((_, places)) => places.push(disk),
            None => found.push((root, vec![disk])),
        }
    }
    found.sort_by_key(|(_, places)| std::cmp::Reverse(places.len()));
    (found, damaged)
}

/// The root key that more of these directories hold than any other, to be copied to others.
pub async fn most_held(disks: &[&Disk]) -> Option<RootKey> {
    let mut found = counted(disks).await.0.into_iter();
    let (root, places) = found.next()?;
    found.next().is_none_or(|(_, next)| next.len() < places.len()).then_some(root)
}

/// The key that most directories hold. A corrupted file can look like a different valid key.
async fn held(disks: &[&Disk]) -> Result<Option<RootKey>, NodeError> {
    let (found, damaged) = counted(disks).await;
    match damaged {
        // Never generate a new key in place of a damaged one.
        Some(error) if found.is_empty() => {
            return Err(NodeError { text: format!("{error}; restore the file from its backup"), ..error });
        }
        Some(error) => tracing::error!(%error, "this copy of the root key is not counted on"),
        None => {}
    }
    let place = |places: &[&Disk]| places.first().map(|disk| disk.path().join(FILE)).unwrap_or_default();
    // A directory that missed a replacement has an earlier key, and is brought up to date once the cluster is reached.
    let kept = if found.len() > 1 { named(disks).await } else { Vec::new() };
    let are_all_kept = found.iter().all(|(root, _)| kept.iter().any(|other| other.name() == root.name()));
    if let [(_, most), (_, next), ..] = &found[..]
        && !are_all_kept
    {
        let one = place(most);
        let other = place(next);
        if most.len() == next.len() {
            let text = format!("{} and {} are different keys; keep the right one", one.display(), other.display());
            return Err(NodeError::conflict(text));
        }
        for disk in found.iter().skip(1).flat_map(|(_, places)| places) {
            let odd = disk.path().join(FILE);
            let right = one.display();
            tracing::error!(
                "{} is another key than {right}, which more directories have; remove it, and it is copied again",
                odd.display()
            );
        }
    }
    Ok(found.into_iter().next().map(|(root, _)| root))
}

/// Ensures that all directories hold the root key. If none has one and `may_make` is set, generates it. Fails on a disk
/// error, if a key file is damaged, or if the directories hold conflicting keys.
pub async fn keep(platform: &Platform, disks: &[&Disk], may_make: bool) -> Result<Option<RootKey>, NodeError> {
    let root = match held(disks).await? {
        Some(root) => root,
        None if may_make => drawn(platform),
        None => return Ok(None),
    };
    for disk in disks {
        match read(disk).await {
            Ok(None) => write(disk, &root).await?,
            Ok(Some(_)) => {}
            Err(error) => match write(disk, &root).await {
                Ok(()) => tracing::warn!(%error, "the root key is written again from another directory"),
                Err(error) => tracing::warn!(%error, "the root key is not copied there"),
            },
        }
    }
    Ok(Some(root))
}

/// Creates the root key of a new cluster, before anything else is stored. Fails on a disk error, or if the key file is
/// invalid.
pub async fn found(platform: &Platform, data_dirs: &[DataDir], path: Option<&Path>) -> Result<(), NodeError> {
    match path {
        Some(path) => make_at(platform, path),
        None => keep(platform, &disks(data_dirs), true).await.map(|_| ()),
    }
}

/// Loads the root key at startup. With `is_source` no other node can have one, so a cluster that predates encryption
/// gets its key here.
///
/// Fails on a disk error, if a key file is damaged, if keys conflict, or if the `--root-key` file is missing.
pub async fn load(
    platform: &Platform,
    data_dirs: &[DataDir],
    path: Option<&Path>,
    is_source: bool,
) -> Result<Keyring, NodeError> {
    let root = match path {
        Some(path) => {
            let root = read_at(path)?;
            match held(&disks(data_dirs)).await? {
                Some(other) if other.name() != root.name() => {
                    let text = format!("{} is another key than the one in {FILE} of the directories", path.display());
                    return Err(NodeError::conflict(text));
                }
                Some(_) => tracing::warn!("--root-key is given, and {FILE} is still in a directory beside the data"),
                None => remove_copies(data_dirs, &root).await,
            }
            Some(root)
        }
        None => {
            let is_older = |data_dir: &DataDir| {
                data_dir.identity.as_ref().is_some_and(|own| own.feature_level < level::ENCRYPTION)
            };
            keep(platform, &disks(data_dirs), is_source && data_dirs.iter().any(is_older)).await?
        }
    };
    if root.is_none() {
        tracing::warn!("there is no {FILE}: encrypted volumes cannot be served by this process's metaserver");
    }
    let keyring = with_named(Keyring::new(root), data_dirs).await;
    path.and_then(|path| read_next(path).ok()).into_iter().for_each(|next| keyring.add(next));
    Ok(keyring)
}

/// Adds the keys that the directories keep under their names.
pub async fn with_named(keyring: Keyring, data_dirs: &[DataDir]) -> Keyring {
    named(&disks(data_dirs)).await.into_iter().for_each(|root| keyring.add(root));
    keyring
}

/// An operator who has moved the key away from the data wants no copy of it there.
async fn remove_copies(data_dirs: &[DataDir], given: &RootKey) {
    let name = copies::name_of_copy(FILE);
    for disk in disks(data_dirs) {
        let copy = Secret::new(disk.read_file(&name).await.ok().flatten().unwrap_or_default());
        // If the operator has given a wrong file, this may be the last copy of the right key.
        if copy.expose().starts_with(given.text().expose().trim_end().as_bytes())
            && let Err(error) = disk.remove(&name).await
        {
            tracing::warn!(%error, "a copy of the root key stays beside the data");
        }
    }
}

fn disks(data_dirs: &[DataDir]) -> Vec<&Disk> {
    data_dirs.iter().map(|data_dir| &data_dir.disk).collect()
}

#[expect(clippy::disallowed_methods, reason = "the operator chooses its location")]
fn read_at(path: &Path) -> Result<RootKey, NodeError> {
    let failed = |error: std::io::Error| NodeError::conflict(format!("{}: {error}", path.display()));
    let mut text = Secret::new(Vec::with_capacity(FILE_MAX as usize));
    // Bounded, because the path may name a device.
    File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(text.expose_mut())).map_err(failed)?;
    parsed(&Secret::new(platform::text_file::decode(text.expose()).map_err(failed)?.into_bytes()), path)
}

/// Creates the operator's key file unless it exists. A crash leaves the whole file or none, and perhaps an unused
/// `.tmp` file.
#[expect(clippy::disallowed_methods, reason = "the operator chooses its location")]
fn make_at(platform: &Platform, path: &Path) -> Result<(), NodeError> {
    let failed = |error: std::io::Error| NodeError::new(format!("{}: {error}", path.display()));
    if path.exists() {
        return read_at(path).map(|_| ());
    }
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", platform.random().next_u64()));
    let temporary = path.with_file_name(name);
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(drawn(platform).text().expose().as_bytes())?;
        file.sync_all()
    };
    // Unlike a rename, a link never replaces a key that another process has created meanwhile.
    let done = write().and_then(|()| std::fs::hard_link(&temporary, path));
    let removed = std::fs::remove_file(&temporary);
    done.and(removed).map_err(failed)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The parent directory is synced, so that the key file survives a power cut before anything is encrypted with the
    // key.
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::{make_at, read_at};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test looks at files")]
    fn operators_file_is_made_once_whole_and_for_its_owner_alone() {
        platform::run(|platform| async move {
            let dir = std::env::temp_dir().join(format!("bixi-root-key-{}", platform.random().next_u64()));
            std::fs::create_dir(&dir).expect("a directory");
            let path = dir.join("key");
            make_at(&platform, &path).expect("made");
            let made = read_at(&path).expect("read").name();
            make_at(&platform, &path).expect("it is there");
            assert_eq!(read_at(&path).expect("read").name(), made, "it stays what it was");
            assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o600);
            assert_eq!(std::fs::read_dir(&dir).expect("listed").count(), 1, "no other file is left");
            std::fs::write(&path, b"").expect("cut short");
            assert!(make_at(&platform, &path).is_err(), "a file that is no key is not replaced");
            assert!(make_at(&platform, &dir.join("absent/key")).is_err());
            assert!(read_at(Path::new("/dev/zero")).is_err(), "it has no end");
            std::fs::remove_dir_all(&dir).expect("clean up");
        });
    }
}
