//! Seeds of two paired sites, each started by the same code as `bixi server`.
//!
//! Clients write wherever a dataset takes writes, while sites are killed, stalled and cut off from each other, and operators at
//! both switch over, fail over and rejoin at any moment. A standby must always hold a state that a primary had, and no less than
//! its lag says. In the end the sites are equal, and every acknowledged write is live or kept as diverged. In some seeds a site is
//! restored from an image; it may then lose only the writes that had not reached the other site, and those that it alone kept as
//! diverged.

mod datasets;
mod ledger;
mod observer;
mod pair;
mod server;
mod shape;
mod tenant;

use std::rc::Rc;
use std::time::Duration;

use platform::injected::InjectedBug;
use platform::sim::{SimOptions, Simulation};

use self::pair::{Pair, Phase};
use crate::checkers::{Checker, OPERATIONS_MIN, Report};
use crate::membership::play;

/// How long faults last: longer while the clients have written little.
const FAULTS_MIN: Duration = Duration::from_secs(55);
const FAULTS_MAX: Duration = Duration::from_secs(150);
/// The mean time between two faults.
const FAULT_MEAN: Duration = Duration::from_secs(4);
/// How long the sites may take to become equal after the faults have stopped.
const PATIENCE: Duration = Duration::from_secs(200);
const POLL: Duration = Duration::from_millis(200);

/// Whether only a pair of sites exposes this bug.
pub fn expose(bug: InjectedBug) -> bool {
    use InjectedBug::*;
    let of_diffs = [KeptRowUnindexed, GroupNotHeld, StepNotChecked, BaseReleasedEarly, HistoryFromArrival];
    let of_roles =
        [EpochsWithoutParity, TakeOverBeforeFinal, FailoverWithoutUndo, HigherEpochIgnored, RejoinKeepsNothing];
    of_diffs.contains(&bug) || of_roles.contains(&bug)
}

pub fn run(seed: u64, trace_events: usize, injected: Vec<InjectedBug>, profile: Option<InjectedBug>) -> Report {
    let simulation = Simulation::new(seed, SimOptions { trace_events, injected, ..SimOptions::rough() });
    let pair = Rc::new(Pair::draw(seed, simulation.clone(), profile));
    pair.run.log(&format!("{:?}", pair.shape));
    play(&pair.run, seed, story(pair.clone()))
}

async fn story(pair: Rc<Pair>) {
    let run = &pair.run;
    let clock = pair.run.simulation.platform().clock().clone();
    run.simulation.set_faults(false);
    for side in 0..run.machines.len() {
        run.simulation.platform().tasks().spawn(keep_running(pair.clone(), side)).detach();
    }
    while pair.phase.get() == Phase::Pairing {
        clock.sleep(POLL).await;
    }
    run.simulation.set_faults(true);
    let began = clock.now();
    while clock.now() < began + if run.operations.get() < OPERATIONS_MIN { FAULTS_MAX } else { FAULTS_MIN } {
        clock.sleep(run.draw.wait(FAULT_MEAN).min(3 * FAULT_MEAN)).await;
        inject_fault(&pair).await;
    }
    run.log("the faults stop");
    pair.phase.set(Phase::Settling);
    run.simulation.set_faults(false);
    run.simulation.heal_all();
    let deadline = clock.now() + PATIENCE;
    while let Some(why) = pair.unsettled() {
        if clock.now() > deadline {
            return run.violated(Checker::Sites, why);
        }
        clock.sleep(POLL).await;
    }
    pair.phase.set(Phase::Checking);
    while !run.machines.iter().all(|machine| machine.has_read_all.get()) {
        clock.sleep(POLL).await;
    }
    for (slots, ledger) in datasets::ALL.iter().zip(&pair.ledgers) {
        ledger
            .borrow()
            .lost()
            .into_iter()
            .for_each(|what| run.violated(Checker::Sites, format!("{}: {what}", slots.name)));
    }
}

/// Starts the site's process whenever none runs. One that was lost stays away for a while.
async fn keep_running(pair: Rc<Pair>, side: usize) {
    let run = &pair.run;
    let machine = &pair.run.machines[side];
    let clock = run.simulation.platform().clock().clone();
    loop {
        if machine.has_exited.replace(false) {
            run.kill(machine);
        }
        if !run.simulation.is_up(&machine.name) {
            pair.forget_views(side);
            let is_long = pair.phase.get() == Phase::Faults && run.draw.chance(0.2);
            clock.sleep(run.draw.millis(10, if is_long { 15_000 } else { 2000 })).await;
            let platform = run.simulation.node(&machine.name);
            platform.tasks().spawn(server::run(pair.clone(), side, platform.clone())).detach();
        }
        clock.sleep(Duration::from_millis(100)).await;
    }
}

async fn inject_fault(pair: &Pair) {
    let run = &pair.run;
    let side = pair.run.draw.below(2) as usize;
    let one = &run.machines[side];
    let other = &run.machines[1 - side];
    if pair.shape.has_rollback && !pair.was_rolled_back.get() && run.draw.chance(0.35) {
        return pair.step_towards_rollback(side);
    }
    // Other faults would keep the distant workers from sending the pages at which they are held.
    if pair.shape.has_many_holds && run.draw.chance(0.85) {
        return;
    }
    match run.draw.below(13) {
        0 => run.cut_power(one),
        1 => {
            run.fault(format!("{} is killed", one.name));
            run.kill(one);
        }
        2 if run.simulation.is_up(&one.name) => {
            run.fault(format!("{} stalls", one.name));
            run.simulation.pause(&one.name);
            run.simulation.platform().clock().sleep(run.draw.millis(500, 8000)).await;
            run.simulation.resume(&one.name);
        }
        3..=5 => {
            run.fault(format!("{} is cut off from {}", one.name, other.name));
            run.simulation.partition(&one.name, &other.name, run.draw.chance(0.7));
        }
        6..=8 if pair.shape.has_distant_workers || pair.shape.has_distant_owner => {
            pair.hold(side, run.draw.millis(2000, 10_000));
        }
        _ => {
            run.log("the link is whole");
            run.simulation.heal_all();
        }
    }
}
