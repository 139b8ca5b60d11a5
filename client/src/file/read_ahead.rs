//! Read-ahead: blocks fetched in front of sequential readers. A block serves only the version of the file it was fetched for.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use platform::clock::Instant;
use platform::fair_budget::Portion;
use platform::tasks::TaskHandle;

use super::context::Context;
use super::write_behind::Committed;
use crate::blob::file_content;
use crate::trees::Result;

const BLOCK: u64 = 1 << 20;
/// The most blocks ahead of one reader.
const AHEAD_MAX: u64 = 4;
/// Read-ahead begins after this many bytes in sequence.
const SEQUENTIAL_BYTES: u64 = 128 << 10;
const BLOCK_LIFETIME: Duration = Duration::from_secs(10);

/// How sequentially one handle reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Streak {
    version: u64,
    end: u64,
    len: u64,
}

impl Streak {
    /// Returns the streak after one more read. Kernels send large reads in parallel, so those may arrive slightly out
    /// of order.
    pub fn after(self, version: u64, range: &Range<u64>) -> Streak {
        let len = range.end - range.start;
        let goes_on = version == self.version && self.end > 0 && range.start.abs_diff(self.end) <= 4 * len;
        Streak { version, end: range.end, len: if goes_on { self.len + len } else { 0 } }
    }
}

/// Identifies one version of a file's content.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    number: u64,
    discard_count: u64,
}

fn version_of(file: Committed) -> Version {
    Version { number: file.version, discard_count: file.discard_count }
}

struct Block {
    bytes: Shared<TaskHandle<Result<Bytes>>>,
    version: Version,
    unread: u64,
    expires: Instant,
    _place: Portion,
}

/// The blocks of a mount, by inode and index.
#[derive(Default)]
pub(super) struct ReadAhead(RefCell<BTreeMap<(u64, u64), Block>>);

impl ReadAhead {
    pub async fn read(
        &self,
        context: &Rc<Context>,
        inode: u64,
        file: Committed,
        streak: Streak,
        range: Range<u64>,
    ) -> Result<Bytes> {
        if streak.len < SEQUENTIAL_BYTES {
            return context.read(inode, range).await;
        }
        let first = range.start.div_ceil(BLOCK);
        let end = range.end.div_ceil(BLOCK) + streak.len.div_ceil(BLOCK).min(AHEAD_MAX);
        (first..end.min(file.size.div_ceil(BLOCK))).for_each(|index| self.fetch(context, (inode, index), file));
        let mut parts = Vec::new();
        for index in range.start / BLOCK..range.end.div_ceil(BLOCK) {
            let wanted = range.start.max(index * BLOCK)..range.end.min((index + 1) * BLOCK);
            let part = match self.take(inode, version_of(file), &wanted).await {
                Some(part) => part,
                None => context.read(inode, wanted.clone()).await?,
            };
            let is_end_of_file = (part.len() as u64) < wanted.end - wanted.start;
            parts.push(part);
            if is_end_of_file {
                break;
            }
        }
        Ok(file_content::joined(parts))
    }

    /// Drops the blocks that readers have left behind.
    pub fn expire(&self, now: Instant) {
        self.0.borrow_mut().retain(|_, block| block.expires > now);
    }

    fn fetch(&self, context: &Rc<Context>, key: (u64, u64), file: Committed) {
        let mut blocks = self.0.borrow_mut();
        if blocks.get(&key).is_some_and(|block| block.version == version_of(file)) {
            return;
        }
        blocks.remove(&key);
        let Some(_place) = context.read_ahead.try_take_block() else { return };
        let reader = Rc::clone(context);
        let inode = key.0;
        let start = key.1 * BLOCK;
        let bytes =
            context.platform().tasks().spawn(async move { reader.read(inode, start..start + BLOCK).await }).shared();
        let expires = context.platform().clock().now() + BLOCK_LIFETIME;
        blocks.insert(
            key,
            Block { bytes, version: version_of(file), unread: BLOCK.min(file.size - start), expires, _place },
        );
    }

    /// A range inside one block, if that block was fetched.
    async fn take(&self, inode: u64, version: Version, range: &Range<u64>) -> Option<Bytes> {
        let key = (inode, range.start / BLOCK);
        let len = range.end - range.start;
        let coming = self.0.borrow().get(&key).filter(|block| block.version == version)?.bytes.clone();
        let bytes = coming.await.ok()?.ok()?;
        let is_used_up = |_: &(u64, u64), block: &mut Block| {
            block.unread = block.unread.saturating_sub(len);
            block.unread == 0
        };
        self.0.borrow_mut().extract_if(key..=key, is_used_up).for_each(drop);
        let start = bytes.len().min((range.start % BLOCK) as usize);
        Some(bytes.slice(start..bytes.len().min(start + len as usize)))
    }
}
