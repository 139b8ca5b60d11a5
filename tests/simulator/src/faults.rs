//! Injects faults, each kind at its own rate. They cause only damage that Bixi promises to survive.
//!
//! Crashes, partitions, pauses and transient errors come at any time and together. Losing a disk for good is different:
//! the promise is "up to `parity` shards of a chunk", and a chunk that is sealed while a node is away goes on with
//! fewer shards. So a disk is lost only while other faults pause, and when the metadata says that every chunk can spare
//! it.

mod drains;
mod full;
mod leaders;
mod machines;
pub mod metadata;
mod new_shards;
mod operators;
mod outages;
mod rot;
mod sick_parts;
mod silent_loss;
mod traps;
mod volumes;
pub mod zones;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use client::object::Objects;
use futures_util::future::{Either, select};
use metaserver::server::MetaServer;
use platform::sim::Simulation;
use proto::rows::ChunkState;

use self::metadata::Copied;
use crate::cluster::Cluster;
use crate::draw::Draw;
use crate::layout::{METAS, Node};
use crate::nodes::chunk;
use crate::workloads::layers::Layers;
use crate::{inspect, moves};

/// How long other faults pause before and after the loss of a disk.
const CALM: Duration = Duration::from_secs(5);

pub struct Faults {
    cluster: Rc<Cluster>,
    /// A separate random stream for some kinds of faults, so that they do not change what a seed draws for the others.
    apart: Draw,
    meta: MetaClient,
    objects: Objects,
    on: Cell<bool>,
    calm: Cell<bool>,
    /// Chunk disks whose flushes fail until they are replaced.
    failed_disks: RefCell<BTreeSet<usize>>,
    /// Chunkservers with damaged or lost data that has not been repaired yet.
    damaged_disks: RefCell<BTreeSet<usize>>,
    /// Disks lost so far, for good.
    lost: Cell<usize>,
    /// The metaserver whose directory was damaged and has not recovered yet. Only one is damaged at a time.
    damaged: Cell<Option<usize>>,
    /// Older contents of the metaservers' directories.
    copies: RefCell<Vec<Option<Copied>>>,
}

/// A temporary fault of a disk.
#[derive(Clone, Copy, Debug)]
enum TransientFault {
    Slow,
    ReadFails,
    WriteFails,
}

impl Faults {
    pub fn start(cluster: Rc<Cluster>, layers: &Layers) -> Rc<Faults> {
        let rates = cluster.shape.rates.clone();
        let faults = Rc::new(Faults {
            apart: Draw::new(cluster.shape.seed ^ 0x6170_6172),
            cluster,
            meta: layers.meta.clone(),
            objects: layers.objects.clone(),
            on: Cell::new(true),
            calm: Cell::new(false),
            failed_disks: RefCell::default(),
            damaged_disks: RefCell::default(),
            lost: Cell::new(0),
            damaged: Cell::new(None),
            copies: RefCell::new((0..METAS).map(|_| None).collect()),
        });
        faults.every(rates.crash_chunk, |this| this.crash(Node::Chunk(this.below(this.chunkservers()))));
        faults.every(rates.crash_meta, |this| this.crash(Node::Meta(this.below(METAS))));
        faults.every(rates.crash_client, |this| this.crash(Node::Client(this.below(this.cluster.shape.work.clients))));
        faults.every(rates.kill, Faults::kill);
        faults.every(rates.power_cut, Faults::power_cut);
        faults.every(rates.partition, |this| this.partition(true));
        faults.every(rates.one_way, |this| this.partition(false));
        faults.every(rates.pause, Faults::pause);
        faults.every(rates.slow_disk, |this| this.passing(TransientFault::Slow));
        faults.every(rates.read_fails, |this| this.passing(TransientFault::ReadFails));
        faults.every(rates.write_fails, |this| this.passing(TransientFault::WriteFails));
        faults.every(rates.clock_jump, Faults::clock_jump);
        faults.every(rates.seal, |this| drop(this.seal()));
        faults.every(rates.dark, Faults::dark);
        faults.every(rates.split, Faults::split);
        faults.every(rates.stall, Faults::stall);
        faults.every(rates.drain, Faults::drain);
        faults.every(rates.finalize, Faults::finalize);
        faults.every(rates.owner, Faults::catch_owner);
        faults.every(rates.split_owner, Faults::split_owner);
        faults.every(rates.split_mount, Faults::split_mount);
        faults.every(rates.redundancy, Faults::change_redundancy);
        faults.every_by(|this| &this.apart, rates.full_disk, Faults::fill);
        faults.every_by(|this| &this.apart, rates.upgrade, Faults::upgrade);
        faults.every_by(|this| &this.apart, rates.checkpoint_trap, Faults::checkpoint_trap);
        faults.start_metadata();
        faults.start_sick_parts();
        faults.one_by_one(|this| &this.apart, rates.crash_machines, async |this| this.crash_machines_in_turn().await);
        faults.one_after_the_other(rates.rot_open, async |this| this.rot_open().await);
        faults.one_after_the_other(rates.lose_disk, async |this| this.lose_disk().await);
        faults.one_after_the_other(rates.lose_zone, async |this| this.lose_zone().await);
        faults.one_by_one(|this| &this.apart, rates.old_disk, async |this| this.old_disk().await);
        faults.one_by_one(|this| &this.apart, rates.rot.map(|mean| mean * 4), async |this| this.rot_new_shard().await);
        faults
    }

    /// Ends all faults and brings everything back, empty disks in place of lost ones.
    pub fn end(&self) {
        self.on.set(false);
        self.quiet();
        for index in std::mem::take(&mut *self.failed_disks.borrow_mut()) {
            self.replace(index);
        }
    }

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn chunkservers(&self) -> usize {
        self.cluster.shape.layout.chunkservers()
    }

    fn below(&self, n: usize) -> usize {
        self.cluster.draw.below(n as u64) as usize
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.simulation().platform().tasks().spawn(task).detach();
    }

    async fn wait(&self, duration: Duration) {
        self.simulation().platform().clock().sleep(duration).await;
    }

    fn every(self: &Rc<Faults>, mean: Option<Duration>, inject: impl Fn(&Rc<Faults>) + 'static) {
        self.every_by(|this| &this.cluster.draw, mean, inject);
    }

    /// Injects a fault repeatedly, at random intervals that come from the stream `draw`.
    fn every_by(
        self: &Rc<Faults>,
        draw: fn(&Faults) -> &Draw,
        mean: Option<Duration>,
        inject: impl Fn(&Rc<Faults>) + 'static,
    ) {
        let Some(mean) = mean else { return };
        let this = self.clone();
        self.spawn(async move {
            loop {
                this.wait(draw(&this).wait(mean)).await;
                if !this.on.get() {
                    return;
                }
                if !this.calm.get() {
                    inject(&this);
                }
            }
        });
    }

    /// Like `every`, for faults that take time: the next one is drawn when the one before has ended.
    fn one_after_the_other(self: &Rc<Faults>, mean: Option<Duration>, inject: impl AsyncFn(&Rc<Faults>) + 'static) {
        self.one_by_one(|this| &this.cluster.draw, mean, inject);
    }

    /// Injects faults that take time one after the other, with pauses that come from the random stream `draw`.
    fn one_by_one(
        self: &Rc<Faults>,
        draw: fn(&Faults) -> &Draw,
        mean: Option<Duration>,
        inject: impl AsyncFn(&Rc<Faults>) + 'static,
    ) {
        let Some(mean) = mean else { return };
        let this = self.clone();
        self.spawn(async move {
            while this.on.get() {
                this.wait(draw(&this).wait(mean)).await;
                inject(&this).await;
            }
        });
    }

    /// Runs `then` after a drawn time, if faults still happen.
    fn later(self: &Rc<Faults>, after: Duration, then: impl FnOnce(&Rc<Faults>) + 'static) {
        let this = self.clone();
        self.spawn(async move {
            this.wait(after).await;
            if this.on.get() {
                then(&this);
            }
        });
    }

    fn back_later(self: &Rc<Faults>, node: Node, after: Duration) {
        self.later(after, move |this| {
            if !this.cluster.is_up(node) {
                this.cluster.boot(node);
            }
        });
    }

    fn crash(self: &Rc<Faults>, node: Node) {
        self.cluster.fault("power cut", &format!("power cut of {}", node.name()));
        self.cluster.crash(node);
        self.back_later(node, self.cluster.draw.millis(10, *self.cluster.draw.pick(&[300, 3000, 10_000])));
    }

    fn kill(self: &Rc<Faults>) {
        let nodes = self.cluster.nodes();
        let node = *self.cluster.draw.pick(&nodes);
        self.cluster.fault("kill -9", &format!("kill -9 of {}", node.name()));
        self.cluster.kill(node);
        self.back_later(node, self.cluster.draw.millis(1, 2000));
    }

    fn power_cut(self: &Rc<Faults>) {
        self.cluster.fault("power cut of everything", "power cut of everything");
        for node in self.cluster.nodes() {
            self.cluster.crash(node);
            self.back_later(node, self.cluster.draw.millis(1, 3000));
        }
    }

    fn partition(self: &Rc<Faults>, both_ways: bool) {
        let mut nodes = self.cluster.nodes();
        let cut_off = self.cluster.draw.between(1, 4) as usize;
        let mut others = nodes.split_off(0);
        for _ in 0..cut_off {
            nodes.push(others.swap_remove(self.below(others.len())));
        }
        let names: Vec<String> = nodes.iter().map(|node| node.name()).collect();
        let kind = if both_ways { "partition" } else { "one-way partition" };
        self.cluster.fault(kind, &format!("{} cut off, both ways: {both_ways}", names.join(" ")));
        let inward = self.cluster.draw.chance(0.5);
        for one in &nodes {
            for other in &others {
                let (from, to) = if inward { (other, one) } else { (one, other) };
                self.simulation().partition(&from.name(), &to.name(), both_ways);
            }
        }
        self.later(self.cluster.draw.millis(200, 10_000), |this| this.simulation().heal_all());
    }

    fn pause(self: &Rc<Faults>) {
        let nodes = self.cluster.nodes();
        let name = self.cluster.draw.pick(&nodes).name();
        self.cluster.fault("pause", &format!("{name} is stopped"));
        self.simulation().pause(&name);
        let after = self.cluster.draw.millis(100, *self.cluster.draw.pick(&[2000, 15_000]));
        self.later(after, move |this| this.simulation().resume(&name));
    }

    fn passing(self: &Rc<Faults>, what: TransientFault) {
        use platform::fault::DiskFault;
        let (node, index, dir) = if matches!(what, TransientFault::Slow) && self.cluster.draw.chance(0.3) {
            (Node::Meta(self.below(METAS)), None, crate::nodes::meta::DIR)
        } else {
            let index = self.below(self.chunkservers());
            (Node::Chunk(index), Some(index), chunk::DIR)
        };
        let fault = match what {
            TransientFault::Slow => DiskFault::SlowBy(self.cluster.draw.between(5, 200) as u32),
            TransientFault::ReadFails => DiskFault::ReadFails,
            TransientFault::WriteFails => DiskFault::WriteFails,
        };
        self.cluster.fault("disk is passing bad", &format!("disk of {}: {what:?}", node.name()));
        self.simulation().disk_fault(&node.name(), dir, fault);
        self.later(self.cluster.draw.millis(100, 6000), move |this| this.cure(node, index, dir));
    }

    /// Whether every chunk can be read without the disks of these chunkservers. Those whose flushes fail, or that have
    /// lost data, count as gone, even before the cluster notices.
    fn can_spare(&self, indexes: &[usize]) -> bool {
        let gone: BTreeSet<usize> = indexes
            .iter()
            .chain(self.failed_disks.borrow().iter())
            .chain(self.damaged_disks.borrow().iter())
            .copied()
            .collect();
        inspect::can_spare(&self.cluster, &gone.into_iter().collect::<Vec<usize>>())
    }

    /// Ends the transient faults of a disk.
    fn cure(&self, node: Node, index: Option<usize>, dir: &str) {
        use platform::fault::DiskFault;
        self.simulation().disk_fault(&node.name(), dir, DiskFault::Healthy);
        if index.is_some_and(|index| self.failed_disks.borrow().contains(&index)) {
            self.simulation().disk_fault(&node.name(), dir, DiskFault::FlushFails);
        }
    }

    /// Asks the leader to seal some open chunk without its writer's knowledge. Returns the leader's name.
    fn seal(self: &Rc<Faults>) -> Option<String> {
        let leader = self.cluster.leader()?;
        let open: Vec<u64> = inspect::chunks(&leader)
            .into_iter()
            .filter(|(_, row)| row.state() == ChunkState::Open)
            .map(|(chunk, _)| chunk)
            .collect();
        if open.is_empty() {
            return None;
        }
        let chunk = *self.cluster.draw.pick(&open);
        self.cluster
            .fault("seal behind the writer's back", &format!("chunk {chunk:x} is sealed behind its writer's back"));
        let meta = self.meta.clone();
        // The result of the seal is ignored, since the fault need not succeed.
        self.spawn(async move { drop(meta.seal(chunk, false).await) });
        let address = leader.replica().address().to_owned();
        Some(address.trim_end_matches(":7000").to_owned())
    }

    /// Cuts the power of all chunkservers when a seal is committed, so that only the stored fence keeps the writer out.
    fn dark(self: &Rc<Faults>) {
        let Some(leader) = self.seal() else { return };
        let this = self.clone();
        self.spawn(async move {
            let patience = std::pin::pin!(this.wait(Duration::from_secs(2)));
            let trap = std::pin::pin!(this.simulation().trap(&leader, "seal is committed"));
            let Either::Left(_) = select(trap, patience).await else { return };
            if this.on.get() && !this.calm.get() {
                this.cluster.fault("chunkservers go dark behind a seal", "power cut of all chunkservers");
                // In half of the cases the clients are paused, so that they miss the outage and keep writing to the
                // chunk.
                let clients: Vec<String> =
                    (0..this.cluster.shape.work.clients).map(|index| Node::Client(index).name()).collect();
                let unnoticed = this.cluster.draw.chance(0.5);
                if unnoticed {
                    clients.iter().for_each(|name| this.simulation().pause(name));
                }
                for node in (0..this.chunkservers()).map(Node::Chunk) {
                    this.cluster.crash(node);
                    this.back_later(node, this.cluster.draw.millis(1, 50));
                }
                if unnoticed {
                    this.wait(Duration::from_millis(80)).await;
                    clients.iter().for_each(|name| this.simulation().resume(name));
                    this.wait(this.cluster.draw.millis(50, 400)).await;
                }
            }
            this.simulation().resume(&leader);
        });
    }

    /// Stalls an executor that has rebuilt a shard, so that it commits only after its move was leased to another.
    fn stall(self: &Rc<Faults>) {
        let name = Node::Chunk(self.below(self.chunkservers())).name();
        let this = self.clone();
        self.spawn(async move {
            let patience = std::pin::pin!(this.wait(Duration::from_secs(10)));
            let trap = std::pin::pin!(this.simulation().trap(&name, "shard is rebuilt"));
            let Either::Left(_) = select(trap, patience).await else { return };
            let lacked_room = this.cluster.lacks_room();
            if this.on.get() && !this.calm.get() {
                this.cluster
                    .fault("executor stalls with a rebuilt shard", &format!("{name} stalls with a rebuilt shard"));
                let before = this.moves_under_way();
                moves::check(&this.cluster);
                this.wait(this.cluster.shape.times.job_lease).await;
                // Ideally resume just after the other executor has started.
                for _ in 0..500 {
                    let now = this.moves_under_way();
                    if before.iter().any(|(chunk, id)| now.get(chunk).is_some_and(|later| later != id)) {
                        break;
                    }
                    this.wait(Duration::from_millis(10)).await;
                }
            }
            if lacked_room {
                // Its first heartbeat may still report a full disk.
                this.cluster.lacks_room_for(Duration::ZERO);
            }
            this.simulation().resume(&name);
            for millis in [5, 10, 20, 40] {
                this.wait(Duration::from_millis(millis)).await;
                moves::check(&this.cluster);
            }
        });
    }

    /// Pending moves by chunk.
    fn moves_under_way(&self) -> BTreeMap<u64, u64> {
        let chunks = self.cluster.leader().map(|leader| inspect::chunks(&leader)).unwrap_or_default();
        chunks.into_iter().filter_map(|(chunk, row)| Some((chunk, row.pending_move?.id))).collect()
    }

    fn clock_jump(self: &Rc<Faults>) {
        let nodes = self.cluster.nodes();
        let name = self.cluster.draw.pick(&nodes).name();
        let max_ms = self.cluster.shape.clock_jump_max.as_millis() as u64;
        let offset_ms = self.cluster.draw.between(0, 2 * max_ms) as i64 - max_ms as i64;
        self.cluster.fault("clock jumps", &format!("wall clock of {name} off by {offset_ms}ms"));
        self.simulation().set_wall_clock_offset_ms(&name, offset_ms);
    }

    /// Brings everything back and stops random faults; lost disks stay lost.
    fn quiet(&self) {
        self.simulation().set_faults(false);
        self.simulation().heal_all();
        self.simulation().lift_limits();
        for node in self.cluster.nodes() {
            self.simulation().resume(&node.name());
            if !self.cluster.is_up(node) {
                self.cluster.boot(node);
            }
        }
        for index in 0..self.chunkservers() {
            self.cure(Node::Chunk(index), Some(index), chunk::DIR);
        }
        for index in 0..METAS {
            self.cure(Node::Meta(index), None, crate::nodes::meta::DIR);
            let stopped = |meta: &MetaServer| meta.replica().stopped().is_some();
            if self.cluster.metas()[index].as_ref().is_some_and(stopped) {
                self.cluster.boot(Node::Meta(index));
            }
        }
    }

    async fn lose_disk(self: &Rc<Faults>) {
        if !self.on.get() || self.calm.replace(true) {
            return;
        }
        self.quiet();
        self.wait(CALM).await;
        let index = self.below(self.chunkservers());
        if self.on.get() && self.can_spare(&[index]) {
            self.lost.set(self.lost.get() + 1);
            let node = Node::Chunk(index);
            if self.cluster.draw.chance(0.5) {
                self.cluster.fault("disk is lost", &format!("disk of {} is wiped", node.name()));
                self.replace(index);
            } else {
                self.cluster.fault("disk is lost", &format!("flushes of the disk of {} fail", node.name()));
                self.failed_disks.borrow_mut().insert(index);
                self.simulation().disk_fault(&node.name(), chunk::DIR, platform::fault::DiskFault::FlushFails);
                self.later(self.cluster.draw.millis(6000, 20_000), move |this| {
                    if this.failed_disks.borrow_mut().remove(&index) {
                        this.cluster.fault("disk is lost", &format!("disk of {} is replaced", node.name()));
                        this.replace(index);
                    }
                });
            }
            self.wait(CALM).await;
        }
        if self.on.get() {
            self.calm.set(false);
            self.simulation().set_faults(true);
        }
    }

    /// Replaces the node's disk by an empty one.
    fn replace(&self, index: usize) {
        let node = Node::Chunk(index);
        self.cluster.crash(node);
        self.simulation().wipe_disk(&node.name(), chunk::DIR);
        self.cluster.boot(node);
    }
}
