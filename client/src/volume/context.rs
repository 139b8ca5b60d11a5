//! The handles that a process needs to attach volumes and open snapshots.

use crate::chunk::reader::ChunkReader;
use crate::chunk::shards::Shards;
use crate::meta::MetaClient;

/// A process's access to metadata and chunks, and its name as an owner.
#[derive(Clone)]
pub struct VolumeContext {
    pub meta: MetaClient,
    pub shards: Shards,
    pub reader: ChunkReader,
    /// Names this process in the rows of its volumes. A volume that is attached under the same name is taken over
    /// without force, because its owner was this process before a restart.
    pub owner: String,
}
