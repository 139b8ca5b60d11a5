//! Seeds of whole nodes, started by the same code as `bixi server`: they found and join a cluster, choose its voters,
//! and restart.
//!
//! Machines lose power at any moment, also in the middle of `cluster init` and `cluster join`, and are cut off from
//! each other. Their disks and links turn sick. One may be drained. In the end there must be one cluster, with its voters on different nodes that stay
//! and spread over the zones, and every node must read every acknowledged object. `recovery` and `keys` have stories of their own.

mod disaster;
pub mod keys;
pub mod machine;
mod recovery;
pub mod scripts;
pub mod site;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::fault::DiskFault;
use platform::injected::InjectedBug;
use platform::sim::{SimOptions, Simulation};

use self::disaster::Disaster;
use self::site::{Machine, Site};
use crate::checkers::{Checker, Report};
use crate::sickness::{hanging_disk, slow_bytes_per_s, slow_disk};

/// Virtual time after which a seed is given up.
const LIMIT: Duration = Duration::from_secs(900);
/// How long faults last, and the mean time between two.
const FAULTS: Duration = Duration::from_secs(60);
const FAULT_MEAN: Duration = Duration::from_secs(6);
/// How long the cluster may take to settle after the faults have stopped.
const PATIENCE: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(500);

pub fn run(seed: u64, trace_events: usize, injected: Vec<InjectedBug>, has_recovery: bool) -> Report {
    let simulation = Simulation::new(seed, SimOptions { trace_events, injected, ..SimOptions::rough() });
    // The tasks keep the site alive, so the site gets only a clone of the simulation's handle. The simulation ends when
    // the original is dropped.
    let site = Rc::new(Site::draw(seed, simulation.clone(), has_recovery.then(Disaster::default)));
    match site.disaster {
        Some(_) => play(&site, seed, recovery::story(site.clone())),
        None => play(&site, seed, story(site.clone())),
    }
}

pub(crate) fn play(site: &Site, seed: u64, story: impl Future<Output = ()> + 'static) -> Report {
    crate::clock::show(&site.simulation);
    if let Err(error) = site.simulation.run(story, LIMIT) {
        site.violated(Checker::Machine, error.to_string());
    }
    crate::clock::hide();
    site.machines.iter().for_each(|machine| drop(machine.serving.take()));
    site.report(seed)
}

async fn story(site: Rc<Site>) {
    start_machines(&site);
    inject_faults(&site, FAULTS).await;
    if settle(&site).await {
        read_all(&site).await;
    }
}

fn start_machines(site: &Rc<Site>) {
    for machine in &site.machines {
        let own_site = site.clone();
        let process = move |machine, platform| machine::run(own_site.clone(), machine, platform);
        site.simulation.platform().tasks().spawn(keep_running(site.clone(), machine.clone(), process)).detach();
    }
}

async fn inject_faults(site: &Site, duration: Duration) {
    let clock = site.simulation.platform().clock().clone();
    let end = clock.now() + duration;
    while clock.now() < end {
        clock.sleep(site.draw.wait(FAULT_MEAN)).await;
        inject_fault(site);
    }
    site.log("the faults stop");
    site.has_faults.set(false);
    site.simulation.set_faults(false);
    heal(site);
}

/// Ends all partitions and all sicknesses of disks and links.
fn heal(site: &Site) {
    site.simulation.heal_all();
    site.simulation.lift_limits();
    for machine in &site.machines {
        machine.dirs.iter().for_each(|dir| site.simulation.disk_fault(&machine.name, dir, DiskFault::Healthy));
    }
}

/// Waits until the cluster is as it must be in the end. Returns whether it got there.
async fn settle(site: &Site) -> bool {
    let clock = site.simulation.platform().clock().clone();
    let deadline = clock.now() + PATIENCE;
    while let Some(why) = unsettled(site) {
        if clock.now() > deadline {
            site.violated(Checker::Voters, why);
            return false;
        }
        clock.sleep(POLL).await;
    }
    true
}

async fn read_all(site: &Site) {
    site.is_ending.set(true);
    while !site.machines.iter().all(|machine| machine.has_read_all.get()) {
        site.simulation.platform().clock().sleep(POLL).await;
    }
}

/// Starts the machine's process whenever none runs, as systemd does.
async fn keep_running<F>(site: Rc<Site>, machine: Rc<Machine>, process: impl Fn(Rc<Machine>, Platform) -> F)
where
    F: Future<Output = ()> + 'static,
{
    let clock = site.simulation.platform().clock().clone();
    loop {
        if machine.has_exited.replace(false) {
            site.kill(&machine);
        }
        if !site.simulation.is_up(&machine.name) {
            clock.sleep(site.draw.millis(10, 4000)).await;
            if machine.is_off.get() {
                continue;
            }
            let platform = site.simulation.node(&machine.name);
            let is_cut_short = site.draw.chance(0.3);
            platform.tasks().spawn(process(machine.clone(), platform.clone())).detach();
            // Setting up and starting take milliseconds, which the other faults would rarely hit.
            if is_cut_short && site.has_faults.get() {
                clock.sleep(site.draw.millis(0, 30)).await;
                site.cut_power(&machine);
            }
        }
        clock.sleep(Duration::from_millis(100)).await;
    }
}

fn inject_fault(site: &Site) {
    let one = site.draw.pick(&site.machines);
    let other = site.draw.pick(&site.machines);
    match site.draw.below(15) {
        0 => site.machines.iter().for_each(|machine| site.cut_power(machine)),
        1..=3 => site.cut_power(one),
        4..=5 => {
            site.fault(format!("{} is killed", one.name));
            site.kill(one);
        }
        6..=7 if one.name != other.name => {
            site.fault(format!("{} is cut off from {}", one.name, other.name));
            site.simulation.partition(&one.name, &other.name, site.draw.chance(0.7));
        }
        8..=9 => {
            let dir = site.draw.pick(&one.dirs);
            let fault = if site.draw.chance(0.5) { slow_disk(&site.draw) } else { hanging_disk(&site.draw) };
            site.fault(format!("{} of {}: {fault:?}", dir.display(), one.name));
            site.simulation.disk_fault(&one.name, dir, fault);
        }
        10 => {
            site.fault(format!("the network of {} is slow", one.name));
            site.simulation.limit_machine(&one.name, slow_bytes_per_s(&site.draw));
        }
        11 if one.name != other.name => {
            site.fault(format!("the link between {} and {} is slow", one.name, other.name));
            site.simulation.limit_link(&one.name, &other.name, slow_bytes_per_s(&site.draw));
        }
        _ => heal(site),
    }
}

/// Describes what has not yet reached the state that is required at the end, if anything.
fn unsettled(site: &Site) -> Option<String> {
    let mut holders = BTreeSet::new();
    let mut voters_seen = Vec::new();
    let mut zones = Vec::new();
    for machine in &site.machines {
        let Some(replicas) = machine.serving.borrow().clone() else {
            return Some(format!("{} does not serve", machine.name));
        };
        match &replicas.servers()[..] {
            [] => {}
            [server] if !machine.is_drained => {
                holders.insert(server.replica().raft_id());
                zones.extend(Some(&machine.zone).filter(|zone| !zone.is_empty()));
                voters_seen.push(server.replica().voters().into_iter().collect::<BTreeSet<u64>>());
            }
            servers => return Some(format!("{} runs {} replicas", machine.name, servers.len())),
        }
    }
    let wanted = if site.machines.len() >= 7 { 5 } else { 3 };
    if holders.len() != wanted || voters_seen.iter().any(|voters| *voters != holders) {
        return Some(format!("the replicas {holders:x?} run, and know the voters {voters_seen:x?}"));
    }
    if zones.iter().any(|zone| zones.iter().filter(|other| *other == zone).count() > wanted / 2) {
        return Some(format!("one zone has most voters: {zones:?}"));
    }
    site.acknowledged.borrow().is_empty().then(|| "no object was ever stored".to_owned())
}
