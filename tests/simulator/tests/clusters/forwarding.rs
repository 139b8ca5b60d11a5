//! One volume, served by NBD through three nodes that forward to its owner. The storage below them meets no faults.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use block_gateway::nbd;
use block_gateway::registries::Registries;
use block_gateway::registry::Registry;
use client::meta::MetaClient;
use client::volume;
use node::membership::heartbeat::Heartbeat;
use platform::Platform;
use platform::net::Stream;
use platform::stop::Stop;
use proto::operations::Body;
use proto::rows::DiskRow;
use simulator::cluster::Cluster;
use simulator::draw::Draw;
use simulator::nodes::client::layers;
use simulator::shape::{CHUNKS, METAS, Node, Shape};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::ids::Partition;
use types::redundancy::Redundancy;

const NODES: [&str; 3] = ["a", "b", "c"];
const VOLUME: &str = "vm";
const BLOCK: u64 = 4096;
const ESHUTDOWN: &str = "error 108";
const SEEDS: u64 = 30;

#[test]
fn a_volume_follows_its_guest_to_another_node() {
    with_nodes(1, async |site| {
        let (mut source, mut target) = (site.connect("a").await, site.connect("b").await);
        source.write(0, 1).await.expect("a write at the owner");
        assert_eq!(target.read(0).await.expect("a forwarded read"), 1);
        site.write_for(&mut target, 10).await;
        assert_eq!(site.owner().await, "a", "its own client keeps it");

        drop(source);

        site.write_for(&mut target, 10).await;
        assert_eq!(site.owner().await, "b");
    });
}

#[test]
fn forwarded_clients_see_only_a_delay_when_the_owner_goes() {
    for (seed, how) in ["stops", "dies", "is paused", "restarts"].into_iter().enumerate() {
        with_nodes(seed as u64, async move |site| {
            let _first = site.connect("a").await;
            let mut guests = [site.connect("b").await, site.connect("b").await, site.connect("c").await];
            guests[0].write(0, 1).await.expect("a write");
            let began = site.driver.clock().now();
            match how {
                "stops" => site.stop("a").await,
                "is paused" => site.cluster.simulation.pause("a"),
                _ => site.cluster.simulation.kill("a"),
            }
            if how == "restarts" {
                site.start("a").await;
                drop(site.connect("a").await);
            }
            for (before, guest) in (1..).zip(&mut guests) {
                assert_eq!(guest.read(0).await.expect(how), before);
                guest.write(0, before + 1).await.expect(how);
            }
            let took = site.driver.clock().now().saturating_since(began);
            assert!(took < Duration::from_secs(if how == "stops" { 2 } else { 6 }), "{how}: {took:?}");
        });
    }
}

#[test]
fn the_guest_of_a_stalled_owner_follows_the_volume_unless_a_new_client_has_come() {
    for has_new_client in [false, true] {
        with_nodes(5, async move |site| {
            let (mut guest, _idle) = (site.connect("a").await, site.connect("b").await);
            site.cluster.simulation.pause("a");
            site.sleep(Duration::from_secs(8)).await;
            assert_eq!(site.owner().await, "b");
            if has_new_client {
                drop(site.connect("c").await);
            }
            site.cluster.simulation.resume("a");
            let written = guest.write(0, 1).await.map_err(|error| error.to_string());
            assert_eq!(written, if has_new_client { Err(ESHUTDOWN.to_owned()) } else { Ok(()) });
        });
    }
}

#[test]
fn an_idle_guest_that_cannot_go_on_is_hung_up_on() {
    with_nodes(6, async |site| {
        let (_first, mut guest) = (site.connect("a").await, site.connect("b").await);
        site.cluster.simulation.pause("b");
        drop(site.connect("a").await);
        site.cluster.simulation.resume("b");
        assert_eq!(guest.reply().await.expect_err("it is closed").kind(), io::ErrorKind::UnexpectedEof);
    });
}

#[test]
fn a_forwarded_guest_goes_on_while_the_guest_of_a_stopped_owner_reconnects_elsewhere() {
    for seed in 0..8 {
        with_nodes(seed, async move |site| {
            let (_first, mut guest) = (site.connect("a").await, site.connect("b").await);
            let stop = site.stops.borrow()["a"].clone();
            stop.begin();
            site.sleep(Duration::from_millis(40 + 15 * seed)).await;
            let _moved = site.connect("c").await;
            guest.write(0, 1).await.expect("a write");
        });
    }
}

#[test]
fn a_write_in_a_stalled_node_does_not_land_after_its_guest_has_moved_on() {
    for owner_dies in [false, true] {
        with_nodes(2, async move |site| {
            let (_first, mut guest) = (site.connect("a").await, site.connect("b").await);
            site.cluster.simulation.pause("b");
            guest.send(WRITE, 0, 1).await.expect("the socket takes it");
            let mut moved = site.connect("a").await;
            moved.write(0, 2).await.expect("a write");
            if owner_dies {
                site.cluster.simulation.kill("a");
                site.sleep(Duration::from_secs(5)).await;
            }

            site.cluster.simulation.resume("b");

            assert_eq!(guest.reply().await.expect_err("it is hung up on").kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(site.connect("b").await.read(0).await.expect("a read"), 2);
        });
    }
}

#[test]
fn a_detach_by_force_fences_forwarded_clients() {
    with_nodes(3, async |site| {
        let (_first, mut guest) = (site.connect("a").await, site.connect("b").await);
        guest.write(0, 1).await.expect("a write");
        registry(&site.cluster, &site.driver, "operator").take_away(VOLUME).await.expect("it is detached");
        assert_eq!(guest.write(0, 2).await.expect_err("it is fenced").to_string(), ESHUTDOWN);
        assert_eq!(site.connect("c").await.read(0).await.expect("a read"), 1);
    });
}

#[test]
fn a_dead_node_does_not_keep_a_volume_attached() {
    with_nodes(4, async |site| {
        let (first, _guest) = (site.connect("a").await, site.connect("b").await);
        site.cluster.simulation.kill("b");
        drop(first);
        site.sleep(Duration::from_secs(15)).await;
        assert!(!volume::named(&site.meta, VOLUME).await.expect("its row").has_owner());
    });
}

#[test]
fn guests_that_move_between_failing_nodes_read_what_they_last_wrote() {
    for seed in 0..SEEDS {
        with_nodes(seed, async move |site| {
            let is_over = Rc::new(Cell::new(false));
            let guests = [0, 1, 2].map(|block| site.driver.tasks().spawn(roam(site.clone(), block, is_over.clone())));
            for _ in 0..8 {
                site.sleep(site.draw.millis(0, 6000)).await;
                site.suffer_fault().await;
            }
            site.sleep(Duration::from_secs(20)).await;
            is_over.set(true);
            for guest in guests {
                assert_eq!(guest.await.expect("the task").map(|writes| writes > 10), Ok(true), "seed {seed}");
            }
        });
    }
}

/// A guest that counts up in one block. Without an answer it goes to any node and repeats its request, as behind a load
/// balancer. Returns how far it has counted.
async fn roam(site: Rc<Site>, block: u64, is_over: Rc<Cell<bool>>) -> Result<u64, String> {
    let (mut written, mut connection) = (0, None);
    let mut must_write = true;
    while !is_over.get() {
        let step = async {
            let guest = match &mut connection {
                Some(guest) => guest,
                None => connection.insert(Guest::connect(&site.driver, site.draw.pick::<&str>(&NODES)).await?),
            };
            if must_write {
                guest.write(block, written + 1).await?;
                (written, must_write) = (written + 1, false);
            }
            guest.read(block).await
        };
        match site.driver.clock().timeout(site.draw.millis(500, 8000), step).await {
            Ok(Ok(read)) if read != written => return Err(format!("block {block} holds {read} after {written}")),
            Ok(Ok(_)) if site.draw.chance(0.98) => must_write = site.draw.chance(0.5),
            _ => connection = None,
        }
        site.sleep(site.draw.millis(0, 300)).await;
    }
    Ok(written)
}

struct Site {
    cluster: Rc<Cluster>,
    driver: Platform,
    meta: MetaClient,
    draw: Draw,
    stops: RefCell<BTreeMap<&'static str, Stop>>,
}

fn with_nodes(seed: u64, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    let mut shape = Shape::draw(0, &[], None, 0);
    (shape.level, shape.older) = (proto::level::CURRENT, Vec::new());
    crate::story::run(seed, shape, Duration::from_secs(900), async move |cluster| {
        (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
        let meta = simulator::seed::found(&cluster).await.expect("a cluster").meta;
        volume::create(&meta, VOLUME, 1 << 20, Redundancy::Copies(2), Partition(0), None).await.expect("a volume");
        let driver = meta.platform().clone();
        let site = Rc::new(Site { cluster, driver, meta, draw: Draw::new(seed), stops: RefCell::default() });
        for (store, name) in (1..).zip(NODES) {
            // Nodes find each other by their disks.
            let (node, address) = (name.to_owned(), format!("{name}:7000"));
            let disk =
                DiskRow { store, domain: node.clone(), node, address, is_metadata_only: true, ..DiskRow::default() };
            site.meta.bare_command(Body::RegisterDisk(disk)).await.expect("a disk");
            site.start(name).await;
        }
        story(site).await;
    });
}

fn registry(cluster: &Cluster, platform: &Platform, name: &str) -> Registry {
    let own = layers(cluster, platform, name, &cluster.row(), 0);
    platform.spawn_worker(Heartbeat::without_disks(own.meta.clone()));
    Registry::new(own.meta, own.shards, own.reader, name)
}

impl Site {
    async fn start(&self, name: &'static str) {
        let (platform, stop) = (self.cluster.simulation.node(name), Stop::default());
        self.stops.borrow_mut().insert(name, stop.clone());
        let (cluster, tasks) = (self.cluster.clone(), platform.tasks().clone());
        tasks.clone().spawn(async move {
            let registries = Registries::new(registry(&cluster, &platform, name), Vec::new());
            let listen = async |port: u16| platform.net().listen(&format!("{name}:{port}")).await.expect("a free port");
            let config = node::port::internal(registries.meta().peers(), 16 << 20);
            tasks.spawn(rpc::server::serve(
                platform.clone(),
                listen(7000).await,
                config,
                registries.forwarded_calls(4 << 20),
            ));
            nbd::server::serve(platform.clone(), listen(10809).await, registries.clone(), None, 100, stop.clone())
                .await;
            let _working = stop.work();
            platform.clock().sleep(Duration::from_millis(50)).await;
            registries.close(Duration::from_secs(8)).await;
        });
        self.sleep(Duration::from_millis(10)).await;
    }

    async fn stop(&self, name: &str) {
        let stop = self.stops.borrow()[name].clone();
        stop.begin();
        self.sleep(Duration::from_millis(10)).await;
        let _ = self.driver.clock().timeout(Duration::from_secs(25), stop.finished()).await;
        self.cluster.simulation.kill(name);
    }

    /// One fault of a node, to its end.
    async fn suffer_fault(&self) {
        let (simulation, name) = (&self.cluster.simulation, *self.draw.pick(&NODES));
        let lasts = self.draw.millis(100, *self.draw.pick(&[3000, 15_000]));
        let kind = self.draw.below(6);
        match kind {
            0 => self.stop(name).await,
            1 => simulation.kill(name),
            2 | 3 => simulation.pause(name),
            _ => {
                let storage = self.cluster.nodes().into_iter().filter(|_| kind == 5).map(|node| node.name());
                let others = NODES.into_iter().filter(|other| *other != name).map(str::to_owned).chain(storage);
                others.for_each(|other| simulation.partition(name, &other, self.draw.chance(0.7)));
            }
        }
        self.sleep(lasts).await;
        match kind {
            0 | 1 => self.start(name).await,
            2 | 3 => simulation.resume(name),
            _ => simulation.heal_all(),
        }
    }

    async fn connect(&self, node: &str) -> Guest {
        Guest::connect(&self.driver, node).await.expect("every node serves the volume")
    }

    async fn write_for(&self, guest: &mut Guest, seconds: u64) {
        for count in 0..seconds * 20 {
            guest.write(1, count).await.expect("a write");
            assert_eq!(guest.read(1).await.expect("a read"), count);
            self.sleep(Duration::from_millis(50)).await;
        }
    }

    async fn owner(&self) -> String {
        volume::named(&self.meta, VOLUME).await.expect("its row").owner
    }

    async fn sleep(&self, time: Duration) {
        self.driver.clock().sleep(time).await;
    }
}

const READ: u32 = 0;
const WRITE: u32 = 1;

/// An NBD client with one request at a time. It keeps a number at the start of each block.
struct Guest(Stream);

impl Guest {
    async fn connect(platform: &Platform, node: &str) -> io::Result<Guest> {
        let mut stream = platform.net().connect(&format!("{node}:10809")).await.map_err(io::Error::other)?;
        stream.read_exact(&mut [0; 18]).await?;
        let (flags, export_name, len) = (3u32.to_be_bytes(), 1u32.to_be_bytes(), (VOLUME.len() as u32).to_be_bytes());
        stream.write_all(&[&flags[..], b"IHAVEOPT", &export_name, &len, VOLUME.as_bytes()].concat()).await?;
        stream.read_exact(&mut [0; 10]).await?;
        Ok(Guest(stream))
    }

    async fn send(&mut self, command: u32, block: u64, number: u64) -> io::Result<()> {
        let mut request = [0x2560_9513, command].map(u32::to_be_bytes).concat();
        request.extend([0, block * BLOCK].map(u64::to_be_bytes).concat());
        request.extend(8u32.to_be_bytes());
        if command == WRITE {
            request.extend(number.to_be_bytes());
        }
        self.0.write_all(&request).await
    }

    async fn reply(&mut self) -> io::Result<()> {
        let (_magic, error, _cookie) = (self.0.read_u32().await?, self.0.read_u32().await?, self.0.read_u64().await?);
        if error == 0 { Ok(()) } else { Err(io::Error::other(format!("error {error}"))) }
    }

    async fn write(&mut self, block: u64, number: u64) -> io::Result<()> {
        self.send(WRITE, block, number).await?;
        self.reply().await
    }

    async fn read(&mut self, block: u64) -> io::Result<u64> {
        self.send(READ, block, 0).await?;
        self.reply().await?;
        self.0.read_u64().await
    }
}
