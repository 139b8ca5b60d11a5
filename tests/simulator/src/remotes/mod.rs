//! Seeds of a cluster that backs up, replicates and tiers to an S3 store which is slow, answers 503, delivers late and pages oddly.
//!
//! The cluster is killed and stalled, and its operator asks for backups, prunes and restores and cancels them at any moment. A
//! restore must give a state that the dataset had, and no older one than the last complete backup. In the end the repository has
//! no damage, and the replicas have every version, the newest as the current one. Every tiered object reads, and the remote
//! holds exactly the live blobs. Lifecycle rules, a tenant and damaged objects change none of this.
//!
//! The seeds of `cold_files` have the same store and faults, with another workload.

mod cold_files;
mod file_model;
mod neighbours;
mod operator;
mod server;
mod store;
mod world;

use std::rc::Rc;
use std::time::Duration;

use platform::injected::InjectedBug;
use platform::sim::{SimOptions, Simulation};

use self::file_model::FileModel;
use self::world::{Phase, World};
use crate::checkers::{Checker, OPERATIONS_MIN, Report};
use crate::membership::play;

const FAULTS: Duration = Duration::from_secs(70);
/// The mean time between two faults.
const FAULT_MEAN: Duration = Duration::from_secs(7);
/// How long the checks may take after the faults have stopped.
const PATIENCE: Duration = Duration::from_secs(500);
const POLL: Duration = Duration::from_millis(100);

/// Whether only a remote exposes this bug.
pub fn expose(bug: InjectedBug) -> bool {
    use InjectedBug::*;
    [
        ReplicasOutOfOrder,
        UnansweredForgotten,
        CheckBeforeExpiry,
        MarkedPacksUsed,
        RemoteNameOfBlob,
        InventoryIgnoresAttempts,
    ]
    .contains(&bug)
}

/// Whether only files that go cold expose this bug.
pub fn cold_files_expose(bug: InjectedBug) -> bool {
    use InjectedBug::*;
    [CacheHitUnchecked, RemoteBlobSplit, MoveIgnoresSplit, RemoteSpansUnasked].contains(&bug)
}

pub fn run(
    seed: u64,
    has_cold_files: bool,
    trace_events: usize,
    injected: Vec<InjectedBug>,
    profile: Option<InjectedBug>,
) -> Report {
    // HTTP is a stream of bytes, of which TCP loses and repeats none. The store loses and repeats whole requests.
    let options = SimOptions { trace_events, injected, loss: 0.0, duplicate: 0.0, ..SimOptions::rough() };
    let simulation = Simulation::new(seed, options);
    // The tasks keep the world alive. If it owned the simulation, no seed's memory would ever be freed.
    let mut world = World::draw(seed, simulation.clone());
    if profile == Some(InjectedBug::MarkedPacksUsed) {
        // Prunes must get as far as their marks, and fail there.
        world.unreliability = 0.0;
        world.denies_index_deletes = true;
    }
    world.confirms_pieces_late = profile == Some(InjectedBug::InventoryIgnoresAttempts);
    if has_cold_files {
        world.cold_files = Some(FileModel::draw(&world.run.draw).into());
        world.confirms_pieces_late = world.run.draw.chance(0.5);
    }
    let world = Rc::new(world);
    play(&world.run, seed, story(world.clone()))
}

async fn story(world: Rc<World>) {
    let run = &world.run;
    let platform = world.run.simulation.platform();
    let clock = platform.clock();
    run.simulation.set_faults(false);
    let cloud = run.simulation.node(store::HOST);
    cloud.tasks().spawn(store::serve(world.clone(), cloud.clone())).detach();
    platform.tasks().spawn(keep_running(world.clone())).detach();
    while world.phase.get() == Phase::SettingUp {
        clock.sleep(POLL).await;
    }
    if world.cold_files.is_some() {
        platform.tasks().spawn(cold_files::damage_cache(world.clone())).detach();
    }
    run.simulation.set_faults(true);
    let began = clock.now();
    let needs_more = || world.cold_files.is_some() && run.operations.get() < OPERATIONS_MIN;
    while clock.now() < began + if needs_more() { 5 * FAULTS } else { FAULTS } {
        clock.sleep(run.draw.wait(FAULT_MEAN).min(3 * FAULT_MEAN)).await;
        inject_fault(&world).await;
    }
    run.log("the faults stop");
    world.phase.set(Phase::Checking);
    run.simulation.set_faults(false);
    let deadline = clock.now() + PATIENCE;
    while !run.machines[0].has_read_all.get() {
        if clock.now() > deadline {
            return run.violated(Checker::Remotes, format!("it is not over: {}", world.waits_for.borrow()));
        }
        clock.sleep(POLL).await;
    }
}

/// Starts the cluster's process whenever none runs.
async fn keep_running(world: Rc<World>) {
    let run = &world.run;
    let machine = &world.run.machines[0];
    let clock = run.simulation.platform().clock().clone();
    loop {
        if machine.has_exited.replace(false) {
            run.kill(machine);
        }
        if !run.simulation.is_up(&machine.name) {
            clock.sleep(run.draw.millis(10, 2000)).await;
            let platform = run.simulation.node(&machine.name);
            platform.tasks().spawn(server::run(world.clone(), platform.clone())).detach();
        }
        clock.sleep(POLL).await;
    }
}

async fn inject_fault(world: &World) {
    let run = &world.run;
    let machine = &world.run.machines[0];
    match run.draw.below(8) {
        0 => run.cut_power(machine),
        1 | 2 => {
            run.fault("the cluster is killed".into());
            run.kill(machine);
        }
        3 if run.simulation.is_up(&machine.name) => {
            run.fault("the cluster stalls".into());
            run.simulation.pause(&machine.name);
            run.simulation.platform().clock().sleep(run.draw.millis(500, 8000)).await;
            run.simulation.resume(&machine.name);
        }
        4 => {
            run.fault("the store is down".into());
            world.down_until.set(run.simulation.now() + run.draw.millis(500, 20_000));
        }
        _ => {
            run.fault("the distant server is held up".into());
            world.held_until.set(run.simulation.now() + run.draw.millis(2000, 20_000));
        }
    }
}
