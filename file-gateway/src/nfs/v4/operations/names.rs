//! CREATE, REMOVE, RENAME and LINK. The tree checks permissions.

use bytes::Bytes;
use proto::tree::change::{Change, Create, Remove, Rename, RenameMode};
use proto::tree::errno::Errno;
use tree::mode;

use super::{Execution, encode_change, entry};
use crate::nfs::request::TEXT_LEN_MAX;
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::arguments::NewNode;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

impl Execution<'_> {
    pub(super) async fn create(&mut self, node: &NewNode, out: &mut Writer) -> Result<()> {
        let directory = self.file()?;
        let initial = node.initial.parse()?;
        require(node.target.len() <= TEXT_LEN_MAX, Status::NAMETOOLONG)?;
        let create = Create {
            at: entry(&directory, &node.name)?,
            mode: node.kind,
            device: node.device,
            target: Bytes::copy_from_slice(&node.target),
            verifier: None,
            masked_bits: initial.masked_bits,
        };
        let made = directory.make(create, initial.set).await?;
        encode_change(&directory, made.transitions.first(), out).await?;
        node.initial.given.encode(out);
        self.move_to(&directory, made.attributes);
        Ok(())
    }

    /// One operation stands for both `unlink` and `rmdir`.
    pub(super) async fn remove(&self, name: &Bytes, out: &mut Writer) -> Result<()> {
        let directory = self.file()?;
        let remove = Remove { at: entry(&directory, name)?, is_directory: false };
        let changed = match directory.change(Change::Remove(remove.clone())).await {
            Err(Errno::IsDirectory) => {
                directory.change(Change::Remove(Remove { is_directory: true, ..remove })).await?
            }
            changed => changed?,
        };
        encode_change(&directory, changed.transitions.first(), out).await
    }

    pub(super) async fn rename(&self, name: &Bytes, new_name: &Bytes, out: &mut Writer) -> Result<()> {
        let target = self.file()?;
        let source = self.saved_beside(&target)?;
        let rename =
            Rename { from: entry(source, name)?, to: entry(&target, new_name)?, mode: RenameMode::Replace.into() };
        let changed = source.change(Change::Rename(rename)).await?;
        encode_change(source, changed.transitions.first(), out).await?;
        encode_change(&target, changed.transitions.last(), out).await
    }

    pub(super) async fn link(&self, name: &Bytes, out: &mut Writer) -> Result<()> {
        let directory = self.file()?;
        let file = self.saved_beside(&directory)?;
        let changed = match file.link(entry(&directory, name)?).await {
            Err(_) if mode::is_directory(file.committed().await?.attributes.mode) => Err(Errno::IsDirectory),
            linked => linked,
        }?;
        encode_change(&directory, changed.transitions.first(), out).await
    }

    /// The saved file, which must be of the same tree and export.
    fn saved_beside(&self, current: &ServedFile) -> Result<&ServedFile> {
        let saved = self.saved.as_ref().ok_or(Status::NOFILEHANDLE)?.file.as_deref();
        saved
            .filter(|saved| saved.id.bucket == current.id.bucket && saved.caller.export == current.caller.export)
            .ok_or(Status::XDEV)
    }
}
