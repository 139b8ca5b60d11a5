//! READLINK, READ, WRITE, COMMIT, SEEK and DEALLOCATE.

use bytes::Bytes;
use nfs3_types::nfs3::stable_how;
use proto::tree::change::Allocate;
use tree::access;

use super::Execution;
use crate::nfs::v4::stateid::Stateid;
use crate::nfs::v4::status::{Result, Status};
use crate::nfs::xdr::Writer;

/// Every write is durable before its reply, so no client ever has to send one again.
const WRITE_VERIFIER: u64 = 1;
/// The flag and the length before the data, and its padding.
const READ_FRAME_LEN: usize = 12;

impl Execution<'_> {
    pub(super) async fn read_link(&self, out: &mut Writer) -> Result<()> {
        out.opaque(&self.file()?.read_link().await?.target);
        Ok(())
    }

    pub(super) async fn read(&mut self, stateid: Stateid, offset: u64, len: u32, out: &mut Writer) -> Result<()> {
        let room = self.room(out).filter(|room| *room > READ_FRAME_LEN).ok_or(Status::REP_TOO_BIG)?;
        let read = self.file_under(stateid)?.read(offset, len.min((room - READ_FRAME_LEN) as u32)).await?;
        let read = read.ok_or(Status::DELAY)?;
        self.metered.count(0, read.data.len() as u64);
        out.flag(read.is_at_end).opaque(&read.data);
        Ok(())
    }

    pub(super) async fn write(&mut self, stateid: Stateid, offset: u64, data: &Bytes, out: &mut Writer) -> Result<()> {
        let transition = self.file_under(stateid)?.write(offset, data).await?;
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
        let file = self.file_under(stateid)?;
        let attributes = self.attributes().await?;
        file.require_any(&attributes, &[access::READ, access::WRITE]).await?;
        let open = file.tree.open(file.id.inode).await?;
        let found = if wants_hole { open.seek_hole(offset).await? } else { open.seek_data(offset).await? };
        out.flag(wants_hole && found >= attributes.size).hyper(found);
        Ok(())
    }

    pub(super) async fn deallocate(&self, stateid: Stateid, offset: u64, len: u64) -> Result<()> {
        let file = self.file_under(stateid)?;
        file.require_any(&file.committed().await?.attributes, &[access::WRITE]).await?;
        let hole = Allocate { inode: file.id.inode, offset, len, punches: true, keeps_size: true };
        Ok(file.tree.open(file.id.inode).await?.allocate(&file.caller, hole).await?)
    }
}
