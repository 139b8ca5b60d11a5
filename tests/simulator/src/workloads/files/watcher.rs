//! A cache of the shared directory that only reads, with a stand-in for the kernel below it.
//!
//! It changes nothing itself, so whatever it may use must equal the plain tree at that very moment, whether the process is cut
//! off, was stopped, or talks to a deposed leader.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use client::lease_renewer::LeaseRenewer;
use client::meta::MetaClient;
use client::tree_cache::{Cover, Downstream, TreeCache};
use client::trees::{FOR_EVER, TreeClient};
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join3};
use platform::clock::Clock;
use proto::tree::errno::Errno;
use proto::tree::lease::UnitFacts;
use proto::tree::query::{AskEntries, AskInode, Question, TreeView};
use proto::tree::rows::Attributes;
use types::ids::BucketId;

use super::racer::draw_name;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::history::file_log::{has_attributes, has_entries};
use crate::history::file_model::Model;

const CHECK_PERIOD: Duration = Duration::from_millis(25);
/// The questions whose answers are checked each time.
const RECENT_MAX: usize = 12;

struct Watcher {
    cluster: Rc<Cluster>,
    clock: Clock,
    tree: TreeClient,
    cache: Rc<TreeCache>,
    recent: RefCell<VecDeque<Question>>,
    /// What the kernel would have, by inode.
    copies: RefCell<BTreeMap<u64, (Attributes, Cover)>>,
}

/// Watches until the cluster stops.
pub(super) async fn run(cluster: Rc<Cluster>, meta: MetaClient) {
    let platform = meta.platform().clone();
    let tree = TreeClient::new(meta, BucketId(cluster.files.bucket.get()), FOR_EVER).with_cache(1 << 20);
    let (cache, renewer) = tree.cache().cloned().zip(LeaseRenewer::new(&tree)).expect("it has a cache");
    let (recent, copies) = Default::default();
    let watcher = Rc::new(Watcher { cluster, clock: platform.clock().clone(), tree, cache, recent, copies });
    watcher.cache.set_downstream(Rc::<Watcher>::downgrade(&watcher));
    let renewing = platform.spawn_worker(renewer);
    join3(watcher.ask(), watcher.ask(), watcher.check()).await;
    renewing.abort();
}

impl Watcher {
    async fn pause(&self, duration: Duration) -> bool {
        self.clock.sleep(duration).await;
        !self.cluster.stopping.get() && self.cluster.violations().is_empty()
    }

    async fn ask(&self) {
        while self.pause(self.cluster.draw.wait(self.cluster.shape.work.watch)).await {
            let draw = &self.cluster.draw;
            let model = self.cluster.files.shared.borrow().model();
            let at = draw_name(draw, &model);
            let question = match draw.below(4) {
                0 => Question::Stat(AskInode { inode: *draw.pick(&model.named().collect::<Vec<u64>>()) }),
                1 => Question::List(AskEntries { inode: at.parent, max: 100, ..AskEntries::default() }),
                _ => Question::Lookup(at),
            };
            if let Ok(view) = self.tree.ask_cached(question.clone()).await
                && let Some(cover) = self.cache.cover_attributes(&view.attributes)
            {
                self.copies.borrow_mut().insert(view.attributes.inode, (view.attributes, cover));
            }
            let mut recent = self.recent.borrow_mut();
            recent.truncate(RECENT_MAX - 1);
            recent.push_front(question);
        }
    }

    async fn check(&self) {
        while self.pause(CHECK_PERIOD).await {
            let model = self.cluster.files.shared.borrow().model();
            for question in self.recent.borrow().iter() {
                if let Some(view) = self.cache.answer(question).filter(|view| !agrees(&model, question, view)) {
                    self.cluster
                        .violated(Checker::Files, format!("a cache has a stale answer to {question:?}: {view:?}"));
                }
            }
            let mut copies = self.copies.borrow_mut();
            copies.retain(|_, (_, cover)| self.clock.now() < cover.until);
            if let Some((stale, _)) = copies.values().find(|(attributes, _)| !has_attributes(&model, attributes)) {
                self.cluster.violated(Checker::Files, format!("a kernel may keep the stale {stale:?}"));
            }
        }
    }
}

impl Downstream for Watcher {
    /// Like a real kernel, this stand-in is sometimes slow, so acknowledgements of recalls overtake each other and
    /// arrive after the lease has ended.
    fn recall(self: Rc<Self>, units: Vec<u64>) -> LocalBoxFuture<'static, ()> {
        self.cluster.situation("cached unit is recalled");
        async move {
            if self.cluster.draw.chance(0.05) {
                self.clock.sleep(self.cluster.draw.millis(0, 1500)).await;
            }
            self.copies.borrow_mut().retain(|_, (_, cover)| !units.contains(&cover.unit));
        }
        .boxed_local()
    }

    fn leaving(&self, _: &[u64]) {
        unreachable!("it sends no commands");
    }

    fn changed(&self, _: &[UnitFacts]) {
        unreachable!("it sends no commands");
    }
}

fn agrees(model: &Model, question: &Question, view: &TreeView) -> bool {
    match question {
        Question::Lookup(at) if view.errno().is_some() => model.lookup(at) == Err(Errno::NotFound),
        Question::Lookup(at) => {
            model.lookup(at) == Ok(view.attributes.inode) && has_attributes(model, &view.attributes)
        }
        Question::List(ask) => has_attributes(model, &view.attributes) && has_entries(model, ask.inode, view),
        _ => has_attributes(model, &view.attributes),
    }
}
