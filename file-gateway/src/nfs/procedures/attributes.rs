//! GETATTR, SETATTR, ACCESS, FSSTAT, FSINFO and PATHCONF.

use client::file::statfs::Scope;
use nfs3_types::nfs3::{
    self, ACCESS3resok, FSINFO3resok, FSSTAT3resok, Nfs3Option, PATHCONF3resok, nfstime3, sattr3, sattrguard3, wcc_data,
};
use proto::tree::change::{Change, SetAttributes};
use tree::access::{EXECUTE, READ, WRITE};
use tree::mode;

use super::Operation;
use crate::nfs::errors::Result;
use crate::nfs::request::IO_LEN_MAX;
use crate::nfs::{convert, xdr};

/// The bits of ACCESS, and the permissions that they need.
const FILE_RIGHTS: [(u32, u32); 3] = [
    (nfs3::ACCESS3_READ, READ),
    (nfs3::ACCESS3_EXECUTE, EXECUTE),
    (nfs3::ACCESS3_MODIFY | nfs3::ACCESS3_EXTEND, WRITE),
];
const DIRECTORY_RIGHTS: [(u32, u32); 3] = [
    (nfs3::ACCESS3_READ, READ),
    (nfs3::ACCESS3_LOOKUP, EXECUTE),
    (nfs3::ACCESS3_MODIFY | nfs3::ACCESS3_EXTEND | nfs3::ACCESS3_DELETE, WRITE | EXECUTE),
];

impl Operation<'_> {
    pub(super) async fn get_attributes(&self) -> Result<Vec<u8>> {
        Ok(xdr::success(&convert::attributes(self.file_system(), &self.current().await?)))
    }

    pub(super) async fn set_attributes(&self, new: &sattr3, guard: sattrguard3) -> Result<Vec<u8>> {
        // A deleted file may still be open in a FUSE mount, and must not change under it.
        self.committed().await?;
        let if_changed = convert::option(guard).map(convert::time);
        let set = SetAttributes { if_changed, ..convert::set_attributes(self.file.inode, new)? };
        let changed = self.change(Change::SetAttributes(set)).await?;
        Ok(xdr::success(&wcc_data {
            after: self.post_op(&changed.attributes),
            ..self.wcc(changed.transitions.first())
        }))
    }

    pub(super) async fn access(&self, wanted: u32) -> Result<Vec<u8>> {
        let attributes = self.current().await?;
        let rights = if mode::is_directory(attributes.mode) { DIRECTORY_RIGHTS } else { FILE_RIGHTS };
        let forbidden = if self.is_read_only() || tree::inode::is_in_snapshot(self.file.inode) { WRITE } else { 0 };
        let mut granted = 0;
        for (bits, needed) in rights.into_iter().filter(|(bits, needed)| bits & wanted != 0 && needed & forbidden == 0)
        {
            if self.tree.mount.permits(&self.caller, &attributes, needed).await? {
                granted |= bits;
            }
        }
        Ok(xdr::success(&ACCESS3resok { obj_attributes: self.post_op(&attributes), access: granted & wanted }))
    }

    pub(super) async fn space(&self) -> Result<Vec<u8>> {
        // Clients ask about any file, but only directories have totals.
        let is_directory = self.committed().await?.directory.is_some();
        let top = self.export.map_or(tree::inode::ROOT, |export| export.target.inode);
        let without_quota = if is_directory { self.file.inode } else { top };
        let space = self.tree.mount.space(self.file.inode, Scope { top, without_quota }).await?;
        Ok(xdr::success(&FSSTAT3resok {
            obj_attributes: Nfs3Option::None,
            tbytes: space.used_bytes + space.free_bytes,
            fbytes: space.free_bytes,
            abytes: space.free_bytes,
            tfiles: space.used_inodes + space.free_inodes,
            ffiles: space.free_inodes,
            afiles: space.free_inodes,
            invarsec: 0,
        }))
    }

    pub(super) async fn capabilities(&self) -> Result<Vec<u8>> {
        Ok(xdr::success(&FSINFO3resok {
            obj_attributes: self.post_op(&self.current().await?),
            rtmax: IO_LEN_MAX,
            rtpref: IO_LEN_MAX,
            rtmult: 4096,
            wtmax: IO_LEN_MAX,
            wtpref: IO_LEN_MAX,
            wtmult: 4096,
            dtpref: 64 << 10,
            maxfilesize: tree::content::FILE_SIZE_MAX,
            time_delta: nfstime3 { seconds: 0, nseconds: 1 },
            properties: nfs3::FSF3_LINK | nfs3::FSF3_SYMLINK | nfs3::FSF3_HOMOGENEOUS | nfs3::FSF3_CANSETTIME,
        }))
    }

    pub(super) async fn path_limits(&self) -> Result<Vec<u8>> {
        Ok(xdr::success(&PATHCONF3resok {
            obj_attributes: self.post_op(&self.current().await?),
            linkmax: 65_000,
            name_max: 255,
            no_trunc: true,
            chown_restricted: true,
            case_insensitive: false,
            case_preserving: true,
        }))
    }
}
