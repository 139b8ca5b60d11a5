//! An NVMe host with a path to each node, as Linux is. After a timeout it sends the command on another path at once. The network may
//! deliver the first copy much later, and the end of that connection after it.
//!
//! The host never gets an I/O error, and reads what it last wrote.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use block_gateway::nvme::command::{BLOCK_SIZE, Status};
use block_gateway::nvme::initiator::{HostPath, HostQueue};
use block_gateway::nvme::names;
use futures_util::future::join_all;

use super::site::{NODES, NVME_PORT, Site};
use crate::checkers::Checker;

const BLOCKS: usize = 6;
const FAULTS: usize = 8;
/// How long to wait after the last fault. It is longer than any network delay and any keep-alive timeout.
const CALM: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(100);
/// The longest that the network holds something back.
const DELAY_MAX_MS: u64 = 30_000;

pub async fn tell(site: Rc<Site>) {
    let host = Host::connect(&site).await;
    let has_faults = Rc::new(Cell::new(true));
    site.driver.tasks().spawn(work(Rc::clone(&host), Rc::clone(&has_faults)));
    if site.draw.chance(0.5) {
        move_away_and_back(&site, &host).await;
    }
    for _ in 0..FAULTS {
        if site.draw.chance(0.4) {
            let owner = site.owner().await;
            site.set_slow(&Vec::from_iter(NODES.into_iter().filter(|name| *name == owner || site.draw.chance(0.2))));
        }
        site.sleep(site.draw.millis(0, 8000)).await;
        site.suffer_aimed_fault().await;
    }
    has_faults.set(false);
    site.sleep(CALM).await;
    let before = site.cluster.counts.operations.get();
    site.sleep(Duration::from_secs(5)).await;
    if site.cluster.counts.operations.get() < before + 2 * BLOCKS as u64 {
        site.cluster.violated(Checker::Service, "the host has no working path, long after the last fault");
    }
}

/// While the network holds a write back, the volume goes to another node, and returns to the one that the write is for.
async fn move_away_and_back(site: &Site, host: &Host) {
    host.loses_next_write.set(true);
    while host.loses_next_write.get() {
        site.sleep(POLL).await;
    }
    let owner = site.owner().await;
    let Some(first) = NODES.into_iter().find(|name| *name == owner) else { return };
    site.cluster.fault("fault of a gateway", &format!("{first} is paused until another node serves the host"));
    site.cluster.simulation.pause(first);
    let clock = site.driver.clock();
    let operations = &site.cluster.counts.operations;
    let deadline = clock.now() + CALM;
    let wanted = operations.get() + 4 * BLOCKS as u64;
    while operations.get() < wanted && clock.now() < deadline {
        site.sleep(POLL).await;
    }
    site.cluster.simulation.resume(first);
    let others = || NODES.into_iter().filter(|name| *name != first);
    join_all(others().map(|name| site.stop(name))).await;
    site.sleep(Duration::from_millis(DELAY_MAX_MS)).await;
    join_all(others().map(|name| site.start(name))).await;
}

async fn work(host: Rc<Host>, has_faults: Rc<Cell<bool>>) {
    let site = &host.site;
    let mut written = [0; BLOCKS];
    let mut count = 0;
    loop {
        let block = site.draw.below(BLOCKS as u64) as usize;
        if site.draw.chance(0.5) {
            count += 1;
            if host.loses_next_write.get() || has_faults.get() && site.draw.chance(0.03) {
                host.lose_write(block, count).await;
            }
            host.write(block, count).await;
            written[block] = count;
        } else if let read = host.read(block).await
            && read != written[block]
        {
            return site
                .cluster
                .violated(Checker::Volumes, format!("block {block} holds {read} after {}", written[block]));
        }
        site.cluster.counts.operations.update(|count| count + 1);
        site.sleep(site.draw.millis(0, 60)).await;
    }
}

/// A simulated NVMe host. It keeps a number in each block, and has one command running at a time.
pub struct Host {
    site: Rc<Site>,
    paths: [Path; 3],
    keep_alive: Duration,
    timeout: Duration,
    /// The first copy of its next write is held back for as long as can be.
    loses_next_write: Cell<bool>,
}

#[derive(Default)]
struct Path {
    /// Absent while a command runs, and while it is not connected.
    idle: RefCell<Option<HostQueue>>,
    is_optimized: Cell<bool>,
    /// Rises when the host gives up the present connections.
    generation: Cell<u64>,
    /// How long it takes until the node learns that the host has given up its connections.
    delay: Cell<Duration>,
}

impl Host {
    pub async fn connect(site: &Rc<Site>) -> Rc<Host> {
        Host::connect_to(site, &NODES).await
    }

    /// A host that has paths to these nodes only.
    pub async fn connect_to(site: &Rc<Site>, nodes: &[&str]) -> Rc<Host> {
        let nqn = names::nqn(&site.export().await.1);
        let keep_alive = Duration::from_secs(*site.draw.pick(&[0, 5, 30]));
        let timeout = site.draw.millis(1500, 4000);
        let (paths, loses_next_write) = Default::default();
        let host = Rc::new(Host { site: Rc::clone(site), paths, keep_alive, timeout, loses_next_write });
        for index in (0..NODES.len()).filter(|index| nodes.contains(&NODES[*index])) {
            site.driver.tasks().spawn(Rc::clone(&host).keep_path(index, nqn.clone()));
        }
        host
    }

    async fn keep_path(self: Rc<Host>, index: usize, nqn: String) {
        let site = &self.site;
        let path = &self.paths[index];
        let clock = self.site.driver.clock();
        let address = format!("{}:{NVME_PORT}", NODES[index]);
        loop {
            let connecting = HostPath::connect(&site.driver, &address, &nqn, "nqn.2026-12.bixi:host", self.keep_alive);
            if let Ok(Ok(HostPath { mut admin, io })) = clock.timeout(Duration::from_secs(8), connecting).await {
                let generation = path.generation.get();
                path.idle.replace(Some(io));
                while path.generation.get() == generation {
                    match clock.timeout(self.timeout, admin.is_optimized()).await {
                        _ if path.generation.get() != generation => {}
                        Ok(Ok(is_optimized)) => path.is_optimized.set(is_optimized),
                        _ => self.give_up(path),
                    }
                    site.sleep(POLL).await;
                }
                self.close_later(path, admin);
            }
            site.sleep(site.draw.millis(100, 2000)).await;
        }
    }

    fn give_up(&self, path: &Path) {
        path.generation.update(|generation| generation + 1);
        path.is_optimized.set(false);
        path.delay.set(self.site.draw.millis(0, *self.site.draw.pick(&[100, 100, 3000, DELAY_MAX_MS])));
        if let Some(queue) = path.idle.take() {
            self.close_later(path, queue);
        }
    }

    /// Closes a queue after the path's delay. The commands that it has not sent yet arrive just before the connection
    /// ends.
    fn close_later(&self, path: &Path, mut queue: HostQueue) {
        let site = Rc::clone(&self.site);
        let delay = path.delay.get();
        self.site.driver.tasks().spawn(async move {
            site.sleep(delay).await;
            _ = queue.send().await;
            site.sleep(POLL).await;
        });
    }

    async fn take_queue(&self) -> (&Path, HostQueue) {
        loop {
            let first = self.site.draw.below(3) as usize;
            let mut optimized =
                (first..first + 3).map(|index| &self.paths[index % 3]).filter(|path| path.is_optimized.get());
            if let Some(found) = optimized.find_map(|path| Some((path, path.idle.take()?))) {
                return found;
            }
            self.site.sleep(Duration::from_millis(10)).await;
        }
    }

    /// A first copy of a write that the network holds back until the host has given up on its path.
    async fn lose_write(&self, block: usize, number: u64) {
        let (path, mut queue) = self.take_queue().await;
        submit_write(&mut queue, block, number);
        self.give_up(path);
        if self.loses_next_write.take() {
            path.delay.set(Duration::from_millis(DELAY_MAX_MS));
        }
        self.close_later(path, queue);
    }

    pub async fn write(&self, block: usize, number: u64) {
        self.carry_out(|queue| submit_write(queue, block, number)).await;
    }

    pub async fn read(&self, block: usize) -> u64 {
        let data = self.carry_out(|queue| queue.read(0, block as u64 * BLOCK_SIZE, BLOCK_SIZE as usize)).await;
        data.first_chunk().copied().map_or(u64::MAX, u64::from_le_bytes)
    }

    async fn carry_out(&self, submit: impl Fn(&mut HostQueue)) -> Vec<u8> {
        loop {
            let (path, mut queue) = self.take_queue().await;
            let generation = path.generation.get();
            submit(&mut queue);
            let completion = self.site.driver.clock().timeout(self.timeout, queue.completion()).await;
            let status = completion.unwrap_or(Err(io::ErrorKind::TimedOut.into())).map(|completion| completion.status);
            let data = std::mem::take(&mut queue.data);
            let is_current = path.generation.get() == generation;
            match status {
                Ok(Status::SUCCESS) if is_current => {
                    path.idle.replace(Some(queue));
                    return data;
                }
                Ok(Status::SUCCESS | Status::INACCESSIBLE | Status::PATH_ERROR) | Err(_) => {}
                Ok(status) => self.site.cluster.violated(Checker::Answers, format!("the host gets {status:x?}")),
            }
            if is_current {
                self.give_up(path);
            }
            self.close_later(path, queue);
        }
    }
}

fn submit_write(queue: &mut HostQueue, block: usize, number: u64) {
    queue.write(0, block as u64 * BLOCK_SIZE, &number.to_le_bytes().repeat(BLOCK_SIZE as usize / 8));
}
