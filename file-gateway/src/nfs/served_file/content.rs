//! Reads and writes.
//!
//! Every WRITE is committed before its reply, also an UNSTABLE one. A write that waited in this gateway after its reply could be
//! committed over newer ones, once the client has moved to another gateway.

use bytes::Bytes;
use client::file::dirty::Position;
use client::trees::Result;
use proto::nfs_opens::FileOpens;
use proto::tree::change::Transition;
use proto::tree::errno::Errno;
use proto::tree::query::TreeView;
use proto::tree::rows::Attributes;
use tree::{access, mode};

use super::ServedFile;
use crate::nfs::slow_reads::WantedBytes;

pub(in crate::nfs) struct ReadData {
    pub data: Bytes,
    pub is_at_end: bool,
    pub attributes: Attributes,
    pub opens: Option<Box<FileOpens>>,
}

impl ServedFile {
    pub async fn read_link(&self) -> Result<TreeView> {
        let link = self.committed().await?;
        if link.attributes.mode & mode::KIND == mode::SYMLINK { Ok(link) } else { Err(Errno::Invalid) }
    }

    /// Returns `None` if the bytes are still on their way from a remote, and the client is to try again later.
    pub async fn read(&self, offset: u64, len: u32) -> Result<Option<ReadData>> {
        // Opened first, so that the attributes invalidate what was read ahead.
        let file = self.tree.open(self.id.inode).await?;
        let TreeView { attributes, opens, .. } = self.current_view().await?;
        // A client has to read a program in order to execute it.
        self.require_any(&attributes, &[access::READ, access::EXECUTE]).await?;
        let Attributes { version, changed, .. } = attributes;
        let wanted = WantedBytes { bucket: self.id.bucket, inode: self.id.inode, version, changed, offset, len };
        let Some(data) = self.tree.slow_reads.read(self.tree.holder, self.tree.mount.tree(), file, wanted).await?
        else {
            return Ok(None);
        };
        let is_at_end = data.len() < len as usize || offset.saturating_add(data.len() as u64) >= attributes.size;
        Ok(Some(ReadData { data, is_at_end, attributes, opens }))
    }

    pub async fn write(&self, offset: u64, data: &Bytes) -> Result<Option<Transition>> {
        self.write_to(self.committed().await?.attributes, offset, data).await
    }

    /// `attributes` are the committed ones, from a moment ago.
    pub async fn write_to(&self, attributes: Attributes, offset: u64, data: &Bytes) -> Result<Option<Transition>> {
        const STALE_RETRIES: u32 = 32;
        let mut retries = 0;
        self.require_any(&attributes, &[access::WRITE]).await?;
        if !data.is_empty() {
            self.tree.mount.clear_set_id(&self.caller, attributes).await?;
        }
        loop {
            let file = self.tree.open(self.id.inode).await?;
            let written = file.write_together(&self.caller, Position::At(offset), data.clone()).await;
            // After an error, close the file, so that the next write starts with a fresh handle that has no pending
            // failure.
            match written.inspect_err(|_| self.tree.close(self.id.inode)) {
                // The write may have seen the failure of one of a deleted export or of an earlier session, so retry it.
                Err(Errno::Stale) if retries < STALE_RETRIES && self.committed().await.is_ok() => retries += 1,
                written => return written,
            }
        }
    }

    /// Requires a regular file and one of these permissions. The owner always passes: it may have opened the file before the mode
    /// changed (RFC 1813, section 4.4).
    pub async fn require_any(&self, attributes: &Attributes, permissions: &[u32]) -> Result<()> {
        match attributes.mode & mode::KIND {
            mode::FILE => {}
            mode::DIRECTORY => return Err(Errno::IsDirectory),
            _ => return Err(Errno::Invalid),
        }
        for wanted in permissions {
            if access::owns(&self.caller, attributes) || self.permits(attributes, *wanted).await? {
                return Ok(());
            }
        }
        Err(Errno::Access)
    }
}
