//! The names and attributes that the kernel keeps: for how long it may, and taking them back when their unit is recalled.
//!
//! A lifetime never outlasts the lease, so a mount that is stopped or cut off shows nothing stale. Each one is asked for just
//! before its reply is sent, with no `await` between.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::tree_cache::{Cover, Downstream, TreeCache};
use client::trees::TreeClient;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join};
use lru::LruCache;
use platform::Platform;
use platform::clock::{Clock, Instant};
use platform::stop::Stop;
use platform::tasks::{Tasks, yield_now};
use proto::tree::change::{Dentry, Rename, RenameMode};
use proto::tree::lease::{LEASE, UnitFacts};
use proto::tree::query::Question;
use proto::tree::rows::Attributes;
use tree::mode;

use super::convert::Root;
use super::expiry::{Expiry, Name, WAKE_TIME};
use super::page_watch::PageWatch;
use super::walk_barriers::{OutdatedNames, WalkBarriers};

/// How long a recall waits for the kernel to expire names, before it keeps walks away from them instead.
const EXPIRY_WAIT: Duration = Duration::from_millis(20);
/// The attributes of this many inodes are taken back before other requests get their turn.
const INODES_AT_ONCE: usize = 256;
/// The most inodes for which it is remembered that they have had an ACL.
const HAD_ACL_MAX: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

/// A reply that the kernel was allowed to cache for some time.
#[derive(Clone, Copy)]
struct Given {
    inode: u64,
    mode: u32,
    at: Instant,
    /// When the kernel has forgotten it by itself.
    until: Instant,
}

/// A recalled name that may still lead to its inode. That happens if the process that looked the name up woke only after the
/// name was expired.
struct RecalledName {
    name: Dentry,
    until: Instant,
}

/// The names and attributes of one unit that the kernel may have cached.
#[derive(Default)]
struct Copies {
    names: BTreeMap<Bytes, Given>,
    attributes: BTreeMap<u64, Given>,
}

impl Copies {
    /// Keeps only the cached replies that `keeps` accepts. Returns whether any is left.
    fn retain(&mut self, keeps: impl Fn(&Given) -> bool) -> bool {
        self.names.retain(|_, given| keeps(given));
        self.attributes.retain(|_, given| keeps(given));
        !self.names.is_empty() || !self.attributes.is_empty()
    }
}

pub(super) struct KernelCache {
    clock: Clock,
    tasks: Tasks,
    watch: Rc<PageWatch>,
    pub barriers: WalkBarriers,
    root: Root,
    cache: Option<Rc<TreeCache>>,
    /// In strict mode the kernel may not cache names at all.
    is_strict: bool,
    expiry: Expiry,
    copies: RefCell<BTreeMap<u64, Copies>>,
    /// By inode.
    doubtful: RefCell<BTreeMap<u64, RecalledName>>,
    next_sweep: Cell<Instant>,
    /// The kernel keeps an ACL without a lifetime, also after it was removed.
    had_acl: RefCell<LruCache<u64, ()>>,
}

impl KernelCache {
    pub fn new(
        platform: &Platform,
        watch: Rc<PageWatch>,
        root: Root,
        cache: Option<Rc<TreeCache>>,
        is_strict: bool,
        expiry: Expiry,
    ) -> Rc<KernelCache> {
        let (copies, doubtful, next_sweep) = Default::default();
        let had_acl = RefCell::new(LruCache::sparse(HAD_ACL_MAX));
        let kernel = Rc::new(KernelCache {
            clock: platform.clock().clone(),
            tasks: platform.tasks().clone(),
            watch,
            barriers: WalkBarriers::default(),
            root,
            cache,
            is_strict,
            expiry,
            copies,
            doubtful,
            next_sweep,
            had_acl,
        });
        kernel.cache.as_ref().inspect(|cache| cache.set_downstream(Rc::<KernelCache>::downgrade(&kernel)));
        kernel
    }

    pub fn attributes_lifetime(&self, attributes: &Attributes) -> Duration {
        // A write may clear set-id bits without the kernel noticing.
        let has_set_id = mode::is_file(attributes.mode) && attributes.mode & (mode::SET_UID | mode::SET_GID) != 0;
        let cover = self.cache.as_ref().filter(|_| !has_set_id).and_then(|cache| cache.cover_attributes(attributes));
        self.give(cover, attributes, |copies, given| _ = copies.attributes.insert(given.inode, given))
    }

    /// Notes attributes that the kernel is about to get.
    pub fn note_acl(&self, attributes: &Attributes) {
        if attributes.has_acl {
            self.had_acl.borrow_mut().put(attributes.inode, ());
        }
    }

    pub fn has_had_acl(&self, inode: u64) -> bool {
        self.had_acl.borrow().contains(&inode)
    }

    pub fn name_lifetime(&self, at: &Dentry, attributes: &Attributes) -> Duration {
        // The kernel repeats a call only once, so what it finds then must not be refused.
        self.doubtful.borrow_mut().remove(&attributes.inode);
        let cache = self.cache.as_ref().filter(|_| !self.is_strict);
        let cover = cache.and_then(|cache| cache.cover_name(at, attributes.inode));
        self.give(cover, attributes, |copies, given| _ = copies.names.insert(at.name.clone(), given))
    }

    /// Returns, once, a recalled name by which the kernel may have reached the inode.
    pub fn take_doubt(&self, inode: u64) -> Option<Dentry> {
        self.doubtful.borrow_mut().remove(&inode).filter(|doubt| self.clock.now() < doubt.until).map(|doubt| doubt.name)
    }

    /// To be awaited before a rename is answered. The kernel moves a name with its lifetime, so the lease must cover the new place
    /// too. If it does not, the name is expired behind a barrier, since the directory is locked until the reply.
    pub async fn renamed(self: &Rc<Self>, tree: &TreeClient, rename: &Rename) {
        let Some(cache) = &self.cache else { return };
        let take = |at: &Dentry| self.copies.borrow_mut().get_mut(&at.parent)?.names.remove(&at.name);
        let mut moves = vec![(take(&rename.from), &rename.from, &rename.to)];
        if rename.mode() == RenameMode::Exchange {
            moves.push((take(&rename.to), &rename.to, &rename.from));
        }
        for (given, from, to) in moves {
            let Some(given) = given.filter(|given| self.clock.now() < given.until) else { continue };
            if cache.cover_name(to, given.inode).is_none() {
                let asking = tree.ask_cached(Question::Lookup(to.clone()));
                _ = self.clock.timeout(given.until.saturating_since(self.clock.now()), asking).await;
            }
            if cache.cover_name(to, given.inode).is_some_and(|cover| !cover.is_shared) {
                let moved = Given { at: self.clock.now(), ..given };
                self.copies.borrow_mut().entry(to.parent).or_default().names.insert(to.name.clone(), moved);
            } else {
                // Mark the source directory as shared, so that the next name that leaves it has no lifetime.
                cache.mark_shared(from.parent);
                self.expire_moved(from, to, given);
            }
        }
    }

    fn expire_moved(self: &Rc<Self>, from: &Dentry, to: &Dentry, given: Given) {
        let mut outdated = OutdatedNames::default();
        outdated.add(to.parent, given.mode);
        let gone = Stop::default();
        self.raise_barrier(outdated, gone.clone());
        let old = self.name(from, given);
        let new = self.name(to, given);
        let this = Rc::clone(self);
        self.tasks.spawn(async move {
            // Some kernels take the directory's lock only for a name that exists, so the old name is what waits for the move.
            let moving = this.expiry.forget(vec![old]);
            _ = this.clock.timeout(given.until.saturating_since(this.clock.now()), moving).await;
            this.expire(vec![new], given.until).await;
            gone.begin();
        });
    }

    fn name(&self, at: &Dentry, given: Given) -> Name {
        Name { parent: self.root.ino(at.parent), name: at.name.clone(), is_directory: mode::is_directory(given.mode) }
    }

    /// Ends when the kernel has forgotten these names, or their lifetimes have run out.
    async fn expire(&self, names: Vec<Name>, until: Instant) {
        let forgetting = self.expiry.forget(names);
        if !self.clock.timeout(until.saturating_since(self.clock.now()), forgetting).await.unwrap_or(false) {
            self.clock.sleep_until(until).await;
        }
    }

    fn raise_barrier(&self, names: OutdatedNames, lifted: Stop) {
        for directory in names.directories() {
            self.cache.as_ref().inspect(|cache| cache.mark_shared(directory));
            self.expiry.forget_attributes(self.root.ino(directory));
        }
        self.barriers.raise(names, lifted);
    }

    fn give(&self, cover: Option<Cover>, attributes: &Attributes, note: impl FnOnce(&mut Copies, Given)) -> Duration {
        let Some(cover) = cover.filter(|cover| !cover.is_shared) else { return Duration::ZERO };
        let now = self.clock.now();
        let mut copies = self.copies.borrow_mut();
        if now >= self.next_sweep.get() {
            copies.retain(|_, copies| copies.retain(|given| now < given.until));
            self.doubtful.borrow_mut().retain(|_, doubt| now < doubt.until);
            self.next_sweep.set(now + LEASE);
        }
        let given = Given { inode: attributes.inode, mode: attributes.mode, at: now, until: cover.until + WAKE_TIME };
        note(copies.entry(cover.unit).or_default(), given);
        cover.until.saturating_since(now)
    }

    /// Ends when no call can use what the kernel was told of the units.
    async fn take_back(self: &Rc<Self>, units: &[u64]) {
        let began = self.clock.now();
        let mut inodes = Vec::new();
        let mut names = Vec::new();
        let mut outdated = OutdatedNames::default();
        let mut last_reply = None;
        let mut until = began;
        for unit in units {
            let mut all = self.copies.borrow_mut();
            let Some(copies) = all.get_mut(unit) else { continue };
            copies.retain(|given| began < given.until);
            for given in copies.names.values().chain(copies.attributes.values()) {
                (last_reply, until) = (last_reply.max(Some(given.at)), until.max(given.until));
            }
            inodes.extend(copies.attributes.keys().map(|inode| self.root.ino(*inode)));
            for (name, given) in &copies.names {
                let name = Dentry { parent: *unit, name: name.clone() };
                names.push(self.name(&name, *given));
                outdated.add(*unit, given.mode);
                self.doubtful.borrow_mut().insert(given.inode, RecalledName { name, until: given.until });
            }
        }
        let Some(last_reply) = last_reply else { return };
        self.clock.sleep_until(last_reply + WAKE_TIME).await;
        for some in inodes.chunks(INODES_AT_ONCE) {
            some.iter().for_each(|ino| self.expiry.forget_attributes(*ino));
            yield_now().await;
        }
        let gone = Stop::default();
        let this = Rc::clone(self);
        let units = units.to_vec();
        let lifted = gone.clone();
        self.tasks.spawn(async move {
            this.expire(names, until).await;
            // Remove the records only at this point, because a concurrent rename had to see them.
            for unit in units {
                this.copies.borrow_mut().get_mut(&unit).map(|copies| copies.retain(|given| given.at > began));
            }
            lifted.begin();
        });
        if self.clock.timeout(EXPIRY_WAIT, gone.begun()).await.is_err() {
            self.raise_barrier(outdated, gone);
        }
    }
}

impl Downstream for KernelCache {
    fn recall(self: Rc<Self>, units: Vec<u64>) -> LocalBoxFuture<'static, ()> {
        async move { _ = join(self.take_back(&units), self.watch.recall(&units)).await }.boxed_local()
    }

    fn leaving(&self, inodes: &[u64]) {
        inodes.iter().for_each(|inode| self.expiry.forget_attributes(self.root.ino(*inode)));
    }

    /// The kernel updates its cache after its own requests, except in two cases that are handled here. An inode that
    /// has left a unit is no longer recalled with that unit. And a `getattr` that overlaps a change of names could
    /// bring the directory's old attributes back.
    fn changed(&self, updates: &[UnitFacts]) {
        let all = self.copies.borrow();
        for update in updates {
            update.left.iter().for_each(|inode| self.watch.left_unit(*inode));
            let Some(copies) = all.get(&update.unit) else { continue };
            let outdated = update.left.iter().chain((!update.names.is_empty()).then_some(&update.unit));
            for inode in outdated.filter(|inode| copies.attributes.contains_key(inode)) {
                self.expiry.forget_attributes(self.root.ino(*inode));
            }
        }
    }
}
