//! READDIR. Cookies never become invalid, so the cookie verifier is always zero.

use bytes::{Buf, Bytes};
use proto::tree::query::{AskEntries, Entry, Question, TreeView};
use proto::tree::rows::Attributes;
use tree::mode;

use super::Execution;
use crate::nfs::served_file::linked;
use crate::nfs::v4::attributes::{Description, of_pseudo_root};
use crate::nfs::v4::bitmap::{Attribute, Bitmap};
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

/// The cookies of `.` and `..`, which version 4 does not list, are 1 and this.
const LAST_RESERVED_COOKIE: u64 = 2;
/// What an entry tells by itself. A caller that may not search the directory gets nothing else, and above all no handle.
const OF_ENTRY: Bitmap =
    Bitmap::of(&[Attribute::Type, Attribute::RdattrError, Attribute::FileId, Attribute::MountedOnFileId]);
/// The usual bytes of an entry, without and with further attributes.
const ENTRY_LEN: u32 = 48;
const FULL_ENTRY_LEN: u32 = 200;
/// The two flags after the last entry.
const END_LEN: usize = 8;

impl Execution<'_> {
    pub(super) async fn list(&mut self, cookie: u64, len_max: u32, wanted: Bitmap, out: &mut Writer) -> Result<()> {
        require(!(1..=LAST_RESERVED_COOKIE).contains(&cookie), Status::BAD_COOKIE)?;
        let limit = out.0.len() + self.reply_limit.room(out)?.min(len_max as usize);
        let page = self.page(cookie.max(LAST_RESERVED_COOKIE), len_max, wanted).await?;
        self.note_attributes(Some(linked(page.attributes)?));
        let directory = self.describe(wanted).await?;
        let mut is_at_end = !page.has_more;
        require(out.hyper(0).0.len() + END_LEN <= limit, Status::TOOSMALL)?;
        for (index, entry) in page.entries.iter().enumerate() {
            let len_before = out.0.len();
            let attributes = entry.attributes.unwrap_or(Attributes {
                inode: entry.inode,
                mode: entry.kind,
                ..Attributes::default()
            });
            let known = if entry.attributes.is_some() { wanted } else { wanted.within(OF_ENTRY) };
            Description { attributes, ..directory }
                .encode(known, out.flag(true).hyper(entry.cookie).opaque(&entry.name));
            if out.0.len() + END_LEN > limit {
                require(index > 0, Status::TOOSMALL)?;
                out.0.truncate(len_before);
                is_at_end = false;
                break;
            }
        }
        out.flag(false).flag(is_at_end);
        Ok(())
    }

    async fn page(&self, after: u64, len_max: u32, wanted: Bitmap) -> Result<TreeView> {
        let Some(directory) = &self.location()?.file else { return self.plain_names(after).await };
        let with_attributes = !wanted.without(OF_ENTRY).is_empty();
        let max = len_max / if with_attributes { FULL_ENTRY_LEN } else { ENTRY_LEN };
        Ok(directory.ask(Question::List(AskEntries { inode: directory.id.inode, after, max, with_attributes })).await?)
    }

    async fn plain_names(&self, after: u64) -> Result<TreeView> {
        let entry = |path: String| {
            let cookie = crypto::hash::sha256(path.as_bytes()).as_slice().get_u64() >> 1 | 4;
            Entry { name: Bytes::from(path).slice(1..), inode: cookie, kind: mode::DIRECTORY, cookie, attributes: None }
        };
        let paths = self.server.admission.plain_paths(self.peer).await.map_err(|_| Status::DELAY)?;
        let mut entries: Vec<_> = paths.into_iter().map(entry).filter(|entry| entry.cookie > after).collect();
        entries.sort_by_key(|entry| entry.cookie);
        Ok(TreeView { attributes: of_pseudo_root(self.server.clock.unix_ms()), entries, ..TreeView::default() })
    }
}
