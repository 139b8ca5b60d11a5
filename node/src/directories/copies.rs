//! Second copies of the small files without which a directory cannot be served, so that one bad sector costs nothing.
//!
//! `copy-of-NAME` holds the bytes of `NAME` and their CRC-64 (8 bytes, little-endian). A directory has copies from
//! `level::BOUNDED_DAMAGE` on, because an older program would not update them.
//!
//! The copy is written first. So it holds what the file holds, or was about to, and can always take its place. It does so only for
//! a file that is damaged. One that an operator has replaced or removed stays as it is.

use crypto::secret::Secret;
use platform::disk::{Disk, DiskError};
use proto::disk::identity::Identity;
use serde::de::IgnoredAny;
use types::checksum::crc64;

use super::checked_json;
use super::root_key_file::StoredKey;

const IDENTITY: &str = "identity";
const ROOT_KEY: &str = "root-key";
/// The files that have a copy. The copy of the first says that the directory has copies.
const FILES: [&str; 9] = [
    IDENTITY,
    "members",
    ROOT_KEY,
    "directories",
    "incarnation.json",
    "authority.json",
    "tls.json",
    "node.json",
    "node-secrets.json",
];

/// Most of these files hold a key.
pub type Content = Secret<Vec<u8>>;

pub fn name_of_copy(name: &str) -> String {
    format!("copy-of-{name}")
}

/// Reads a file, or its copy if it is damaged. Without a sound copy the result is that of [`Disk::read_file`].
pub async fn read(disk: &Disk, name: &str) -> Result<Option<Content>, DiskError> {
    let file = disk.read_file(name).await.map(|bytes| bytes.map(Secret::new));
    let is_damaged = match &file {
        _ if !FILES.contains(&name) => return file,
        Ok(Some(bytes)) => !is_valid(name, bytes.expose()),
        Err(error) if error.is_unreadable() => true,
        Ok(None) | Err(_) => return file,
    };
    if !is_damaged && name != ROOT_KEY {
        return file;
    }
    match (read_copy(disk, name).await, file) {
        // A root key has no checksum. But no two keys are drawn that differ in a single bit.
        (Some(copy), Ok(Some(key))) if !is_damaged && !differ_in_one_bit(copy.expose(), key.expose()) => Ok(Some(key)),
        (Some(copy), _) => Ok(Some(copy)),
        (None, file) => file,
    }
}

/// Replaces a file durably, and its copy if the directory has copies.
pub async fn write(disk: &Disk, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    if FILES.contains(&name) && disk.list().await?.contains(&name_of_copy(IDENTITY)) {
        write_copy(disk, name, bytes).await?;
    }
    disk.write_file(name, bytes).await
}

/// Makes the first copies in a directory that may be in use. Failures are only logged, since the next start makes up for them.
pub(super) async fn make(disk: &Disk) {
    for name in FILES {
        if let Ok(Some(bytes)) = read(disk, name).await
            && let Err(error) = write_copy(disk, name, bytes.expose()).await
        {
            tracing::warn!(%error, "this file lacks its second copy");
        }
    }
}

/// Writes damaged files again from their copies, and brings the copies up to date. The directory must have the feature
/// level, and not be in use. Failures are only logged, since reads find the copy by themselves.
pub(super) async fn repair(disk: &Disk) {
    for name in FILES {
        if let Err(error) = repair_file(disk, name).await {
            tracing::warn!(%error, "this file may be damaged, or lack its second copy");
        }
    }
}

async fn repair_file(disk: &Disk, name: &str) -> Result<(), DiskError> {
    let Some(sound) = read(disk, name).await?.filter(|bytes| is_valid(name, bytes.expose())) else { return Ok(()) };
    let is_same = |other: Content| other.expose() == sound.expose();
    if !read_copy(disk, name).await.is_some_and(is_same) {
        return write_copy(disk, name, sound.expose()).await;
    }
    if !disk.read_file(name).await.ok().flatten().map(Secret::new).is_some_and(is_same) {
        disk.write_file(name, sound.expose()).await?;
        let file = disk.path().join(name);
        tracing::warn!(file = %file.display(), "this file was damaged, and is written again from {}", name_of_copy(name));
    }
    Ok(())
}

/// `None` if it is absent or damaged.
async fn read_copy(disk: &Disk, name: &str) -> Option<Content> {
    let copy = Secret::new(disk.read_file(&name_of_copy(name)).await.ok()??);
    let (bytes, check) = copy.expose().split_last_chunk()?;
    (crc64(bytes) == u64::from_le_bytes(*check) && is_valid(name, bytes)).then(|| Secret::new(bytes.to_vec()))
}

async fn write_copy(disk: &Disk, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    let copy = Secret::new([bytes, &crc64(bytes).to_le_bytes()].concat());
    disk.write_file(&name_of_copy(name), copy.expose()).await
}

fn is_valid(name: &str, bytes: &[u8]) -> bool {
    match name {
        IDENTITY => Identity::decode(bytes).is_ok(),
        ROOT_KEY => StoredKey::parse(bytes).is_ok(),
        _ => checked_json::decode::<IgnoredAny>(bytes).is_ok(),
    }
}

fn differ_in_one_bit(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() == 1
}
