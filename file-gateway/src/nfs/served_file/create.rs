//! New files with their first attributes. The tree checks names and permissions.

use client::trees::Result;
use proto::tree::change::{Change, Changed, Create, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::{access, mode};

use super::{ANONYMOUS, ServedFile};

impl ServedFile {
    /// Makes a file of any type in this directory. `create.mode` holds only the file type.
    pub async fn make(&self, mut create: Create, initial: SetAttributes) -> Result<Changed> {
        let private = if mode::is_directory(create.mode) { 0o700 } else { 0o600 };
        create.mode |= initial.mode.unwrap_or(private) & mode::PERMISSIONS & !create.masked_bits;
        let wanted = self.initial_attributes(&create, initial).await?;
        let changed = self.change(Change::Create(create)).await?;
        let made = changed.attributes;
        let rest = SetAttributes {
            mode: None,
            uid: wanted.uid.filter(|uid| *uid != made.uid),
            gid: wanted.gid.filter(|gid| *gid != made.gid),
            size: wanted.size.filter(|size| *size != 0 && mode::is_file(made.mode)),
            ..wanted
        };
        Ok(Changed { attributes: self.finish_create(made, rest).await?, ..changed })
    }

    /// Sets the remaining attributes, if any.
    pub async fn finish_create(&self, file: Attributes, rest: SetAttributes) -> Result<Attributes> {
        if rest == SetAttributes::default() {
            return Ok(file);
        }
        self.tree.mount.set_attributes(&self.caller, SetAttributes { inode: file.inode, ..rest }).await
    }

    /// The attributes that a new file is to get. Those that it cannot get are refused before it is made.
    async fn initial_attributes(&self, create: &Create, wanted: SetAttributes) -> Result<SetAttributes> {
        match wanted.size {
            Some(1..) if !mode::is_file(create.mode) => return Err(Errno::Invalid),
            Some(size) if size > tree::content::FILE_SIZE_MAX => return Err(Errno::FileTooLarge),
            _ => {}
        }
        match self.caller.uid {
            0 => return Ok(wanted),
            // A squashed client does not know that it cannot have the ids that it sends.
            ANONYMOUS => return Ok(SetAttributes { uid: None, gid: None, ..wanted }),
            own if wanted.uid.is_some_and(|uid| uid != own) => return Err(Errno::NotPermitted),
            _ => {}
        }
        // Clients send their own group, which may be a squashed 0, or the directory's without meaning to choose one.
        let is_own = |gid: u32| gid == self.caller.gid || gid == 0 && self.caller.gid == ANONYMOUS;
        let gid = match wanted.gid.filter(|gid| !is_own(*gid)) {
            None => None,
            Some(gid) if access::is_in_group(&self.caller, gid) => Some(gid),
            Some(gid) if gid == self.committed().await?.attributes.gid => None,
            Some(_) => return Err(Errno::NotPermitted),
        };
        Ok(SetAttributes { gid, ..wanted })
    }
}
