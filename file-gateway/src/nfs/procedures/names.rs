//! LOOKUP, and the procedures that change a directory. The tree checks names and permissions.

use bytes::Bytes;
use nfs3_types::nfs3::{
    CREATE3resok, LINK3resok, LOOKUP3resok, Nfs3Option, RENAME3resok, createhow3, mknoddata3, nfsstat3, sattr3,
    wcc_data,
};
use proto::tree::change::{Change, Create, Dentry, Remove, Rename, RenameMode, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::mode;

use super::Operation;
use crate::nfs::errors::{Result, Status};
use crate::nfs::{convert, handles, xdr};

impl Operation<'_> {
    pub(super) async fn lookup(&self, at: Dentry) -> Result<Vec<u8>> {
        let found = self.file.lookup(at).await?;
        let object = self.handle(found.inode);
        let obj_attributes = self.post_op(&found);
        Ok(xdr::success(&LOOKUP3resok { object, obj_attributes, dir_attributes: Nfs3Option::None }))
    }

    pub(super) async fn create(&self, at: Dentry, how: createhow3) -> Result<Vec<u8>> {
        let create = Create { at, mode: mode::FILE, ..Create::default() };
        match how {
            createhow3::UNCHECKED(initial) => self.create_or_reuse(create, &initial).await,
            createhow3::GUARDED(initial) => self.make(create, &initial).await,
            createhow3::EXCLUSIVE(verifier) => {
                self.make(Create { verifier: Some(u64::from_be_bytes(verifier.0)), ..create }, &sattr3::default()).await
            }
        }
    }

    pub(super) async fn make_directory(&self, at: Dentry, initial: &sattr3) -> Result<Vec<u8>> {
        self.make(Create { at, mode: mode::DIRECTORY, ..Create::default() }, initial).await
    }

    pub(super) async fn make_symlink(&self, at: Dentry, initial: &sattr3, target: Bytes) -> Result<Vec<u8>> {
        self.make(Create { at, mode: mode::SYMLINK, target, ..Create::default() }, initial).await
    }

    pub(super) async fn make_node(&self, at: Dentry, what: mknoddata3) -> Result<Vec<u8>> {
        let (mode, device, initial) = match what {
            mknoddata3::NF3CHR(node) => (mode::CHARACTER_DEVICE, convert::device(&node.spec)?, node.dev_attributes),
            mknoddata3::NF3BLK(node) => (mode::BLOCK_DEVICE, convert::device(&node.spec)?, node.dev_attributes),
            mknoddata3::NF3SOCK(initial) => (mode::SOCKET, 0, initial),
            mknoddata3::NF3FIFO(initial) => (mode::FIFO, 0, initial),
            mknoddata3::default => return Err(Status(nfsstat3::NFS3ERR_BADTYPE)),
        };
        self.make(Create { at, mode, device, ..Create::default() }, &initial).await
    }

    pub(super) async fn remove(&self, at: Dentry, is_directory: bool) -> Result<Vec<u8>> {
        let changed = self.file.change(Change::Remove(Remove { at, is_directory })).await?;
        Ok(xdr::success(&self.wcc(changed.transitions.first())))
    }

    pub(super) async fn rename(&self, from: Dentry, to: Dentry) -> Result<Vec<u8>> {
        let changed = self.file.change(Change::Rename(Rename { from, to, mode: RenameMode::Replace.into() })).await?;
        let fromdir_wcc = self.wcc(changed.transitions.first());
        let todir_wcc = self.wcc(changed.transitions.last());
        Ok(xdr::success(&RENAME3resok { fromdir_wcc, todir_wcc }))
    }

    pub(super) async fn link(&self, at: Dentry) -> Result<Vec<u8>> {
        let changed = self.file.link(at).await?;
        let linkdir_wcc = self.wcc(changed.transitions.first());
        Ok(xdr::success(&LINK3resok { file_attributes: self.post_op(&changed.attributes), linkdir_wcc }))
    }

    /// The new name of a rename or link.
    pub(super) fn destination(&self, directory: &[u8], name: Bytes) -> Result<Dentry> {
        if handles::export_of(directory) != self.file.export.as_ref().map(|export| export.listed.row.id) {
            return Err(Errno::CrossDevice.into());
        }
        let directory = self.file.key.decode(directory).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        if directory.bucket != self.file.id.bucket {
            return Err(Errno::CrossDevice.into());
        }
        Ok(Dentry { parent: directory.inode, name })
    }

    /// As `open` with `O_CREAT`: of an existing file only the size is set.
    async fn create_or_reuse(&self, create: Create, initial: &sattr3) -> Result<Vec<u8>> {
        let existing = loop {
            match self.make(create.clone(), initial).await {
                Err(Status(nfsstat3::NFS3ERR_EXIST)) => {}
                made => return made,
            }
            match self.file.lookup(create.at.clone()).await {
                Err(Errno::NotFound) => {}
                found => break found?,
            }
        };
        if !mode::is_file(existing.mode) {
            return Err(Errno::Exists.into());
        }
        let rest = SetAttributes { size: convert::option(initial.size), ..SetAttributes::default() };
        Ok(self.created(&self.file.finish_create(existing, rest).await?, wcc_data::default()))
    }

    async fn make(&self, create: Create, initial: &sattr3) -> Result<Vec<u8>> {
        let made = self.file.make(create, convert::set_attributes(initial)?).await?;
        Ok(self.created(&made.attributes, self.wcc(made.transitions.first())))
    }

    /// The results of CREATE, MKDIR, SYMLINK and MKNOD have the same form.
    fn created(&self, file: &Attributes, dir_wcc: wcc_data) -> Vec<u8> {
        let obj = Nfs3Option::Some(self.handle(file.inode));
        xdr::success(&CREATE3resok { obj, obj_attributes: self.post_op(file), dir_wcc })
    }
}
