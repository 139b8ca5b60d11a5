//! Datasets of a few slots: keys of a bucket or a tree, or blocks of a volume.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use client::error::ObjectError;
use client::object::Objects;
use client::object::api::{BucketInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use client::object::versions::Deletion;
use client::volume::{SnapshotId, StoredBytes, Volume, VolumeContext};
use proto::bucket::{SettingEntry, SettingKind};
use proto::lifecycle::{Lifecycle, LifecycleRule};
use types::ids::VolumeId;
use types::names::{BucketName, ObjectKey};

use crate::content::content;

pub type Fallible<T> = Result<T, Box<dyn Error>>;

/// The write that each slot holds.
pub type SlotState = Vec<Option<u64>>;

pub const SLOTS: usize = 5;
pub const BLOCK: u64 = 4096;
/// Slots of a volume lie this far apart, so that they are in different pages of its index.
pub const STRIDE: u64 = 64 << 20;
/// The length of a day in lifecycle rules.
pub const LIFECYCLE_DAY: Duration = Duration::from_secs(2);
/// Stands for bytes that no write had.
const GARBAGE: u64 = u64::MAX;

pub async fn read_bucket(objects: &Objects, name: &str) -> Fallible<SlotState> {
    objects.forget_bucket(name);
    let bucket = objects.bucket(&BucketName::new(name)?).await?;
    let mut state = SlotState::new();
    for slot in 0..SLOTS {
        state.push(read_slot(objects, &bucket, slot).await?);
    }
    Ok(state)
}

pub async fn read_slot(objects: &Objects, bucket: &BucketInfo, slot: usize) -> Fallible<Option<u64>> {
    let info = match objects.head(bucket, &key(slot)?).await {
        Err(ObjectError::NoSuchKey) => return Ok(None),
        info => info?,
    };
    let mut reader = objects.open(&info, 0..info.size);
    let mut found = Vec::new();
    while let Some(piece) = reader.next().await? {
        found.extend_from_slice(&piece);
    }
    Ok(Some(write_in_object(&found)))
}

/// Gives a bucket one lifecycle rule.
pub async fn set_lifecycle(objects: &Objects, bucket: &BucketInfo, rule: LifecycleRule) -> Fallible<()> {
    let setting = proto::encode(&Lifecycle { rules: vec![rule], ..Lifecycle::default() });
    Ok(objects.configure(bucket, vec![SettingEntry::new(SettingKind::Lifecycle, setting)]).await.map(drop)?)
}

pub async fn write_bucket(objects: &Objects, name: &str, slot: usize, write: Option<u64>) -> Fallible<()> {
    write_in_class(objects, name, slot, write, "").await
}

pub async fn write_in_class(
    objects: &Objects,
    name: &str,
    slot: usize,
    write: Option<u64>,
    class: &str,
) -> Fallible<()> {
    let bucket = objects.bucket(&BucketName::new(name)?).await?;
    let Some(write) = write else {
        return Ok(objects.delete(&bucket, &key(slot)?, &Deletion::default()).await.map(drop)?);
    };
    let mut writer = objects.writer(&bucket);
    writer.write(bytes_of(write, object_len(write))).await?;
    Ok(objects
        .put(
            &bucket,
            &key(slot)?,
            writer,
            ObjectMeta { storage_class: class.to_owned(), ..ObjectMeta::default() },
            &WriteConditions::default(),
        )
        .await
        .map(drop)?)
}

pub async fn read_attached(volume: &Volume) -> Fallible<SlotState> {
    read_blocks(async |start| Ok(volume.read(start, BLOCK).await?)).await
}

pub async fn read_snapshot(context: &VolumeContext, volume: VolumeId, number: u64) -> Fallible<SlotState> {
    let snapshot = StoredBytes::of_snapshot(context, SnapshotId { volume, number }).await?;
    read_blocks(async |start| Ok(snapshot.read(start, BLOCK).await?)).await
}

pub async fn write_volume(volume: &Volume, slot: usize, write: Option<u64>) -> Fallible<()> {
    let start = slot as u64 * STRIDE;
    match write {
        Some(write) => Ok(volume.write(start, bytes_of(write, BLOCK as usize)).await?),
        None => Ok(volume.clear(start, BLOCK).await?),
    }
}

async fn read_blocks(read: impl AsyncFn(u64) -> Fallible<Bytes>) -> Fallible<SlotState> {
    let mut state = SlotState::new();
    for slot in 0..SLOTS as u64 {
        let block = read(slot * STRIDE).await?;
        state.push(block.iter().any(|byte| *byte != 0).then(|| write_of(&block, |_| BLOCK as usize)));
    }
    Ok(state)
}

/// In a tree, some slots share a directory that comes and goes with them.
pub fn key(slot: usize) -> Fallible<ObjectKey> {
    Ok(ObjectKey::new(&if slot < 2 { format!("dir/{slot}") } else { slot.to_string() })?)
}

/// Returns some bytes from the middle of the object of an odd write, by which it can be found on a disk.
pub fn middle_of(write: u64) -> Bytes {
    let len = object_len(write);
    bytes_of(write, len).slice(len / 2..len / 2 + 16)
}

pub fn write_in_object(bytes: &[u8]) -> u64 {
    write_of(bytes, object_len)
}

/// Every other object is too large to travel inside the metadata.
fn object_len(write: u64) -> usize {
    if write.is_multiple_of(2) { 100 } else { 20_000 }
}

fn bytes_of(write: u64, len: usize) -> Bytes {
    [&write.to_be_bytes()[..], &content(write, len - 8)].concat().into()
}

fn write_of(bytes: &[u8], len_of: impl Fn(u64) -> usize) -> u64 {
    let write = bytes.first_chunk().map(|first| u64::from_be_bytes(*first));
    write.filter(|write| bytes_of(*write, len_of(*write)) == bytes).unwrap_or(GARBAGE)
}
