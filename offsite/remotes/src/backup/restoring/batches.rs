//! Reads the nodes below a directory with their content, in order. Many small files are fetched together and a large one in
//! parts, ahead of the code that writes them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::remote::archive::Manifest;
use restic::files::BlobKind;
use restic::id::Id;
use restic::tree::Node;
use tokio::sync::mpsc;

use crate::backup::job::Job;
use crate::backup::layout;
use crate::error::Result;
use crate::repository::blobs::{Repository, ZEROES};
use crate::repository::walk::{NodePath, Visit, Walk};

const BATCH_LEN: u64 = 16 << 20;
/// The size that a node, or a blob of zeroes, counts as in a batch.
const ENTRY_LEN: u64 = 32 << 10;
const BATCHES_AT_ONCE: usize = 4;

/// The dataset that a restore makes.
pub(super) struct Destination<'a> {
    pub job: &'a Job<'a>,
    pub repository: &'a Repository,
    pub name: &'a str,
    /// Set if a bucket is restored under another name at a feature level at which the metaserver cannot withhold its
    /// objects. The objects' ACLs are then dropped.
    pub strips_acls: bool,
    /// The number of its bucket or volume.
    pub local: u64,
    pub manifest: Manifest,
}

pub(super) struct FoundNode {
    pub path: NodePath,
    pub node: Node,
}

pub(super) enum BatchEntry {
    /// Some of a node's blobs; none for a node without content.
    Part {
        found: Rc<FoundNode>,
        blobs: Range<usize>,
    },
    LostDirectory(NodePath),
}

pub(super) struct Batch {
    pub entries: Vec<BatchEntry>,
    /// The contents of the batch's blobs, except those that are missing or damaged.
    pub blobs: BTreeMap<Id, Bytes>,
}

impl Destination<'_> {
    pub fn note_lost(&self, path: &str, consequence: &str) {
        self.job.reporter.note_problem(self.name, &format!("{path} is lost in the backup{consequence}"));
    }

    /// Hands each batch below a directory to `write`.
    pub async fn for_each_batch(
        &self,
        directory: &Node,
        mut write: impl AsyncFnMut(Batch) -> Result<()>,
    ) -> Result<()> {
        let walk = Walk::new(self.repository, directory.subtree.ok_or_else(layout::malformed)?, directory.inode);
        let planner = BatchPlanner { repository: self.repository, walk, unfinished: None };
        let (arrived, mut queue) = mpsc::channel(1);
        let reading = async move {
            let planned = stream::try_unfold(planner, async |mut planner| {
                Ok(planner.next().await?.map(|entries| (entries, planner)))
            });
            let mut batches = std::pin::pin!(
                planned.map(async |entries: Result<_>| self.fetch(entries?).await).buffered(BATCHES_AT_ONCE)
            );
            // If a batch cannot be sent, the writing half of the pipeline has failed, and it reports the error.
            while let Some(batch) = batches.try_next().await?
                && arrived.send(batch).await.is_ok()
            {}
            Ok(())
        };
        let writing = async {
            while let Some(batch) = queue.recv().await {
                write(batch).await?;
            }
            Ok(())
        };
        try_join(reading, writing).await.map(drop)
    }

    async fn fetch(&self, entries: Vec<BatchEntry>) -> Result<Batch> {
        let ids = entries.iter().flat_map(|entry| match entry {
            BatchEntry::Part { found, blobs } => &found.node.blobs()[blobs.clone()],
            BatchEntry::LostDirectory(_) => &[],
        });
        Ok(Batch { blobs: self.repository.read(BlobKind::Data, ids.copied()).await?, entries })
    }
}

struct BatchPlanner<'a> {
    repository: &'a Repository,
    walk: Walk<'a>,
    /// A node, and the first of its blobs that no batch has yet.
    unfinished: Option<(Rc<FoundNode>, usize)>,
}

impl BatchPlanner<'_> {
    async fn next(&mut self) -> Result<Option<Vec<BatchEntry>>> {
        let mut entries = Vec::new();
        let mut len = 0;
        while len < BATCH_LEN {
            len += ENTRY_LEN;
            let (found, start) = match self.unfinished.take() {
                Some(unfinished) => unfinished,
                None => match self.walk.next().await? {
                    Some(Visit::Node(path, node)) => (Rc::new(FoundNode { path, node: *node }), 0),
                    Some(Visit::LostDirectory(path)) => {
                        entries.push(BatchEntry::LostDirectory(path));
                        continue;
                    }
                    None => break,
                },
            };
            let ids = found.node.blobs();
            let mut end = start;
            while end < ids.len() && (len < BATCH_LEN || end == start) {
                len += self.repository.plain_len(ids[end]).filter(|_| ids[end] != ZEROES.id).unwrap_or(ENTRY_LEN / 32);
                end += 1;
            }
            self.unfinished = (end < ids.len()).then(|| (Rc::clone(&found), end));
            entries.push(BatchEntry::Part { found, blobs: start..end });
        }
        Ok((!entries.is_empty()).then_some(entries))
    }
}
