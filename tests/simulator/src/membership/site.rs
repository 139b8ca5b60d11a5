//! The machines of a seed: what outlives their processes, and what is recorded about them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use metaserver::server::times::ServerTimes;
use metaserver::store::StateStore;
use metaserver::store::memory::MemoryStore;
use node::directories::identity::DataDir;
use node::membership::replicas::Replicas;
use node::membership::supervisor::{OpenedState, StateEngine};
use platform::Platform;
use platform::fault::DiskFault;
use platform::sim::{DiskImage, Simulation};
use types::ids::ClusterId;

use super::disaster::Disaster;
use crate::checkers::{Checker, Report, Violation};
use crate::draw::Draw;
use crate::sickness::RATED_ECHO_BYTES;
use crate::slots::LIFECYCLE_DAY;

const STATE_POINTER: &str = "state-current";
const ZONES: u64 = 3;

/// One machine, which runs one node.
#[derive(Default)]
pub struct Machine {
    /// Its host name and node name.
    pub name: String,
    /// Empty if the site has no zones.
    pub zone: String,
    pub dirs: Vec<PathBuf>,
    pub reactors: usize,
    /// It founds the cluster; the others join.
    pub is_founder: bool,
    pub is_drained: bool,
    /// `cluster init` or `cluster join` has succeeded here.
    pub is_set_up: Cell<bool>,
    /// Its process has given up, and is to be started again.
    pub has_exited: Cell<bool>,
    /// It is not started again for now.
    pub is_off: Cell<bool>,
    pub has_read_all: Cell<bool>,
    /// Some of its stores were still being opened when its client last looked.
    pub has_starting_stores: Cell<bool>,
    /// The timeouts of its replicas.
    pub times: Cell<ServerTimes>,
    /// The replicas of its process, once that has registered.
    pub serving: RefCell<Option<Replicas>>,
    /// The in-memory stores that replace RocksDB, keyed by the number in a directory's file `state-current`.
    states: RefCell<BTreeMap<Vec<u8>, MemoryStore>>,
}

impl Machine {
    /// Creates a machine that forms a cluster by itself.
    pub fn alone(name: &str, dir_count: u64) -> Machine {
        let dirs = (0..dir_count).map(|dir| format!("/disk{dir}").into()).collect();
        let times = Cell::new(ServerTimes { lifecycle_day: LIFECYCLE_DAY, ..ServerTimes::default() });
        Machine { name: name.to_owned(), dirs, reactors: 1, times, ..Machine::default() }
    }
}

/// All that a stopped machine had stored at one time.
pub struct MachineImage {
    disks: Vec<DiskImage>,
    states: BTreeMap<Vec<u8>, MemoryStore>,
}

impl StateEngine for Machine {
    fn open<'a>(
        &'a self,
        platform: &'a Platform,
        data_dir: &'a DataDir,
    ) -> LocalBoxFuture<'a, Result<OpenedState, String>> {
        Box::pin(async move {
            let disk = &data_dir.disk;
            let fresh = platform.random().next_u64().to_le_bytes().to_vec();
            let known = disk.read_file(STATE_POINTER).await.map_err(|error| error.to_string())?;
            if known.is_none() {
                disk.write_file(STATE_POINTER, &fresh).await.map_err(|error| error.to_string())?;
            }
            let state = self.states.borrow_mut().entry(known.unwrap_or(fresh)).or_default().clone();
            Ok(OpenedState { store: StateStore::in_memory(state), damage: None })
        })
    }
}

/// An object whose PUT was acknowledged.
#[derive(Clone, Copy)]
pub struct StoredObject {
    pub number: u64,
    pub at_ms: u64,
    pub incarnation: u64,
}

pub struct Site {
    pub simulation: Simulation,
    pub draw: Draw,
    pub machines: Vec<Rc<Machine>>,
    /// The cluster that the first node served.
    pub cluster: Cell<Option<ClusterId>>,
    /// Join tokens, one from each start of a node.
    pub tokens: RefCell<Vec<String>>,
    /// How many objects were begun.
    pub operations: Cell<u64>,
    pub acknowledged: RefCell<Vec<StoredObject>>,
    /// Present in a seed whose metadata is lost and recovered.
    pub disaster: Option<Disaster>,
    pub has_faults: Cell<bool>,
    /// Nodes stop writing, and read.
    pub is_ending: Cell<bool>,
    faults: Cell<u64>,
    violations: RefCell<Vec<Violation>>,
    story: RefCell<Vec<String>>,
}

impl Site {
    /// Three to five machines with one to three directories each, or nine that join zone by zone. Of more than three,
    /// one may be drained, unless there will be a disaster.
    pub fn draw(seed: u64, simulation: Simulation, disaster: Option<Disaster>) -> Site {
        let draw = Draw::new(seed);
        let has_zones = seed % 10 == 3 && disaster.is_none();
        let count = if has_zones { 3 * ZONES } else { draw.between(3, 5) };
        let drained = (count > 3 && disaster.is_none() && draw.chance(0.5)).then(|| draw.below(count));
        let busy_percent = crate::shape::busy_percent(seed);
        let machines = (0..count).map(|index| Machine {
            name: format!("n{}", index + 1),
            zone: if has_zones { format!("z{}", index / 3) } else { String::new() },
            dirs: (0..draw.between(1, 3)).map(|dir| format!("/disk{dir}").into()).collect(),
            reactors: *draw.pick(&[1, 2, 4]),
            is_founder: index == 0,
            is_drained: drained == Some(index),
            times: Cell::new(ServerTimes { echo_bytes: RATED_ECHO_BYTES, busy_percent, ..ServerTimes::default() }),
            ..Machine::default()
        });
        let machines = machines.collect();
        Site::of(simulation, draw, machines, disaster)
    }

    pub fn of(simulation: Simulation, draw: Draw, machines: Vec<Machine>, disaster: Option<Disaster>) -> Site {
        Site {
            simulation,
            machines: machines.into_iter().map(Rc::new).collect(),
            draw,
            cluster: Cell::default(),
            tokens: RefCell::default(),
            operations: Cell::default(),
            acknowledged: RefCell::default(),
            disaster,
            has_faults: Cell::new(true),
            is_ending: Cell::default(),
            faults: Cell::default(),
            violations: RefCell::default(),
            story: RefCell::default(),
        }
    }

    /// kill -9: the machine keeps what was written, but RocksDB's memtables are gone.
    pub fn kill(&self, machine: &Machine) {
        machine.serving.take();
        self.simulation.kill(&machine.name);
        for state in machine.states.borrow().values() {
            state.crash(|batches| self.draw.below(batches as u64 + 1) as usize);
        }
    }

    /// Cuts the machine's power, which kills its process and also loses all writes that were not flushed.
    pub fn cut_power(&self, machine: &Machine) {
        self.fault(format!("{} loses power", machine.name));
        self.kill(machine);
        self.simulation.crash(&machine.name);
    }

    /// Stops the machine and copies all that it stores.
    pub fn take_image(&self, machine: &Machine) -> MachineImage {
        self.fault(format!("{} is stopped, and an image of it is taken", machine.name));
        self.kill(machine);
        MachineImage {
            disks: machine.dirs.iter().map(|dir| self.simulation.disk_image(&machine.name, dir)).collect(),
            states: machine.states.borrow().iter().map(|(key, state)| (key.clone(), state.image())).collect(),
        }
    }

    /// Stops the machine and puts an image back, so that it has forgotten all that happened since.
    pub fn restore_image(&self, machine: &Machine, image: MachineImage) {
        self.fault(format!("{} is restored from its image", machine.name));
        self.kill(machine);
        for (dir, disk) in machine.dirs.iter().zip(&image.disks) {
            self.simulation.restore_disk(&machine.name, dir, disk);
        }
        machine.states.replace(image.states);
    }

    /// Flips a bit wherever the machine's disks hold these bytes.
    pub fn rot(&self, machine: &Machine, bytes: &[u8]) {
        for dir in &machine.dirs {
            let image = self.simulation.disk_image(&machine.name, dir);
            for (file, _) in self.simulation.disk_files(&machine.name, dir) {
                let content = image.file(&file).unwrap_or_default();
                if let Some(offset) = content.windows(bytes.len()).position(|window| window == bytes) {
                    self.fault(format!("a bit flips in an object at {}", machine.name));
                    let fault = DiskFault::RotBit { file, offset: offset as u64, bit: 0 };
                    self.simulation.disk_fault(&machine.name, dir, fault);
                }
            }
        }
    }

    pub fn fault(&self, what: String) {
        self.faults.set(self.faults.get() + 1);
        self.log(&what);
    }

    pub fn violated(&self, checker: Checker, what: String) {
        self.log(&format!("VIOLATION, {checker:?}: {what}"));
        self.violations.borrow_mut().push(Violation { checker, at: self.seconds(), what });
    }

    /// Adds a line to the event log of the run.
    pub fn log(&self, what: &str) {
        tracing::info!("{what}");
        self.story.borrow_mut().push(format!("{:10.3}s  {what}", self.seconds()));
    }

    fn seconds(&self) -> f64 {
        self.simulation.now().0 as f64 / 1e9
    }

    pub fn report(&self, seed: u64) -> Report {
        let describe = |machine: &Rc<Machine>| {
            let drained = if machine.is_drained { ", drained" } else { "" };
            format!("{}: {} directories, {} reactors{drained}", machine.name, machine.dirs.len(), machine.reactors)
        };
        Report {
            seed,
            summary: self.machines.iter().map(describe).collect::<Vec<_>>().join("; "),
            violations: self.violations.take(),
            virtual_seconds: self.seconds(),
            operations: self.operations.get(),
            faults: self.faults.get(),
            undecided: 0,
            trace_hash: self.simulation.trace_hash(),
            trace: self.simulation.trace(),
            story: self.story.take(),
            reached: self.simulation.coverage(),
        }
    }
}
