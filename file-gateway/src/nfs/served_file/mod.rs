//! A file or directory as one call sees it, with the rules that both versions of NFS share. Nothing is encoded here.

mod content;
mod create;

use std::rc::Rc;

use client::file::space::Space;
use client::file::statfs::Scope;
use client::trees::Result;
use nfs3_types::nfs3;
use proto::tree::change::{Caller, Change, Changed, Dentry, Link, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, Question, TreeView};
use proto::tree::rows::Attributes;
use tree::access::{EXECUTE, READ, WRITE};
use tree::mode;

use super::exports::Export;
use super::handles::{FileId, HandleKey};
use super::open_tree::OpenTree;

/// The user and group of callers without credentials, and of a squashed root.
pub(super) const ANONYMOUS: u32 = 65_534;
pub(super) const LINKS_MAX: u32 = 65_000;
pub(super) const NAME_LEN_MAX: u32 = 255;

/// The bits of ACCESS that version 4.2 adds for extended attributes.
pub(super) const XATTR_RIGHTS: u32 = READ_XATTRS | WRITE_XATTRS;
const READ_XATTRS: u32 = 0x140;
const WRITE_XATTRS: u32 = 0x80;
/// The bits of ACCESS, and the permissions that they need.
const FILE_RIGHTS: &[(u32, u32)] = &[
    (nfs3::ACCESS3_READ | READ_XATTRS, READ),
    (nfs3::ACCESS3_EXECUTE, EXECUTE),
    (nfs3::ACCESS3_MODIFY | nfs3::ACCESS3_EXTEND | WRITE_XATTRS, WRITE),
];
const DIRECTORY_RIGHTS: &[(u32, u32)] = &[
    (nfs3::ACCESS3_READ | READ_XATTRS, READ),
    (nfs3::ACCESS3_LOOKUP, EXECUTE),
    (nfs3::ACCESS3_MODIFY | nfs3::ACCESS3_EXTEND | nfs3::ACCESS3_DELETE, WRITE | EXECUTE),
    (WRITE_XATTRS, WRITE),
];

#[derive(Clone)]
pub(super) struct ServedFile {
    pub tree: Rc<OpenTree>,
    /// The export that the call came through; `None` if the tree was mounted by its plain name.
    pub export: Option<Rc<Export>>,
    pub key: Rc<HandleKey>,
    pub caller: Caller,
    pub id: FileId,
    /// Its client has lately changed its gateway, so it may have opens of which nothing is known here.
    pub is_unsettled: bool,
}

impl ServedFile {
    /// Another file of the same tree and export.
    pub fn with_inode(&self, inode: u64) -> ServedFile {
        ServedFile { id: FileId { inode, ..self.id }, ..self.clone() }
    }

    pub fn handle_of(&self, inode: u64) -> Vec<u8> {
        self.key.encode(FileId { inode, ..self.id })
    }

    /// The file system id. Each export has its own, because a client would otherwise share its cache and the `ro`
    /// option between exports.
    pub fn file_system(&self) -> u64 {
        self.export.as_ref().map_or(self.id.bucket.0, |export| export.listed.row.id)
    }

    pub async fn ask(&self, question: Question) -> Result<TreeView> {
        self.tree.mount.tree().ask_for(&self.caller, question).await
    }

    pub async fn change(&self, change: Change) -> Result<Changed> {
        self.tree.mount.change(&self.caller, change).await
    }

    pub async fn lookup(&self, at: Dentry) -> Result<Attributes> {
        self.tree.mount.lookup(&self.caller, at).await
    }

    /// The file's attributes after the writes that are under way.
    pub async fn current(&self) -> Result<Attributes> {
        Ok(self.current_view().await?.attributes)
    }

    async fn current_view(&self) -> Result<TreeView> {
        let was_held = self.tree.is_held(self.id.inode);
        self.existing(self.tree.mount.view_for(&self.caller, self.id.inode).await?, was_held)
    }

    /// The file without the writes that are under way.
    pub async fn committed(&self) -> Result<TreeView> {
        let was_held = self.tree.is_held(self.id.inode);
        self.existing(self.ask(Question::Stat(AskInode { inode: self.id.inode })).await?, was_held)
    }

    /// For version 4, a file without a name exists while it is open. A hold may end during the query, so it is looked at before.
    fn existing(&self, view: TreeView, was_held: bool) -> Result<TreeView> {
        let is_kept =
            view.opens.as_ref().is_some_and(|opens| opens.keeps_deleted_file || was_held || self.is_unsettled);
        if is_kept { Ok(view) } else { linked(view.attributes).map(|_| view) }
    }

    /// An export that is gone is reported as that, and not as read-only.
    pub async fn require_writable_export(&self) -> Result<()> {
        if self.has_read_only_export() { self.committed().await.and(Err(Errno::ReadOnly)) } else { Ok(()) }
    }

    pub fn is_read_only(&self) -> bool {
        self.has_read_only_export() || tree::inode::is_in_snapshot(self.id.inode)
    }

    pub async fn permits(&self, attributes: &Attributes, wanted: u32) -> Result<bool> {
        self.tree.mount.permits(&self.caller, attributes, wanted).await
    }

    /// Those of the wanted bits of ACCESS that the caller has.
    pub async fn rights(&self, attributes: &Attributes, wanted: u32) -> Result<u32> {
        let rights = if mode::is_directory(attributes.mode) { DIRECTORY_RIGHTS } else { FILE_RIGHTS };
        let forbidden = if self.is_read_only() { WRITE } else { 0 };
        let mut granted = 0;
        for (bits, needed) in rights.iter().filter(|(bits, needed)| bits & wanted != 0 && needed & forbidden == 0) {
            if self.permits(attributes, *needed).await? {
                granted |= bits;
            }
        }
        Ok(granted & wanted)
    }

    pub async fn set_attributes(&self, set: SetAttributes) -> Result<Changed> {
        // A deleted file may still be open in a FUSE mount, and must not change under it.
        self.committed().await?;
        self.change(Change::SetAttributes(SetAttributes { inode: self.id.inode, ..set })).await
    }

    pub async fn link(&self, at: Dentry) -> Result<Changed> {
        // Refuse to link a file that has no name. It may be a temporary file that the process that has it open is about
        // to link.
        if self.committed().await?.attributes.links == 0 {
            return Err(Errno::NotFound);
        }
        self.change(Change::Link(Link { inode: self.id.inode, at })).await
    }

    pub async fn space(&self) -> Result<Space> {
        // Clients ask about any file, but only directories have totals.
        let is_directory = self.committed().await?.directory.is_some();
        let top = self.export.as_ref().map_or(tree::inode::ROOT, |export| export.target.inode);
        let without_quota = if is_directory { self.id.inode } else { top };
        self.tree.mount.space(self.id.inode, Scope { top, without_quota }).await
    }

    fn has_read_only_export(&self) -> bool {
        self.export.as_ref().is_some_and(|export| export.listed.row.is_read_only)
    }
}

/// Fails for a file that has no name left. Such a file is gone for NFS, although it is purged only later.
pub(super) fn linked(attributes: Attributes) -> Result<Attributes> {
    if attributes.links == 0 { Err(Errno::Stale) } else { Ok(attributes) }
}
