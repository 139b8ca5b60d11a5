//! A mounted tree: names, attributes and opening files.
//!
//! Whatever shows or changes a file's attributes first commits this mount's buffered writes to it, so there is no local state
//! to merge with the leader's.

use std::cell::Cell;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::tasks::TaskHandle;
use proto::tree::change::{
    Caller, Change, Create, Dentry, Link, Remove, Rename, RenameMode, Report, SetAttributes, SetXattr,
};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, Question, TreeView};
use proto::tree::rows::Attributes;
use tree::{access, mode};

use super::context::Context;
use super::defragment::Defragmenter;
use super::handle::Handle;
use super::open_files::OpenFiles;
use super::read_ahead::ReadAhead;
use super::reporter::Reporter;
use super::space::{self, Space};
use super::stalls::Stalls;
use crate::blob::Blobs;
use crate::lease_keeper::{LeaseKeeper, end_lease};
use crate::trees::{Result, TreeClient};

/// A mount of a tree. It is known to the tree by its session, so a process has at most one for each bucket.
pub struct Mount {
    context: Rc<Context>,
    files: Rc<OpenFiles>,
    read_ahead: Rc<ReadAhead>,
    last_handle: Cell<u64>,
    workers: Vec<TaskHandle<()>>,
}

impl Mount {
    /// Registers the mount. The caller keeps the session alive with heartbeats.
    #[boxed(?Send)]
    pub async fn start(tree: TreeClient, blobs: Blobs) -> Result<Mount> {
        Mount::register(Context::new(tree, blobs, None)).await
    }

    /// The same for a gateway whose clients send their writes elsewhere when it stalls: a stall abandons the writes under way.
    /// The caller commits each write before it answers, and runs it in [`Stalls::unless_stalled`].
    #[boxed(?Send)]
    pub async fn start_with_stalls(tree: TreeClient, blobs: Blobs, stalls: Stalls) -> Result<Mount> {
        Mount::register(Context::new(tree, blobs, Some(stalls))).await
    }

    async fn register(context: Context) -> Result<Mount> {
        let context = Rc::new(context);
        let (files, read_ahead) = (Rc::default(), Rc::default());
        let mut reporter = Reporter::new(Rc::clone(&context), Rc::clone(&files), Rc::clone(&read_ahead));
        reporter.round().await?;
        let platform = context.platform();
        let mut workers =
            vec![platform.spawn_worker(reporter), platform.spawn_worker(Defragmenter::new(Rc::clone(&context)))];
        workers.extend(LeaseKeeper::new(&context.tree).map(|keeper| platform.spawn_worker(keeper)));
        Ok(Mount { context, files, read_ahead, last_handle: Cell::new(0), workers })
    }

    /// Commits buffered writes and unregisters. Without it, orphans and snapshots wait for this mount until its session ends.
    #[boxed(?Send)]
    pub async fn stop(&self) -> Result<()> {
        let synced = self.sync().await;
        self.workers.iter().for_each(TaskHandle::abort);
        end_lease(self.tree()).await;
        match self.tree().change(&Caller::default(), Change::Report(Report { mount: None })).await {
            Ok(_) | Err(Errno::Stale) => synced,
            Err(errno) => Err(errno),
        }
    }

    /// The tree, for questions that buffered writes do not affect.
    pub fn tree(&self) -> &TreeClient {
        &self.context.tree
    }

    /// Differs from one mount to the next, and changes whenever buffered writes are dropped.
    pub fn write_verifier(&self) -> u64 {
        self.context.write_verifier.get()
    }

    /// Commits all buffered writes; EIO if any fail.
    #[boxed(?Send)]
    pub async fn sync(&self) -> Result<()> {
        let before = self.write_verifier();
        self.files.drain_all().await?;
        if self.write_verifier() == before { Ok(()) } else { Err(Errno::Io) }
    }

    /// The inode of a name.
    #[boxed(?Send)]
    pub async fn lookup(&self, caller: &Caller, at: Dentry) -> Result<Attributes> {
        let attributes = self.tree().ask_cached_as(caller, Question::Lookup(at)).await?.0.attributes;
        if self.is_current(&attributes) { Ok(attributes) } else { self.attributes(attributes.inode).await }
    }

    /// `stat`.
    #[boxed(?Send)]
    pub async fn attributes(&self, inode: u64) -> Result<Attributes> {
        self.drain(inode).await?;
        Ok(self.observe(self.tree().ask_cached(Question::Stat(AskInode { inode })).await?.attributes))
    }

    /// A page of a directory. Entries may come without attributes; those of files with buffered writes do.
    #[boxed(?Send)]
    pub async fn list(&self, caller: &Caller, ask: AskEntries) -> Result<TreeView> {
        let mut page = self.tree().ask_cached_as(caller, Question::List(ask)).await?.0;
        for entry in &mut page.entries {
            entry.attributes = entry.attributes.filter(|attributes| self.is_current(attributes));
        }
        Ok(page)
    }

    /// `statfs` of a directory.
    #[boxed(?Send)]
    pub async fn space(&self, inode: u64) -> Result<Space> {
        let view = self.tree().ask(Question::Open(AskInode { inode })).await?;
        let free_bytes = space::pool_free_bytes(self.tree(), self.context.blobs.config().policy).await?;
        Ok(Space::of(view.directory.unwrap_or_default(), free_bytes.min(view.quota_left.unwrap_or(u64::MAX))))
    }

    /// Opens a file or directory. The attributes are the committed ones.
    #[boxed(?Send)]
    pub async fn open(&self, inode: u64) -> Result<(Handle, Attributes)> {
        let handle = self.handle(inode);
        let view = self.tree().ask(Question::Open(AskInode { inode })).await?;
        if !self.files.may_open(&view.attributes) {
            return Err(Errno::Stale);
        }
        handle.file.writes.observe_quota(view.quota_left);
        Ok((handle, self.observe(view.attributes)))
    }

    /// The same for a handle that will not write. It needs no quota, so the cache can answer.
    #[boxed(?Send)]
    pub async fn open_for_reading(&self, inode: u64) -> Result<(Handle, Attributes)> {
        let handle = self.handle(inode);
        let attributes = self.tree().ask_cached(Question::Stat(AskInode { inode })).await?.attributes;
        if self.files.may_open(&attributes) { Ok((handle, self.observe(attributes))) } else { Err(Errno::Stale) }
    }

    /// Makes an inode of any type.
    #[boxed(?Send)]
    pub async fn create(&self, caller: &Caller, create: Create) -> Result<Attributes> {
        Ok(self.tree().change(caller, Change::Create(create)).await?.attributes)
    }

    /// Makes a file and opens it.
    #[boxed(?Send)]
    pub async fn create_and_open(&self, caller: &Caller, create: Create) -> Result<(Handle, Attributes)> {
        let _creating = self.files.creating.read().await;
        let changed = self.tree().change(caller, Change::Create(create)).await?;
        let handle = self.handle(changed.attributes.inode);
        handle.file.writes.observe_quota(changed.quota_left);
        Ok((handle, self.observe(changed.attributes)))
    }

    /// Gives a file another name, after its content.
    #[boxed(?Send)]
    pub async fn link(&self, caller: &Caller, link: Link) -> Result<Attributes> {
        self.commit(link.inode).await?;
        Ok(self.observe(self.tree().change(caller, Change::Link(link)).await?.attributes))
    }

    /// `unlink` or `rmdir`.
    #[boxed(?Send)]
    pub async fn remove(&self, caller: &Caller, remove: Remove) -> Result<()> {
        self.tree().change(caller, Change::Remove(remove)).await.map(drop)
    }

    /// Moves a name, after the content under it: no crash leaves the new name without its bytes.
    #[boxed(?Send)]
    pub async fn rename(&self, caller: &Caller, rename: Rename) -> Result<()> {
        if self.files.has_uncommitted_writes() {
            self.commit_under(caller, &rename.from).await?;
            if rename.mode() == RenameMode::Exchange {
                self.commit_under(caller, &rename.to).await?;
            }
        }
        self.tree().change(caller, Change::Rename(rename)).await.map(drop)
    }

    /// `chmod`, `chown`, `truncate` and `utimens`.
    #[boxed(?Send)]
    pub async fn set_attributes(&self, caller: &Caller, set: SetAttributes) -> Result<Attributes> {
        let lock_session =
            self.files.get(set.inode).filter(|_| set.size.is_some()).and_then(|file| file.locks.session());
        self.drain(set.inode).await?;
        Ok(self.observe(self.tree().change_fenced(lock_session, caller, Change::SetAttributes(set)).await?.attributes))
    }

    /// Clears the set-id bits that a write of the caller clears, without undoing a concurrent `chmod`. The tree does so too when
    /// it commits the write, but it is not told the caller's groups, and clears nothing below feature level 13.
    #[boxed(?Send)]
    pub async fn clear_set_id(&self, caller: &Caller, mut attributes: Attributes) -> Result<Attributes> {
        loop {
            let (inode, mode) = (attributes.inode, access::mode_after_write(caller, &attributes));
            if mode == attributes.mode {
                return Ok(attributes);
            }
            let set = SetAttributes {
                inode,
                mode: Some(mode),
                if_changed: Some(attributes.changed),
                ..SetAttributes::default()
            };
            attributes = match self.set_attributes(&Caller::default(), set).await {
                Err(Errno::WouldBlock) => self.attributes(inode).await?,
                changed => changed?,
            };
        }
    }

    /// Sets or removes an extended attribute.
    #[boxed(?Send)]
    pub async fn set_xattr(&self, set: SetXattr) -> Result<()> {
        self.tree().change(&Caller::default(), Change::SetXattr(set)).await.map(drop)
    }

    fn handle(&self, inode: u64) -> Handle {
        self.last_handle.update(|last| last + 1);
        Handle::new(&self.context, &self.files, &self.read_ahead, inode, self.last_handle.get())
    }

    /// Waits for a file's buffered writes. Failures are left for its handles to report.
    async fn drain(&self, inode: u64) -> Result<()> {
        let Some(file) = self.files.get(inode) else { return Ok(()) };
        file.writes.drain().await
    }

    /// Waits for a file's buffered writes, and fails if they do or if earlier ones were dropped unnoticed.
    async fn commit(&self, inode: u64) -> Result<()> {
        let handle = self.handle(inode);
        handle.flush().await?;
        handle.file.writes.take_unreported_failure().map_or(Ok(()), Err)
    }

    /// The same for the file with this name, or for all files below the directory with it.
    async fn commit_under(&self, caller: &Caller, at: &Dentry) -> Result<()> {
        let named = self.tree().ask_cached_as(caller, Question::Lookup(at.clone())).await?.0.attributes;
        if !mode::is_directory(named.mode) {
            return self.commit(named.inode).await;
        }
        self.files.drain_all().await?;
        for file in self.files.with_unreported_failure() {
            if self.tree().is_below(file.inode, named.inode).await? {
                return Err(file.writes.take_unreported_failure().unwrap_or(file.writes.failures().last));
            }
        }
        Ok(())
    }

    fn observe(&self, attributes: Attributes) -> Attributes {
        if let Some(file) = self.files.get(attributes.inode) {
            file.writes.observe(&attributes);
        }
        attributes
    }

    /// Whether attributes from the leader include all that this mount has written.
    fn is_current(&self, attributes: &Attributes) -> bool {
        self.observe(*attributes);
        let file = self.files.get(attributes.inode);
        file.is_none_or(|file| !file.writes.is_dirty() && file.writes.committed().version == attributes.version)
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.workers.iter().for_each(TaskHandle::abort);
    }
}
