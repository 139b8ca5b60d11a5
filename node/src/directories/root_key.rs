//! The files of the cluster's root key, readable by their owner alone.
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
//! encrypted volumes and objects.
//!
//! Files are told apart by the names of their keys, and are copied as they are. So nothing here needs a key service, and a key
//! that cannot be unwrapped is never taken for a missing one. `key_store` unwraps them.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use crypto::secret::Secret;
use platform::Platform;
use platform::disk::Disk;
use proto::level;

use super::copies;
use super::identity::DataDir;
use super::key_source::KeySource;
use super::root_key_file::{KeyName, StoredKey};
use crate::NodeError;

pub const FILE: &str = "root-key";

/// The most bytes read from an operator's file: more than a thousand keys take.
const FILE_MAX: u64 = 128 << 10;

/// A sound `root-key` or `root-key.NAME`.
pub struct KeyFile<'a> {
    pub disk: &'a Disk,
    pub file_name: String,
    pub stored: StoredKey,
}

pub fn drawn(platform: &Platform) -> RootKey {
    RootKey::draw(|bytes| platform.random().fill(bytes))
}

fn parsed(text: &Secret<Vec<u8>>, place: &Path) -> Result<StoredKey, NodeError> {
    StoredKey::parse(text.expose()).map_err(|error| NodeError::conflict(format!("{}: {error}", place.display())))
}

async fn read(disk: &Disk, file_name: &str) -> Result<Option<StoredKey>, NodeError> {
    let place = disk.path().join(file_name);
    let text = copies::read(disk, file_name).await;
    let text = text.map_err(|error| NodeError::new(format!("{}: {error}", place.display())))?;
    text.map(|text| parsed(&text, &place)).transpose()
}

/// Replaces a key's file, durably.
pub async fn write(disk: &Disk, file_name: &str, stored: &StoredKey) -> Result<(), NodeError> {
    let written = copies::write(disk, file_name, stored.text().expose().as_bytes()).await;
    written.map_err(|error| NodeError::new(format!("{}: {error}", disk.path().join(file_name).display())))
}

fn file_name_of(name: KeyName) -> String {
    format!("{FILE}.{}", hex_encode(&name))
}

/// Keeps a key under its name, beside the one in use, unless it is there.
pub async fn write_named(disk: &Disk, stored: &StoredKey) -> Result<(), NodeError> {
    let file_name = file_name_of(stored.name());
    match read(disk, &file_name).await {
        Ok(Some(held)) if held.name() == stored.name() => Ok(()),
        _ => write(disk, &file_name, stored).await,
    }
}

/// Makes `current` the key in use in a directory. All keys are kept under their names first, so that none is ever lost.
pub async fn replace(disk: &Disk, all: &[StoredKey], current: &StoredKey) -> Result<(), NodeError> {
    let held = read(disk, FILE).await.ok().flatten();
    for stored in all.iter().chain(&held) {
        write_named(disk, stored).await?;
    }
    if held.is_some_and(|held| held.name() == current.name()) { Ok(()) } else { write(disk, FILE, current).await }
}

/// All key files of these directories. A damaged one is left out; with a plain key, it does not match the name of its file.
pub async fn files<'a>(disks: &[&'a Disk]) -> Vec<KeyFile<'a>> {
    let mut found = Vec::new();
    for disk in disks.iter().copied() {
        for file_name in disk.list().await.unwrap_or_default().into_iter().filter(|name| name.starts_with(FILE)) {
            if let Ok(Some(stored)) = read(disk, &file_name).await
                && (file_name == FILE || file_name == file_name_of(stored.name()))
            {
                found.push(KeyFile { disk, file_name, stored });
            }
        }
    }
    found
}

/// Gives each key of a file that an operator has brought from a safe a file of its own, since all else expects that.
pub(super) async fn split_restored(disks: &[&Disk]) -> Result<(), NodeError> {
    for file in files(disks).await.into_iter().filter(|file| file.stored.plain_keys().len() > 1) {
        for key in file.stored.plain_keys() {
            // It takes the place of a wrapped one, whose service may be lost.
            write(file.disk, &file_name_of(key.name()), &StoredKey::plain(key)).await?;
        }
        write(file.disk, &file.file_name, &file.stored).await?;
    }
    Ok(())
}

/// The key that an operator has put beside the file of `--root-key`, to replace it.
pub fn read_next(path: &Path) -> Result<RootKey, NodeError> {
    Ok(read_at(&path.with_added_extension("next"))?.remove(0))
}

/// Whether one of these directories has a key in use.
pub async fn is_in(data_dirs: &[DataDir]) -> bool {
    !counted(&disks(data_dirs)).await.0.is_empty()
}

/// The distinct keys with the directories that hold them, most frequent first, and the error of a damaged copy.
async fn counted<'a>(disks: &[&'a Disk]) -> (Vec<(StoredKey, Vec<&'a Disk>)>, Option<NodeError>) {
    let mut found: Vec<(StoredKey, Vec<&Disk>)> = Vec::new();
    let mut damaged = None;
    for disk in disks.iter().copied() {
        let stored = match read(disk, FILE).await {
            Ok(Some(stored)) => stored,
            Ok(None) => continue,
            Err(error) => {
                damaged = Some(error);
                continue;
            }
        };
        match found.iter_mut().find(|(known, _)| known.name() == stored.name()) {
            Some((known, places)) => {
                // A new directory must not get the plain form while others are already wrapped.
                if stored.is_wrapped() {
                    *known = stored;
                }
                places.push(disk);
            }
            None => found.push((stored, vec![disk])),
        }
    }
    found.sort_by_key(|(_, places)| std::cmp::Reverse(places.len()));
    (found, damaged)
}

/// The root key that more of these directories hold than any other, to be copied to others.
pub async fn most_held(disks: &[&Disk]) -> Option<StoredKey> {
    let mut found = counted(disks).await.0.into_iter();
    let (stored, places) = found.next()?;
    found.next().is_none_or(|(_, next)| next.len() < places.len()).then_some(stored)
}

/// The key that most directories hold. A corrupted file can look like a different valid key.
pub async fn held(disks: &[&Disk]) -> Result<Option<StoredKey>, NodeError> {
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
    let kept = if found.len() > 1 { files(disks).await } else { Vec::new() };
    let is_kept = |name| kept.iter().any(|file| file.file_name != FILE && file.stored.name() == name);
    if let [(_, most), (_, next), ..] = &found[..]
        && !found.iter().all(|(stored, _)| is_kept(stored.name()))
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
    Ok(found.into_iter().next().map(|(stored, _)| stored))
}

/// Ensures that all directories hold the root key. If none has one and `may_make` is set, generates a plain one. Fails on a
/// disk error, if a key file is damaged, or if the directories hold conflicting keys.
pub async fn keep(platform: &Platform, disks: &[&Disk], may_make: bool) -> Result<Option<StoredKey>, NodeError> {
    let Some(stored) = held(disks).await?.or_else(|| may_make.then(|| StoredKey::plain(drawn(platform)))) else {
        return Ok(None);
    };
    spread(disks, &stored).await?;
    Ok(Some(stored))
}

/// Writes `root-key` where it is missing or damaged.
async fn spread(disks: &[&Disk], stored: &StoredKey) -> Result<(), NodeError> {
    for disk in disks {
        match read(disk, FILE).await {
            Ok(None) => write(disk, FILE, stored).await?,
            Ok(Some(_)) => {}
            Err(error) => match write(disk, FILE, stored).await {
                Ok(()) => tracing::warn!(%error, "the root key is written again from another directory"),
                Err(error) => tracing::warn!(%error, "the root key is not copied there"),
            },
        }
    }
    Ok(())
}

/// Creates the root key of a new cluster, before anything else is stored. Fails on a disk error, if the key file is
/// invalid, or if the service does not wrap the key.
pub async fn found(platform: &Platform, data_dirs: &[DataDir], source: &KeySource) -> Result<(), NodeError> {
    if let KeySource::File(path) = source {
        return make_at(platform, path);
    }
    let disks = disks(data_dirs);
    let stored = match held(&disks).await? {
        Some(stored) => stored,
        None => source.stored_form(platform, level::CURRENT, &drawn(platform), false).await?,
    };
    spread(&disks, &stored).await
}

/// An operator who has moved the key away from the data wants no copy of it there.
pub(super) async fn remove_copies(disks: &[&Disk], given: &RootKey) {
    let name = copies::name_of_copy(FILE);
    for disk in disks {
        let copy = Secret::new(disk.read_file(&name).await.ok().flatten().unwrap_or_default());
        // If the operator has given a wrong file, this may be the last copy of the right key.
        if copy.expose().starts_with(given.text().expose().trim_end().as_bytes())
            && let Err(error) = disk.remove(&name).await
        {
            tracing::warn!(%error, "a copy of the root key stays beside the data");
        }
    }
}

pub fn disks(data_dirs: &[DataDir]) -> Vec<&Disk> {
    data_dirs.iter().map(|data_dir| &data_dir.disk).collect()
}

/// The keys in an operator's file, the one in use first. There is at least one.
#[expect(clippy::disallowed_methods, reason = "the operator chooses its location")]
pub fn read_at(path: &Path) -> Result<Vec<RootKey>, NodeError> {
    let failed = |error: &dyn std::fmt::Display| NodeError::conflict(format!("{}: {error}", path.display()));
    let mut text = Secret::new(Vec::with_capacity(FILE_MAX as usize));
    // Bounded, because the path may name a device.
    let read = File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(text.expose_mut()));
    read.and_then(|_| platform::text_file::decode(text.expose()).map(Secret::new)).map_err(|error| failed(&error))?;
    let keys = parsed(&text, path)?.plain_keys();
    if keys.is_empty() {
        Err(failed(&"this key is wrapped; `bixi kms export-root-key` prints the plain one"))
    } else {
        Ok(keys)
    }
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
            let made = read_at(&path).expect("read")[0].name();
            make_at(&platform, &path).expect("it is there");
            assert_eq!(read_at(&path).expect("read")[0].name(), made, "it stays what it was");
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
