//! A guest on an NVMe host with a path to every node. It writes without end, and reads what it wrote a while before.
//! An I/O error or a wrong block fails the test.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use block_gateway::nvme::command::{BLOCK_SIZE, Status};
use block_gateway::nvme::initiator::{HostPath, HostQueue};
use block_gateway::nvme::names;
use client::exports::ExportClient;
use client::volume;
use proto::export::{CreateExport, ExportRow, Target, VolumeTarget};
use simulator::content::content;
use simulator::hosts::site::NVME_PORT;
use types::ids::Partition;

use super::rig::{Rig, SECOND};
use super::server::Server;

const VOLUME: &str = "guest";
const BLOCKS: u64 = 16;
/// The pause between two writes, and between two looks at the state of a path.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Guest {
    rig: Rc<Rig>,
    paths: Vec<Path>,
    writes: Cell<u64>,
    longest_wait: Cell<Duration>,
}

#[derive(Default)]
struct Path {
    /// Absent while a command runs, and while the path is not connected.
    idle: RefCell<Option<HostQueue>>,
    is_optimized: Cell<bool>,
}

impl Guest {
    /// The path to `owner` is connected first, so that this machine gets the volume.
    pub(super) async fn start(rig: &Rc<Rig>, owner: usize) -> Rc<Guest> {
        let nqn = rig.on(owner, export_volume).await;
        let paths = (0..rig.setup.machines).map(|_| Path::default()).collect();
        let guest = Rc::new(Guest { rig: rig.clone(), paths, writes: Cell::new(0), longest_wait: Cell::default() });
        let driver = rig.simulation().platform();
        driver.tasks().spawn(guest.clone().keep_path(owner, nqn.clone()));
        driver.tasks().spawn(guest.clone().work());
        guest.take_longest_wait().await;
        for machine in (0..rig.setup.machines).filter(|machine| *machine != owner) {
            driver.tasks().spawn(guest.clone().keep_path(machine, nqn.clone()));
        }
        rig.sleep(SECOND).await;
        guest
    }

    /// The machine that serves the volume.
    pub(super) async fn owner(&self) -> usize {
        let row = async |server: Rc<Server>| volume::named(&server.stack.meta, VOLUME).await.expect("its row");
        let owner = self.rig.on(self.rig.leader().await, row).await.owner;
        (0..self.paths.len()).find(|machine| self.rig.name(*machine) == owner).expect("an owner")
    }

    /// Waits until every block is read and written once more. Returns the longest wait since the last call.
    pub(super) async fn take_longest_wait(&self) -> Duration {
        let wanted = self.writes.get() + BLOCKS;
        self.rig.within(60 * SECOND, "the guest goes on", async || self.writes.get() > wanted).await;
        self.longest_wait.take()
    }

    async fn work(self: Rc<Guest>) {
        let block = |number| content(number, BLOCK_SIZE as usize);
        loop {
            let number = self.writes.get();
            let offset = number % BLOCKS * BLOCK_SIZE;
            if let Some(before) = number.checked_sub(BLOCKS) {
                let read = self.carry_out(|queue| queue.read(0, offset, BLOCK_SIZE as usize)).await;
                assert!(read == block(before), "write {before} is lost");
            }
            self.carry_out(|queue| queue.write(0, offset, &block(number))).await;
            self.writes.set(number + 1);
            self.rig.sleep(PAUSE).await;
        }
    }

    async fn carry_out(&self, submit: impl Fn(&mut HostQueue)) -> Vec<u8> {
        let began = self.rig.simulation().now();
        loop {
            let mut optimized = self.paths.iter().filter(|path| path.is_optimized.get());
            let Some((path, mut queue)) = optimized.find_map(|path| Some((path, path.idle.take()?))) else {
                self.rig.sleep(PAUSE / 10).await;
                continue;
            };
            submit(&mut queue);
            let Ok(completion) = queue.completion().await else { continue };
            let data = std::mem::take(&mut queue.data);
            path.idle.borrow_mut().get_or_insert(queue);
            match completion.status {
                Status::SUCCESS => {
                    self.longest_wait.update(|wait| wait.max(self.rig.simulation().now().saturating_since(began)));
                    return data;
                }
                Status::INACCESSIBLE | Status::PATH_ERROR => path.is_optimized.set(false),
                status => panic!("the guest gets {status:x?}"),
            }
        }
    }

    async fn keep_path(self: Rc<Guest>, machine: usize, nqn: String) {
        let path = &self.paths[machine];
        let driver = self.rig.simulation().platform();
        let address = format!("{}:{NVME_PORT}", self.rig.name(machine));
        loop {
            let connected = HostPath::connect(&driver, &address, &nqn, "nqn.2026-12.bixi:host", 5 * SECOND).await;
            if let Ok(HostPath { mut admin, io }) = connected {
                path.idle.replace(Some(io));
                while let Ok(is_optimized) = admin.is_optimized().await {
                    path.is_optimized.set(is_optimized);
                    self.rig.sleep(PAUSE).await;
                }
                path.is_optimized.set(false);
                path.idle.take();
            }
            self.rig.sleep(SECOND).await;
        }
    }
}

/// Creates the volume and its export, and returns the name by which hosts connect.
async fn export_volume(server: Rc<Server>) -> String {
    let meta = &server.stack.meta;
    let policy = server.stack.objects.blobs().config().policy;
    let volume = volume::create(meta, VOLUME, 1 << 20, policy, Partition(0), volume::VolumeOptions::default())
        .await
        .expect("a volume")
        .id;
    let target = Some(Target::Volume(VolumeTarget { volume, snapshot: 0 }));
    let row = ExportRow { account: "root".into(), networks: vec!["0.0.0.0/0".into()], target, ..ExportRow::default() };
    let exports = ExportClient::new(meta);
    let id = exports.create(volume, CreateExport { row, lifetime_ms: 0 }).await.expect("an export");
    let listed = exports.get(id).await.expect("a leader").expect("it exists");
    names::nqn(&exports.wire_name(&listed.row).await.expect("a leader").expect("the feature level"))
}
