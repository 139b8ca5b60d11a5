//! The objects and the volume of a story, and what its clients and its operator do.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use client::object::api::{BucketInfo, WriteConditions};
use client::volume::{self, AttachOptions, MaintenanceConfig, Volume, VolumeContext, VolumeOptions};
use platform::fault::DiskFault;
use proto::ask;
use proto::operations::Body;
use proto::rows::{ChunkRow, Compression, SPACE_MIN};
use proto::space::{AskReclaim, ReclaimView};
use types::ids::Partition;

use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::content::{content, difference};
use crate::history::objects::Ask;
use crate::inspect;
use crate::layout::Node;
use crate::nodes::chunk::DIR;
use crate::workloads::layers::Layers;
use crate::workloads::objects::{Actor, bucket_name};

/// With about so many bytes left, a simulated disk has its reserve and the least room for which it gets new chunks.
pub(super) const ROOM_FOR_GRANTS: u64 = 75 << 20;
pub(super) const VOLUME: &str = "vm";
/// The bytes of one write to the volume.
pub(super) const PIECE_LEN: u64 = 64 << 10;
pub(super) const VOLUME_PIECES: u64 = 16;
pub(super) const VOLUME_CHUNK_LEN: u64 = 5 * PIECE_LEN + PIECE_LEN / 2;
const BLOCK_LEN: usize = 4 << 10;
const POLL: Duration = Duration::from_millis(250);
/// How long anything may take when all faults have ended.
const PATIENCE: Duration = Duration::from_secs(150);

pub(super) struct Holdings {
    pub(super) cluster: Rc<Cluster>,
    pub(super) layers: Layers,
    actor: Actor,
    bucket: BucketInfo,
}

impl Holdings {
    pub(super) async fn new(cluster: &Rc<Cluster>, layers: &Layers) -> Holdings {
        let platform = cluster.simulation.platform();
        let actor = Actor { cluster: cluster.clone(), platform, objects: layers.objects.clone(), worker: 0 };
        let bucket = layers.objects.bucket(&bucket_name()).await.expect("it is founded");
        Holdings { cluster: cluster.clone(), layers: layers.clone(), actor, bucket }
    }

    /// The keys that have been written.
    pub(super) fn keys(&self) -> Range<u32> {
        let first = self.cluster.shape.work.registers;
        first..first + self.cluster.once_keys.get()
    }

    pub(super) async fn put_new(&self, count: u64) {
        for _ in 0..count {
            let key = self.keys().end;
            self.cluster.once_keys.update(|count| count + 1);
            self.put(key).await;
        }
    }

    pub(super) async fn put(&self, key: u32) {
        self.note(self.actor.put(&self.bucket, key, WriteConditions::default(), |value| Ask::Put { value }).await);
    }

    pub(super) async fn get(&self, key: u32) {
        self.note(self.actor.get(&self.bucket, key).await);
    }

    /// Deletes each object with this probability.
    pub(super) async fn delete_some(&self, share: f64) {
        for key in self.keys().filter(|_| self.cluster.draw.chance(share)) {
            self.note(self.actor.delete(&self.bucket, key).await);
        }
    }

    fn note<T>(&self, result: Result<T, client::error::ObjectError>) {
        self.cluster.counts.operations.update(|count| count + 1);
        if let Err(error) = result {
            self.actor.judge(&error);
        }
    }

    /// Fills a volume. Its owner takes no checkpoint, so the next one must replay all of its chunks.
    pub(super) async fn write_volume(&self) -> Volume {
        let size = VOLUME_PIECES * PIECE_LEN;
        volume::create(
            &self.layers.meta,
            VOLUME,
            size,
            self.cluster.shape.policy,
            Partition(0),
            VolumeOptions::default(),
        )
        .await
        .expect("a volume");
        let config =
            MaintenanceConfig { idle: PATIENCE * 10, chunk_len: VOLUME_CHUNK_LEN, ..MaintenanceConfig::default() };
        let options = AttachOptions { config, ..AttachOptions::default() };
        let volume =
            Volume::attach_as(&volume_context(&self.layers, "first"), VOLUME, options).await.expect("it is free");
        for piece in 0..VOLUME_PIECES {
            volume.write(piece * PIECE_LEN, content(piece, PIECE_LEN as usize)).await.expect("a write without faults");
        }
        volume
    }

    /// Attaches the volume by force. Each piece must be made of the values that `values_of` gives for it.
    pub(super) async fn take_volume_over(&self, values_of: impl Fn(u64) -> Vec<u64>) {
        let violated = |text| self.cluster.violated(Checker::Volumes, text);
        let volume = match Volume::attach(&volume_context(&self.layers, "next"), VOLUME, true, None).await {
            Ok(volume) => volume,
            Err(error) => return violated(format!("the volume is not taken over: {error}")),
        };
        for piece in 0..VOLUME_PIECES {
            match volume.read(piece * PIECE_LEN, PIECE_LEN).await {
                Ok(bytes) if is_made_of(&bytes, &values_of(piece)) => {}
                Ok(_) => return violated(format!("piece {piece} of the volume has wrong bytes")),
                Err(error) => return violated(format!("piece {piece} of the volume is lost: {error}")),
            }
        }
    }

    /// Leaves every disk so many bytes beside its reserve.
    pub(super) async fn leave_room(&self, bytes: impl Fn() -> u64) {
        self.cluster.lacks_room_for(Duration::from_secs(3600));
        for index in 0..self.cluster.shape.layout.chunkservers() {
            let name = Node::Chunk(index).name();
            let bytes = bytes();
            self.cluster.fault("disk is full", &format!("disk of {name} has {} KiB left", bytes >> 10));
            self.cluster.simulation.disk_fault(&name, DIR, DiskFault::RoomFor(bytes));
        }
        // The stores measure their room each second, and report it each second.
        self.sleep(Duration::from_millis(2500)).await;
    }

    pub(super) fn set_disks(&self, fault: &DiskFault) {
        for index in 0..self.cluster.shape.layout.chunkservers() {
            self.cluster.simulation.disk_fault(&Node::Chunk(index).name(), DIR, fault.clone());
        }
    }

    /// Waits until the leader has heard of the room on all disks.
    pub(super) async fn wait_for_room(&self) {
        let has_room = async || {
            let disks = self.layers.meta.query(ask::Disks).await.ok()?;
            disks.iter().all(|disk| disk.alive && disk.available_bytes > 8 * SPACE_MIN).then_some(())
        };
        self.eventually("the leader hears of the room", has_room).await;
    }

    pub(super) async fn compress_after(&self, after_s: u64) {
        self.command(Body::SetCompression(Compression { is_on: true, after_s })).await;
    }

    pub(super) async fn command(&self, body: Body) {
        self.eventually("a command is taken", async || self.layers.meta.command(Partition(0), body.clone()).await.ok())
            .await;
    }

    /// What `bixi reclaim` does.
    pub(super) async fn reclaim(&self) -> Option<ReclaimView> {
        let id = self.cluster.draw.word();
        let done =
            async || self.layers.meta.query(ask::Reclaim(AskReclaim { id })).await.ok()?.filter(|view| view.is_done);
        self.eventually("reclaim ends", done).await
    }

    /// Has the objects' writer release its chunks, as it does when they are full.
    pub(super) fn release_chunks(&self) {
        self.layers.writer.release_chunks(|_| true);
    }

    pub(super) async fn chunks(&self) -> Vec<(u64, ChunkRow)> {
        let listed = async || Some(Vec::from_iter(inspect::chunks(&self.cluster.leader()?)));
        self.eventually("a leader is elected", listed).await.unwrap_or_default()
    }

    /// Repeats an attempt until it gives something. It is a violation if that takes too long.
    pub(super) async fn eventually<T>(&self, what: &str, attempt: impl AsyncFn() -> Option<T>) -> Option<T> {
        let deadline = self.cluster.simulation.now() + PATIENCE;
        while self.cluster.simulation.now() < deadline {
            match attempt().await {
                Some(result) => return Some(result),
                None => self.sleep(POLL).await,
            }
        }
        self.cluster.violated(Checker::Space, format!("it takes more than {PATIENCE:?} until {what}"));
        None
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.actor.platform.clock().sleep(time).await;
    }
}

/// Whether each block of a piece is from one of these values. A write that was not acknowledged may have arrived in part.
pub(super) fn is_made_of(piece: &[u8], values: &[u64]) -> bool {
    let mut blocks = (0..).step_by(BLOCK_LEN).zip(piece.chunks(BLOCK_LEN));
    blocks.all(|(offset, block)| values.iter().any(|value| difference(*value, offset, block).is_none()))
}

pub(super) fn volume_context(layers: &Layers, owner: &str) -> VolumeContext {
    let Layers { meta, shards, reader, .. } = layers.clone();
    VolumeContext { meta, shards, reader, owner: owner.to_owned() }
}
