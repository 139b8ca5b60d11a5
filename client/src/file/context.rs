//! What the parts of one mount share.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use platform::Platform;
use tokio::sync::Semaphore;

use super::fragments::Fragments;
use super::read_ahead_budget::ReadAheadBudget;
use super::refused::RefusedChanges;
use super::stalls::Stalls;
use crate::blob::Blobs;
use crate::blob::file_content;
use crate::trees::{Result, TreeClient};

/// Written bytes that a mount holds until they are committed.
pub(super) const DIRTY_BYTES_MAX: usize = 64 << 20;
/// With less room than this in the pool nothing is buffered or queued, so that ENOSPC comes from the call itself.
const POOL_MARGIN: u64 = 1 << 30;
/// Large batches being stored at once. More would only queue at the disks, in front of small ones.
const UPLOADS_MAX: usize = 2;

pub(super) struct Context {
    pub tree: TreeClient,
    pub blobs: Blobs,
    /// One permit for each dirty byte.
    pub dirty_budget: Arc<Semaphore>,
    pub uploads: Semaphore,
    pub read_ahead: ReadAheadBudget,
    /// The pool's free bytes as last reported, minus what this mount has written since.
    pub free_bytes: Cell<u64>,
    /// A snapshot waits for the mounts to flush, so nothing is buffered.
    pub is_snapshot_pending: Cell<bool>,
    /// Random at the start; changes whenever buffered writes are dropped.
    pub write_verifier: Cell<u64>,
    pub fragments: RefCell<Fragments>,
    /// The stall detector. It is present only if this mount abandons its writes after a stall.
    pub stalls: Option<Stalls>,
    pub refused: RefusedChanges,
}

impl Context {
    pub fn new(tree: TreeClient, blobs: Blobs, stalls: Option<Stalls>, read_ahead: ReadAheadBudget) -> Context {
        Context {
            write_verifier: Cell::new(tree.meta().platform().random().next_u64()),
            tree,
            blobs,
            dirty_budget: Arc::new(Semaphore::new(DIRTY_BYTES_MAX)),
            uploads: Semaphore::new(UPLOADS_MAX),
            read_ahead,
            free_bytes: Cell::new(0),
            is_snapshot_pending: Cell::new(false),
            fragments: RefCell::default(),
            stalls,
            refused: RefusedChanges::default(),
        }
    }

    pub fn platform(&self) -> &Platform {
        self.tree.meta().platform()
    }

    /// Whether anything may be acknowledged before it is committed.
    pub fn may_buffer(&self) -> bool {
        self.free_bytes.get() >= POOL_MARGIN && !self.is_snapshot_pending.get()
    }

    /// Reads committed bytes.
    pub async fn read(&self, inode: u64, range: Range<u64>) -> Result<Bytes> {
        let content = file_content::read(&self.tree, self.blobs.reader(), inode, range.clone()).await?;
        self.fragments.borrow_mut().note_read(inode, range.start, content.piece_count);
        Ok(content.bytes)
    }
}
