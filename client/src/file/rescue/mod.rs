//! The worker that saves the changes which a mount cannot commit: in the tree's `lost+found`, or else on the mount's machine.

pub mod layout;
mod paths;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use platform::injected::InjectedBug;
use platform::worker::{Next, StepResult, Worker};
use proto::tree::change::{Caller, Change, Create, Dentry, Run, SetAttributes, Write};
use proto::tree::errno::Errno;
use proto::tree::mounts::SavedChanges;

use self::layout::{ContentChange, SavedInode};
use self::paths::Paths;
use super::context::Context;
use super::open_files::OpenFiles;
use crate::trees::{Result, SendError, TreeClient};

/// How long the writes that are still gathering are waited for, so that those of refused files are saved along with them.
const GATHERING_WAIT: Duration = Duration::from_secs(2);

/// Saves changes on the mount's machine.
pub trait LocalRescue {
    /// Makes these inodes durable in a new directory whose name has `name` in it, and returns its path.
    fn save(&self, name: String, inodes: Vec<SavedInode>) -> LocalBoxFuture<'_, std::io::Result<String>>;
}

pub(super) type SharedLocalRescue = Rc<RefCell<Option<Rc<dyn LocalRescue>>>>;

pub(super) struct Rescuer {
    context: Rc<Context>,
    files: Rc<OpenFiles>,
    /// It has no cache, so nothing that is saved goes through the queue again.
    tree: TreeClient,
    local: SharedLocalRescue,
}

impl Rescuer {
    pub fn new(context: &Rc<Context>, files: &Rc<OpenFiles>, local: &SharedLocalRescue) -> Rescuer {
        let tree = context.tree.without_cache().without_timeout();
        Rescuer { context: Rc::clone(context), files: Rc::clone(files), tree, local: Rc::clone(local) }
    }

    /// Returns a note that says where the inodes are.
    async fn save(&self, id: u64, inodes: Vec<SavedInode>) -> SavedChanges {
        let name = format!("{}-{id:x}", tree::time::compact_utc(self.context.platform().clock().unix_ms()));
        let errno = match self.save_in_tree(&name, &inodes).await {
            Ok(path) => {
                tracing::error!(
                    path,
                    "changes are saved in the tree; fsync fails until bixi fs acknowledge, or a new mount"
                );
                return SavedChanges { id, path, ..SavedChanges::default() };
            }
            Err(errno) => errno,
        };
        let local = self.local.borrow().clone();
        let saved = match local {
            Some(local) => local.save(name, inodes).await,
            None => Err(std::io::ErrorKind::Unsupported.into()),
        };
        match &saved {
            Ok(path) => {
                tracing::error!(path, %errno, "the tree cannot be written, so changes are saved on this machine")
            }
            Err(error) => {
                tracing::error!(%errno, %error, "changes are lost: neither the tree nor this machine takes them")
            }
        }
        SavedChanges { id, path: saved.unwrap_or_default(), is_local: true, ..SavedChanges::default() }
    }

    async fn save_in_tree(&self, name: &str, inodes: &[SavedInode]) -> Result<String> {
        let root = Caller::default();
        let top = self.tree.change(&root, Change::MakeRescueDirectory(name.to_owned())).await?.attributes.inode;
        let mut numbers = Vec::new();
        for saved in inodes {
            let at = Dentry::new(saved.parent.map_or(top, |index| numbers[index]), &saved.name);
            let owner = Caller { uid: saved.uid, gid: saved.gid, is_checked: true, ..Caller::default() };
            let create = Create { at, mode: saved.mode, target: saved.target.clone(), ..Create::default() };
            let inode = self.tree.change(&owner, Change::Create(create)).await?.attributes.inode;
            numbers.push(inode);
            for change in &saved.content {
                match change {
                    ContentChange::Write { offset, parts } => self.write(inode, *offset, parts).await?,
                    ContentChange::Truncate { size } => {
                        let set = SetAttributes { inode, size: Some(*size), ..SetAttributes::default() };
                        self.tree.change(&root, Change::SetAttributes(set)).await?;
                    }
                }
            }
        }
        Ok(Paths::before(&self.tree, Default::default()).await.of_inode(top).await.trim_matches('"').to_owned())
    }

    async fn write(&self, inode: u64, offset: Option<u64>, parts: &[Bytes]) -> Result<()> {
        loop {
            let session = self.tree.session().await?;
            // The pins keep the chunks from being released before the command is applied.
            let stored = self.context.blobs.store_run(self.tree.partition(), offset.unwrap_or(0), parts).await;
            let (body, _pins) = stored.map_err(|_| Errno::Io)?;
            match self.tree.change_in(session, Change::Write(Write { inode, runs: vec![Run { offset, body }] })).await {
                Err(SendError::NotApplied) => {}
                done => return Ok(done.map(drop)?),
            }
        }
    }
}

impl Worker for Rescuer {
    fn name(&self) -> String {
        "mount-rescue".into()
    }

    fn state(&self) -> String {
        format!("bucket {}: changes were refused {} times", self.tree.bucket().0, self.context.refused.refusal_count())
    }

    async fn step(&mut self) -> StepResult {
        let platform = self.context.platform();
        let refused = &self.context.refused;
        refused.wait_for_unsaved().await;
        _ = platform.clock().timeout(GATHERING_WAIT, self.files.drain_all()).await;
        let mut entries = refused.begin_saving();
        if platform.injected(InjectedBug::RefusedChangesDropped) {
            entries.clear();
        }
        // The id has 53 bits, so that JSON holds it exactly.
        let id = platform.random().next_u64() >> 11;
        let saved = self.save(id, layout::of_changes(&self.tree, &entries).await).await;
        let noted = self.tree.note_saved(SavedChanges { change_count: entries.len() as u64, ..saved }).await;
        refused.end_saving(noted.is_ok().then_some(id));
        Ok(Next::Now)
    }
}
