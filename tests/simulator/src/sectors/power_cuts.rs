//! The other side of the rule: a write that a power cut has torn is no damage. With one copy, no cut needs an operator.

use std::cell::RefCell;
use std::rc::Rc;

use client::volume::{self, Volume, VolumeOptions};
use platform::sim::{SimOptions, Simulation};
use types::ids::Partition;

use super::case::ONE_COPY;
use super::data::{BLOCK, Done, VOLUME};
use super::server::{self, Server};
use crate::checkers::{Checker, Report};
use crate::content::content;
use crate::draw::Draw;
use crate::membership::play;
use crate::membership::site::{Machine, Site};

/// Each has a run of blocks of its own.
const WRITERS: u64 = 6;
const RUN_BYTES: u64 = 4 * BLOCK;

/// For each writer, the values that its run may have: the acknowledged one, and those that were sent since.
type Values = Rc<RefCell<Vec<Vec<u64>>>>;

pub fn run(seed: u64, cut_count: u64) -> Report {
    let simulation = Simulation::new(seed, SimOptions::default());
    let site = Rc::new(Site::of(simulation, Draw::new(seed), vec![Machine::alone("n0", 1)], None));
    let own = site.clone();
    play(&site, seed, async move {
        if let Err(error) = tell(&own, cut_count).await {
            own.violated(Checker::Volumes, error.to_string());
        }
    })
}

async fn tell(site: &Rc<Site>, cut_count: u64) -> Done {
    let machine = &site.machines[0];
    let values = Values::new(RefCell::new(vec![Vec::new(); WRITERS as usize]));
    for cut in 0..=cut_count {
        let platform = site.simulation.node(&machine.name);
        let started = platform.tasks().spawn(Server::start(platform.clone(), machine.clone(), ONE_COPY.policy));
        let server = started.await??;
        platform.tasks().spawn(check_and_write(site.clone(), server.clone(), values.clone(), cut == 0)).await??;
        // Some rounds are long enough for a compaction and a checkpoint.
        let time = site.draw.millis(0, if cut % 8 == 7 { 3000 } else { 30 });
        site.simulation.platform().clock().sleep(time).await;
        site.cut_power(machine);
    }
    Ok(())
}

/// Returns while the writers run.
async fn check_and_write(site: Rc<Site>, server: Rc<Server>, values: Values, is_new: bool) -> Done {
    if is_new {
        let size = WRITERS * RUN_BYTES;
        volume::create(server.meta(), VOLUME, size, ONE_COPY.policy, Partition(0), VolumeOptions::default()).await?;
    }
    let volume = Volume::attach(&server.volumes, VOLUME, true, None).await?;
    for writer in 0..WRITERS {
        let bytes = volume.read(writer * RUN_BYTES, RUN_BYTES).await?;
        let allowed = values.borrow()[writer as usize].clone();
        if !is_new && !allowed.iter().any(|value| content(*value, RUN_BYTES as usize) == bytes) {
            return Err(format!("the run of writer {writer} has none of its last values").into());
        }
        write(&site, &volume, &values, writer).await?;
    }
    if server::status(server.meta()).await?.has_damaged_data() {
        return Err("a power cut counts as damage".into());
    }
    let platform = server.meta().platform();
    for writer in 0..WRITERS {
        let site = site.clone();
        let volume = volume.clone();
        let values = values.clone();
        let clock = platform.clock().clone();
        platform.tasks().spawn(async move {
            for count in 0.. {
                if write(&site, &volume, &values, writer).await.is_err() {
                    return;
                }
                clock.sleep(site.draw.millis(0, if count < 10 { 3 } else { 300 })).await;
            }
        });
    }
    Ok(())
}

async fn write(site: &Site, volume: &Volume, values: &Values, writer: u64) -> Done {
    let value = site.draw.word();
    values.borrow_mut()[writer as usize].push(value);
    volume.write(writer * RUN_BYTES, content(value, RUN_BYTES as usize)).await?;
    values.borrow_mut()[writer as usize] = vec![value];
    Ok(())
}
