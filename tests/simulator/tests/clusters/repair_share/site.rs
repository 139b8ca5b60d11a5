//! Four machines with two or eight hard disks each, whose stores have the settings of real ones. The metadata is on other machines.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use chunkserver::service::{ChunkService, not_served};
use chunkserver::store::Store;
use chunkserver::store::config::StoreConfig;
use client::chunk::shards::Shards;
use client::chunk::writer::Pin;
use client::disks::DiskMap;
use client::meta::MetaClient;
use metaserver::server::times::ServerTimes;
use node::membership::heartbeat::Heartbeat;
use platform::clock::Clock;
use platform::sim::{HardDisk, SimOptions};
use proto::members::RemoveDisk;
use proto::operations::Body;
use proto::outcome::Registered;
use proto::plans::DiskReport;
use proto::rows::{ChunkRow, DiskRow};
use proto::service::Request;
use proto::{ask, level};
use rpc::call::Handler;
use simulator::cluster::{Cluster, meta_addresses};
use simulator::inspect;
use simulator::layout::{METAS, Node};
use simulator::shape::Shape;
use simulator::workloads::layers::Layers;
use types::extent::Extent;
use types::ids::{Partition, RequestId, StoreId};
use types::redundancy::Redundancy;

pub const MIB: u64 = 1 << 20;
pub const SECOND: Duration = Duration::from_secs(1);
const CHUNK_MIB: u64 = 32;
const CLIENT_BYTES: u64 = 16 << 10;
/// The repairs of so many almost empty chunks come first. Until a machine's disks are a few shards ahead of the others, they take
/// shards that could go elsewhere. That is negligible for a full disk, but would be half of a short rebuild.
const FIRST_CHUNKS: usize = 450;
const MACHINES: [&str; 4] = ["a", "b", "c", "d"];
const PATHS: [&str; 8] = ["/one", "/two", "/three", "/four", "/five", "/six", "/seven", "/eight"];

/// What each machine has.
#[derive(Clone, Copy)]
struct Machine {
    disks: usize,
    prewritten_slots: u64,
}

pub struct Drive {
    pub machine: String,
    pub store: Store,
    service: ChunkService,
}

pub struct Site {
    pub cluster: Rc<Cluster>,
    pub layers: Layers,
    pub clock: Clock,
    /// The disks that work, by their numbers.
    pub drives: RefCell<BTreeMap<u64, Drive>>,
    /// The stores refuse to be asked for admission, as those of older versions do.
    pub has_older_stores: Cell<bool>,
    /// The latencies of the clients' requests.
    pub latencies: RefCell<Vec<Duration>>,
    /// The clients read nothing from so many of the first chunks.
    pub unread_chunks: Cell<u64>,
    content: Bytes,
    stored: RefCell<Vec<(Extent, Pin)>>,
    /// Keeps the chunks that were left almost empty, whose deletion would be work for the disks.
    passed_over: RefCell<Vec<Pin>>,
}

/// Runs a story on a site of eight disks that holds so many full, sealed `chunks`.
pub fn with_site(policy: Redundancy, chunks: u64, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    with_empty_site(policy, Machine { disks: 2, prewritten_slots: 2 }, async move |site| {
        site.fill(chunks, |_| true).await;
        story(site).await;
    });
}

/// Runs a story on a site of 32 disks, as in the reference installation. To save memory, only the `chunks` that have a shard
/// on `disk` are full, and the first ones are not.
pub fn with_reference_site(policy: Redundancy, chunks: u64, disk: u64, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    // Stores prewrite nothing during a rebuild, so the time that it is compared with has none of that either.
    with_empty_site(policy, Machine { disks: PATHS.len(), prewritten_slots: 0 }, async move |site| {
        site.clock.sleep(20 * SECOND).await;
        let is_late = || site.passed_over.borrow().len() >= FIRST_CHUNKS;
        site.fill(chunks, |chunk| is_late() && site.has_shard_on(chunk, disk)).await;
        story(site).await;
    });
}

fn with_empty_site(policy: Redundancy, each: Machine, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    let shape = Shape {
        policy,
        chunk_capacity: CHUNK_MIB * MIB,
        cell_size: 64 << 10,
        level: level::CURRENT,
        older: Vec::new(),
        times: ServerTimes::default(),
        machine: SimOptions::default(),
        ..Shape::draw(1, &[], None, 0)
    };
    crate::story::run(1, shape, 1000 * SECOND, async move |cluster| {
        (0..METAS).for_each(|index| cluster.boot(Node::Meta(index)));
        let platform = cluster.simulation.platform();
        let layers = simulator::nodes::client::layers(&cluster, &platform, "driver", &cluster.row(), 0);
        layers.meta.bare_command(Body::InitCluster(cluster.row())).await.expect("founded");
        platform.spawn_worker(Heartbeat::without_disks(layers.meta.clone()));
        let site = Rc::new(Site {
            cluster,
            layers,
            clock: platform.clock().clone(),
            drives: RefCell::default(),
            has_older_stores: Cell::default(),
            latencies: RefCell::default(),
            unread_chunks: Cell::default(),
            content: (0..MIB / 4).flat_map(|_| platform.random().next_u64().to_le_bytes()).collect(),
            stored: RefCell::default(),
            passed_over: RefCell::default(),
        });
        for name in MACHINES {
            let machine = site.cluster.simulation.node(name);
            machine.clone().tasks().spawn(Rc::clone(&site).run_machine(machine, name, each)).detach();
        }
        site.clock.sleep(5 * SECOND).await;
        story(site).await;
    });
}

impl Site {
    async fn run_machine(
        self: Rc<Site>,
        platform: platform::Platform,
        name: &str,
        Machine { disks, prewritten_slots }: Machine,
    ) {
        let peers = simulator::nodes::process::peers(&platform);
        let meta = MetaClient::new(peers.clone(), name, meta_addresses());
        let address = format!("{name}:7000");
        let service = ChunkService::default();
        let refuse: Handler = Rc::new(|_| Box::pin(std::future::ready(not_served())));
        let serve = service.handler(&platform, Rc::clone(&refuse));
        let site = Rc::clone(&self);
        let handler: Handler = Rc::new(move |call| match call.body {
            Request::Admit(_) if site.has_older_stores.get() => refuse(call),
            _ => serve(call),
        });
        peers.register_local(&address, Rc::clone(&handler));
        let listener = platform.net().listen(&address).await.expect("a port");
        let config = node::port::internal(&peers, 256 << 20);
        platform.tasks().spawn(rpc::server::serve(platform.clone(), listener, config, handler)).detach();
        for &path in &PATHS[..disks] {
            self.cluster.simulation.make_hard_disk(name, path, HardDisk::default());
            let disk = platform.open_disk(Path::new(path)).expect("a disk");
            let id = StoreId(platform.random().next_u64() | 1);
            let config = StoreConfig { prewritten_slots, reserve_bytes: MIB, ..StoreConfig::default() };
            let store = Store::open(platform.clone(), disk, id, config).await.expect("a store");
            store.start_maintenance();
            store.start_scrub(14 * 86_400 * SECOND);
            service.add(store.clone());
            let row = DiskRow {
                store: id.0,
                node: name.into(),
                domain: name.into(),
                address: address.clone(),
                path: path.into(),
                ..DiskRow::default()
            };
            let registered: Registered = meta.bare_command(Body::RegisterDisk(row)).await.expect("registered").read();
            self.drives
                .borrow_mut()
                .insert(registered.id, Drive { machine: name.into(), store, service: service.clone() });
        }
        client::background::start(&meta, Shards::new(peers, DiskMap::new(meta.clone())));
        let report = |(disk, drive): (&u64, &Drive)| {
            let report = DiskReport { disk: *disk, level: level::CURRENT, ..DiskReport::default() };
            (drive.machine == name).then_some(DiskReport { total_bytes: 20 << 40, available_bytes: 10 << 40, ..report })
        };
        loop {
            let reports = self.drives.borrow().iter().filter_map(report).collect();
            meta.heartbeat(reports).await.expect("a leader");
            platform.clock().sleep(SECOND).await;
        }
    }

    fn content_of(&self, index: usize) -> Bytes {
        self.content.slice(index..index + MIB as usize)
    }

    /// Fills so many `chunks`. Those that are not wanted are sealed after their first append.
    async fn fill(&self, chunks: u64, is_wanted: impl Fn(u64) -> bool) {
        let mut index = 0;
        while index < (chunks * CHUNK_MIB) as usize {
            let appended =
                self.layers.writer.append(Partition(0), self.cluster.shape.policy, self.content_of(index)).await;
            let (extent, pin) = appended.expect("appended");
            let is_begun = self.stored.borrow().last().is_some_and(|(last, _)| last.chunk == extent.chunk);
            if is_begun || is_wanted(extent.chunk.0) {
                self.stored.borrow_mut().push((extent, pin));
                index += 1;
            } else {
                self.layers.meta.seal(extent.chunk.0, false).await.expect("sealed");
                self.passed_over.borrow_mut().push(pin);
            }
        }
        for chunk in self.chunks().into_keys() {
            self.layers.meta.seal(chunk, false).await.expect("sealed");
        }
    }

    fn has_shard_on(&self, chunk: u64, disk: u64) -> bool {
        let chunks = inspect::chunks(&self.cluster.leader().expect("a leader"));
        chunks[&chunk].shards.iter().any(|shard| shard.disk == disk)
    }

    /// The chunks that it was filled with.
    pub fn chunks(&self) -> BTreeMap<u64, ChunkRow> {
        let mut chunks = inspect::chunks(&self.cluster.leader().expect("a leader"));
        let stored = self.stored.borrow();
        chunks.retain(|chunk, _| stored.binary_search_by_key(chunk, |(extent, _)| extent.chunk.0).is_ok());
        chunks
    }

    /// Starts light clients: 40 requests a second at random times, of which every eighth is a write.
    pub fn start_clients(self: &Rc<Site>) {
        let site = Rc::clone(self);
        let tasks = self.cluster.simulation.platform().tasks().clone();
        tasks.clone().spawn(async move {
            loop {
                site.clock.sleep(site.cluster.draw.wait(SECOND / 40)).await;
                tasks.spawn(Rc::clone(&site).client_request());
            }
        });
    }

    /// Reads from every disk twice a second. Random clients leave gaps, and after a second without any, repair has no limit.
    pub fn start_steady_client(self: &Rc<Site>) {
        let site = Rc::clone(self);
        self.cluster.simulation.platform().tasks().spawn(async move {
            loop {
                let mut newest_by_disk = BTreeMap::new();
                for (chunk, row) in site.chunks() {
                    let good = row.shards.into_iter().filter(|shard| !shard.bad);
                    newest_by_disk.extend(good.map(|shard| (shard.disk, (chunk, shard))));
                }
                for (chunk, shard) in newest_by_disk.into_values() {
                    site.layers.shards.read(chunk, shard, 0, 4096, RequestId(1)).await.expect("a client reads");
                }
                site.clock.sleep(SECOND / 2).await;
            }
        });
    }

    async fn client_request(self: Rc<Site>) {
        let began = self.clock.now();
        let draw = &self.cluster.draw;
        if draw.chance(0.125) {
            let bytes = self.content.slice(..CLIENT_BYTES as usize);
            self.layers.writer.append(Partition(0), Redundancy::Copies(3), bytes).await.expect("a client writes");
        } else {
            let first = self.unread_chunks.get() * CHUNK_MIB;
            let index = (first + draw.below(self.stored.borrow().len() as u64 - first)) as usize;
            self.check(index, draw.below(MIB / CLIENT_BYTES) * CLIENT_BYTES, CLIENT_BYTES).await;
        }
        self.latencies.borrow_mut().push(self.clock.now().saturating_since(began));
    }

    async fn check(&self, index: usize, at: u64, len: u64) {
        let (extent, _) = self.stored.borrow()[index];
        let read = self.layers.reader.read_once(extent.chunk, extent.offset + at, len).await.expect("a client reads");
        assert!(read == self.content_of(index)[at as usize..][..len as usize], "other bytes in {extent:?}");
    }

    /// Reads everything from the shards that the chunks have now.
    pub async fn check_all(&self) {
        let entries = self.chunks().into_iter().map(|(chunk, row)| proto::meta::ChunkEntry { chunk, row });
        self.layers.reader.learn(entries.collect());
        let count = self.stored.borrow().len();
        for index in 0..count {
            self.check(index, 0, MIB).await;
        }
    }

    pub fn break_disk(&self, disk: u64) {
        let drive = self.drives.borrow_mut().remove(&disk).expect("it works");
        drive.service.retire(drive.store.id());
    }

    pub async fn give_up(&self, disk: u64) {
        self.command(Body::RemoveDisk(RemoveDisk { disk, lost: true })).await;
    }

    pub async fn command(&self, body: Body) {
        self.layers.meta.command(Partition(0), body).await.expect("a command");
    }

    pub async fn status(&self) -> proto::query::StatusView {
        self.layers.meta.query(ask::Status).await.expect("a leader").expect("a status")
    }
}
