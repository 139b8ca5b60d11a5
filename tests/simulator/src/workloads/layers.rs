//! The handles through which workloads and checkers use the client library.

use client::chunk::reader::ChunkReader;
use client::chunk::shards::Shards;
use client::chunk::writer::ChunkWriter;
use client::meta::MetaClient;
use client::object::Objects;

/// The layers of a process that stores objects.
#[derive(Clone)]
pub struct Layers {
    pub meta: MetaClient,
    pub shards: Shards,
    pub writer: ChunkWriter,
    pub reader: ChunkReader,
    pub objects: Objects,
}
