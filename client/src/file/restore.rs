//! Restores a file or directory from a snapshot: copies it under a temporary name, then swaps the two names.
//!
//! A crash leaves the target whole, old or restored, and may leave a `.bixi-restore-*` beside it.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use proto::tree::change::{
    Action, Caller, CopyRange, Create, Dentry, Link, NewTime, Rename, RenameMode, SetAttributes, SetQuota, SetXattr,
};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskXattr, Question, Span};
use proto::tree::rows::{Attributes, Quota};
use tree::{mode, security};

use super::dirty::Position;
use super::mount::Mount;
use crate::trees::Result;

/// Entries of a directory that are copied at once.
const PAGE_ENTRIES: u32 = 32;
/// Bytes of one read and write.
const COPY_LEN: u64 = 1 << 20;

/// Makes `to` a copy of `source`, an inode in a snapshot, and removes what was there.
#[boxed(?Send)]
pub async fn restore(mount: &Mount, source: Attributes, to: Dentry) -> Result<()> {
    let unique = mount.tree().meta().platform().random().next_u64();
    let temporary = Dentry::new(to.parent, format!(".bixi-restore-{unique:016x}"));
    let restored = match copy_subtree(mount, source, temporary.clone()).await {
        Ok(()) => swap(mount, &temporary, &to).await,
        failed => failed,
    };
    // The name now holds the replaced version, an incomplete copy, or nothing.
    match mount.tree().manage(Action::RemoveAll(temporary)).await {
        Err(Errno::NotFound) => restored,
        removed => restored.and(removed),
    }
}

async fn swap(mount: &Mount, from: &Dentry, to: &Dentry) -> Result<()> {
    let rename = |mode: RenameMode| Rename { from: from.clone(), to: to.clone(), mode: mode.into() };
    match mount.rename(&Caller::default(), rename(RenameMode::NoReplace)).await {
        Err(Errno::Exists) => mount.rename(&Caller::default(), rename(RenameMode::Exchange)).await,
        done => done,
    }
}

async fn copy_subtree(mount: &Mount, source: Attributes, at: Dentry) -> Result<()> {
    if !mode::is_directory(source.mode) {
        return copy_file(mount, source, at).await.map(drop);
    }
    let mut directories = vec![(source, create(mount, source, at).await?)];
    let mut linked = BTreeMap::new();
    let mut filled_count = 0;
    while let Some(&(source, copy)) = directories.get(filled_count) {
        directories.extend(copy_entries(mount, source.inode, copy, &mut linked).await?);
        filled_count += 1;
    }
    // Set the attributes of directories last, and those of the top directory last of all. That way no quota hinders the
    // copy, and no user can enter it before it is complete.
    for (source, copy) in directories.into_iter().rev() {
        let view = mount.tree().ask(Question::Stat(AskInode { inode: source.inode })).await?;
        let quota = view.directory.unwrap_or_default().quota;
        if quota != Quota::default() {
            mount.tree().manage(Action::SetQuota(SetQuota { inode: copy, quota })).await?;
        }
        copy_attributes(mount, source, copy).await?;
    }
    Ok(())
}

/// Returns the subdirectories with their copies, which are still empty. `linked` maps hard-linked inodes to their copies.
async fn copy_entries(
    mount: &Mount,
    from: u64,
    to: u64,
    linked: &mut BTreeMap<u64, u64>,
) -> Result<Vec<(Attributes, u64)>> {
    let mut ask = AskEntries { inode: from, after: 0, max: PAGE_ENTRIES, with_attributes: true };
    let mut directories = Vec::new();
    loop {
        let page = mount.tree().ask(Question::List(ask)).await?;
        let mut files = Vec::new();
        for entry in page.entries.iter().filter(|entry| entry.name != "." && entry.name != "..") {
            let source = entry.attributes.ok_or(Errno::Io)?;
            let at = Dentry::new(to, &entry.name);
            if mode::is_directory(source.mode) {
                directories.push((source, create(mount, source, at).await?));
            } else if source.links == 1 {
                files.push(copy_file(mount, source, at));
            } else if let Some(&inode) = linked.get(&source.inode) {
                mount.link(&Caller::default(), Link { inode, at }).await?;
            } else {
                linked.insert(source.inode, copy_file(mount, source, at).await?);
            }
        }
        join_all(files).await.into_iter().try_for_each(|copied| copied.map(drop))?;
        match page.entries.last() {
            Some(last) if page.has_more => ask.after = last.cookie,
            _ => return Ok(directories),
        }
    }
}

/// Copies an inode that is no directory, and returns the copy's number.
async fn copy_file(mount: &Mount, source: Attributes, at: Dentry) -> Result<u64> {
    let copy = create(mount, source, at).await?;
    if mode::is_file(source.mode) && source.size > 0 {
        copy_content(mount, source, copy).await?;
    }
    copy_attributes(mount, source, copy).await.map(|()| copy)
}

/// Makes an empty inode of the type of `source`, without any permissions.
async fn create(mount: &Mount, source: Attributes, at: Dentry) -> Result<u64> {
    let mut create = Create { at, mode: source.mode & mode::KIND, device: source.device, ..Create::default() };
    if create.mode == mode::SYMLINK {
        create.target = mount.tree().ask(Question::Stat(AskInode { inode: source.inode })).await?.target;
    }
    let made = mount.create(&Caller::default(), create).await?;
    // Remove the ACLs that the new inode has inherited from its parent, since they are not those of the source.
    let default_acl = Question::Xattr(AskXattr { inode: made.inode, name: security::DEFAULT_ACL.into() });
    if made.has_acl || mode::is_directory(made.mode) && mount.tree().ask(default_acl).await.is_ok() {
        for name in [security::ACCESS_ACL, security::DEFAULT_ACL] {
            mount.set_xattr(SetXattr { inode: made.inode, name: name.into(), ..SetXattr::default() }).await?;
        }
    }
    Ok(made.inode)
}

/// Cold bytes are shared, so that they stay cold. The others are read, so that a damaged file replaces no whole one.
async fn copy_content(mount: &Mount, source: Attributes, copy: u64) -> Result<()> {
    let from = mount.open(source.inode).await?.0;
    let to = mount.open(copy).await?.0;
    let end_of = |span: &Span| span.piece.start + span.piece.len;
    let continues =
        |one: &Span, next: &Span| end_of(one) == next.piece.start && one.remote.is_some() == next.remote.is_some();
    let mut mapped = 0;
    while mapped < source.size {
        let (map, _) = from.map(mapped, source.size - mapped).await?;
        for stretch in map.spans.chunk_by(continues) {
            let mut offset = stretch[0].piece.start;
            let end = end_of(&stretch[stretch.len() - 1]);
            while offset < end {
                let len = end - offset;
                let copied_len = if stretch[0].remote.is_some() {
                    let range = CopyRange { from_offset: offset, to_offset: offset, len, ..CopyRange::default() };
                    to.copy_from(&Caller::default(), &from, range).await?
                } else {
                    let bytes = from.read(offset, COPY_LEN.min(len) as usize).await?;
                    to.write(Position::At(offset), bytes.clone()).await.map(|_| bytes.len() as u64)?
                };
                offset += NonZeroU64::new(copied_len).ok_or(Errno::Io)?.get();
            }
        }
        mapped = map.end;
    }
    to.flush().await
}

async fn copy_attributes(mount: &Mount, source: Attributes, copy: u64) -> Result<()> {
    let names = mount.tree().ask(Question::XattrNames(AskInode { inode: source.inode })).await?.value;
    if source.has_acl {
        // Set the owner first. Setting an ACL also sets the mode, which must not grant access to the group that the
        // copy was created with.
        let owner =
            SetAttributes { inode: copy, uid: Some(source.uid), gid: Some(source.gid), ..SetAttributes::default() };
        mount.set_attributes(&Caller::default(), owner).await?;
    }
    let mut capability = None;
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(|name| names.slice_ref(name)) {
        let value =
            mount.tree().ask(Question::Xattr(AskXattr { inode: source.inode, name: name.clone() })).await?.value;
        match (SetXattr { inode: copy, name, value: Some(value), must_exist: None }) {
            // Set the file capability later, because setting the owner would clear it.
            set if set.name == security::CAPABILITY => capability = Some(set),
            set => mount.set_xattr(set).await?,
        }
    }
    let set = SetAttributes {
        inode: copy,
        mode: (source.mode & mode::KIND != mode::SYMLINK).then_some(source.mode & mode::PERMISSIONS),
        uid: Some(source.uid),
        gid: Some(source.gid),
        size: mode::is_file(source.mode).then_some(source.size),
        accessed: Some(NewTime { time: Some(source.accessed) }),
        modified: Some(NewTime { time: Some(source.modified) }),
        if_changed: None,
    };
    mount.set_attributes(&Caller::default(), set).await?;
    if let Some(set) = capability { mount.set_xattr(set).await } else { Ok(()) }
}
