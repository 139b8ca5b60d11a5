//! Writes the blobs that a repository lacks: compressed, sealed and gathered in packs, of which several are sent at once.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use platform::clock::Instant;
use platform::tasks::TaskHandle;
use restic::chunker::Chunk;
use restic::files::{BlobKind, FileKind, IndexFile, IndexedPack};
use restic::id::Id;
use restic::key::Nonce;
use restic::pack::PackBuilder;

use super::blobs::Repository;
use super::index::INDEX_FILE_BLOBS;
use super::locks::Locker;
use crate::error::{RemoteError, Result};

const DATA_PACK_LEN: u64 = 16 << 20;
/// The size of a pack of tree blobs. Such packs are read whole.
const TREE_PACK_LEN: u64 = 4 << 20;
const PACK_BLOBS_MAX: usize = 10_000;
const UPLOADS_AT_ONCE: usize = 4;
/// An index file is written after so many bytes or this long, so that a broken backup does not send them again.
const INDEXED_EVERY_BYTES: u64 = 256 << 20;
const INDEXED_EVERY: Duration = Duration::from_secs(20);

/// The task that uploads a pack. It returns the pack and its length.
type PackUpload = TaskHandle<Result<(IndexedPack, u64)>>;

/// Writes blobs to a repository. After an error it must not be used again, because it would treat blobs as written that
/// are not.
pub(crate) struct Writer<'a> {
    repository: &'a Repository,
    locker: &'a Locker,
    data: RefCell<PackBuilder>,
    trees: RefCell<PackBuilder>,
    /// Blobs that are on their way to the index.
    pending: RefCell<BTreeSet<(BlobKind, Id)>>,
    uploads: RefCell<VecDeque<PackUpload>>,
    unindexed_bytes: Cell<u64>,
    indexed: Cell<Instant>,
}

impl<'a> Writer<'a> {
    pub fn new(repository: &'a Repository, locker: &'a Locker) -> Writer<'a> {
        Writer {
            repository,
            locker,
            data: RefCell::default(),
            trees: RefCell::default(),
            pending: RefCell::default(),
            uploads: RefCell::default(),
            unindexed_bytes: Cell::new(0),
            indexed: Cell::new(repository.files.platform().clock().now()),
        }
    }

    /// Writes the chunks that the repository does not have yet. Several calls may run at once.
    pub async fn store(&self, kind: BlobKind, mut chunks: Vec<Chunk>) -> Result<()> {
        chunks.retain(|chunk| !self.repository.index().has_sound(kind, chunk.id));
        self.copy(kind, chunks).await
    }

    /// Like `store`, but also writes the chunks that the repository already has.
    pub async fn copy(&self, kind: BlobKind, mut chunks: Vec<Chunk>) -> Result<()> {
        chunks.retain(|chunk| self.pending.borrow_mut().insert((kind, chunk.id)));
        if chunks.is_empty() {
            return Ok(());
        }
        let files = &self.repository.files;
        let key = self.repository.key.clone();
        let mut nonces = vec![Nonce::default(); chunks.len()];
        files.platform().random().fill(nonces.as_flattened_mut());
        let seal = move || {
            Vec::from_iter(
                chunks.iter().zip(nonces).map(|(chunk, nonce)| (chunk.id, key.seal_blob(nonce, &chunk.bytes))),
            )
        };
        let (open, len_max) =
            if kind == BlobKind::Data { (&self.data, DATA_PACK_LEN) } else { (&self.trees, TREE_PACK_LEN) };
        for (id, sealed) in files.compute(seal).await {
            open.borrow_mut().add(kind, id, sealed);
            if open.borrow().len_bytes() >= len_max || open.borrow().blob_count() >= PACK_BLOBS_MAX {
                self.begin_upload(open.take());
            }
        }
        self.wait_for_uploads(UPLOADS_AT_ONCE).await
    }

    /// Returns when index files name all that was stored. No other call may be running.
    pub async fn flush(&self) -> Result<()> {
        [self.data.take(), self.trees.take()]
            .into_iter()
            .filter(|pack| pack.blob_count() > 0)
            .for_each(|pack| self.begin_upload(pack));
        self.wait_for_uploads(0).await?;
        self.write_index().await
    }

    fn begin_upload(&self, pack: PackBuilder) {
        let files = self.repository.files.clone();
        let key = self.repository.key.clone();
        let tasks = self.repository.files.platform().tasks();
        let nonce = files.random();
        self.uploads.borrow_mut().push_back(self.repository.uploads.begin(tasks, async move {
            let (bytes, indexed) = files.compute(move || pack.finish(&key, nonce)).await;
            let len = bytes.len() as u64;
            files.put(FileKind::Pack, indexed.id, bytes.into()).await.map(|()| (indexed, len))
        }));
    }

    /// Collects the uploads that have finished, and waits until at most `left_max` are still running.
    async fn wait_for_uploads(&self, left_max: usize) -> Result<()> {
        loop {
            let is_over = self.uploads.borrow().len() > left_max;
            let Some(upload) = self.uploads.borrow_mut().pop_front_if(|upload| is_over || upload.is_finished()) else {
                return Ok(());
            };
            let (pack, len) = upload.await.map_err(|_| RemoteError::Unavailable("the server is stopping".into()))??;
            self.repository.index_mut().add_pack(&pack, len);
            pack.blobs.iter().for_each(|blob| _ = self.pending.borrow_mut().remove(&(blob.kind, blob.id)));
            self.repository.unindexed.borrow_mut().push(pack);
            self.unindexed_bytes.update(|bytes| bytes + len);
            if self.is_index_due() {
                self.write_index().await?;
            }
        }
    }

    fn is_index_due(&self) -> bool {
        let blob_count: usize = self.repository.unindexed.borrow().iter().map(|pack| pack.blobs.len()).sum();
        self.unindexed_bytes.get() >= INDEXED_EVERY_BYTES
            || blob_count >= INDEX_FILE_BLOBS
            || self.repository.files.platform().clock().now() >= self.indexed.get() + INDEXED_EVERY
    }

    async fn write_index(&self) -> Result<()> {
        let Repository { files, key, unindexed, .. } = self.repository;
        self.unindexed_bytes.set(0);
        self.indexed.set(files.platform().clock().now());
        let mut taken = TakenPacks { packs: unindexed.take(), home: unindexed };
        if !taken.packs.is_empty() {
            // Without the lock, a prune may have deleted these packs.
            self.locker.require_held().await?;
            files.save(key, FileKind::Index, IndexFile { packs: taken.packs.clone() }).await?;
            taken.packs.clear();
        }
        Ok(())
    }
}

/// Gives packs back unless their index file was written: the next dataset's backup may use their blobs.
struct TakenPacks<'a> {
    packs: Vec<IndexedPack>,
    home: &'a RefCell<Vec<IndexedPack>>,
}

impl Drop for TakenPacks<'_> {
    fn drop(&mut self) {
        self.home.borrow_mut().append(&mut self.packs);
    }
}
