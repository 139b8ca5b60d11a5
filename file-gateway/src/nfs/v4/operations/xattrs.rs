//! Extended attributes. NFS has only those of the namespace `user`, and sends their names without it.

use std::rc::Rc;

use bytes::Bytes;
use proto::tree::change::{Change, SetXattr, Transition};
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, AskXattr, Question};
use tree::{access, mode};

use super::{Execution, encode_change};
use crate::nfs::served_file::{NAME_LEN_MAX, ServedFile};
use crate::nfs::v4::compound::XATTR_LEN_MAX;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const NAMESPACE: &[u8] = b"user.";
/// The cookie and the count before the names, and the flag after them.
const LIST_FRAME_LEN: usize = 16;

impl Execution<'_> {
    pub(super) async fn get_xattr(&mut self, name: &[u8], out: &mut Writer) -> Result<()> {
        let file = self.file_with_permission(access::READ).await?;
        let value = file.ask(Question::Xattr(AskXattr { inode: file.id.inode, name: full_name(name)? })).await?.value;
        self.metered.count(0, value.len() as u64);
        out.opaque(&value);
        Ok(())
    }

    /// The cookie is the number of names that the client has.
    pub(super) async fn list_xattrs(&mut self, cookie: u64, len_max: u32, out: &mut Writer) -> Result<()> {
        let file = self.file_with_permission(access::READ).await?;
        let all = file.ask(Question::XattrNames(AskInode { inode: file.id.inode })).await?.value;
        let mut names = all
            .split(|byte| *byte == 0)
            .filter_map(|name| name.strip_prefix(NAMESPACE))
            .skip(cookie as usize)
            .peekable();
        let mut listed = Writer::default();
        let mut count = 0;
        while let Some(name) = names
            .next_if(|name| LIST_FRAME_LEN + listed.0.len() + 4 + name.len().next_multiple_of(4) <= len_max as usize)
        {
            listed.opaque(name);
            count += 1;
        }
        let is_at_end = names.peek().is_none();
        require(count > 0 || is_at_end, Status::TOOSMALL)?;
        out.hyper(cookie + u64::from(count)).word(count).raw(&listed.0).flag(is_at_end);
        Ok(())
    }

    pub(super) async fn set_xattr(
        &mut self,
        name: &[u8],
        value: Option<&[u8]>,
        must_exist: Option<bool>,
        out: &mut Writer,
    ) -> Result<()> {
        require(value.is_none_or(|value| value.len() <= XATTR_LEN_MAX), Status::XATTR2BIG)?;
        let file = self.file_with_permission(access::WRITE).await?;
        let before = self.attributes().await?;
        // As on Linux, a directory in which all may write is not for all to label.
        let is_open_directory =
            mode::is_directory(before.mode) && (before.mode & mode::STICKY == 0 || access::owns(&file.caller, &before));
        require(mode::is_file(before.mode) || is_open_directory, Errno::NotPermitted.into())?;
        let set = SetXattr {
            inode: file.id.inode,
            name: full_name(name)?,
            value: value.map(Bytes::copy_from_slice),
            must_exist,
        };
        let after = file.change(Change::SetXattr(set)).await?.attributes;
        self.note_attributes(Some(after));
        self.metered.count(value.unwrap_or_default().len() as u64, 0);
        encode_change(&file, Some(&Transition { before: None, after }), out).await
    }

    async fn file_with_permission(&mut self, wanted: u32) -> Result<Rc<ServedFile>> {
        let file = self.location()?.file.clone().ok_or(Status::NOTSUPP)?;
        require(file.permits(&self.attributes().await?, wanted).await?, Errno::Access.into()).map(|()| file)
    }
}

fn full_name(name: &[u8]) -> Result<Bytes> {
    require(name.len() <= NAME_LEN_MAX as usize, Status::NAMETOOLONG)?;
    require(!name.is_empty(), Status::INVAL).map(|()| [NAMESPACE, name].concat().into())
}
