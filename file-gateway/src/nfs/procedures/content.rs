//! READLINK, READ, WRITE and COMMIT.

use bytes::Bytes;
use nfs3_types::nfs3::{
    COMMIT3resok, READ3resok, READLINK3resok, WRITE3resok, nfsstat3, stable_how, wcc_data, writeverf3,
};

use super::Operation;
use crate::nfs::errors::{Result, Status};
use crate::nfs::xdr;

impl Operation<'_> {
    pub(super) async fn read_link(&self) -> Result<Vec<u8>> {
        let link = self.file.read_link().await?;
        let symlink_attributes = self.post_op(&link.attributes);
        Ok(xdr::success(&READLINK3resok { symlink_attributes, data: link.target[..].into() }))
    }

    pub(super) async fn read(&self, offset: u64, len: u32) -> Result<Vec<u8>> {
        let read = self.file.read(offset, len).await?.ok_or(Status(nfsstat3::NFS3ERR_JUKEBOX))?;
        Ok(xdr::success(&READ3resok {
            file_attributes: self.post_op(&read.attributes),
            count: read.data.len() as u32,
            eof: read.is_at_end,
            data: read.data[..].into(),
        }))
    }

    pub(super) async fn write(&self, offset: u64, data: Bytes) -> Result<Vec<u8>> {
        let transition = self.file.write(offset, &data).await?;
        let count = data.len() as u32;
        let committed = stable_how::FILE_SYNC;
        let verf = self.verifier();
        Ok(xdr::success(&WRITE3resok { file_wcc: self.wcc(transition.as_ref()), count, committed, verf }))
    }

    /// There is nothing left to commit. The verifier tells a client whether another gateway took its unstable writes.
    pub(super) async fn commit(&self) -> Result<Vec<u8>> {
        let file_wcc = wcc_data { after: self.post_op(&self.file.current().await?), ..wcc_data::default() };
        Ok(xdr::success(&COMMIT3resok { file_wcc, verf: self.verifier() }))
    }

    fn verifier(&self) -> writeverf3 {
        writeverf3(self.file.tree.mount.write_verifier().to_be_bytes())
    }
}
