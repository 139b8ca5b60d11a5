//! The operations that choose the current file. Every way into a tree passes [`Execution::put_handle`].

use std::rc::Rc;

use bytes::Bytes;
use nfs3_types::rpc::auth_flavor;
use proto::nfs::NfsCaller;
use proto::tree::change::{Caller, Dentry};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::mode;

use super::{Execution, Location, check_name, entry};
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::arguments::FlavorsOf;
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
        file.is_unsettled = self.server.clients.stores_opens() && !self.client.row().is_settled();
        self.current = Some(Location { file: Some(Rc::new(file)), ..Location::default() });
        Ok(())
    }

    pub(super) fn save_handle(&mut self) -> Result<()> {
        self.saved = Some(self.location()?.clone());
        Ok(())
    }

    pub(super) async fn restore_handle(&mut self) -> Result<()> {
        let saved = self.saved.clone().ok_or(Status::NOFILEHANDLE)?;
        self.put_handle(&saved.handle()).await?;
        self.current.iter_mut().for_each(|location| location.stateid = saved.stateid);
        Ok(())
    }

    pub(super) async fn lookup(&mut self, name: &Bytes) -> Result<()> {
        if let Some(directory) = self.location()?.file.clone() {
            self.move_to(&directory, look_up(&directory, entry(&directory, name)?).await?);
            return Ok(());
        }
        check_name(name)?;
        match self.server.admission.resolve(self.peer, name).await {
            Ok(handle) => self.put_handle(&handle).await,
            Err(Errno::Io) => Err(Status::DELAY),
            Err(Errno::Access) => Err(Errno::Access.into()),
            Err(_) => Err(Status::NOENT),
        }
    }

    /// The tree takes the root of an export for its own parent.
    pub(super) async fn lookup_parent(&mut self) -> Result<()> {
        let directory = self.location()?.file.clone().ok_or(Status::NOENT)?;
        match look_up(&directory, Dentry::new(directory.id.inode, "..")).await? {
            parent if parent.inode == directory.id.inode => self.current = Some(Location::default()),
            parent => self.move_to(&directory, parent),
        }
        Ok(())
    }

    pub(super) async fn security_flavors(&mut self, of: &FlavorsOf, out: &mut Writer) -> Result<()> {
        match of {
            FlavorsOf::Name(name) => self.lookup(name).await?,
            FlavorsOf::Parent => self.lookup_parent().await?,
            FlavorsOf::Current => {}
        }
        self.current.take().ok_or(Status::NOFILEHANDLE)?;
        out.word(1).word(auth_flavor::AUTH_UNIX as u32);
        Ok(())
    }
}

async fn look_up(directory: &ServedFile, at: Dentry) -> Result<Attributes> {
    match directory.lookup(at).await {
        Err(Errno::NotDirectory) if directory.committed().await?.attributes.mode & mode::KIND == mode::SYMLINK => {
            Err(Status::SYMLINK)
        }
        found => Ok(found?),
    }
}
