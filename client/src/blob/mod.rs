//! Blobs: the bytes of an object, a part or a run of a file, streamed into chunks and out of them.
//!
//! A blob has no name. It exists once the object or file layer has sent the writer's result in a command.

pub(crate) mod body;
mod cipher;
pub(crate) mod file_content;
pub mod reader;
pub mod remote;
pub mod writer;

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::cold_reads::CacheUse;
use proto::meta::NewBody;
use proto::tree::query::FileMap;
use types::ids::Partition;
use types::redundancy::Redundancy;

use self::writer::BlobWriter;
use crate::chunk::packer::Packer;
use crate::chunk::reader::{ChunkReader, ReadError};
use crate::chunk::writer::{ChunkWriter, Pin};
use crate::error::ObjectError;
use crate::meta::MetaClient;
use crate::redundancy;

/// How new bodies are stored.
#[derive(Clone, Copy, Debug)]
pub struct BlobConfig {
    /// Redundancy of large data; small data gets enough copies to survive as many losses.
    pub policy: Redundancy,
    /// Bodies up to this many bytes are stored inline in the command; 0 = none.
    pub inline_max: usize,
    /// Logical bytes of one append of large data.
    pub append_unit: usize,
    /// The blobs of a larger object are looked up one by one as they are read. An object has up to one extent for each append.
    pub blobs_up_to_size: u64,
}

impl BlobConfig {
    /// Defaults for a policy, with `metadata_copies` replicas of the metadata: bodies are inlined
    /// only if the metadata has at least as many copies as they ask for.
    pub fn new(policy: Redundancy, metadata_copies: usize) -> BlobConfig {
        let inline = metadata_copies >= policy.small().policy.shards();
        BlobConfig {
            policy,
            inline_max: if inline { 8 << 10 } else { 0 },
            append_unit: 1 << 20,
            blobs_up_to_size: 1 << 30,
        }
    }
}

/// The blob layer of one reactor. Cheap to clone, not `Send`.
#[derive(Clone)]
pub struct Blobs(Rc<BlobContext>);

struct BlobContext {
    meta: MetaClient,
    writer: ChunkWriter,
    packer: Packer,
    reader: ChunkReader,
    config: Cell<BlobConfig>,
}

impl Blobs {
    pub fn new(meta: MetaClient, writer: ChunkWriter, reader: ChunkReader, config: BlobConfig) -> Blobs {
        let packer = Packer::new(writer.clone());
        Blobs(Rc::new(BlobContext { meta, writer, packer, reader, config: Cell::new(config) }))
    }

    /// The settings of what is written now.
    pub fn config(&self) -> BlobConfig {
        self.0.config.get()
    }

    /// Starts a worker that applies changes of the cluster's redundancy to new writes.
    pub fn follow_policy(&self) {
        let this = self.clone();
        redundancy::follow(&self.0.meta, "object-redundancy", move |policy| {
            this.0.config.set(BlobConfig { policy, ..this.config() });
            this.0.writer.keep_only(policy);
        });
    }

    /// Appends nothing more to the open chunks, so that what failed writes have left in them can be reclaimed.
    pub fn release_chunks(&self) {
        self.0.writer.release_chunks(|_| true);
    }

    pub fn reader(&self) -> &ChunkReader {
        &self.0.reader
    }

    /// The bytes of a map that begins at `start`; holes read as zeroes. Like the next function, it fills no cache of cold data.
    #[boxed(?Send)]
    pub async fn read_map(&self, start: u64, map: &FileMap) -> Result<Bytes, ReadError> {
        file_content::fetch(&self.0.reader, start, map, CacheUse::NoFill).await
    }

    /// A range of a blob as it is stored, wherever it lies now.
    #[boxed(?Send)]
    pub async fn read_blob(&self, partition: Partition, blob: u64, range: Range<u64>) -> Result<Bytes, ReadError> {
        reader::read_anywhere(&self.0.reader, partition, blob, range).await
    }

    /// Stores bytes that will be at `offset` of a file. Only the beginning of a file may travel inside its command.
    pub(crate) async fn store_run(
        &self,
        partition: Partition,
        offset: u64,
        parts: &[Bytes],
    ) -> Result<(NewBody, Vec<Pin>), ObjectError> {
        let mut writer = BlobWriter::new(self, partition);
        writer.inline_max = (writer.inline_max as u64).saturating_sub(offset) as usize;
        for part in parts {
            writer.write(part.clone()).await?;
        }
        writer.finish().await
    }
}
