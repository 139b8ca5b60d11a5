//! The backup of one dataset while it is made: its tree, the tree of the one before, and its checkpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{OptionFuture, try_join};
use mirror::reading::bytes::BucketSnapshot;
use platform::clock::Instant;
use proto::question::{Page, Question};
use proto::remote::archive::{LeftOut, Manifest};
use proto::remote::change::{RemoteChange, SaveCheckpoint};
use proto::remote::query::{BackupDiff, BackupSource};
use proto::remote::questions::{self, RemoteQuestion};
use proto::remote::rows::{BackupCheckpoint, ChainRow, PendingBackup};
use proto::site::questions as site_questions;
use proto::site::rows::DatasetKind;
use proto::volume::VolumeKey;
use restic::id::Id;
use restic::tree::{Node, NodeKind};
use types::ids::VolumeId;

use super::content::ContentSaver;
use crate::backup::checking;
use crate::backup::job::Job;
use crate::backup::layout::{self, REMOVED, VERSIONS};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::Repository;
use crate::repository::editor::{DirectoryHandle, Editor};
use crate::repository::writer::Writer;

/// If more objects or files cannot be read, a disk or a remote is probably away, and the dataset's backup fails.
const LEFT_OUT_MAX: usize = 1000;
const CHECKPOINT_PERIOD: Duration = Duration::from_secs(60);

pub(super) struct Draft<'a> {
    pub job: &'a Job<'a>,
    pub repository: &'a Repository,
    pub source: &'a BackupSource,
    pub manifest: Manifest,
    /// The internal snapshots of the backup before, or 0, and of this one.
    pub base: u64,
    pub snapshot: u64,
    /// Where the diff goes on.
    pub cursor: Bytes,
    pub writer: Writer<'a>,
    pub editor: Editor<'a>,
    /// The backup before. It is only read.
    pub former: Editor<'a>,
    /// What cannot be read, by the key of its row or the number of its inode.
    pub left_out: BTreeMap<Bytes, LeftOut>,
    checkpointed: Instant,
}

impl<'a> Draft<'a> {
    pub async fn open(
        job: &'a Job<'a>,
        repository: &'a Repository,
        source: &'a BackupSource,
        chain: &ChainRow,
        pending: &PendingBackup,
    ) -> Result<Draft<'a>> {
        let former = chain.last.as_ref().filter(|_| chain.base != 0).and_then(|last| Id::from_bytes(&last.tree));
        let mut checkpoint = pending.checkpoint.as_ref().filter(|checkpoint| checkpoint.base == chain.base);
        // Check that the checkpoint's tree is still complete, because restic's own prune does not know of it and may
        // have deleted its blobs.
        if let Some(tree) = checkpoint.and_then(|checkpoint| Id::from_bytes(&checkpoint.tree)) {
            let number = job.site.platform().random().next_u64() as u32 | 1 << 30;
            checking::reach(repository, tree, number, None, |_| checkpoint = None).await?;
        }
        let mut draft = Draft {
            job,
            repository,
            source,
            manifest: job.meta.ask(questions::PendingManifest(source.id)).await?.manifest.unwrap_or_default(),
            base: chain.base,
            snapshot: pending.snapshot,
            cursor: checkpoint.map(|checkpoint| checkpoint.cursor.clone()).unwrap_or_default(),
            writer: Writer::new(repository, &job.locker),
            editor: Editor::new(repository, checkpoint.map_or(former, |checkpoint| Id::from_bytes(&checkpoint.tree))),
            former: Editor::new(repository, former),
            left_out: BTreeMap::new(),
            checkpointed: job.site.clock().now(),
        };
        let root = draft.editor.root().await?;
        let earlier = draft.editor.get(root, source.id.kind().directory().as_bytes()).await?;
        let earlier: Manifest = earlier.and_then(|node| proto::decode(&node.bixi).ok()).unwrap_or_default();
        for (number, item) in (0_u64..).zip(earlier.left_out) {
            let key = item.row.as_ref().map_or_else(|| format!("earlier {number}").into(), |row| row.key.clone());
            draft.left_out.insert(key, item);
        }
        Ok(draft)
    }

    pub fn leave_out(&mut self, key: Bytes, item: LeftOut) -> Result<()> {
        if self.left_out.len() >= LEFT_OUT_MAX {
            return Err(RemoteError::Unreadable(format!("{} and {LEFT_OUT_MAX} others cannot be read", item.name)));
        }
        self.left_out.insert(key, item);
        Ok(())
    }

    pub fn diff(&self) -> BackupDiff {
        BackupDiff { bucket: self.source.id.local, from: self.base as u32, to: self.snapshot as u32 }
    }

    pub fn content(&self) -> ContentSaver<'_> {
        let snapshot = BucketSnapshot::OfBackup { bucket: self.source.id.bucket(), tick: self.snapshot };
        ContentSaver { job: self.job, writer: &self.writer, snapshot }
    }

    /// The name of the directory in the root that has the dataset's own content.
    pub fn main(&self) -> &'static str {
        self.source.id.kind().directory()
    }

    /// The dataset's directory below one in the root.
    pub async fn directory(&mut self, top: &str) -> Result<DirectoryHandle> {
        let is_main = top == self.main();
        dataset_directory(&mut self.editor, top, &self.source.name, is_main).await
    }

    /// Like `directory`, in the previous backup.
    pub async fn former_directory(&mut self, top: &str) -> Result<DirectoryHandle> {
        dataset_directory(&mut self.former, top, &self.source.name, false).await
    }

    /// Hands each page of a bucket's diff to `save`, while the next is fetched.
    pub async fn for_each_page<Q: Question<RemoteQuestion, Answer: Page>>(
        &mut self,
        question: Q,
        save: impl AsyncFn(&mut Draft<'a>, Q::Answer) -> Result<()>,
    ) -> Result<()> {
        let meta = self.job.meta;
        let fetch = async |cursor: Bytes| meta.page(question.clone(), cursor).await;
        let mut next = Some(fetch(self.cursor.clone()).await?);
        while let Some(page) = next {
            let cursor = page.next_cursor();
            let ahead = async { OptionFuture::from(cursor.clone().map(fetch)).await.transpose() };
            (next, ()) = try_join(ahead, save(self, page)).await?;
            if let Some(cursor) = cursor {
                self.reach(cursor).await?;
            }
        }
        Ok(())
    }

    /// Call it after each change, since each may load a large directory. Handles are void afterwards.
    pub async fn limit_memory(&mut self) -> Result<()> {
        if self.former.is_heavy() {
            self.former.unload().await;
        }
        if self.editor.is_heavy() {
            self.editor.save(&self.writer).await?;
        }
        Ok(())
    }

    /// Records that everything before `cursor` is in the tree, and stores a checkpoint if one is due. Directory handles
    /// are invalid afterwards.
    pub async fn reach(&mut self, cursor: Bytes) -> Result<()> {
        self.limit_memory().await?;
        if self.job.site.clock().now() < self.checkpointed + CHECKPOINT_PERIOD {
            return Ok(());
        }
        let checkpoint = BackupCheckpoint { tree: self.save().await?.0.to_vec().into(), cursor, base: self.base };
        self.job
            .meta
            .change(RemoteChange::SaveCheckpoint(SaveCheckpoint {
                chain: self.source.id,
                checkpoint,
                snapshot: self.snapshot,
            }))
            .await?;
        self.checkpointed = self.job.site.clock().now();
        Ok(())
    }

    /// Returns the root, once index files name all its blobs.
    pub async fn finish(mut self) -> Result<Id> {
        self.add_keys().await?;
        // The dataset may have a new name.
        for top in [self.main(), VERSIONS, REMOVED] {
            self.directory(top).await?;
        }
        self.save().await
    }

    /// A checkpoint gets the manifest too, for what it has left out so far.
    async fn save(&mut self) -> Result<Id> {
        self.directory(self.main()).await?;
        self.manifest.left_out = self.left_out.values().cloned().collect();
        let root = self.editor.root().await?;
        let main = self.main();
        let node = Node { bixi: proto::encode(&self.manifest), ..Node::plain(NodeKind::Dir, main) };
        self.editor.update(root, main.as_bytes(), node).await?;
        let root = self.editor.save(&self.writer).await?;
        self.writer.flush().await.map(|()| root)
    }

    /// Adds the KMS keys to the backup. They are read after the snapshot, so they include every key version that it
    /// needs. The repository's key protects them.
    async fn add_keys(&mut self) -> Result<()> {
        let meta = &self.job.site.meta;
        let id = self.source.id;
        if id.kind() != DatasetKind::Volume {
            self.manifest.kms_keys = meta.ask(site_questions::ExportKeys).await?.kms_keys;
        } else if self.manifest.description.volume.as_ref().is_some_and(|volume| volume.is_encrypted) {
            let volume = client::volume::named(&meta.0, &self.source.name).await?;
            let encryption = volume.encryption.filter(|_| volume.id == id.local).ok_or(RemoteError::SnapshotGone)?;
            let (number, key) = meta.0.volume_key(VolumeId(volume.id)).await?;
            self.manifest.volume_key = Some(VolumeKey { suite: encryption.suite, number, key: key.expose().clone() });
        }
        Ok(())
    }
}

/// Returns the dataset's directory. It is created if there is none, and given the dataset's current name. Only the main
/// one is kept while it is empty.
async fn dataset_directory(
    editor: &mut Editor<'_>,
    top: &str,
    dataset: &str,
    is_main: bool,
) -> Result<DirectoryHandle> {
    let root = editor.root().await?;
    let top = enter_or_make(editor, root, top.as_bytes()).await?;
    let name = layout::node_name(dataset);
    match editor.first(top).cloned() {
        Some(node) if node.name == name => {}
        Some(node) => editor.update(top, &node.name.clone(), Node { name: name.clone(), ..node }).await?,
        None => editor.put(top, Node { inode: is_main.into(), ..Node::plain(NodeKind::Dir, &name[..]) }).await?,
    }
    editor.enter(top, &name).await?.ok_or_else(layout::malformed)
}

/// A node of this name that is no directory is replaced.
pub(super) async fn enter_or_make(
    editor: &mut Editor<'_>,
    parent: DirectoryHandle,
    name: &[u8],
) -> Result<DirectoryHandle> {
    if let Some(directory) = editor.enter(parent, name).await? {
        return Ok(directory);
    }
    editor.put(parent, Node::plain(NodeKind::Dir, name)).await?;
    editor.enter(parent, name).await?.ok_or_else(layout::malformed)
}
