//! The worker that rewrites a stretch of many small pieces of a file as one piece. A concurrent write to the stretch
//! wins, and the rewrite is dropped.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use platform::worker::{Next, Problem, StepResult, Worker};
use proto::tree::change::{Change, Rewrite};
use proto::tree::errno::Errno;

use super::context::Context;
use super::fragments::{PIECES, WINDOW};
use crate::blob::file_content;
use crate::trees::Result;

const IDLE: Duration = Duration::from_secs(1);
/// Pause nine times as long as a window took (10 % duty cycle).
const PAUSE_FACTOR: u32 = 9;
/// The free space that defragmentation requires, because a rewrite uses space before it frees any.
const FREE_BYTES_MIN: u64 = 64 << 20;

pub(super) struct Defragmenter {
    context: Rc<Context>,
    rewritten_count: u64,
}

impl Defragmenter {
    pub fn new(context: Rc<Context>) -> Defragmenter {
        Defragmenter { context, rewritten_count: 0 }
    }

    async fn window(&mut self, inode: u64, start: u64) -> Result<()> {
        let (mut map, _) =
            file_content::map(&self.context.tree, self.context.blobs.reader(), inode, start..start + WINDOW).await?;
        // Holes stay holes, and cold bytes stay in their remote.
        map.spans.retain(|span| span.remote.is_none());
        let stretches = map.spans.chunk_by(|one, next| one.piece.start + one.piece.len == next.piece.start);
        for spans in stretches.filter(|spans| spans.len() >= PIECES) {
            let last = &spans[spans.len() - 1].piece;
            self.rewrite(inode, spans[0].piece.start..last.start + last.len).await?;
            self.rewritten_count += 1;
        }
        Ok(())
    }

    async fn rewrite(&self, inode: u64, range: Range<u64>) -> Result<()> {
        let Context { tree, blobs, .. } = &*self.context;
        let session = tree.session().await?;
        let offset = range.start;
        let (map, _) = file_content::map(tree, blobs.reader(), inode, range).await?;
        if map.spans.iter().any(|span| span.remote.is_some()) {
            return Ok(());
        }
        let bytes = blobs.read_map(offset, &map).await.map_err(|_| Errno::Io)?;
        let (body, _pins) = blobs.store_run(tree.partition(), offset, &[bytes]).await.map_err(|_| Errno::Io)?;
        tree.change_in(session, Change::Rewrite(Rewrite { inode, offset, body, fingerprint: map.fingerprint })).await?;
        tree.forget_inode(inode);
        Ok(())
    }
}

impl Worker for Defragmenter {
    fn name(&self) -> String {
        "file-defragmentation".into()
    }

    fn state(&self) -> String {
        format!("bucket {}: {} stretches rewritten", self.context.tree.bucket().0, self.rewritten_count)
    }

    async fn step(&mut self) -> StepResult {
        let due = self.context.fragments.borrow_mut().next_due();
        let Some((inode, start)) = due.filter(|_| self.context.free_bytes.get() >= FREE_BYTES_MIN) else {
            return Ok(Next::After(IDLE));
        };
        let began = self.context.platform().clock().now();
        let rewritten = self.window(inode, start).await;
        let pause = self.context.platform().clock().now().saturating_since(began).min(IDLE) * PAUSE_FACTOR;
        rewritten.map_err(|errno| Problem::new(&format!("a part of inode {inode} stays fragmented"), errno, pause))?;
        Ok(Next::After(pause))
    }
}
