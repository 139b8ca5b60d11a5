//! Writes and reads a file of a backup, one frame (`proto::disk::backup_frame`) at a time.

use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, DiskError, File, Open};
use proto::Encodable;
use proto::disk::backup_frame;

use super::BackupError;
use crate::consensus::bad_sectors::read_around_damage;

pub struct FrameWriter {
    file: File,
    backup: u64,
    len: u64,
}

impl FrameWriter {
    /// Begins the file anew.
    pub(super) async fn create(disk: &Disk, name: &str, backup: u64) -> Result<FrameWriter, DiskError> {
        match disk.remove(name).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(FrameWriter { file: disk.open(name, Open::CreateNew).await?, backup, len: 0 })
    }

    /// Durable after the next [`FrameWriter::flush`].
    pub async fn append(&mut self, message: &impl Encodable) -> Result<(), DiskError> {
        let frame = backup_frame::encode(self.backup, message);
        let mut buffer = Buffer::stale(frame.len());
        buffer.copy_from_slice(&frame);
        self.file.write_at(self.len, vec![buffer.freeze()]).await?;
        self.len += frame.len() as u64;
        Ok(())
    }

    pub async fn flush(&self) -> Result<(), DiskError> {
        self.file.flush().await
    }

    pub fn len_bytes(&self) -> u64 {
        self.len
    }
}

pub(super) struct FrameReader {
    disk: Disk,
    file: File,
    path: String,
    backup: u64,
    at: u64,
    pub(super) len: u64,
}

impl FrameReader {
    pub(super) async fn open(disk: &Disk, name: &str, backup: u64) -> Result<FrameReader, DiskError> {
        let file = disk.open(name, Open::Existing).await?;
        Ok(FrameReader {
            disk: disk.clone(),
            len: file.len().await?,
            file,
            path: disk.path().join(name).display().to_string(),
            backup,
            at: 0,
        })
    }

    /// The next frame; `None` at the end of the file. After damage it goes on with the next block.
    pub(super) async fn next<M: Encodable>(&mut self) -> Result<Option<M>, BackupError> {
        if self.at >= self.len {
            return Ok(None);
        }
        let start = self.at;
        self.at += BLOCK as u64;
        let mut bytes = read_around_damage(&self.disk, &self.file, start, BLOCK).await?;
        let len = backup_frame::len_of(&bytes).map_err(|error| self.damaged(format!("at byte {start}: {error}")))?;
        if len > BLOCK {
            bytes = read_around_damage(&self.disk, &self.file, start, len).await?;
        }
        let message = backup_frame::decode(self.backup, &bytes);
        let message = message.map_err(|error| self.damaged(format!("at byte {start}: {error}")))?;
        self.at = start + len as u64;
        Ok(Some(message))
    }

    /// Whether a valid frame follows the damaged one. Frames of entries are flushed one by one, so damage before a
    /// valid frame cannot be a torn write.
    pub(super) async fn has_later_frame<M: Encodable>(&mut self) -> Result<bool, BackupError> {
        loop {
            match self.next::<M>().await {
                Ok(frame) => return Ok(frame.is_some()),
                Err(BackupError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn damaged(&self, why: impl Into<String>) -> BackupError {
        BackupError::Damaged { file: self.path.clone(), why: why.into() }
    }
}
