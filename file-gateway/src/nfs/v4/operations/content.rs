//! READLINK, READ, WRITE, COMMIT, SEEK, ALLOCATE and DEALLOCATE.

use bytes::Bytes;
use nfs3_types::nfs3::stable_how;
use proto::nfs_opens::SHARE_READ;
use proto::tree::change::Allocate;
use tree::access;

use super::Execution;
use crate::nfs::v4::stateid::Stateid;
use crate::nfs::v4::status::{Result, Status};
use crate::nfs::xdr::Writer;

/// Every write is durable before its reply, so no client ever has to send one again.
const WRITE_VERIFIER: u64 = 1;

impl Execution<'_> {
    pub(super) async fn read_link(&self, out: &mut Writer) -> Result<()> {
        out.opaque(&self.file()?.read_link().await?.target);
        Ok(())
    }

    pub(super) async fn read(&mut self, stateid: Stateid, offset: u64, len: u32, out: &mut Writer) -> Result<()> {
        // One byte more than fits shows that the reply is too long.
        let len = len.min(self.reply_limit.room(out)? as u32 + 1);
        let read = self.file_under(stateid, SHARE_READ).await?.read(offset, len).await?.ok_or(Status::DELAY)?;
        self.require_undenied(stateid, SHARE_READ, read.opens.as_deref())?;
        self.metered.count(0, read.data.len() as u64);
        out.flag(read.is_at_end).opaque(&read.data);
        Ok(())
    }

    pub(super) async fn write(&mut self, stateid: Stateid, offset: u64, data: &Bytes, out: &mut Writer) -> Result<()> {
        let (file, attributes) = self.file_to_write(stateid).await?;
        let transition = file.write_to(attributes, offset, data).await?;
        self.note_attributes(transition.map(|transition| transition.after));
        self.metered.count(data.len() as u64, 0);
        out.word(data.len() as u32).word(stable_how::FILE_SYNC as u32).hyper(WRITE_VERIFIER);
        Ok(())
    }

    pub(super) async fn commit(&mut self, out: &mut Writer) -> Result<()> {
        self.file()?.require_any(&self.attributes().await?, &[access::WRITE]).await?;
        out.hyper(WRITE_VERIFIER);
        Ok(())
    }

    pub(super) async fn seek(
        &mut self,
        stateid: Stateid,
        offset: u64,
        wants_hole: bool,
        out: &mut Writer,
    ) -> Result<()> {
        let file = self.file_under(stateid, SHARE_READ).await?;
        let attributes = self.attributes().await?;
        file.require_any(&attributes, &[access::READ, access::WRITE]).await?;
        let open = file.tree.open(file.id.inode).await?;
        let found = if wants_hole { open.seek_hole(offset).await? } else { open.seek_data(offset).await? };
        out.flag(wants_hole && found >= attributes.size).hyper(found);
        Ok(())
    }

    /// As on a FUSE mount, allocating makes the file so long, which the quotas count, and reserves nothing on the disks.
    pub(super) async fn allocate(&mut self, stateid: Stateid, offset: u64, len: u64, punches: bool) -> Result<()> {
        let (file, attributes) = self.file_to_write(stateid).await?;
        file.require_any(&attributes, &[access::WRITE]).await?;
        let range = Allocate { inode: file.id.inode, offset, len, punches, keeps_size: punches };
        Ok(file.tree.open(file.id.inode).await?.allocate(&file.caller, range).await?)
    }
}
