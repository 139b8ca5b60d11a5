//! Measures how many requests a second a cluster serves, in a simulation whose work has `prices`.
//!
//! The nodes are whole, with any number of reactors. Clients on each reactor that would serve S3 send one request after the other, all to
//! one bucket or tree. They call the object layer, and are charged for what a gateway does before that.

mod clients;
mod prices;

use std::cell::Cell;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use client::blob::BlobConfig;
use platform::reactor::remote::Remote;
use platform::sim::{SimOptions, Simulation};
use types::redundancy::Redundancy;

pub use self::clients::Load;
use self::clients::{Progress, prepare, send_requests};
use crate::busy::nodes::{self, WholeNode};
use crate::draw::Draw;
use crate::membership::site::{Machine, Site};

const SEED: u64 = 1;
const LIMIT: Duration = Duration::from_secs(600);
/// The nodes have heard of each other's disks by then.
const SETTLING: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Experiment {
    /// With --capacity: the nodes of the cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub machines: u64,
    /// With --capacity: the reactors of each node.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=32))]
    pub cores: u64,
    /// With --capacity: the disks of each node.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(2..=60))]
    pub disks: u64,
    /// With --capacity: the requests under way on each reactor that serves S3. The simulated disks keep large PUTs in memory.
    #[arg(long, default_value_t = 32, default_value_if("capacity", "large-put", "4"))]
    pub clients: u64,
    /// With --capacity: the share of a core that each replica's reactor gets, in percent.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub replica_percent: u32,
    /// With --capacity: only the leader answers lookups, however busy it is.
    #[arg(long)]
    pub leader_reads: bool,
    /// With --capacity: for how long requests are counted, in virtual milliseconds.
    #[arg(long, default_value_t = 100)]
    pub counted_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub requests_per_s: f64,
    /// The share of the time in which the leader's reactor has worked, from 0 to 1.
    pub leader_busy: f64,
}

impl Experiment {
    /// Fails if the cluster cannot be set up, or a request fails.
    pub fn run(self, load: Load) -> Result<Capacity, Box<dyn Error>> {
        let us = Duration::from_micros;
        let options = SimOptions {
            prices: Some(prices::price),
            net_delay: (us(30), us(60)),
            database_work_max: us(50),
            trace_events: 0,
            ..SimOptions::default()
        };
        let simulation = Simulation::new(SEED, options);
        simulation.set_faults(false);
        let machines = (0..self.machines).map(|index| {
            let mut machine = Machine::alone(&format!("n{index}"), self.disks);
            machine.reactors = self.cores as usize;
            let mut times = machine.times.get();
            times.busy_percent = if self.leader_reads { u32::MAX } else { times.busy_percent };
            machine.times = Cell::new(times);
            machine
        });
        let site = Rc::new(Site::of(simulation.clone(), Draw::new(SEED), machines.collect(), None));
        simulation.run(async move { self.measure(&site, load).await }, LIMIT)?
    }

    async fn measure(self, site: &Site, load: Load) -> Result<Capacity, Box<dyn Error>> {
        let clock = site.simulation.platform().clock().clone();
        let policy = if self.machines < 3 { Redundancy::Copies(1) } else { Redundancy::Erasure { data: 4, parity: 2 } };
        let nodes = nodes::found(site, BlobConfig::new(policy, self.machines.min(3) as usize)).await?;
        clock.sleep(SETTLING).await;
        nodes[0].platform().tasks().spawn(prepare(nodes[0].stack.clone(), load)).await??;
        let leader = nodes::leader(site).ok_or("there is no leader")?;
        let leads = |node: &&Rc<WholeNode>| node.stack.meta.peers().is_local(leader.replica().address());
        let leaders_reactor = nodes.iter().find(leads).ok_or("the leader is on no node")?.platform().reactor().clone();
        let progress = Arc::new(Progress::default());
        for node in &nodes {
            node.platform().hold_to_share(f64::from(self.replica_percent) / 100.0);
            let first = Remote::new(node.platform(), node.stack.clone());
            let stacks: Vec<_> = [&first].into_iter().chain(&node.others).collect();
            for stack in &stacks[platform::reactor::serving(stacks.len())] {
                let progress = Arc::clone(&progress);
                stack.send(move |stack| {
                    stack.meta.platform().clone().tasks().spawn(send_requests(stack, load, self.clients, progress));
                });
            }
        }
        clock.sleep(load.warm_up()).await;
        let counted = Duration::from_millis(self.counted_ms);
        let busy_before = leaders_reactor.busy_time();
        let count_before = progress.count()?;
        clock.sleep(counted).await;
        Ok(Capacity {
            requests_per_s: (progress.count()? - count_before) as f64 / counted.as_secs_f64(),
            leader_busy: (leaders_reactor.busy_time() - busy_before).div_duration_f64(counted),
        })
    }
}
