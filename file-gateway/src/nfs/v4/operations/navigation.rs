//! The operations that choose the current file. Every way into a tree passes [`Execution::put_handle`].

use std::rc::Rc;

use bytes::Bytes;
use nfs3_types::rpc::auth_flavor;
use proto::nfs::NfsCaller;
use proto::tree::change::{Caller, Dentry};
use proto::tree::errno::Errno;

use super::{Execution, Location, check_name, entry};
use crate::nfs::v4::attributes::PSEUDO_ROOT;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

impl Location {
    pub(super) fn handle(&self) -> Vec<u8> {
        self.file.as_ref().map_or(PSEUDO_ROOT.into(), |file| file.handle_of(file.id.inode))
    }
}

impl Execution<'_> {
    pub(super) async fn put_handle(&mut self, handle: &[u8]) -> Result<()> {
        if handle == PSEUDO_ROOT {
            self.current = Some(Location::default());
            return Ok(());
        }
        let admission = &self.server.admission;
        let admitted = admission.admit(self.peer, handle).await?;
        self.metered.move_to(admission.meter(&admitted)).await;
        require(!self.metered.is_refused(), Status::DELAY)?;
        let mut file = admission.serve(admitted, self.caller.clone()).await?;
        if !self.client.is_stored() {
            // The gateway may not know yet that the export is deleted, and its former hosts must make no rows.
            file.committed().await?;
            Box::pin(self.server.clients.store(self.client, file.export.as_ref().map(|export| &export.listed.row)))
                .await?;
        }
        file.caller =
            Caller { nfs: Some(NfsCaller { client: self.row.id, generation: self.row.generation }), ..file.caller };
        self.current = Some(Location { file: Some(Rc::new(file)), attributes: None });
        Ok(())
    }

    pub(super) fn save_handle(&mut self) -> Result<()> {
        self.saved = Some(self.location()?.clone());
        Ok(())
    }

    pub(super) async fn restore_handle(&mut self) -> Result<()> {
        self.put_handle(&self.saved.as_ref().ok_or(Status::NOFILEHANDLE)?.handle()).await
    }

    pub(super) async fn lookup(&mut self, name: &Bytes) -> Result<()> {
        if let Some(directory) = self.location()?.file.clone() {
            self.move_to(&directory, directory.lookup(entry(&directory, name)?).await?);
            return Ok(());
        }
        check_name(name)?;
        match self.server.admission.resolve(self.peer, name).await {
            Ok(handle) => self.put_handle(&handle).await,
            Err(Errno::Io) => Err(Status::DELAY),
            Err(_) => Err(Status::NOENT),
        }
    }

    /// The tree takes the root of an export for its own parent.
    pub(super) async fn lookup_parent(&mut self) -> Result<()> {
        let directory = self.location()?.file.clone().ok_or(Status::NOENT)?;
        match directory.lookup(Dentry::new(directory.id.inode, "..")).await? {
            parent if parent.inode == directory.id.inode => self.current = Some(Location::default()),
            parent => self.move_to(&directory, parent),
        }
        Ok(())
    }

    pub(super) async fn security_flavors(&mut self, name: Option<&Bytes>, out: &mut Writer) -> Result<()> {
        if let Some(name) = name {
            self.lookup(name).await?;
        }
        self.current.take().ok_or(Status::NOFILEHANDLE)?;
        out.word(1).word(auth_flavor::AUTH_UNIX as u32);
        Ok(())
    }
}
