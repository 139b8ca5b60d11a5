//! READLINK, READ, WRITE and COMMIT.
//!
//! Every WRITE is committed before its reply, also an UNSTABLE one. A write that waited in this gateway after its reply could be
//! committed over newer ones, once the client has moved to another gateway.

use bytes::Bytes;
use client::file::dirty::Position;
use nfs3_types::nfs3::{COMMIT3resok, READ3resok, READLINK3resok, WRITE3resok, stable_how, wcc_data, writeverf3};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::{access, mode};

use super::Operation;
use crate::nfs::errors::Result;
use crate::nfs::xdr;

impl Operation<'_> {
    pub(super) async fn read_link(&self) -> Result<Vec<u8>> {
        let link = self.committed().await?;
        if link.attributes.mode & mode::KIND != mode::SYMLINK {
            return Err(Errno::Invalid.into());
        }
        let symlink_attributes = self.post_op(&link.attributes);
        Ok(xdr::success(&READLINK3resok { symlink_attributes, data: link.target[..].into() }))
    }

    pub(super) async fn read(&self, offset: u64, len: u32) -> Result<Vec<u8>> {
        // Opened first, so that the attributes invalidate what was read ahead.
        let file = self.tree.open(self.file.inode).await?;
        let attributes = self.current().await?;
        // A client has to read a program in order to execute it.
        if self.check(&attributes, access::READ).await.is_err() {
            self.check(&attributes, access::EXECUTE).await?;
        }
        let data = file.read(offset, len as usize).await?;
        let count = data.len() as u32;
        let eof = count < len || offset.saturating_add(count.into()) >= attributes.size;
        Ok(xdr::success(&READ3resok { file_attributes: self.post_op(&attributes), count, eof, data: data[..].into() }))
    }

    pub(super) async fn write(&self, offset: u64, data: Bytes) -> Result<Vec<u8>> {
        const STALE_RETRIES: u32 = 3;
        let attributes = self.committed().await?.attributes;
        let mut retries = 0;
        self.check(&attributes, access::WRITE).await?;
        if !data.is_empty() {
            self.tree.mount.clear_set_id(&self.caller, attributes).await?;
        }
        let transition = loop {
            let file = self.tree.open(self.file.inode).await?;
            let written = file.write_together(&self.caller, Position::At(offset), data.clone()).await;
            // After an error, close the file, so that the next write starts with a fresh handle that has no pending
            // failure.
            match written.inspect_err(|_| self.tree.close(self.file.inode)) {
                // The write was queued behind a write through another export that has been deleted, so retry it.
                Err(Errno::Stale) if retries < STALE_RETRIES && self.committed().await.is_ok() => retries += 1,
                written => break written?,
            }
        };
        let count = data.len() as u32;
        let committed = stable_how::FILE_SYNC;
        let verf = self.verifier();
        Ok(xdr::success(&WRITE3resok { file_wcc: self.wcc(transition.as_ref()), count, committed, verf }))
    }

    /// There is nothing left to commit. The verifier tells a client whether another gateway took its unstable writes.
    pub(super) async fn commit(&self) -> Result<Vec<u8>> {
        let file_wcc = wcc_data { after: self.post_op(&self.current().await?), ..wcc_data::default() };
        Ok(xdr::success(&COMMIT3resok { file_wcc, verf: self.verifier() }))
    }

    /// The owner always passes: it may have opened the file before the mode changed (RFC 1813, section 4.4).
    async fn check(&self, attributes: &Attributes, wanted: u32) -> Result<()> {
        let permits =
            access::owns(&self.caller, attributes) || self.tree.mount.permits(&self.caller, attributes, wanted).await?;
        match attributes.mode & mode::KIND {
            mode::FILE if permits => Ok(()),
            mode::FILE => Err(Errno::Access.into()),
            mode::DIRECTORY => Err(Errno::IsDirectory.into()),
            _ => Err(Errno::Invalid.into()),
        }
    }

    fn verifier(&self) -> writeverf3 {
        writeverf3(self.tree.mount.write_verifier().to_be_bytes())
    }
}
