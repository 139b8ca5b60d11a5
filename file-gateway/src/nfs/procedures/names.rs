//! LOOKUP, and the procedures that change a directory. The tree checks names and permissions.

use bytes::Bytes;
use nfs3_types::nfs3::{
    CREATE3resok, LINK3resok, LOOKUP3resok, Nfs3Option, RENAME3resok, createhow3, mknoddata3, nfsstat3, sattr3,
    wcc_data,
};
use proto::tree::change::{Change, Create, Dentry, Link, Remove, Rename, RenameMode, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::{access, mode};

use super::Operation;
use crate::nfs::call::ANONYMOUS;
use crate::nfs::errors::{Result, Status};
use crate::nfs::{convert, handles, xdr};

impl Operation<'_> {
    pub(super) async fn lookup(&self, at: Dentry) -> Result<Vec<u8>> {
        let found = self.tree.mount.lookup(&self.caller, at).await?;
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
        let changed = self.change(Change::Remove(Remove { at, is_directory })).await?;
        Ok(xdr::success(&self.wcc(changed.transitions.first())))
    }

    pub(super) async fn rename(&self, from: Dentry, to: Dentry) -> Result<Vec<u8>> {
        let changed = self.change(Change::Rename(Rename { from, to, mode: RenameMode::Replace.into() })).await?;
        let fromdir_wcc = self.wcc(changed.transitions.first());
        let todir_wcc = self.wcc(changed.transitions.last());
        Ok(xdr::success(&RENAME3resok { fromdir_wcc, todir_wcc }))
    }

    pub(super) async fn link(&self, at: Dentry) -> Result<Vec<u8>> {
        // Refuse to link a file that has no name. It may be a temporary file that the process that has it open is about
        // to link.
        self.committed().await?;
        let changed = self.change(Change::Link(Link { inode: self.file.inode, at })).await?;
        let linkdir_wcc = self.wcc(changed.transitions.first());
        Ok(xdr::success(&LINK3resok { file_attributes: self.post_op(&changed.attributes), linkdir_wcc }))
    }

    /// The new name of a rename or link.
    pub(super) fn destination(&self, directory: &[u8], name: Bytes) -> Result<Dentry> {
        if handles::export_of(directory) != self.export.map(|export| export.row.id) {
            return Err(Errno::CrossDevice.into());
        }
        let directory = self.key.decode(directory).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        if directory.bucket != self.file.bucket {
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
            match self.tree.mount.lookup(&self.caller, create.at.clone()).await {
                Err(Errno::NotFound) => {}
                found => break found?,
            }
        };
        if !mode::is_file(existing.mode) {
            return Err(Errno::Exists.into());
        }
        let size = convert::option(initial.size);
        let rest = SetAttributes { inode: existing.inode, size, ..SetAttributes::default() };
        self.finish_create(existing, rest, wcc_data::default()).await
    }

    /// `create.mode` holds only the file type.
    async fn make(&self, mut create: Create, initial: &sattr3) -> Result<Vec<u8>> {
        let private = if mode::is_directory(create.mode) { 0o700 } else { 0o600 };
        create.mode |= convert::option(initial.mode).unwrap_or(private) & mode::PERMISSIONS;
        let wanted = self.initial_attributes(&create, initial).await?;
        let changed = self.change(Change::Create(create)).await?;
        let made = changed.attributes;
        let rest = SetAttributes {
            inode: made.inode,
            mode: None,
            uid: wanted.uid.filter(|uid| *uid != made.uid),
            gid: wanted.gid.filter(|gid| *gid != made.gid),
            size: wanted.size.filter(|size| *size != 0 && mode::is_file(made.mode)),
            ..wanted
        };
        self.finish_create(made, rest, self.wcc(changed.transitions.first())).await
    }

    /// The attributes that a new file is to get. Those that it cannot get are refused before it is made.
    async fn initial_attributes(&self, create: &Create, initial: &sattr3) -> Result<SetAttributes> {
        let wanted = convert::set_attributes(0, initial)?;
        match wanted.size {
            Some(1..) if !mode::is_file(create.mode) => return Err(Errno::Invalid.into()),
            Some(size) if size > tree::content::FILE_SIZE_MAX => return Err(Errno::FileTooLarge.into()),
            _ => {}
        }
        match self.caller.uid {
            0 => return Ok(wanted),
            // A squashed client does not know that it cannot have the ids that it sends.
            ANONYMOUS => return Ok(SetAttributes { uid: None, gid: None, ..wanted }),
            own if wanted.uid.is_some_and(|uid| uid != own) => return Err(Errno::NotPermitted.into()),
            _ => {}
        }
        // Clients send their own group, which may be a squashed 0, or the directory's without meaning to choose one.
        let is_own = |gid: u32| gid == self.caller.gid || gid == 0 && self.caller.gid == ANONYMOUS;
        let gid = match wanted.gid.filter(|gid| !is_own(*gid)) {
            None => None,
            Some(gid) if access::is_in_group(&self.caller, gid) => Some(gid),
            Some(gid) if gid == self.committed().await?.attributes.gid => None,
            Some(_) => return Err(Errno::NotPermitted.into()),
        };
        Ok(SetAttributes { gid, ..wanted })
    }

    /// Sets the remaining attributes, if any. The results of CREATE, MKDIR, SYMLINK and MKNOD have the same form.
    async fn finish_create(&self, mut file: Attributes, rest: SetAttributes, dir_wcc: wcc_data) -> Result<Vec<u8>> {
        if rest != (SetAttributes { inode: file.inode, ..SetAttributes::default() }) {
            file = self.tree.mount.set_attributes(&self.caller, rest).await?;
        }
        let obj = Nfs3Option::Some(self.handle(file.inode));
        Ok(xdr::success(&CREATE3resok { obj, obj_attributes: self.post_op(&file), dir_wcc }))
    }
}
