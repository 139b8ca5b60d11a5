//! Computes all hashes a body needs in one pass.
//!
//! Small bodies are hashed inline. Large ones are hashed on the hashing pool while their bytes go on to the disks, and may lag behind them,
//! so that neither waits for the other. MD5 of all bodies that are there at the same time runs in parallel SIMD lanes ([`Md5Queue`]).

use bytes::Bytes;
use crypto::hash::{Sha1, Sha256};
use crypto::md5_lanes;
use platform::Platform;
use platform::tasks::TaskHandle;
use tokio::sync::mpsc;
use types::checksum::Crc;

use super::md5_queue::{Md5Queue, QueuedBody};
use crate::errors::{Code, S3Result};
use crate::protocol::checksum::ChecksumKind;

/// The bytes of one body that may wait for their hashes.
const LAG_LEN: usize = 2 << 20;
/// The same for MD5 of a body whose appends in flight hold these bytes anyway.
const HELD_LAG_LEN: usize = 4 << 20;
/// A body that lags too far catches up by this much. As much may also be left at its end, while its last appends are in flight.
const CATCH_UP_LEN: usize = 1 << 20;
/// Bounds the overhead of a body that arrives in tiny pieces.
const JOB_PIECES_MAX: usize = 1024;
/// Batches that one job of the other hashes takes if they are waiting.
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

/// Hashes a stream: inline if it is small, else on the hashing pool.
pub struct HashPipeline {
    platform: Platform,
    queue: Md5Queue,
    kind: Option<ChecksumKind>,
    /// The hashes that have not been handed to `queued` and `task`.
    hashes: Hashes,
    queued: Option<QueuedBody>,
    md5_lag_len: usize,
    task: Option<HashingTask>,
    batch: Vec<Bytes>,
    batch_len: usize,
}

/// Runs the other hashes of one stream, and returns them when `batches` is dropped.
struct HashingTask {
    batches: mpsc::Sender<Vec<Bytes>>,
    hashes: TaskHandle<OtherHashes>,
}

impl HashPipeline {
    pub fn new(platform: &Platform, queue: &Md5Queue, hashes: Hashes, kind: Option<ChecksumKind>) -> HashPipeline {
        HashPipeline {
            platform: platform.clone(),
            queue: queue.clone(),
            kind,
            hashes,
            queued: None,
            md5_lag_len: LAG_LEN,
            task: None,
            batch: Vec::new(),
            batch_len: 0,
        }
    }

    /// Says that the same bytes stay in memory until they are stored, so MD5 may lag further and fill more lanes.
    pub fn share_bytes_with_writer(&mut self) {
        self.md5_lag_len = HELD_LAG_LEN;
    }

    /// Adds bytes; waits only if hashing lags too far behind.
    pub async fn update(&mut self, bytes: &Bytes) -> S3Result<()> {
        self.batch_len += bytes.len();
        self.batch.push(bytes.clone());
        if self.batch_len >= JOB_LEN {
            return self.send_batch().await;
        }
        if self.batch.len() >= JOB_PIECES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Hashes what waits for a full batch or for other bodies, so that it is no longer held.
    pub async fn flush(&mut self) -> S3Result<()> {
        if !self.batch.is_empty() {
            self.send_batch().await?;
        }
        if let Some(queued) = &self.queued {
            queued.catch_up(0).await;
        }
        Ok(())
    }

    /// Says that no more bytes come. Until [`HashPipeline::finish`], the last ones are hashed if other bodies take them along.
    pub async fn end(&mut self) -> S3Result<()> {
        if self.batch_len > IN_PLACE_MAX {
            self.send_batch().await?;
        }
        if let Some(queued) = &self.queued {
            queued.catch_up(CATCH_UP_LEN).await;
        }
        Ok(())
    }

    pub async fn finish(mut self) -> S3Result<Digests> {
        self.end().await?;
        if let Some(queued) = self.queued {
            self.hashes.md5 = Some(queued.finish().await);
        }
        if let Some(HashingTask { batches, hashes }) = self.task {
            drop(batches);
            self.hashes.others = hashes.await.map_err(|_| Code::ServiceUnavailable)?;
        }
        for bytes in &self.batch {
            self.hashes.update(bytes);
        }
        Ok(self.hashes.finish(self.kind))
    }

    async fn send_batch(&mut self) -> S3Result<()> {
        if let Some(stream) = self.hashes.md5.take() {
            self.queued = Some(self.queue.enter(&self.platform, stream));
        }
        if self.hashes.others.any() {
            let (batches, received) = mpsc::channel(LAG_LEN / JOB_LEN - JOB_BATCHES);
            let work = hash_batches(self.platform.clone(), std::mem::take(&mut self.hashes.others), received);
            self.task = Some(HashingTask { batches, hashes: self.platform.tasks().spawn(work) });
        }
        self.batch_len = 0;
        let batch = std::mem::take(&mut self.batch);
        let lagging = self.queued.as_ref().filter(|queued| queued.add(&batch) > self.md5_lag_len);
        if let Some(task) = &self.task {
            task.batches.send(batch).await.map_err(|_| Code::ServiceUnavailable)?;
        }
        if let Some(queued) = lagging {
            queued.catch_up(self.md5_lag_len - CATCH_UP_LEN).await;
        }
        Ok(())
    }
}

async fn hash_batches(
    platform: Platform,
    mut hashes: OtherHashes,
    mut batches: mpsc::Receiver<Vec<Bytes>>,
) -> OtherHashes {
    let mut next = Vec::new();
    while batches.recv_many(&mut next, JOB_BATCHES).await > 0 {
        let pieces = Vec::from_iter(next.drain(..).flatten());
        let hash = move || {
            pieces.iter().for_each(|piece| hashes.update(piece));
            hashes
        };
        hashes = platform.hashing_pool().run(hash).await;
    }
    hashes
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
