//! Reads the bytes of objects and files from a snapshot, cuts them into blobs, and stores those that are new.

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::reading::bytes::{BucketSnapshot, of_bucket};
use proto::site::content::Source;
use restic::chunker::{self, Chunk};
use restic::files::BlobKind;
use restic::id::Id;

use crate::backup::job::Job;
use crate::error::{RemoteError, Result};
use crate::repository::blobs::ZEROES;
use crate::repository::writer::Writer;

/// Bytes that are read at once: of many short runs together, or of a long one.
const BATCH_LEN: u64 = 8 << 20;
const BATCH_SOURCES: usize = 256;
const BATCHES_AT_ONCE: usize = 4;

/// A part of the content of a file.
pub(super) enum Segment {
    /// Content that the previous backup already has, as these blobs.
    Stored(Vec<Id>),
    /// A run of bytes that still has to be read. It is split into blobs independently of its neighbours.
    Unread(Vec<Source>),
    Zeroes(u64),
}

/// The content of an object or file.
pub(super) struct Content {
    /// Its key or name, for an error.
    pub name: String,
    pub segments: Vec<Segment>,
}

pub(super) struct ContentSaver<'a> {
    pub job: &'a Job<'a>,
    pub writer: &'a Writer<'a>,
    pub snapshot: BucketSnapshot,
}

#[derive(Clone, Copy)]
struct Run<'a> {
    name: &'a str,
    sources: &'a [Source],
}

impl Run<'_> {
    fn len(&self) -> u64 {
        self.sources.iter().map(|source| source.len).sum()
    }
}

impl ContentSaver<'_> {
    /// Stores the contents, and returns the blob ids of each, or `None` for one that cannot be read.
    pub async fn save(&self, contents: &[Content]) -> Result<Vec<Option<Vec<Id>>>> {
        let runs = contents.iter().flat_map(|content| {
            let unread = content
                .segments
                .iter()
                .filter_map(|segment| if let Segment::Unread(sources) = segment { Some(sources) } else { None });
            unread.map(|sources| Run { name: &content.name, sources })
        });
        let saved = stream::iter(batches(runs)).map(|batch| self.save_batch(batch)).buffered(BATCHES_AT_ONCE);
        let mut saved = saved.try_collect::<Vec<_>>().await?.into_iter().flatten();
        let mut all = Vec::new();
        for content in contents {
            let mut blobs = Vec::new();
            let mut is_whole = true;
            for segment in &content.segments {
                match segment {
                    Segment::Stored(stored) => blobs.extend(stored),
                    Segment::Unread(_) => match saved.next().expect("each run has a result") {
                        Some(ids) => blobs.extend(ids),
                        None => is_whole = false,
                    },
                    Segment::Zeroes(len) => blobs.extend(save_zeroes(self.writer, *len).await?),
                }
            }
            all.push(is_whole.then_some(blobs));
        }
        Ok(all)
    }

    async fn save_batch(&self, runs: Vec<Run<'_>>) -> Result<Vec<Option<Vec<Id>>>> {
        if let [run] = runs[..] {
            return Ok(vec![self.save_if_readable(run).await?]);
        }
        let sources = Vec::from_iter(runs.iter().flat_map(|run| run.sources).copied());
        let mut bytes = match self.read(&sources).await {
            // Retry the runs one by one, so that only the unreadable one is left out.
            Err(RemoteError::Unreadable(_)) => {
                return stream::iter(runs).then(|run| self.save_if_readable(run)).try_collect().await;
            }
            read => read?,
        };
        let parts = Vec::from_iter(runs.iter().map(|run| bytes.split_to(run.len() as usize)));
        let chunks: Vec<Vec<Chunk>> =
            self.job.files.compute(move || parts.iter().map(chunker::cut_all).collect()).await;
        let ids = chunks.iter().map(|chunks| Some(chunks.iter().map(|chunk| chunk.id).collect())).collect();
        self.writer.store(BlobKind::Data, chunks.concat()).await.map(|()| ids)
    }

    async fn save_if_readable(&self, run: Run<'_>) -> Result<Option<Vec<Id>>> {
        match self.save_run(run).await {
            Err(RemoteError::Unreadable(why)) => {
                tracing::warn!(why, "a backup leaves something out");
                Ok(None)
            }
            saved => saved.map(Some),
        }
    }

    /// The chunks of one window are stored while the next is read and cut.
    async fn save_run(&self, run: Run<'_>) -> Result<Vec<Id>> {
        let mut ids = Vec::new();
        let mut unstored = Vec::new();
        let mut rest = Bytes::new();
        let mut left = run.len();
        for window in windows(run.sources) {
            left -= window.iter().map(|source| source.len).sum::<u64>();
            let cutting = async {
                let read = self.read(&window).await.map_err(|error| match error {
                    RemoteError::Unreadable(why) => {
                        RemoteError::Unreadable(format!("{} cannot be read: {why}", run.name))
                    }
                    error => error,
                })?;
                let cut = move || {
                    let bytes = if rest.is_empty() { read } else { [rest, read].concat().into() };
                    if left == 0 { (chunker::cut_all(&bytes), Bytes::new()) } else { chunker::cut_some(&bytes) }
                };
                Ok(self.job.files.compute(cut).await)
            };
            ((unstored, rest), ()) = try_join(cutting, self.writer.store(BlobKind::Data, unstored)).await?;
            ids.extend(unstored.iter().map(|chunk| chunk.id));
        }
        self.writer.store(BlobKind::Data, unstored).await.map(|()| ids)
    }

    async fn read(&self, sources: &[Source]) -> Result<Bytes> {
        let bytes = of_bucket(self.job.site, self.snapshot, sources).await?;
        assert_eq!(
            bytes.len() as u64,
            sources.iter().map(|source| source.len).sum::<u64>(),
            "a read returns all its bytes"
        );
        self.job.reporter.add_done(bytes.len() as u64);
        Ok(bytes)
    }
}

pub(super) async fn save_zeroes(writer: &Writer<'_>, len: u64) -> Result<Vec<Id>> {
    let whole_count = len as usize / ZEROES.bytes.len();
    let rest_len = len as usize % ZEROES.bytes.len();
    let rest = (rest_len > 0).then(|| Chunk::of(ZEROES.bytes.slice(..rest_len)));
    let ids = std::iter::repeat_n(ZEROES.id, whole_count).chain(rest.as_ref().map(|chunk| chunk.id)).collect();
    writer
        .store(BlobKind::Data, (whole_count > 0).then(|| ZEROES.clone()).into_iter().chain(rest).collect())
        .await
        .map(|()| ids)
}

/// A long run is a batch of its own.
fn batches<'a>(runs: impl Iterator<Item = Run<'a>>) -> Vec<Vec<Run<'a>>> {
    let mut all = Vec::<Vec<Run<'a>>>::new();
    let mut len = 0;
    let mut source_count = 0;
    for run in runs {
        (len, source_count) = (len + run.len(), source_count + run.sources.len());
        match all.last_mut() {
            Some(last) if len <= BATCH_LEN && source_count <= BATCH_SOURCES => last.push(run),
            _ => {
                all.push(vec![run]);
                (len, source_count) = (run.len(), run.sources.len());
            }
        }
    }
    all
}

/// Splits and joins the sources into reads. This is lazy, so that a source of 5 TiB is not split in advance.
fn windows(sources: &[Source]) -> impl Iterator<Item = Vec<Source>> {
    let parts = sources.iter().flat_map(|whole| {
        let part =
            |skipped| Source { offset: whole.offset + skipped, len: BATCH_LEN.min(whole.len - skipped), ..*whole };
        (0..whole.len).step_by(BATCH_LEN as usize).map(part)
    });
    let mut parts = parts.peekable();
    std::iter::from_fn(move || {
        let mut window = Vec::new();
        let mut len = 0;
        while let Some(part) = parts.next_if(|part| len + part.len <= BATCH_LEN && window.len() < BATCH_SOURCES) {
            len += part.len;
            window.push(part);
        }
        (!window.is_empty()).then_some(window)
    })
}
