//! READLINK, READ, WRITE and COMMIT.
//!
//! The write verifier is read before a write is buffered and after a commit has finished. So if the write is dropped at
//! any time between, the client sees two different verifiers and sends it again.

use bytes::Bytes;
use client::file::dirty::Position;
use nfs3_types::nfs3::{COMMIT3resok, READ3resok, READLINK3resok, WRITE3resok, stable_how, wcc_data, writeverf3};
use proto::tree::change::{Caller, SetAttributes};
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
        let file = self.export.open(self.file.inode).await?;
        let attributes = self.current().await?;
        // A client has to read a program in order to execute it.
        self.check(&attributes, access::READ).or_else(|_| self.check(&attributes, access::EXECUTE))?;
        let data = file.read(offset, len as usize).await?;
        let count = data.len() as u32;
        let eof = count < len || offset.saturating_add(count.into()) >= attributes.size;
        Ok(xdr::success(&READ3resok { file_attributes: self.post_op(&attributes), count, eof, data: data[..].into() }))
    }

    pub(super) async fn write(&self, offset: u64, stable: stable_how, data: Bytes) -> Result<Vec<u8>> {
        let attributes = self.committed().await?.attributes;
        self.check(&attributes, access::WRITE)?;
        self.drop_privileges(attributes).await?;
        let file = self.export.open(self.file.inode).await?;
        let (count, verf, position) = (data.len() as u32, self.verifier(), Position::At(offset));
        let (committed, written) = match stable {
            stable_how::UNSTABLE => (stable, file.write(position, data).await),
            stable_how::DATA_SYNC | stable_how::FILE_SYNC => {
                (stable_how::FILE_SYNC, file.write_through(position, data).await)
            }
        };
        // An open file repeats its failure until it is flushed, and a client need not send a COMMIT after an error.
        written.inspect_err(|_| self.export.close(self.file.inode))?;
        Ok(xdr::success(&WRITE3resok { file_wcc: wcc_data::default(), count, committed, verf }))
    }

    pub(super) async fn commit(&self) -> Result<Vec<u8>> {
        self.export.open(self.file.inode).await?.flush().await?;
        let file_wcc = wcc_data { after: self.post_op(&self.current().await?), ..wcc_data::default() };
        Ok(xdr::success(&COMMIT3resok { file_wcc, verf: self.verifier() }))
    }

    /// The owner always passes: it may have opened the file before the mode changed (RFC 1813, section 4.4).
    fn check(&self, attributes: &Attributes, wanted: u32) -> Result<()> {
        let permits = access::owns(&self.caller, attributes) || access::permits(&self.caller, attributes, wanted);
        match attributes.mode & mode::KIND {
            mode::FILE if permits => Ok(()),
            mode::FILE => Err(Errno::Access.into()),
            mode::DIRECTORY => Err(Errno::IsDirectory.into()),
            _ => Err(Errno::Invalid.into()),
        }
    }

    /// Clears the set-uid and set-gid bits, without undoing a concurrent `chmod`.
    async fn drop_privileges(&self, mut attributes: Attributes) -> Result<()> {
        while self.caller.uid != 0 && mode::without_privileges(attributes.mode) != attributes.mode {
            let (mode, if_changed) = (Some(mode::without_privileges(attributes.mode)), Some(attributes.changed));
            let set = SetAttributes { inode: self.file.inode, mode, if_changed, ..SetAttributes::default() };
            attributes = match self.export.mount.set_attributes(&Caller::default(), set).await {
                Err(Errno::WouldBlock) => self.current().await?,
                changed => changed?,
            };
        }
        Ok(())
    }

    fn verifier(&self) -> writeverf3 {
        writeverf3(self.export.mount.write_verifier().to_be_bytes())
    }
}
