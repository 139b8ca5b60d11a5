//! Scripted stories of nine whole nodes with five voters, for what random faults do not bring about.

use std::rc::Rc;
use std::time::Duration;

use metaserver::server::MetaServer;
use metaserver::server::times::ServerTimes;
use platform::disk::Open;
use platform::sim::{DiskImage, HardDisk, SimOptions, Simulation};
use proto::rows::DiskState;

use super::site::{Machine, Site};
use super::{PATIENCE, POLL, play, read_all, settle, start_machines};
use crate::checkers::{Checker, Report};
use crate::inspect;
use crate::nodes::meta::VOTE_STATE;
use crate::sickness::TINY_ECHO_BYTES;

/// A seed that yields a site of nine machines.
const SEED: u64 = 3;

/// A store takes longer to start than a disk may be silent.
pub fn slow_start() -> Report {
    let disk_lost = Duration::from_secs(30);
    run(ServerTimes { disk_lost, ..ServerTimes::default() }, async move |site| {
        let is_plain = |machine: &&Rc<Machine>| replica_of(machine).is_none() && !machine.is_drained;
        let slow = site.machines.iter().find(is_plain).expect("a node without a replica");
        site.cut_power(slow);
        let dir = &slow.dirs[0];
        let is_index = |file: &str| file.starts_with("checkpoint") || file.starts_with("journal");
        // Without its index, the store reads each of 8,192 slots, which takes a hard disk 55 s.
        site.simulation.restore_files(&slow.name, dir, &DiskImage::default(), is_index);
        let disk = site.simulation.node(&slow.name).open_disk(dir).expect("the directory");
        let data = disk.open("data", Open::Existing).await.expect("the data file");
        data.set_len(2 << 30).await.expect("it grows");
        site.kill(slow);
        site.simulation.make_hard_disk(&slow.name, dir, HardDisk::default());
        site.simulation.platform().clock().sleep(disk_lost + disk_lost / 2).await;
        let is_starting = || slow.serving.borrow().is_none() || slow.has_starting_stores.get();
        if !is_starting() {
            site.violated(Checker::Machine, format!("{} has started too soon to show anything", slow.name));
        }
        let lost = inspect::disks(&leader(site)).into_values().filter(|row| row.state() != DiskState::In);
        lost.for_each(|row| site.violated(Checker::Shards, format!("{} of {} was declared lost", row.path, row.node)));
        while is_starting() {
            site.simulation.platform().clock().sleep(POLL).await;
        }
    })
}

/// A node that holds shards is off for longer than its disks are waited for, while the others go on writing.
pub fn long_reboot() -> Report {
    let disk_lost = Duration::from_secs(20);
    run(ServerTimes { disk_lost, ..ServerTimes::default() }, async move |site| {
        let clock = site.simulation.platform().clock().clone();
        let disks = inspect::disks(&leader(site));
        let chunks = inspect::chunks(&leader(site));
        let holds_shards = |machine: &&Rc<Machine>| {
            let mut shards = chunks.values().flat_map(|row| &row.shards);
            !machine.is_drained && shards.any(|shard| disks[&shard.disk].node == machine.name)
        };
        let off = site.machines.iter().find(holds_shards).expect("a node with shards");
        off.is_off.set(true);
        site.cut_power(off);
        for wanted in [DiskState::Lost, DiskState::In] {
            clock.sleep(disk_lost * 2).await;
            let own = inspect::disks(&leader(site)).into_values().filter(|row| row.node == off.name);
            for row in own.filter(|row| row.state() != wanted) {
                site.violated(Checker::Shards, format!("{} of {} is not {wanted:?}", row.path, row.node));
            }
            off.is_off.set(false);
        }
        if inspect::chunks(&leader(site)).values().flat_map(|row| &row.shards).any(|shard| shard.bad) {
            site.violated(Checker::Shards, "a shard is neither rebuilt nor counted again".into());
        }
    })
}

/// A replica has forgotten its vote, and one of the voters that it would have to ask is dead.
pub fn forgetful_replica_beside_a_dead_voter() -> Report {
    run(ServerTimes::default(), async |site| {
        let follows = |machine: &&Rc<Machine>| replica_of(machine).is_some_and(|server| !server.replica().is_leader());
        let followers: Vec<&Rc<Machine>> = site.machines.iter().filter(follows).collect();
        let dead = followers[0];
        let forgetful = followers[1];
        let old_id = replica_of(forgetful).expect("a follower").replica().raft_id();
        dead.is_off.set(true);
        site.cut_power(dead);
        site.cut_power(forgetful);
        for dir in &forgetful.dirs {
            site.simulation.restore_files(&forgetful.name, dir, &DiskImage::default(), |file| file == VOTE_STATE);
        }
        let clock = site.simulation.platform().clock().clone();
        let deadline = clock.now() + PATIENCE;
        let votes_anew = |server: MetaServer| {
            let id = server.replica().raft_id();
            let voters = server.replica().voters();
            id != old_id && voters.contains(&id) && !voters.contains(&old_id)
        };
        while !replica_of(forgetful).is_some_and(votes_anew) {
            if clock.now() > deadline {
                return site.violated(Checker::Voters, format!("{} does not vote under a new id", forgetful.name));
            }
            clock.sleep(POLL).await;
        }
        dead.is_off.set(false);
    })
}

/// Runs a script on a settled cluster, which must then settle again and hold every object.
fn run(times: ServerTimes, script: impl AsyncFnOnce(&Site) + 'static) -> Report {
    let simulation = Simulation::new(SEED, SimOptions::default());
    let mut site = Site::draw(SEED, simulation.clone(), None);
    // With three directories on the founder, the cluster keeps three copies. With a single copy, a disk would never be
    // declared lost.
    Rc::get_mut(&mut site.machines[0]).expect("it is new").dirs = ["/a", "/b", "/c"].map(Into::into).into();
    let site = Rc::new(site);
    site.has_faults.set(false);
    site.machines.iter().for_each(|machine| machine.times.set(ServerTimes { echo_bytes: TINY_ECHO_BYTES, ..times }));
    let inside = site.clone();
    play(&site, SEED, async move {
        start_machines(&inside);
        if settle(&inside).await {
            script(&inside).await;
            if settle(&inside).await {
                read_all(&inside).await;
            }
        }
    })
}

fn replica_of(machine: &Machine) -> Option<MetaServer> {
    machine.serving.borrow().as_ref()?.servers().into_iter().next()
}

fn leader(site: &Site) -> MetaServer {
    let mut servers = site.machines.iter().filter_map(|machine| replica_of(machine));
    servers.find(|server| server.replica().is_leader()).expect("a leader")
}
