//! GETATTR, SETATTR, ACCESS, FSSTAT, FSINFO and PATHCONF.

use nfs3_types::nfs3::{
    self, ACCESS3resok, FSINFO3resok, FSSTAT3resok, Nfs3Option, PATHCONF3resok, nfstime3, sattr3, sattrguard3, wcc_data,
};
use proto::tree::change::SetAttributes;

use super::Operation;
use crate::nfs::errors::Result;
use crate::nfs::request::IO_LEN_MAX;
use crate::nfs::served_file::{LINKS_MAX, NAME_LEN_MAX, XATTR_RIGHTS};
use crate::nfs::{convert, xdr};

impl Operation<'_> {
    pub(super) async fn get_attributes(&self) -> Result<Vec<u8>> {
        Ok(xdr::success(&convert::attributes(self.file.file_system(), &self.file.current().await?)))
    }

    pub(super) async fn set_attributes(&self, new: &sattr3, guard: sattrguard3) -> Result<Vec<u8>> {
        let if_changed = convert::option(guard).map(convert::time);
        let set = SetAttributes { if_changed, ..convert::set_attributes(new)? };
        let changed = self.file.set_attributes(set).await?;
        Ok(xdr::success(&wcc_data {
            after: self.post_op(&changed.attributes),
            ..self.wcc(changed.transitions.first())
        }))
    }

    pub(super) async fn access(&self, wanted: u32) -> Result<Vec<u8>> {
        let attributes = self.file.current().await?;
        let access = self.file.rights(&attributes, wanted & !XATTR_RIGHTS).await?;
        Ok(xdr::success(&ACCESS3resok { obj_attributes: self.post_op(&attributes), access }))
    }

    pub(super) async fn space(&self) -> Result<Vec<u8>> {
        let space = self.file.space().await?;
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
            obj_attributes: self.post_op(&self.file.current().await?),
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
            obj_attributes: self.post_op(&self.file.current().await?),
            linkmax: LINKS_MAX,
            name_max: NAME_LEN_MAX,
            no_trunc: true,
            chown_restricted: true,
            case_insensitive: false,
            case_preserving: true,
        }))
    }
}
