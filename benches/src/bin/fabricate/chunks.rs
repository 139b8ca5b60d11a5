//! Full, sealed chunks. They go through a chunk's real life: granted to a session, referred to by an object, sealed and
//! released. So deleting one of the objects `chunks/N` deletes its chunks and their shards. Their rows then get the
//! result of a compression, so that no job tries to read them.

use std::collections::BTreeMap;

use metaserver::server::placement::topology::{self, Candidate};
use platform::random::Random;
use proto::chunk::ShardName;
use proto::keys;
use proto::meta::{ChunkEntry, EndSession, GrantChunks, NewBody, PlannedChunk, RegisterSession, SealChunk};
use proto::operations::Body;
use proto::outcome::Registered;
use proto::rows::{ClusterRow, DiskRow, ExtentRow, Frames, ShardRow};
use types::ids::ChunkId;
use types::redundancy::Redundancy;

use crate::Fallible;
use crate::commands::{CommandBatch, Commands};

/// With chunks of 128 MiB, an object has 4 GiB.
const CHUNKS_PER_OBJECT: u64 = 32;
/// Sets of disks that are planned; further chunks repeat them. Planning costs more than all else that a chunk needs.
const PLACEMENTS_MAX: u64 = 4096;
/// A compressed chunk keeps this part of its size.
const COMPRESSED_SHARE: u64 = 3;
const FRAME_SIZE: u32 = 64 << 10;

/// The shards of the new chunks.
pub struct PlacedShards {
    /// The length of each shard in bytes.
    pub len_bytes: u64,
    /// By the number of their disk, in order of placement.
    pub by_disk: BTreeMap<u64, Vec<ShardName>>,
}

/// Adds `count` chunks of the cluster's redundancy and capacity.
pub fn add(commands: &mut Commands, random: &Random, count: u64, compresses: bool) -> Fallible<PlacedShards> {
    let cluster = commands.cluster()?;
    let policy = cluster.redundancy.policy().ok_or("the cluster has no valid redundancy")?;
    let planned = plan(policy, &commands.numbered(keys::table::DISK)?, random, count.min(PLACEMENTS_MAX))?;
    let mut planned = planned.iter().cycle().cloned();
    let register = Body::RegisterSession(RegisterSession {
        name: "fabricate".into(),
        nonce: random.next_u64(),
        known_level: proto::level::CURRENT,
    });
    let session = commands.batch(|batch| batch.apply(register))?.read::<Registered>().id;
    let logical_len = cluster.chunk_capacity;
    let stored_len = if compresses { logical_len / COMPRESSED_SHARE } else { logical_len };
    let frames = Frames { logical_len, stored_len, frame_size: FRAME_SIZE, table_crc: random.next_u64() };
    let mut writer = Writer {
        session,
        written_len: policy.shard_len(logical_len, cluster.cell_size),
        frames: compresses.then_some(frames),
        placed: PlacedShards { len_bytes: policy.shard_len(stored_len, cluster.cell_size), by_disk: BTreeMap::new() },
        cluster,
    };
    for object in 0..count.div_ceil(CHUNKS_PER_OBJECT) {
        let chunks_count = CHUNKS_PER_OBJECT.min(count - object * CHUNKS_PER_OBJECT);
        let chunks = planned.by_ref().take(chunks_count as usize).collect();
        commands.batch(|batch| writer.store_object(batch, object, chunks))?;
    }
    commands.batch(|batch| batch.apply(Body::EndSession(EndSession { session })))?;
    Ok(writer.placed)
}

/// Chooses disks as the leader does: by failure domain, and the least used first.
fn plan(policy: Redundancy, disks: &[(u64, DiskRow)], random: &Random, count: u64) -> Fallible<Vec<PlannedChunk>> {
    let usable = disks.iter().filter(|(_, row)| row.takes_shards());
    let mut candidates: Vec<Candidate> =
        usable.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }).collect();
    let mut planned = Vec::new();
    for _ in 0..count {
        candidates.iter_mut().for_each(|candidate| candidate.draw = random.next_u64());
        let disks = topology::plan(policy, &candidates).ok_or_else(|| format!("too few disks for {policy}"))?;
        for candidate in &mut candidates {
            candidate.weight += disks.iter().filter(|disk| **disk == candidate.disk).count() as u64;
        }
        planned.push(PlannedChunk { disks });
    }
    Ok(planned)
}

/// The session that the chunks are granted to.
struct Writer {
    session: u64,
    cluster: ClusterRow,
    /// The length of a shard at its seal, before any compression.
    written_len: u64,
    frames: Option<Frames>,
    placed: PlacedShards,
}

impl Writer {
    /// Objects are numbered from 0, without gaps.
    fn store_object(&mut self, batch: &mut CommandBatch<'_>, number: u64, chunks: Vec<PlannedChunk>) -> Fallible {
        let ClusterRow { redundancy, cell_size, chunk_capacity: capacity, .. } = self.cluster;
        let session = self.session;
        let grant = GrantChunks { session, redundancy, cell_size, capacity, chunks, ..GrantChunks::default() };
        let granted = batch.apply(Body::GrantChunks(grant))?.chunks;
        let extent = |(index, entry): (u64, &ChunkEntry)| ExtentRow {
            logical: index * capacity,
            chunk: entry.chunk,
            offset: 0,
            len: capacity,
        };
        let extents = (0..).zip(&granted).map(extent).collect();
        let body = NewBody { extents, size: granted.len() as u64 * capacity, ..NewBody::default() };
        let put = batch.put_object(format!("chunks/{number:012}"), format!("{number:032x}"), body);
        batch.apply_in_session(session, number + 1, put)?;
        for ChunkEntry { chunk, row } in granted {
            let keep = row.shards.iter().map(|shard| shard.placement).collect();
            let seal = SealChunk {
                chunk,
                epoch: row.epoch,
                len: self.written_len,
                keep,
                release: true,
                ..SealChunk::default()
            };
            batch.apply(Body::SealChunk(seal))?;
            batch.change_chunk(ChunkId(chunk), |row| {
                row.set_layout(redundancy, self.frames);
                row.sealed_len = self.placed.len_bytes;
                row.stays_plain = self.frames.is_none();
            })?;
            for ShardRow { disk, placement, index, .. } in row.shards {
                self.placed.by_disk.entry(disk).or_default().push(ShardName { placement, chunk, index });
            }
        }
        Ok(())
    }
}
