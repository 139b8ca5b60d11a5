//! Keeps the pages of open files current for calls that use them without asking for attributes: `sendfile`, `splice`, and loads
//! from a mapping.
//!
//! A recall does not say which file of its unit will change. So the pages of the unit's open files are dropped before it is
//! acknowledged, until a file has lost too much that way without changing. Such a file, and any that no lease covers, is checked
//! in the background instead.
//!
//! The kernel ignores a reply that a drop has overtaken, and would then miss a new size. So pages are dropped only while the
//! kernel is not about to learn of a change.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::handle::Handle;
use client::file::mount::Mount;
use client::trees::Result;
use fuser::INodeNo;
use futures_util::future::{Either, join_all, select};
use platform::clock::{Clock, Instant};
use proto::tree::lease::LEASE;
use proto::tree::rows::Attributes;
use tokio::sync::{Mutex, Notify, oneshot};

use super::expiry::WAKE_TIME;
use super::notifier_thread::NotifierThread;
use super::page_cache::{PageCache, page_size};

/// How much of its pages an open file may lose to recalls in a row that do not change it, and the least that each counts.
const WASTED_BYTES_MAX: u64 = 64 << 20;
const DROP_COST_MIN: u64 = 256 << 10;
/// The pause before a check doubles between these. It starts again when pages are loaded, or after a quiet time.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const QUIET_TIME: Duration = Duration::from_secs(10);
/// How long a new size waits behind drops, which may in turn wait for the read that has found it.
const THREAD_WAIT: Duration = Duration::from_millis(200);
/// How long a change is left for the kernel to ask about, if a drop could make it miss a size.
const ASKING_TIME: Duration = Duration::from_millis(300);
/// How often the lease is looked at.
const LEASE_PERIOD: Duration = Duration::from_millis(250);

/// The unit whose recall precedes the next change of a file, while this lease holds.
#[derive(Clone, Copy)]
struct Covered {
    lease: u64,
    unit: u64,
}

#[derive(Default)]
struct WatchedFile {
    reader_count: usize,
    /// Present if the kernel's pages and size are current. Otherwise the file is checked.
    covered: Option<Covered>,
    /// It has lost its cover, and the kernel has not asked for its attributes since.
    is_recalled: bool,
    /// Another client may have changed it since it was opened.
    was_uncovered: bool,
    /// An upper bound on the bytes in the kernel's pages.
    loaded_bytes: u64,
    wasted_bytes: u64,
    /// The last version by another client, as of the last recall.
    foreign_version: u64,
    /// Its pages were dropped for a change that may still be under way.
    expects_change: bool,
    /// The number of written pages that wait for that change.
    waiting_count: usize,
    check_due: Option<Instant>,
    checked: Instant,
    /// When a check first found a change that the kernel has not asked about since.
    behind_since: Option<Instant>,
    pause: Duration,
    /// Until then the kernel may be processing a reply that changes the size.
    busy_until: Instant,
    /// Held while a check drops the pages.
    refreshing: Rc<Mutex<()>>,
}

impl WatchedFile {
    fn set_cover(&mut self, covered: Option<Covered>, now: Instant) {
        self.covered = covered;
        self.was_uncovered |= covered.is_none();
        // Without pages only the size can be outdated. That is not worth disturbing the unit's writers for ever.
        let is_due = covered.is_none() && (self.loaded_bytes > 0 || self.pause < PAUSE_MAX);
        self.check_due = is_due.then(|| now + self.pause);
    }

    fn lose_cover(&mut self, now: Instant) {
        if now > self.checked + QUIET_TIME {
            self.pause = PAUSE_MIN;
        }
        self.is_recalled = true;
        self.set_cover(None, now);
    }

    /// Decides whether a recall drops the pages.
    fn gives_up_pages(&mut self, foreign_version: u64) -> bool {
        let has_changed = std::mem::replace(&mut self.foreign_version, foreign_version) != foreign_version;
        if has_changed {
            self.wasted_bytes = 0;
        } else if self.loaded_bytes > 0 {
            self.wasted_bytes = self.wasted_bytes.saturating_add(self.loaded_bytes.max(DROP_COST_MIN));
        }
        self.expects_change = self.loaded_bytes > 0 && self.wasted_bytes <= WASTED_BYTES_MAX;
        self.expects_change
    }
}

pub(super) struct PageWatch {
    clock: Clock,
    mount: Rc<Mount>,
    pages: Rc<PageCache>,
    thread: NotifierThread,
    files: RefCell<BTreeMap<u64, WatchedFile>>,
    check_wanted: Notify,
}

impl PageWatch {
    pub fn new(clock: Clock, mount: Rc<Mount>, pages: Rc<PageCache>, thread: NotifierThread) -> PageWatch {
        PageWatch { clock, mount, pages, thread, files: RefCell::default(), check_wanted: Notify::new() }
    }

    /// Notes a new handle of a regular file, and how much the kernel may keep of it from earlier ones.
    pub fn opened(&self, attributes: &Attributes, flags: i32, kept_bytes: u64) {
        if !is_reader(flags) || tree::inode::is_in_snapshot(attributes.inode) {
            return;
        }
        let first = || {
            let foreign_version = self.mount.foreign_version(attributes.inode);
            let mut file =
                WatchedFile { loaded_bytes: kept_bytes, foreign_version, pause: PAUSE_MIN, ..WatchedFile::default() };
            file.set_cover(self.cover(attributes), self.clock.now());
            file
        };
        self.files.borrow_mut().entry(attributes.inode).or_insert_with(first).reader_count += 1;
    }

    pub fn released(&self, inode: u64, flags: i32) {
        let is_last = |_: &u64, file: &mut WatchedFile| {
            file.reader_count -= usize::from(is_reader(flags));
            file.reader_count == 0
        };
        self.files.borrow_mut().extract_if(inode..=inode, is_last).for_each(drop);
    }

    /// Notes a read or write through the page cache.
    pub fn loaded(&self, inode: u64, len: usize) {
        self.with(inode, |file| {
            let was_empty = file.loaded_bytes == 0;
            file.loaded_bytes = file.loaded_bytes.saturating_add(len as u64);
            if was_empty && file.covered.is_none() {
                file.pause = PAUSE_MIN;
                file.set_cover(None, self.clock.now());
                self.check_wanted.notify_one();
            }
        });
    }

    /// Answers `getattr`, after which the kernel's pages and size are current.
    pub async fn attributes(&self, inode: u64) -> Result<Attributes> {
        // This request does the work of a check.
        self.with(inode, |file| file.check_due = file.check_due.map(|_| self.clock.now() + PAUSE_MAX));
        let has_waited = self.wait_for_refresh(inode).await;
        let attributes = self.mount.attributes(inode).await?;
        if has_waited {
            self.refresh(&attributes, self.new_last_byte(&attributes).await).await;
        }
        let kernel_drops_pages = self.pages.looks_changed(&attributes);
        self.pages.drop_if_outdated(&attributes, self.mount.write_verifier()).await?;
        self.with(inode, |file| {
            file.loaded_bytes = if kernel_drops_pages { 0 } else { file.loaded_bytes };
            file.is_recalled = false;
            file.behind_since = None;
            file.set_cover(self.cover(&attributes), self.clock.now());
        });
        Ok(attributes)
    }

    /// Reads into the page cache.
    pub async fn read(&self, handle: &Handle, offset: u64, len: usize) -> Result<Bytes> {
        let inode = handle.inode();
        if self.with(inode, |file| file.is_recalled) != Some(true) {
            self.loaded(inode, len);
            return handle.read(offset, len).await;
        }
        // The attributes also outdate what the mount has read ahead.
        let attributes = self.mount.attributes(inode).await?;
        let was_empty = self.with(inode, |file| file.loaded_bytes == 0) == Some(true);
        self.loaded(inode, len);
        self.with(inode, |file| file.check_due = Some(self.clock.now() + PAUSE_MAX));
        let data = handle.read(offset, len).await?;
        if was_empty && !self.pages.is_mappable(inode) {
            self.extend(&attributes, self.new_last_byte(&attributes).await).await;
        }
        let covered = self.cover(&attributes).filter(|_| was_empty && !self.pages.has_grown(&attributes));
        if covered.is_some() {
            self.pages.caught_up(&attributes);
        }
        let has_shrunk = data.len() < len && self.pages.ends_at(inode, offset + data.len() as u64);
        self.with(inode, |file| {
            file.busy_until = if has_shrunk { self.clock.now() + WAKE_TIME } else { file.busy_until };
            file.set_cover(covered.or(file.covered), self.clock.now());
            file.is_recalled = file.covered.is_none();
        });
        self.check_wanted.notify_one();
        Ok(data)
    }

    /// To be awaited before a recall is acknowledged.
    pub async fn recall(&self, units: &[u64]) {
        let units = BTreeSet::from_iter(units);
        let mut recalled = Vec::new();
        let mut refreshing = Vec::new();
        for (inode, file) in self.files.borrow_mut().iter_mut() {
            refreshing.extend(file.refreshing.try_lock().is_err().then_some(*inode));
            if file.covered.is_some_and(|covered| units.contains(&covered.unit)) {
                file.lose_cover(self.clock.now());
                recalled.extend(file.gives_up_pages(self.mount.foreign_version(*inode)).then_some(*inode));
                self.check_wanted.notify_one();
            }
        }
        join_all(recalled.into_iter().map(|inode| self.drop_before_change(inode))).await;
        // A check that is dropping pages relies on the size that it has seen.
        for inode in refreshing {
            _ = self.clock.timeout(THREAD_WAIT, self.wait_for_refresh(inode)).await;
        }
    }

    /// Waits, for a second at most, for the change for which the pages were dropped. A drop has the kernel write dirty pages
    /// back, and what is merged with the file must come after that change.
    pub async fn wait_for_expected_change(&self, inode: u64) {
        if self.with(inode, |file| file.expects_change) != Some(true) {
            return;
        }
        self.with(inode, |file| file.waiting_count += 1);
        let deadline = self.clock.now() + LEASE;
        while let Ok(attributes) = self.mount.committed_attributes(inode).await
            && self.cover(&attributes).is_none()
            && self.with(inode, |file| file.foreign_version) == Some(self.mount.foreign_version(inode))
            && self.clock.now() < deadline
        {
            self.clock.sleep(PAUSE_MIN).await;
        }
        self.with(inode, |file| {
            file.waiting_count = file.waiting_count.saturating_sub(1);
            file.expects_change = false;
        });
    }

    /// Whether it is certain that no other client has changed a file since it was opened.
    pub fn is_undisturbed(&self, inode: u64) -> bool {
        let lease = self.mount.tree().cache().and_then(|cache| cache.valid_lease());
        self.with(inode, |file| !file.was_uncovered && file.covered.map(|covered| covered.lease) == lease) == Some(true)
    }

    /// This mount has moved a file to another unit, or deleted it.
    pub fn left_unit(&self, inode: u64) {
        self.with(inode, |file| {
            file.set_cover(None, self.clock.now());
            self.check_wanted.notify_one();
        });
    }

    /// Checks the files that no lease covers, for ever.
    pub async fn run_checks(&self) {
        loop {
            self.clock.sleep(PAUSE_MIN).await;
            for inode in self.due_files() {
                self.check(inode).await;
            }
            let next = self.files.borrow().values().filter_map(|file| file.check_due).min();
            let pause = next.map_or(LEASE_PERIOD, |due| due.saturating_since(self.clock.now()).min(LEASE_PERIOD));
            _ = self.clock.timeout(pause, self.check_wanted.notified()).await;
        }
    }

    fn due_files(&self) -> Vec<u64> {
        let lease = self.mount.tree().cache().and_then(|cache| cache.valid_lease());
        let now = self.clock.now();
        let mut due = Vec::new();
        for (inode, file) in self.files.borrow_mut().iter_mut() {
            if file.covered.is_some_and(|covered| Some(covered.lease) != lease) {
                file.lose_cover(now);
            }
            due.extend(file.check_due.filter(|due| *due <= now).map(|_| *inode));
        }
        due
    }

    async fn check(&self, inode: u64) {
        let is_due =
            |file: &mut WatchedFile| file.check_due.is_some_and(|due| due.max(file.busy_until) <= self.clock.now());
        if self.with(inode, is_due) != Some(true) {
            return;
        }
        let attributes = self.mount.committed_attributes(inode).await.ok();
        let needs_size = !self.pages.is_mappable(inode) || self.with(inode, |file| file.loaded_bytes > 0) == Some(true);
        let last_byte = match &attributes {
            Some(attributes) if needs_size => self.new_last_byte(attributes).await,
            _ => None,
        };
        if self.with(inode, is_due) != Some(true) {
            return;
        }
        if let Some(attributes) = &attributes {
            if self.leaves_to_kernel(attributes) {
                return;
            }
            self.refresh(attributes, last_byte).await;
        }
        self.with(inode, |file| {
            file.behind_since = None;
            file.checked = self.clock.now();
            file.pause = (file.pause * 2).min(PAUSE_MAX);
            file.set_cover(
                attributes
                    .filter(|attributes| !self.pages.has_grown(attributes))
                    .and_then(|attributes| self.cover(&attributes)),
                self.clock.now(),
            );
        });
    }

    /// Postpones a check once if the kernel could be left with too high a size, which no notification lowers: the file has
    /// shrunk, or could do so at any moment. A program that waits for the change asks for the attributes meanwhile.
    fn leaves_to_kernel(&self, attributes: &Attributes) -> bool {
        let inode = attributes.inode;
        let is_risky = self.pages.has_shrunk(attributes) || self.cover(attributes).is_none();
        let postpone = |file: &mut WatchedFile| {
            let due = *file.behind_since.get_or_insert(self.clock.now()) + ASKING_TIME;
            file.check_due = Some(due);
            self.clock.now() < due
        };
        is_risky
            && self.pages.is_behind(inode, self.mount.foreign_version(inode))
            && self.with(inode, postpone) == Some(true)
    }

    /// Brings the kernel's pages and size up to these attributes, if another client has changed the file.
    async fn refresh(&self, attributes: &Attributes, last_byte: Option<Bytes>) {
        let inode = attributes.inode;
        let Some(refreshing) = self.with(inode, |file| Rc::clone(&file.refreshing)) else { return };
        let _refreshing = refreshing.lock().await;
        if !self.pages.is_behind(inode, self.mount.foreign_version(inode)) {
            return;
        }
        if self.take_loaded(inode) == 0 || self.drop_pages(inode).await {
            self.pages.caught_up(attributes);
            self.extend(attributes, last_byte).await;
        }
    }

    async fn new_last_byte(&self, attributes: &Attributes) -> Option<Bytes> {
        if !self.pages.has_grown(attributes) {
            return None;
        }
        self.mount.last_byte(attributes).await.ok().filter(|byte| !byte.is_empty())
    }

    /// Raises the kernel's size by storing the file's last byte in its cache; no notification carries a size. That could
    /// overwrite a store to a mapping, so for a file that can be mapped for writing it is done only right after a drop.
    async fn extend(&self, attributes: &Attributes, last_byte: Option<Bytes>) {
        let Some(last_byte) = last_byte.filter(|_| self.pages.has_grown(attributes)) else { return };
        let Attributes { inode, size, .. } = *attributes;
        let (begin, mut begun) = oneshot::channel();
        let mut storing = pin!(self.thread.run(move |kernel| {
            _ = begin.send(());
            kernel.store(INodeNo(inode), size - 1, &last_byte)
        }));
        // The kernel sets the size first and then waits for the page, which the caller's own read may have locked.
        match self.clock.timeout(THREAD_WAIT, select(storing.as_mut(), &mut begun)).await {
            Ok(Either::Right((_, storing))) => _ = self.clock.timeout(WAKE_TIME, storing).await,
            Ok(Either::Left((true, _))) => {}
            _ => return,
        }
        self.pages.told_size(inode, size);
        // A page whose only byte was stored is complete.
        self.pages.used(inode);
        self.with(inode, |file| file.loaded_bytes += u64::from(size % page_size() == 1));
    }

    /// Returns whether there was anything to wait for.
    async fn wait_for_refresh(&self, inode: u64) -> bool {
        let Some(refreshing) = self.with(inode, |file| Rc::clone(&file.refreshing)) else { return false };
        let is_refreshing = refreshing.try_lock().is_err();
        drop(refreshing.lock().await);
        is_refreshing
    }

    async fn drop_before_change(&self, inode: u64) {
        if let Some(busy_until) = self.with(inode, |file| file.busy_until).filter(|until| self.clock.now() < *until) {
            self.clock.sleep_until(busy_until).await;
        }
        let loaded_bytes = self.take_loaded(inode);
        let deadline = self.clock.now() + LEASE;
        let mut dropping = pin!(self.drop_pages(inode));
        while self.clock.timeout(WAKE_TIME, dropping.as_mut()).await.is_err() {
            // A locked page may wait for a commit, and that for the mount whose change waits here. A check follows instead.
            let is_waiting = self.with(inode, |file| file.waiting_count > 0) == Some(true);
            if is_waiting || !self.mount.is_settled() || self.clock.now() >= deadline {
                self.with(inode, |file| file.lose_cover(self.clock.now()));
                return self.loaded(inode, loaded_bytes as usize);
            }
        }
    }

    fn take_loaded(&self, inode: u64) -> u64 {
        self.with(inode, |file| std::mem::take(&mut file.loaded_bytes)).unwrap_or(0)
    }

    async fn drop_pages(&self, inode: u64) -> bool {
        self.thread.run(move |kernel| kernel.inval_inode(INodeNo(inode), 0, 0)).await
    }

    fn cover(&self, attributes: &Attributes) -> Option<Covered> {
        let cache = self.mount.tree().cache()?;
        Some(Covered { lease: cache.valid_lease()?, unit: cache.cover_attributes(attributes)?.unit })
    }

    fn with<T>(&self, inode: u64, work: impl FnOnce(&mut WatchedFile) -> T) -> Option<T> {
        self.files.borrow_mut().get_mut(&inode).map(work)
    }
}

fn is_reader(flags: i32) -> bool {
    flags & libc::O_ACCMODE != libc::O_WRONLY
}
