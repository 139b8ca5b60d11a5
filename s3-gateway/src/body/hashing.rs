//! Computes all hashes a body needs in one pass.
//!
//! Small bodies are hashed inline. Large ones are hashed on the hashing pool while their bytes go on to the disks, and
//! may lag behind them, so that neither waits for the other. MD5 of all
//! bodies that are there at the same time runs in parallel SIMD lanes ([`Md5Queue`]): one alone makes about 500 MiB/s,
//! eight together 2,800.
//!
//! Invariant: of a body at most one job is in flight and at most [`LAG_BATCHES`] batches wait behind it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use crypto::hash::{Sha1, Sha256};
use crypto::md5_lanes::{self, LANES};
use platform::Platform;
use platform::tasks::TaskHandle;
use tokio::sync::{mpsc, oneshot};
use types::checksum::Crc;

use crate::errors::{Code, S3Result};
use crate::protocol::checksum::ChecksumKind;

/// Batches of one body that may wait for their hashes.
const LAG_BATCHES: usize = 8;
/// Bounds the overhead of a body that arrives in tiny pieces.
const JOB_PIECES_MAX: usize = 1024;
/// Batches that one job takes if they are waiting.
const JOB_BATCHES: usize = 4;
pub const JOB_LEN: usize = 256 << 10;
/// Bodies up to this many bytes are hashed in place.
const IN_PLACE_MAX: usize = 128 << 10;

pub struct Hashes {
    md5: Option<md5_lanes::Stream>,
    others: OtherHashes,
}

/// The hashes other than MD5, which are not batched across bodies.
#[derive(Default)]
struct OtherHashes {
    sha256: Option<Sha256>,
    sha1: Option<Sha1>,
    crc: Option<Crc>,
}

#[derive(Default, Debug)]
pub struct Digests {
    /// For ETag and Content-MD5.
    pub md5: Option<[u8; 16]>,
    /// For x-amz-content-sha256.
    pub sha256: Option<[u8; 32]>,
    /// The checksum of the kind that the request has announced.
    pub checksum: Option<(ChecksumKind, Vec<u8>)>,
}

/// The hashes to compute: `md5` for an ETag, `sha256` for a signed payload, and a checksum of this `kind`.
pub struct WantedHashes {
    pub md5: bool,
    pub sha256: bool,
    pub kind: Option<ChecksumKind>,
}

impl Hashes {
    /// For bytes that no signature covers.
    pub fn for_etag(kind: Option<ChecksumKind>) -> Hashes {
        Hashes::new(WantedHashes { md5: true, sha256: false, kind })
    }

    pub fn new(WantedHashes { md5, sha256, kind }: WantedHashes) -> Hashes {
        let others = OtherHashes {
            sha256: (sha256 || kind == Some(ChecksumKind::Sha256)).then(Sha256::new),
            sha1: (kind == Some(ChecksumKind::Sha1)).then(Sha1::new),
            crc: kind.and_then(ChecksumKind::crc).map(Crc::new),
        };
        Hashes { md5: md5.then(md5_lanes::Stream::default), others }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        self.others.update(bytes);
    }

    /// Finishes the hashes and returns their digests. `kind` must be what [`Hashes::new`] was given.
    pub fn finish(self, kind: Option<ChecksumKind>) -> Digests {
        Digests { md5: self.md5.map(md5_lanes::Stream::finish), ..self.others.finish(kind) }
    }
}

impl OtherHashes {
    fn any(&self) -> bool {
        self.sha256.is_some() || self.sha1.is_some() || self.crc.is_some()
    }

    fn update(&mut self, bytes: &[u8]) {
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(bytes);
        }
        if let Some(sha1) = &mut self.sha1 {
            sha1.update(bytes);
        }
        if let Some(crc) = &mut self.crc {
            crc.update(bytes);
        }
    }

    fn finish(self, kind: Option<ChecksumKind>) -> Digests {
        let sha256 = self.sha256.map(Sha256::finish);
        let checksum = kind.and_then(|kind| {
            let raw = match kind {
                ChecksumKind::Sha256 => sha256?.to_vec(),
                ChecksumKind::Sha1 => self.sha1?.finish().to_vec(),
                ChecksumKind::Crc32 | ChecksumKind::Crc32c | ChecksumKind::Crc64Nvme => self.crc?.finish(),
            };
            Some((kind, raw))
        });
        Digests { md5: None, sha256, checksum }
    }
}

/// Batches MD5 across the bodies of a gateway. One pool thread takes up to [`LANES`] waiting jobs at a time; jobs that
/// arrive meanwhile form its next batch, so batches grow with load. A second thread helps when more jobs wait than fit
/// a batch.
#[derive(Clone, Default)]
pub struct Md5Queue(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    works: VecDeque<Md5Work>,
    threads: usize,
}

struct Md5Work {
    stream: md5_lanes::Stream,
    pieces: Vec<Bytes>,
    done: oneshot::Sender<md5_lanes::Stream>,
}

impl Md5Queue {
    /// Adds `pieces` to a hash. Returns `None` if the process is shutting down.
    async fn update(
        &self,
        platform: &Platform,
        stream: md5_lanes::Stream,
        pieces: Vec<Bytes>,
    ) -> Option<md5_lanes::Stream> {
        let (done, answer) = oneshot::channel();
        if self.push(Md5Work { stream, pieces, done }) {
            // A separate task, because it also runs the jobs of other bodies, even if this future is dropped.
            let queue = self.clone();
            let pool = platform.hashing_pool().clone();
            platform.tasks().spawn(async move { pool.run(move || queue.work()).await });
        }
        answer.await.ok()
    }

    /// Queues a job. Returns whether another thread should start.
    fn push(&self, work: Md5Work) -> bool {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.works.push_back(work);
        let helps = waiting.works.len() > LANES * waiting.threads;
        waiting.threads += usize::from(helps);
        helps
    }

    fn work(&self) {
        loop {
            let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let count = waiting.works.len().min(LANES);
            let mut works: Vec<Md5Work> = waiting.works.drain(..count).collect();
            waiting.threads -= usize::from(works.is_empty());
            drop(waiting);
            if works.is_empty() {
                return;
            }
            let mut streams: Vec<md5_lanes::Stream> =
                works.iter_mut().map(|work| std::mem::take(&mut work.stream)).collect();
            let pieces: Vec<Vec<&[u8]>> =
                works.iter().map(|work| work.pieces.iter().map(Bytes::as_ref).collect()).collect();
            let mut jobs: Vec<md5_lanes::Job<'_>> =
                streams.iter_mut().zip(&pieces).map(|(stream, pieces)| md5_lanes::Job { stream, pieces }).collect();
            md5_lanes::update_all(&mut jobs);
            for (work, stream) in works.into_iter().zip(streams) {
                // The request may have been cancelled.
                let _ = work.done.send(stream);
            }
        }
    }
}

/// Hashes a stream: inline if it is small, else on the hashing pool.
pub struct HashPipeline {
    platform: Platform,
    queue: Md5Queue,
    kind: Option<ChecksumKind>,
    /// The running hashes; `None` once they have been handed to the hashing task.
    hashes: Option<Hashes>,
    task: Option<HashingTask>,
    batch: Vec<Bytes>,
    batch_len: usize,
}

/// Runs the jobs of one stream in order, and returns the hashes when `batches` is dropped.
struct HashingTask {
    batches: mpsc::Sender<Vec<Bytes>>,
    hashes: TaskHandle<Option<Hashes>>,
}

impl HashPipeline {
    pub fn new(platform: &Platform, queue: &Md5Queue, hashes: Hashes, kind: Option<ChecksumKind>) -> HashPipeline {
        let platform = platform.clone();
        let queue = queue.clone();
        HashPipeline { platform, queue, kind, hashes: Some(hashes), task: None, batch: Vec::new(), batch_len: 0 }
    }

    /// Adds bytes; waits only if hashing lags too far behind.
    pub async fn update(&mut self, bytes: &Bytes) -> S3Result<()> {
        self.batch_len += bytes.len();
        self.batch.push(bytes.clone());
        if self.batch_len >= JOB_LEN || self.batch.len() >= JOB_PIECES_MAX { self.send_batch().await } else { Ok(()) }
    }

    /// Hashes what waits for a full batch, so that it is no longer held.
    pub async fn flush(&mut self) -> S3Result<()> {
        if self.batch.is_empty() { Ok(()) } else { self.send_batch().await }
    }

    pub async fn finish(mut self) -> S3Result<Digests> {
        if self.batch_len > IN_PLACE_MAX {
            self.send_batch().await?;
        }
        if let Some(HashingTask { batches, hashes }) = self.task {
            drop(batches);
            self.hashes = hashes.await.ok().flatten();
        }
        let mut hashes = self.hashes.ok_or(Code::ServiceUnavailable)?;
        for bytes in &self.batch {
            hashes.update(bytes);
        }
        Ok(hashes.finish(self.kind))
    }

    async fn send_batch(&mut self) -> S3Result<()> {
        if let Some(hashes) = self.hashes.take() {
            let (batches, received) = mpsc::channel(LAG_BATCHES);
            let work = hash_batches(self.platform.clone(), self.queue.clone(), hashes, received);
            self.task = Some(HashingTask { batches, hashes: self.platform.tasks().spawn(work) });
        }
        self.batch_len = 0;
        let task = self.task.as_ref().ok_or(Code::InternalError)?;
        task.batches.send(std::mem::take(&mut self.batch)).await.map_err(|_| Code::ServiceUnavailable.into())
    }
}

/// Returns `None` if the process is shutting down.
async fn hash_batches(
    platform: Platform,
    queue: Md5Queue,
    mut hashes: Hashes,
    mut batches: mpsc::Receiver<Vec<Bytes>>,
) -> Option<Hashes> {
    let mut job = Vec::new();
    while batches.recv_many(&mut job, JOB_BATCHES).await > 0 {
        let pieces: Vec<Bytes> = job.drain(..).flatten().collect();
        let Hashes { md5, mut others } = hashes;
        let side_by_side = async {
            match md5 {
                Some(stream) => queue.update(&platform, stream, pieces.clone()).await.map(Some),
                None => Some(None),
            }
        };
        let alone = async {
            if !others.any() {
                return others;
            }
            let pieces = pieces.clone();
            let hash = move || {
                pieces.iter().for_each(|piece| others.update(piece));
                others
            };
            platform.hashing_pool().run(hash).await
        };
        let (md5, others) = tokio::join!(side_by_side, alone);
        hashes = Hashes { md5: md5?, others };
    }
    Some(hashes)
}

#[cfg(test)]
mod tests {
    use super::{HashPipeline, Hashes, JOB_LEN, Md5Queue, WantedHashes};
    use crate::protocol::checksum::ChecksumKind;
    use bytes::Bytes;
    use crypto::hash::{md5, sha256};

    #[test]
    fn pieces_on_the_blocking_pool_hash_like_the_whole() {
        for len in [0, 1, 100_000, JOB_LEN, 3 * JOB_LEN + 17] {
            let data: Vec<u8> = (0..len).map(|index| (index * 7 % 251) as u8).collect();
            let copy = Bytes::from(data.clone());
            let digests = platform::run(|platform| async move {
                let hashes = Hashes::new(WantedHashes { md5: true, sha256: true, kind: Some(ChecksumKind::Crc32) });
                let queue = Md5Queue::default();
                let mut pipeline = HashPipeline::new(&platform, &queue, hashes, Some(ChecksumKind::Crc32));
                for start in (0..copy.len()).step_by(50_000) {
                    let piece = copy.slice(start..copy.len().min(start + 50_000));
                    pipeline.update(&piece).await.unwrap();
                }
                pipeline.finish().await.unwrap()
            });
            assert_eq!(digests.md5, Some(md5(&data)));
            assert_eq!(digests.sha256, Some(sha256(&data)));
            let crc = types::checksum::crc32(&data).to_be_bytes().to_vec();
            assert_eq!(digests.checksum, Some((ChecksumKind::Crc32, crc)));
        }
    }

    #[test]
    fn many_bodies_at_once_and_bodies_given_up_do_not_disturb_each_other() {
        let bodies: Vec<Bytes> = (0..40usize)
            .map(|number| (0..JOB_LEN + number * 40_013).map(|index| (index * (number + 3) % 251) as u8).collect())
            .collect();
        let expected: Vec<_> = bodies.iter().map(|body| Some(md5(body))).collect();
        let found = platform::run(|platform| async move {
            let queue = Md5Queue::default();
            let tasks: Vec<_> = bodies
                .into_iter()
                .enumerate()
                .map(|(number, body)| {
                    let mut pipeline = HashPipeline::new(&platform, &queue, Hashes::for_etag(None), None);
                    platform.tasks().spawn(async move {
                        for start in (0..body.len()).step_by(65_536) {
                            pipeline.update(&body.slice(start..body.len().min(start + 65_536))).await.unwrap();
                        }
                        if number % 5 == 0 { None } else { pipeline.finish().await.unwrap().md5 }
                    })
                })
                .collect();
            let mut found = Vec::new();
            for task in tasks {
                found.push(task.await.unwrap());
            }
            found
        });
        for (number, (found, expected)) in found.iter().zip(&expected).enumerate() {
            assert_eq!(found, if number % 5 == 0 { &None } else { expected }, "{number}");
        }
    }
}
