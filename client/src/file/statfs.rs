//! `statfs`: finds the quotas that limit a file or directory.

use async_recursion::async_recursion as boxed;
use proto::tree::change::Dentry;
use proto::tree::query::{AskInode, Question, TreeView};
use tree::inode::{ROOT, is_in_snapshot};

use super::mount::Mount;
use super::space::{self, Space};
use crate::trees::Result;

/// Directories can move during a walk to the root, so it ends after more steps than a tree has levels.
const STEPS_MAX: usize = 2000;

/// The directories whose usage a client is shown.
#[derive(Clone, Copy)]
pub struct Scope {
    /// The highest one that it can see. Quotas above that only lower the free space.
    pub top: u64,
    /// The one that is shown if there is no quota up to the top.
    pub without_quota: u64,
}

impl Mount {
    /// The space of the directory whose quota leaves the least for an inode. Bytes and inodes are judged separately.
    #[boxed(?Send)]
    pub async fn space(&self, inode: u64, scope: Scope) -> Result<Space> {
        self.tree().wait_for_queue().await?;
        let whole = self.tree().ask(Question::Open(AskInode { inode: scope.without_quota })).await?;
        let own = if inode == scope.without_quota { None } else { self.directory_of(inode).await? };
        let start = own.unwrap_or_else(|| whole.clone());
        let quota_left = start.quota_left;
        let path = self.path_to_root(start).await?;
        let visible_count =
            path.iter().position(|view| view.attributes.inode == scope.top).map_or(0, |index| index + 1);
        let directories: Vec<_> = path.iter().map(|view| view.directory.unwrap_or_default()).collect();
        let pool = space::of_pool(self.tree(), self.context.blobs.config().policy).await?;
        let space = Space::of(whole.directory.unwrap_or_default(), pool, quota_left);
        Ok(space.limited_by(&directories).with_usage_of_tightest(&directories[..visible_count]))
    }

    /// A directory itself, or the directory of a file. What is deleted or in a snapshot has none.
    async fn directory_of(&self, inode: u64) -> Result<Option<TreeView>> {
        if is_in_snapshot(inode) {
            return Ok(None);
        }
        let own = self.tree().ask(Question::Open(AskInode { inode })).await?;
        if own.directory.is_some() {
            return Ok(Some(own).filter(|own| own.attributes.links > 0));
        }
        let parents = self.tree().ask(Question::Parents(AskInode { inode })).await?.parents;
        let Some(&inode) = parents.first() else { return Ok(None) };
        self.tree().ask(Question::Open(AskInode { inode })).await.map(Some)
    }

    async fn path_to_root(&self, start: TreeView) -> Result<Vec<TreeView>> {
        let mut last = start.attributes;
        let mut path = vec![start];
        while last.inode != ROOT && last.links > 0 && !is_in_snapshot(last.inode) && path.len() < STEPS_MAX {
            let parent = self.tree().ask(Question::Lookup(Dentry::new(last.inode, ".."))).await?;
            last = parent.attributes;
            path.push(parent);
        }
        Ok(path)
    }
}
