//! What the FUSE gateway needs of a mount in order to keep the kernel in step with it. Nothing here reports a lost write.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::tree::query::{AskInode, Question};
use proto::tree::rows::Attributes;

use super::handle::Handle;
use super::mount::Mount;
use super::references::References;
use crate::trees::Result;

impl Mount {
    /// Whether nothing is buffered or queued.
    pub fn is_settled(&self) -> bool {
        self.tree().queue().is_none_or(|queue| queue.is_empty()) && !self.files.has_buffered_writes()
    }

    /// Waits, without a timeout, until all that is buffered or queued by now is committed, is saved aside or has failed.
    #[boxed(?Send)]
    pub async fn settle(&self) {
        while self.files.drain_all().await.is_err() {}
        if let Some(queue) = self.tree().queue() {
            queue.wait_for(queue.end()).await;
            self.context.refused.wait_until_saved().await;
        }
    }

    /// Keeps the orphans that the kernel refers to from now on.
    pub fn set_references(&self, references: Rc<dyn References>) {
        self.files.references.replace(Some(references));
    }

    /// Like [`Mount::attributes`], but it leaves the file's buffered writes out instead of committing them.
    #[boxed(?Send)]
    pub async fn committed_attributes(&self, inode: u64) -> Result<Attributes> {
        let attributes = self.tree().ask_cached(Question::Stat(AskInode { inode })).await?.attributes;
        self.files.get(inode).inspect(|file| file.writes.observe(&attributes));
        Ok(attributes)
    }

    /// The last byte of a file with these attributes, without its buffered writes. It is empty if the file has shrunk since.
    #[boxed(?Send)]
    pub async fn last_byte(&self, attributes: &Attributes) -> Result<Bytes> {
        self.context.read(attributes.inode, attributes.size.saturating_sub(1)..attributes.size).await
    }
}

impl Handle {
    /// Whether a write inside the file would be buffered. Otherwise each one costs a commit.
    pub fn buffers_writes(&self) -> bool {
        self.file.writes.may_buffer(0)
    }
}
