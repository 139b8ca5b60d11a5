//! Reads around bad sectors in files that may have a single block.
//!
//! `platform` tells a bad sector from a failed device by reading another block of the same file. Here another file will do.

use platform::buffer::{BLOCK, Buffer};
use platform::disk::bad_sectors::FILLER;
use platform::disk::{Disk, DiskError, File, Open};

/// Like [`File::read_around_damage`], for a file in `disk`.
pub(crate) async fn read_around_damage(disk: &Disk, file: &File, offset: u64, len: usize) -> Result<Buffer, DiskError> {
    match file.read_around_damage(offset, len).await {
        Err(error) if error.is_unreadable() && device_answers(disk).await => {}
        read => return read,
    }
    let end = file.len().await?.min(offset + len as u64);
    let mut bytes = Buffer::with_capacity(len);
    for at in (offset..end).step_by(BLOCK) {
        match file.read_at(at, BLOCK).await {
            Ok(block) => bytes.extend_from_slice(&block),
            // The device may have failed since it was asked.
            Err(error) if error.is_unreadable() && device_answers(disk).await => {
                bytes.extend_from_slice(&[FILLER; BLOCK][..BLOCK.min((end - at) as usize)]);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

/// Like [`Disk::read_file`], but a bad block reads as [`FILLER`]. The caller must verify the bytes.
pub(crate) async fn read_small_file(disk: &Disk, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
    match disk.read_file(name).await {
        Err(error) if error.is_unreadable() => {}
        read => return read,
    }
    let file = disk.open(name, Open::Existing).await?;
    let len = file.len().await?.next_multiple_of(BLOCK as u64) as usize;
    Ok(Some(read_around_damage(disk, &file, 0, len).await?.to_vec()))
}

/// Whether a block of any file can be read.
async fn device_answers(disk: &Disk) -> bool {
    for name in disk.list().await.unwrap_or_default() {
        // A hole reads as zeros without the device.
        if let Ok(file) = disk.open(&name, Open::Existing).await
            && let Ok(written) = file.written().await
            && let Some(first) = written.iter().find(|range| !range.is_empty())
            && file.read_at(first.start - first.start % BLOCK as u64, BLOCK).await.is_ok()
        {
            return true;
        }
    }
    false
}
