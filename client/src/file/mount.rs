//! A mounted tree: names, attributes and opening files.
//!
//! Whatever shows or changes a file's attributes first commits or queues this mount's buffered writes to it, so there is no local state
//! to merge with the leader's.

use std::cell::Cell;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use platform::tasks::TaskHandle;
use proto::level;
use proto::tree::change::{
    AfterWrite, Caller, Change, Changed, Create, Dentry, Link, Remove, Rename, RenameMode, Report, SetAttributes,
    SetXattr,
};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskXattr, Question, TreeView};
use proto::tree::rows::Attributes;
use tree::{access, mode, security};

use super::context::Context;
use super::defragment::Defragmenter;
use super::delegation_requester::DelegationRequester;
use super::handle::Handle;
use super::journals::Journals;
use super::open_files::OpenFiles;
use super::queue_sender::QueueSender;
use super::read_ahead::ReadAhead;
use super::read_ahead_budget::ReadAheadBudget;
use super::reporter::Reporter;
use super::rescue::{LocalRescue, Rescuer, SharedLocalRescue};
use super::reservations::{RecallListener, Reservations};
use super::stalls::Stalls;
use crate::blob::Blobs;
use crate::lease_renewer::{LeaseRenewer, end_lease};
use crate::trees::{Result, TreeClient};

/// A mount of a tree. It is known to the tree by its session, so a process has at most one for each bucket.
pub struct Mount {
    pub(super) context: Rc<Context>,
    pub(super) files: Rc<OpenFiles>,
    journals: Journals,
    read_ahead: Rc<ReadAhead>,
    last_handle: Cell<u64>,
    workers: Vec<TaskHandle<()>>,
    local_rescue: SharedLocalRescue,
}

impl Mount {
    /// Registers the mount. The caller keeps the session alive with heartbeats.
    #[boxed(?Send)]
    pub async fn start(tree: TreeClient, blobs: Blobs) -> Result<Mount> {
        Mount::register(Context::new(tree, blobs, None, ReadAheadBudget::of_one_mount())).await
    }

    /// Like [`Mount::start`], for a gateway whose clients resend their writes elsewhere when it stalls. A stall
    /// abandons the writes in progress. The caller commits each write before it answers, and runs it in
    /// [`Stalls::unless_stalled`].
    #[boxed(?Send)]
    pub async fn start_with_stalls(
        tree: TreeClient,
        blobs: Blobs,
        stalls: Stalls,
        read_ahead: ReadAheadBudget,
    ) -> Result<Mount> {
        Mount::register(Context::new(tree, blobs, Some(stalls), read_ahead)).await
    }

    async fn register(context: Context) -> Result<Mount> {
        context.tree.set_mounted(true);
        let context = Rc::new(context);
        let local_rescue = Rc::default();
        let files = Rc::default();
        let read_ahead = Rc::default();
        let mut reporter = Reporter::new(Rc::clone(&context), Rc::clone(&files), Rc::clone(&read_ahead));
        reporter.round().await?;
        let platform = context.platform();
        let mut workers =
            vec![platform.spawn_worker(reporter), platform.spawn_worker(Defragmenter::new(Rc::clone(&context)))];
        let reservations = Reservations { tree: context.tree.without_timeout(), files: Rc::clone(&files) };
        workers.push(platform.spawn_worker(reservations.clone()));
        workers.push(platform.spawn_worker(RecallListener(reservations.clone())));
        let mut renewer = LeaseRenewer::new(&context.tree);
        if let Some(cache) = context.tree.cache().filter(|cache| cache.queue().is_some()) {
            renewer = renewer.map(|renewer| renewer.with_files(Rc::new(reservations)));
            workers.push(platform.spawn_worker(DelegationRequester::new(&context.tree, cache)));
            workers.push(platform.spawn_worker(QueueSender::new(Rc::clone(&context), cache)));
            workers.push(platform.spawn_worker(Rescuer::new(&context, &files, &local_rescue)));
        }
        workers.extend(renewer.map(|renewer| platform.spawn_worker(renewer)));
        let journals = Journals::new(context.tree.clone(), Rc::clone(&files));
        Ok(Mount { context, files, journals, read_ahead, last_handle: Cell::new(0), workers, local_rescue })
    }

    /// Sets where changes are saved that neither their files nor the tree's `lost+found` can take.
    pub fn set_local_rescue(&self, local: Rc<dyn LocalRescue>) {
        self.local_rescue.replace(Some(local));
    }

    /// How often changes that were confirmed to programs have been refused.
    pub fn refusal_count(&self) -> u64 {
        self.context.refused.refusal_count()
    }

    /// [`Mount::finish`], then [`Mount::unregister`].
    #[boxed(?Send)]
    pub async fn stop(&self) -> Result<()> {
        let finished = self.finish().await;
        self.unregister().await.and(finished)
    }

    /// Commits everything that is buffered. It waits for queued changes without a timeout, because applications have
    /// been told that those are complete.
    #[boxed(?Send)]
    pub async fn finish(&self) -> Result<()> {
        if self.tree().queue().is_some() {
            self.settle().await;
        }
        self.sync().await
    }

    /// Ends a mount that is finished. Without it, orphans and snapshots wait for this mount until its session ends.
    #[boxed(?Send)]
    pub async fn unregister(&self) -> Result<()> {
        // Locks that are not given back end with the session.
        _ = Reservations { tree: self.tree().clone(), files: Rc::clone(&self.files) }.give_back(|_| true).await;
        self.workers.iter().for_each(TaskHandle::abort);
        end_lease(self.tree()).await;
        let reported = self.tree().change(&Caller::default(), Change::Report(Report { mount: None })).await;
        self.tree().set_mounted(false);
        match reported {
            Ok(_) | Err(Errno::Stale) => Ok(()),
            Err(_) if self.tree().is_evicted() => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// The tree, for questions that buffered writes do not affect.
    pub fn tree(&self) -> &TreeClient {
        &self.context.tree
    }

    /// Differs from one mount to the next, and changes whenever buffered writes are dropped.
    pub fn write_verifier(&self) -> u64 {
        self.context.write_verifier.get().wrapping_add(self.tree().discard_count())
    }

    /// The last version of an open file that may not come from this mount's own writes; 0 if it is not open.
    pub fn foreign_version(&self, inode: u64) -> u64 {
        self.files.get(inode).map_or(0, |file| file.writes.foreign_version())
    }

    /// Commits all buffered writes and queued changes. EIO if any fail, or if earlier ones were refused and no operator
    /// has acknowledged that.
    #[boxed(?Send)]
    pub async fn sync(&self) -> Result<()> {
        let before = self.write_verifier();
        self.files.drain_all().await?;
        self.tree().wait_for_queue().await?;
        self.context.refused.require_acknowledged(self.tree()).await?;
        if self.write_verifier() == before { Ok(()) } else { Err(Errno::Io) }
    }

    /// The inode of a name.
    #[boxed(?Send)]
    pub async fn lookup(&self, caller: &Caller, at: Dentry) -> Result<Attributes> {
        let attributes = self.tree().ask_cached_as(caller, Question::Lookup(at.clone())).await?.0.attributes;
        self.journals.note_name(attributes.inode, &at);
        if self.is_current(&attributes) { Ok(attributes) } else { self.attributes(attributes.inode).await }
    }

    /// `stat`.
    pub async fn attributes(&self, inode: u64) -> Result<Attributes> {
        self.attributes_for(&Caller::default(), inode).await
    }

    /// Like [`Mount::attributes`], for a caller that may have come through an export.
    #[boxed(?Send)]
    pub async fn attributes_for(&self, caller: &Caller, inode: u64) -> Result<Attributes> {
        Ok(self.view_for(caller, inode).await?.attributes)
    }

    /// The same with all else that a `stat` tells.
    #[boxed(?Send)]
    pub async fn view_for(&self, caller: &Caller, inode: u64) -> Result<TreeView> {
        self.drain(inode).await?;
        let view = self.tree().ask_cached_as(caller, Question::Stat(AskInode { inode })).await?.0;
        Ok(TreeView { attributes: self.observe(view.attributes), ..view })
    }

    /// Whether the mode and the ACL of an inode grant all of `wanted`.
    #[boxed(?Send)]
    pub async fn permits(&self, caller: &Caller, attributes: &Attributes, wanted: u32) -> Result<bool> {
        if !attributes.has_acl || access::owns(caller, attributes) {
            return Ok(access::permits(caller, attributes, &[], wanted));
        }
        let ask = AskXattr { inode: attributes.inode, name: security::ACCESS_ACL.into() };
        match self.tree().ask_cached(Question::Xattr(ask)).await {
            Err(Errno::NoAttribute) => Ok(access::permits(caller, attributes, &[], wanted)),
            acl => Ok(access::permits(caller, attributes, &acl?.value, wanted)),
        }
    }

    /// A page of a directory. Entries may come without attributes; those of files with buffered writes do.
    #[boxed(?Send)]
    pub async fn list(&self, caller: &Caller, ask: AskEntries) -> Result<TreeView> {
        let parent = ask.inode;
        let mut page = self.tree().ask_cached_as(caller, Question::List(ask)).await?.0;
        for entry in &mut page.entries {
            self.journals.note_name(entry.inode, &Dentry { parent, name: entry.name.clone() });
            entry.attributes = entry.attributes.filter(|attributes| self.is_current(attributes));
        }
        Ok(page)
    }

    /// Opens a file or directory. The attributes are the committed ones.
    #[boxed(?Send)]
    pub async fn open(&self, inode: u64) -> Result<(Handle, Attributes)> {
        let (mut handle, attributes) = self.open_with_quota(inode).await?;
        handle.database = self.journals.database_of_inode(inode).await?;
        Ok((handle, attributes))
    }

    /// Like [`Mount::open`], also for an orphan that this mount has promised not to open. The handle does not keep that from being purged.
    #[boxed(?Send)]
    pub async fn open_unprotected(&self, inode: u64) -> Result<Handle> {
        let mut handle = self.handle(inode);
        let view = self.tree().ask(Question::Open(AskInode { inode })).await?;
        handle.file.writes.observe_quota(view.quota_left);
        self.observe(view.attributes);
        handle.database = self.journals.database_of_inode(inode).await?;
        Ok(handle)
    }

    async fn open_with_quota(&self, inode: u64) -> Result<(Handle, Attributes)> {
        // Under a write delegation no quota is close to its limit, so the leader need not be asked.
        if self.tree().cache().is_some_and(|cache| cache.is_delegated(inode)) {
            return self.open_for_reading(inode).await;
        }
        let handle = self.handle(inode);
        let view = self.tree().ask(Question::Open(AskInode { inode })).await?;
        if !self.files.may_open(&view.attributes) {
            return Err(Errno::Stale);
        }
        handle.file.writes.observe_quota(view.quota_left);
        Ok((handle, self.observe(view.attributes)))
    }

    /// Like [`Mount::open`], for a handle that will not write. It needs no quota, so the cache can answer.
    #[boxed(?Send)]
    pub async fn open_for_reading(&self, inode: u64) -> Result<(Handle, Attributes)> {
        let handle = self.handle(inode);
        let attributes = self.tree().ask_cached(Question::Stat(AskInode { inode })).await?.attributes;
        if self.files.may_open(&attributes) { Ok((handle, self.observe(attributes))) } else { Err(Errno::Stale) }
    }

    /// Carries out a change of names or attributes, after the buffered writes that it must not overtake.
    #[boxed(?Send)]
    pub async fn change(&self, caller: &Caller, change: Change) -> Result<Changed> {
        let mut fence = self.tree().fence(None);
        match &change {
            Change::Link(link) => self.publish(link.inode).await?,
            Change::Rename(rename) | Change::RenameWithWhiteout(rename) => self.publish_moved(caller, rename).await?,
            Change::SetAttributes(set) => {
                let truncated = self.files.get(set.inode).filter(|_| set.size.is_some());
                fence.lock_session = truncated.and_then(|file| file.locks.session());
                if set.size.is_some() && fence.lock_session.is_none() {
                    fence.lock_session =
                        self.journals.lock_session(self.journals.database_of_inode(set.inode).await?)?;
                }
                if let Some(changed) = self.drain_with(caller, set).await? {
                    return Ok(changed);
                }
            }
            Change::Remove(remove) => {
                fence.lock_session = self.journals.lock_session(self.journals.database_of_name(&remove.at).await?)?;
                self.journals.forget_name(&remove.at);
            }
            // Commit buffered writes first: a write that is committed later would clear a file capability or the set-id
            // bits.
            Change::SetXattr(set) if security::NAMES.contains(&&set.name[..]) => self.drain(set.inode).await?,
            _ => {}
        }
        let changed = self.tree().change_fenced(fence, caller, change).await?;
        self.observe(changed.attributes);
        Ok(changed)
    }

    /// Makes an inode of any type.
    #[boxed(?Send)]
    pub async fn create(&self, caller: &Caller, create: Create) -> Result<Attributes> {
        Ok(self.change(caller, Change::Create(create)).await?.attributes)
    }

    /// Makes a file and opens it.
    #[boxed(?Send)]
    pub async fn create_and_open(&self, caller: &Caller, create: Create) -> Result<(Handle, Attributes)> {
        let at = create.at.clone();
        let database = self.journals.database_of_name(&at).await?;
        let (mut handle, attributes) = self.open_new(caller, Change::Create(create)).await?;
        self.journals.note_name(attributes.inode, &at);
        handle.database = database;
        Ok((handle, attributes))
    }

    /// `O_TMPFILE`: makes a file without a name, and opens it.
    #[boxed(?Send)]
    pub async fn create_unnamed(&self, caller: &Caller, create: Create) -> Result<(Handle, Attributes)> {
        self.open_new(caller, Change::CreateUnnamed(create)).await
    }

    /// Creates a hard link to a file, after committing the file's buffered writes.
    #[boxed(?Send)]
    pub async fn link(&self, caller: &Caller, link: Link) -> Result<Attributes> {
        Ok(self.change(caller, Change::Link(link)).await?.attributes)
    }

    /// `unlink` or `rmdir`.
    #[boxed(?Send)]
    pub async fn remove(&self, caller: &Caller, remove: Remove) -> Result<()> {
        self.change(caller, Change::Remove(remove)).await.map(drop)
    }

    /// Renames an entry, after committing the buffered writes under it, so that no crash leaves the new name without
    /// its bytes.
    #[boxed(?Send)]
    pub async fn rename(&self, caller: &Caller, rename: Rename) -> Result<()> {
        self.change(caller, Change::Rename(rename)).await.map(drop)
    }

    /// `chmod`, `chown`, `truncate` and `utimens`.
    #[boxed(?Send)]
    pub async fn set_attributes(&self, caller: &Caller, set: SetAttributes) -> Result<Attributes> {
        Ok(self.change(caller, Change::SetAttributes(set)).await?.attributes)
    }

    /// Clears the set-id bits that a write of the caller clears, without undoing a concurrent `chmod`. The tree does so too when
    /// it commits the write, but it is not told the caller's groups, and clears nothing below feature level 13.
    #[boxed(?Send)]
    pub async fn clear_set_id(&self, caller: &Caller, mut attributes: Attributes) -> Result<Attributes> {
        loop {
            let inode = attributes.inode;
            let mode = access::mode_after_write(caller, &attributes);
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
        self.change(&Caller::default(), Change::SetXattr(set)).await.map(drop)
    }

    async fn open_new(&self, caller: &Caller, change: Change) -> Result<(Handle, Attributes)> {
        let _creating = self.files.creating.read().await;
        let changed = self.tree().change(caller, change).await?;
        let handle = self.handle(changed.attributes.inode);
        handle.file.writes.observe_quota(changed.quota_left);
        Ok((handle, self.observe(changed.attributes)))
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

    /// Like [`Mount::drain`], before a change of attributes. Returns its outcome if it could share the writes' command.
    async fn drain_with(&self, caller: &Caller, set: &SetAttributes) -> Result<Option<Changed>> {
        let Some(file) = self.files.get(set.inode) else { return Ok(None) };
        // A gateway that watches for stalls buffers nothing: its batches belong to other calls.
        let can_share = file.writes.is_gathering() && set.size.is_none() && self.context.stalls.is_none();
        if can_share && self.tree().has_seen_level(level::WRITES_WITH_ATTRIBUTES).await {
            return file.writes.drain_with(AfterWrite { caller: caller.clone(), set: *set }).await;
        }
        file.writes.drain().await.map(|()| None)
    }

    /// Waits for a file's buffered writes. Fails if they fail, or if earlier writes were dropped and that has not been
    /// reported.
    async fn publish(&self, inode: u64) -> Result<()> {
        let handle = self.handle(inode);
        handle.publish().await?;
        let lost = self.tree().queue().and_then(|queue| queue.take_unreported_loss(inode));
        handle.file.writes.take_unreported_failure().or(lost).map_or(Ok(()), Err)
    }

    async fn publish_moved(&self, caller: &Caller, rename: &Rename) -> Result<()> {
        if self.files.has_uncommitted_writes() || self.tree().queue().is_some_and(|queue| queue.has_losses()) {
            self.publish_under(caller, &rename.from).await?;
            if rename.mode() == RenameMode::Exchange {
                self.publish_under(caller, &rename.to).await?;
            }
        }
        Ok(())
    }

    /// Fails once if queued changes in a directory or below it were discarded.
    async fn report_losses_below(&self, top: u64) -> Result<()> {
        let (Some(queue), mut lost) = (self.tree().queue(), None) else { return Ok(()) };
        for directory in queue.directories_with_losses() {
            if directory == top || self.tree().is_below(directory, top).await? {
                lost = queue.take_unreported_loss(directory).or(lost);
            }
        }
        lost.map_or(Ok(()), Err)
    }

    /// [`Mount::publish`] for the file with this name, or for all files below the directory with it.
    async fn publish_under(&self, caller: &Caller, at: &Dentry) -> Result<()> {
        let named = self.tree().ask_cached_as(caller, Question::Lookup(at.clone())).await?.0.attributes;
        if !mode::is_directory(named.mode) {
            return self.publish(named.inode).await;
        }
        self.files.drain_all().await?;
        self.report_losses_below(named.inode).await?;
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
