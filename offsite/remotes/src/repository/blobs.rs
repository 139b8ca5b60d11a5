//! An open repository: its index, and the reading of its blobs.

use std::cell::{Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::LazyLock;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use lru::LruCache;
use platform::injected::InjectedBug;
use restic::chunker::Chunk;
use restic::files::{BlobKind, FileKind, IndexFile, IndexedPack};
use restic::id::Id;
use restic::key::MasterKey;
use restic::tree::Node;

use super::files::Files;
use super::index::{Index, LocatedBlob};
use super::uploads::RunningUploads;
use crate::error::{RemoteError, Result};

/// An index file has several MiB in plain text.
const INDEX_FILES_AT_ONCE: usize = 8;
/// A prune elsewhere may replace index files between their listing and their reading.
const OPEN_ATTEMPTS: usize = 3;
/// Packs of trees are read whole and kept, unless they are longer than this.
const CACHED_PACK_LEN_MAX: u64 = 8 << 20;
const CACHED_PACKS: NonZeroUsize = NonZeroUsize::new(1024).unwrap();
const CACHED_BYTES_MAX: usize = 64 << 20;
/// One request reads over a gap of this length.
const GAP_MAX: u64 = 256 << 10;
const RANGES_AT_ONCE: usize = 8;

/// A MiB of zeroes, of which holes consist.
pub(crate) static ZEROES: LazyLock<Chunk> = LazyLock::new(|| Chunk::of(vec![0; 1 << 20].into()));

pub(crate) struct Repository {
    pub files: Files,
    pub key: MasterKey,
    index: RefCell<Index>,
    /// Why index files could not be read.
    pub problems: BTreeMap<Id, String>,
    /// Packs that reads have found damaged, until the job records them in the metadata.
    pub found_damaged: RefCell<Vec<Id>>,
    /// Packs that were written, and that no index file names yet.
    pub(super) unindexed: RefCell<Vec<IndexedPack>>,
    pub uploads: RunningUploads,
    tree_packs: RefCell<LruCache<Id, Bytes>>,
}

/// What the metadata says about packs. It must be read before the repository is opened.
#[derive(Default)]
pub(crate) struct MarkedPacks {
    pub deleting: BTreeSet<Id>,
    pub damaged: BTreeSet<Id>,
}

impl Repository {
    pub async fn open(files: &Files, key: &MasterKey, marked: &MarkedPacks) -> Result<Repository> {
        for _ in 0..OPEN_ATTEMPTS {
            if let Some((index, problems)) = read_index(files, key, marked).await? {
                return Ok(Repository {
                    files: files.clone(),
                    key: key.clone(),
                    index: RefCell::new(index),
                    problems,
                    found_damaged: RefCell::default(),
                    unindexed: RefCell::default(),
                    uploads: RunningUploads::default(),
                    tree_packs: RefCell::new(LruCache::new(CACHED_PACKS)),
                });
            }
        }
        Err(RemoteError::Unreachable(format!(
            "the remote {} lists index files that it does not have",
            files.remote.name
        )))
    }

    pub fn index(&self) -> Ref<'_, Index> {
        self.index.borrow()
    }

    pub fn index_mut(&self) -> RefMut<'_, Index> {
        self.index.borrow_mut()
    }

    /// Looks at the whole index, off the reactor. Nothing else may use the repository meanwhile.
    pub async fn study_index<T: Send + 'static>(&self, study: impl FnOnce(&Index) -> T + Send + 'static) -> T {
        let index = self.index.take();
        let (found, index) = self.files.compute(move || (study(&index), index)).await;
        self.index.replace(index);
        found
    }

    pub fn note_damaged(&self, pack: Id) {
        if self.index_mut().note_damaged(pack) {
            self.found_damaged.borrow_mut().push(pack);
        }
    }

    /// `None` if the blob is missing.
    pub fn plain_len(&self, id: Id) -> Option<u64> {
        if id == ZEROES.id {
            Some(ZEROES.bytes.len() as u64)
        } else {
            Some(self.index().find(BlobKind::Data, id)?.blob.plain_len())
        }
    }

    /// Reads and decodes a tree blob. Fails with `Damaged` if it is missing or corrupt.
    pub async fn tree(&self, id: Id) -> Result<Vec<Node>> {
        let damaged = |why: &str| RemoteError::Damaged(format!("the tree {} {why}", id.short()));
        loop {
            let found = self.index().find(BlobKind::Tree, id).ok_or_else(|| damaged("is missing"))?;
            let sealed = self.sealed_tree(found).await?;
            let key = self.key.clone();
            let open = move || restic::tree::decode(&key.open_blob(id, &sealed, found.blob.uncompressed_length)?);
            let damage = match self.files.compute(open).await {
                Ok(nodes) => return Ok(nodes),
                Err(damage) => damage,
            };
            self.note_damaged(found.pack);
            if !self.index().has_sound(BlobKind::Tree, id) {
                return Err(damaged(&format!("is damaged: {damage}")));
            }
        }
    }

    /// Reads those of the blobs that exist and are intact. Neighbours in a pack are read together.
    pub async fn read(&self, kind: BlobKind, ids: impl IntoIterator<Item = Id>) -> Result<BTreeMap<Id, Bytes>> {
        let mut ids = BTreeSet::from_iter(ids);
        let mut all = BTreeMap::new();
        if kind == BlobKind::Data && ids.remove(&ZEROES.id) {
            all.insert(ZEROES.id, ZEROES.bytes.clone());
        }
        while !ids.is_empty() {
            let mut found: Vec<LocatedBlob> =
                ids.iter().copied().filter_map(|id| self.index().find(kind, id)).collect();
            found.sort_by_key(|one| (one.pack, one.blob.offset));
            let runs = found
                .chunk_by(|one, next| one.pack == next.pack && u64::from(next.blob.offset) <= one.blob.end() + GAP_MAX);
            let read: Vec<_> =
                stream::iter(runs).map(|run| self.read_run(run)).buffered(RANGES_AT_ONCE).try_collect().await?;
            all.extend(read.into_iter().flatten());
            // A pack that has failed is known to be damaged now, and another may have the blob.
            ids.retain(|id| !all.contains_key(id) && self.index().has_sound(kind, *id));
        }
        Ok(all)
    }

    async fn read_run(&self, run: &[LocatedBlob]) -> Result<Vec<(Id, Bytes)>> {
        let pack = run[0].pack;
        let start = run[0].blob.offset;
        let end = run[run.len() - 1].blob.end();
        let bytes = self.files.get(&FileKind::Pack.path(pack), Some(start.into()..end)).await?.unwrap_or_default();
        let key = self.key.clone();
        let blobs = run.to_vec();
        let open = move |LocatedBlob { blob, .. }: LocatedBlob| {
            let sealed = bytes.get((blob.offset - start) as usize..)?.get(..blob.length as usize)?;
            Some((blob.id, Bytes::from(key.open_blob(blob.id, sealed, blob.uncompressed_length).ok()?)))
        };
        let opened: Vec<_> = self.files.compute(move || blobs.into_iter().filter_map(open).collect()).await;
        if opened.len() < run.len() {
            self.note_damaged(pack);
        }
        Ok(opened)
    }

    /// Empty if the pack is missing or too short.
    async fn sealed_tree(&self, LocatedBlob { pack, blob }: LocatedBlob) -> Result<Bytes> {
        let path = FileKind::Pack.path(pack);
        let range = blob.offset.into()..blob.end();
        if self.index().pack_len(pack) > Some(CACHED_PACK_LEN_MAX) {
            return Ok(self.files.get(&path, Some(range)).await?.unwrap_or_default());
        }
        let cached = self.tree_packs.borrow_mut().get(&pack).cloned();
        let whole = match cached {
            Some(whole) => whole,
            None => {
                let whole = self.files.get(&path, None).await?.unwrap_or_default();
                let mut cache = self.tree_packs.borrow_mut();
                cache.put(pack, whole.clone());
                while cache.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > CACHED_BYTES_MAX {
                    cache.pop_lru();
                }
                whole
            }
        };
        Ok(if range.end <= whole.len() as u64 {
            whole.slice(range.start as usize..range.end as usize)
        } else {
            Bytes::new()
        })
    }
}

/// Freeing millions of entries would hold the reactor up.
impl Drop for Repository {
    fn drop(&mut self) {
        let index = self.index.take();
        let files = self.files.clone();
        self.files.platform().tasks().spawn(async move { files.compute(move || drop(index)).await }).detach();
    }
}

/// `None` if an index file has vanished.
async fn read_index(
    files: &Files,
    key: &MasterKey,
    marked: &MarkedPacks,
) -> Result<Option<(Index, BTreeMap<Id, String>)>> {
    // List the index files before the packs, so that a pack that is written meanwhile is not mistaken for a lost one.
    let ids = files.list(FileKind::Index).await?.into_keys();
    let mut listed = files.list(FileKind::Pack).await?;
    if !files.platform().injected(InjectedBug::MarkedPacksUsed) {
        marked.deleting.iter().for_each(|pack| _ = listed.remove(pack));
    }
    let mut index = Index::new(listed, marked.damaged.clone());
    let mut problems = BTreeMap::new();
    let reads = stream::iter(ids).map(async |id| (id, files.open::<IndexFile>(key, FileKind::Index, id).await));
    let mut reads = std::pin::pin!(reads.buffered(INDEX_FILES_AT_ONCE));
    while let Some((id, read)) = reads.next().await {
        match read {
            Ok(Some(file)) => {
                let add = move || {
                    index.add_file(id, &file);
                    index
                };
                index = files.compute(add).await;
            }
            Ok(None) => return Ok(None),
            Err(RemoteError::Damaged(why)) => {
                _ = problems.insert(id, format!("{why}; restic rebuilds the index from the packs"))
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Some((index, problems)))
}
