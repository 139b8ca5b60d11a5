//! Checks what a mount with write-back does when its changes are refused.
//!
//! That happens only after a long outage and a conflict. The changes are then saved, and no sync succeeds until an operator has
//! acknowledged them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use client::file::rescue::LocalRescue;
use client::file::rescue::layout::{ContentChange, SavedInode};
use client::trees::Result;
use futures_util::future::LocalBoxFuture;
use proto::tree::change::Action;
use proto::tree::errno::Errno;
use proto::tree::lease::LEASE_AT_LEADER;
use proto::tree::query::{AskEntries, Question};
use proto::{ask, level};
use tree::inode::ROOT;
use tree::mode;

use super::actor::FileActor;
use crate::cluster::Cluster;
use crate::history::write_back::LEASE_CHECK_PERIOD;

const OPERATOR_PAUSE: Duration = Duration::from_secs(3);
/// No log is longer.
const LOG_LEN_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Refusals {
    /// The refusals of the mount that an operator may have acknowledged.
    acknowledged_count: Cell<u64>,
}

impl Refusals {
    pub async fn sync(&self, actor: &FileActor<'_>) -> Result<()> {
        let refusal_count = actor.mount.refusal_count();
        actor.mount.sync().await?;
        let is_early = refusal_count > self.acknowledged_count.get();
        actor.report(is_early.then(|| "a sync has succeeded after changes were refused".into()));
        Ok(())
    }

    /// The operator of the mount's machine.
    pub async fn acknowledge(&self, actor: &FileActor<'_>) {
        let tree = actor.mount.tree();
        while actor.pause(OPERATOR_PAUSE).await {
            if actor.mount.refusal_count() == 0 {
                continue;
            }
            let notes = tree.mounts().await.unwrap_or_default().saved;
            for note in notes.iter().filter(|note| note.mount.contains(tree.meta().name())) {
                self.acknowledged_count.set(actor.mount.refusal_count());
                _ = tree.manage(Action::AcknowledgeSaved(note.id)).await;
            }
        }
    }
}

/// Reports a queue that is refused after a short outage, or without a conflict. `number` is the mount's index in the history.
pub(super) async fn watch(actor: &FileActor<'_>, number: usize) {
    let cluster = actor.cluster;
    let tree = actor.mount.tree();
    let row = tree.meta().query(ask::Cluster).await.ok().flatten().unwrap_or_default();
    // A full pool refuses changes too, and so does any other client below that level.
    if cluster.shape.rates.full_disk.is_some() || row.feature_level < level::DURABLE_DELEGATIONS {
        return;
    }
    // The leader's clock may be fast, and its recall may be a lease older than the mount's last change.
    let long = cluster.shape.times.session_silent.mul_f64(0.9) - LEASE_AT_LEADER;
    let mut empty_at = cluster.simulation.now();
    let mut session = tree.meta().session();
    let mut discard_count = tree.discard_count();
    while actor.pause(LEASE_CHECK_PERIOD).await {
        let now = cluster.simulation.now();
        if std::mem::replace(&mut discard_count, tree.discard_count()) != discard_count {
            let was_short = now < empty_at + long && session == tree.meta().session();
            actor.report(was_short.then(|| "a short outage has cost a mount its queue".into()));
            let has_conflict = cluster.files.write_back.borrow().has_shared_since(number, empty_at);
            actor.report(
                (!has_conflict).then(|| "a queue is refused although no other mount has used its files".into()),
            );
        }
        if tree.queue().is_none_or(|queue| queue.is_empty()) {
            empty_at = now;
            session = tree.meta().session();
        }
    }
}

/// Stands for the disk of a mount's machine.
pub(super) struct LocalDisk(pub Rc<Cluster>);

impl LocalRescue for LocalDisk {
    fn save(&self, name: String, inodes: Vec<SavedInode>) -> LocalBoxFuture<'_, std::io::Result<String>> {
        for change in inodes.iter().flat_map(|inode| &inode.content) {
            if let ContentChange::Write { parts, .. } = change {
                self.0.files.write_back.borrow_mut().note_saved(&parts.concat());
            }
        }
        Box::pin(std::future::ready(Ok(name)))
    }
}

/// Reads the records in `lost+found` into the history, and acknowledges all notes.
pub(super) async fn collect_saved(actor: &FileActor<'_>) -> Result<()> {
    let tree = actor.mount.tree();
    let mut directories = vec![ROOT];
    while let Some(inode) = directories.pop() {
        let ask = AskEntries { inode, after: 2, max: 1000, with_attributes: true };
        let found = tree.ask(Question::List(ask)).await?.entries.into_iter().filter_map(|entry| entry.attributes);
        for attributes in found.filter(|attributes| inode != ROOT || attributes.is_lost_and_found) {
            if mode::is_directory(attributes.mode) {
                directories.push(attributes.inode);
            } else if mode::is_file(attributes.mode) {
                let bytes = actor.mount.open_for_reading(attributes.inode).await?.0.read(0, LOG_LEN_MAX).await?;
                actor.cluster.files.write_back.borrow_mut().note_saved(&bytes);
            }
        }
    }
    let notes = match tree.mounts().await {
        Err(Errno::Unsupported) => Vec::new(),
        view => view?.saved,
    };
    for note in notes {
        tree.manage(Action::AcknowledgeSaved(note.id)).await?;
    }
    Ok(())
}
