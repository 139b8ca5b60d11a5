//! The files and directories of a tree by their paths, under the authorization of a request.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::ask;
use proto::operations::Body;
use proto::tree::paths::{AskPath, ChangePath, PathChange, PathView};

use super::Objects;
use super::api::{BucketInfo, ObjectInfo};
use crate::error::ObjectError;

impl Objects {
    /// What a path leads to.
    #[boxed(?Send)]
    pub async fn stat_path(&self, tree: &BucketInfo, path: &str) -> Result<PathView, ObjectError> {
        let ask = AskPath { bucket: tree.id.0, path: path.to_owned(), list_after: None };
        Ok(self.query_in(tree, ask::Path(ask)).await?.unwrap_or_default())
    }

    /// The same with the next entries of a directory. There is at least one, unless no further page follows.
    #[boxed(?Send)]
    pub async fn list_path(&self, tree: &BucketInfo, path: &str, after: Bytes) -> Result<PathView, ObjectError> {
        let mut ask = AskPath { bucket: tree.id.0, path: path.to_owned(), list_after: Some(after) };
        loop {
            let page = self.query_in(tree, ask::Path(ask.clone())).await?.unwrap_or_default();
            if page.next.is_none() || !page.entries.is_empty() {
                return Ok(page);
            }
            ask.list_after = page.next;
        }
    }

    /// Returns the size of the file that was changed, or `None` for a directory.
    ///
    /// # Errors
    /// `NoSuchKey` if a part of a path is missing, `PreconditionFailed` if a new name exists, `BucketNotEmpty` for a directory
    /// with entries, and `Replaced` if the path no longer leads to `if_inode`.
    #[boxed(?Send)]
    pub async fn change_path(
        &self,
        tree: &BucketInfo,
        path: &str,
        if_inode: Option<u64>,
        change: PathChange,
    ) -> Result<Option<u64>, ObjectError> {
        let command =
            ChangePath { bucket: tree.id.0, path: path.to_owned(), if_inode, change: Some(change), if_access: None };
        Ok(self.command_in(tree, &Body::ChangePath(command)).await?.object.map(|file| file.size))
    }

    /// The same for a file on whose tags and grants the change was judged. It is `Replaced` too if those have changed.
    #[boxed(?Send)]
    pub async fn change_file(
        &self,
        tree: &BucketInfo,
        file: &ObjectInfo,
        inode: u64,
        change: PathChange,
    ) -> Result<Option<u64>, ObjectError> {
        let command = ChangePath {
            bucket: tree.id.0,
            path: file.key.clone(),
            if_inode: Some(inode),
            change: Some(change),
            if_access: self.seen_access(file).await?,
        };
        Ok(self.command_in(tree, &Body::ChangePath(command)).await?.object.map(|file| file.size))
    }
}
