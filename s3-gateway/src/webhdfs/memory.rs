//! The memory of a file that is open for writing. It follows the bytes that are really held, because a job may keep hundreds of
//! files open for an hour, and Hadoop does not repeat a transfer that was refused.

use std::time::Duration;

use client::blob::writer::BlobWriter;
use platform::clock::Clock;
use platform::fair_budget::{Holder, Portion};

use crate::body::receive::{BODY_IN_MAX, Receiver};
use crate::errors::{Code, S3Result};
use crate::gateway::Gateway;

/// Fewer buffered bytes are not stored ahead of time, which bounds the extents of a file.
const FLUSHED_LEN_MIN: usize = 64 << 10;
/// A file that has waited so long stores all that it has buffered, or else many waiting files could keep each other from going on.
const FLUSH_PATIENCE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) struct FileMemory {
    clock: Clock,
    portion: Portion,
    /// The most that one file needs, or that its account can get.
    amount_max: usize,
    /// What open files leave to their account's other requests.
    headroom: usize,
    /// The bytes that the writer may still hold.
    held_len: usize,
}

impl FileMemory {
    pub fn new(gateway: &Gateway, holder: Holder) -> FileMemory {
        let budget = gateway.body_memory();
        let share_max = budget.share_max(holder);
        FileMemory {
            clock: gateway.platform.clock().clone(),
            portion: budget.empty_portion(holder),
            amount_max: (BODY_IN_MAX as usize).min(share_max / 2),
            headroom: (2 * BODY_IN_MAX as usize).min(share_max / 4),
            held_len: 0,
        }
    }

    /// Waits until there is room for `len` more bytes. They are in memory at most twice: as received, and joined for an append.
    pub async fn admit(&mut self, len: usize, receiver: &mut Receiver, writer: &mut BlobWriter) -> S3Result<()> {
        let began = self.clock.now();
        // It does not queue, because the account's requests by S3 would then be refused.
        while !self.portion.try_grow((2 * (self.held_len + len)).min(self.amount_max), self.headroom) {
            if self.clock.now() > began + PATIENCE {
                return Err(Code::SlowDown.into());
            }
            self.give_back(receiver, writer).await?;
            if self.held_len > 0 && self.clock.now() > began + FLUSH_PATIENCE {
                self.flush(writer).await?;
            }
            self.clock.sleep(RETRY_PAUSE).await;
        }
        self.held_len += len;
        Ok(())
    }

    /// For a file that waits: keeps only what is buffered. If memory is short, that is stored too.
    pub async fn give_back(&mut self, receiver: &mut Receiver, writer: &mut BlobWriter) -> S3Result<()> {
        self.held_len = writer.settle().await?;
        receiver.flush().await?;
        self.portion.shrink(self.held_len);
        if self.held_len >= FLUSHED_LEN_MIN && !self.portion.has_room_beside(self.headroom + self.amount_max) {
            self.flush(writer).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, writer: &mut BlobWriter) -> S3Result<()> {
        writer.flush().await?;
        self.held_len = 0;
        self.portion.shrink(0);
        Ok(())
    }
}
