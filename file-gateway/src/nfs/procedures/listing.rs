//! READDIR and READDIRPLUS. Cookies never become invalid, so the cookie verifier is always zero.

use nfs3_types::nfs3::{
    Nfs3Option, READDIR3resok, READDIRPLUS3resok, cookieverf3, dirlist3, dirlistplus3, entry3, entryplus3, nfsstat3,
};
use nfs3_types::xdr_codec::{BoundedList, List, Pack};
use proto::tree::query::{AskEntries, Entry, TreeView};

use super::Operation;
use crate::nfs::errors::{Result, Status};
use crate::nfs::served_file::linked;
use crate::nfs::xdr;

/// The bytes of a reply around its list: status, the directory's attributes, verifier and end flag.
const FRAME_LEN: u32 = 4 + 88 + 8 + 4;
/// The bytes of an entry with a short name, without and with attributes and handle.
const ENTRY_LEN: u32 = 28;
const FULL_ENTRY_LEN: u32 = ENTRY_LEN + 88 + 44;

impl Operation<'_> {
    pub(super) async fn list(&self, after: u64, len_max: u32) -> Result<Vec<u8>> {
        let ask = AskEntries { inode: self.file.id.inode, after, max: len_max / ENTRY_LEN, with_attributes: false };
        let page = self.file.tree.mount.list(&self.file.caller, ask).await?;
        let dir_attributes = self.post_op(&linked(page.attributes)?);
        let (entries, eof) = fit(&page, len_max, |entry| entry3 {
            fileid: entry.inode,
            name: entry.name[..].into(),
            cookie: entry.cookie,
        })?;
        let reply = dirlist3 { entries, eof };
        Ok(xdr::success(&READDIR3resok { dir_attributes, cookieverf: cookieverf3::default(), reply }))
    }

    pub(super) async fn list_with_attributes(&self, after: u64, len_max: u32) -> Result<Vec<u8>> {
        let ask = AskEntries { inode: self.file.id.inode, after, max: len_max / FULL_ENTRY_LEN, with_attributes: true };
        let page = self.file.tree.mount.list(&self.file.caller, ask).await?;
        let dir_attributes = self.post_op(&linked(page.attributes)?);
        let (entries, eof) = fit(&page, len_max, |entry| entryplus3 {
            fileid: entry.inode,
            name: entry.name[..].into(),
            cookie: entry.cookie,
            name_attributes: entry.attributes.map_or(Nfs3Option::None, |attributes| self.post_op(&attributes)),
            // A caller that may not search the directory gets no attributes, and must get no handle either.
            name_handle: entry.attributes.map_or(Nfs3Option::None, |_| Nfs3Option::Some(self.handle(entry.inode))),
        })?;
        let reply = dirlistplus3 { entries, eof };
        Ok(xdr::success(&READDIRPLUS3resok { dir_attributes, cookieverf: cookieverf3::default(), reply }))
    }
}

/// The entries that fit into a reply, and whether they are the directory's last.
fn fit<'a, T: Pack>(page: &'a TreeView, len_max: u32, convert: impl Fn(&'a Entry) -> T) -> Result<(List<T>, bool)> {
    let mut list = BoundedList::new(len_max.saturating_sub(FRAME_LEN) as usize);
    let all_fit = page.entries.iter().all(|entry| list.try_push(convert(entry)).is_ok());
    let list = list.into_inner();
    if list.is_empty() && !all_fit {
        return Err(Status(nfsstat3::NFS3ERR_TOOSMALL));
    }
    Ok((list, all_fit && !page.has_more))
}
