//! Seeds of whole nodes whose clients offer up to ten times what the links or the processors carry. Nothing is broken, so the
//! cluster may only be slow: no request fails, no part gets a verdict, the leader stays, and no chunk is crowded.
//!
//! [`Shortage`] lists the variants. Where one machine really differs from the others, verdicts and elections are allowed.

mod clients;
mod link_use;
mod load;
pub(crate) mod nodes;
pub mod shape;

use std::cell::Cell;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use client::blob::BlobConfig;
use futures_util::future::{join_all, try_join_all};
use metaserver::server::times::ServerTimes;
use platform::injected::InjectedBug;
use platform::sim::{SimOptions, Simulation};
use proto::rows::ChunkState;

use self::clients::Clients;
use self::link_use::{LinkUse, Reading};
use self::load::Load;
use self::shape::{BusyShape, Shortage};
use crate::checkers::{Checker, Report};
use crate::draw::Draw;
use crate::inspect;
use crate::membership::play;
use crate::membership::site::{Machine, Site};
use crate::sickness::RATED_ECHO_BYTES;

/// The coverage mark of a seed of this kind.
pub const MARK: &str = "cluster is busy";
const VERDICT_MARK: &str = "leader calls a part sick";
/// The least part of the fullest link's rate that goes to useful bytes.
const USEFUL_MIN: f64 = 0.8;
/// The cluster is idle for this long before the load, and after it, when a last verdict may still come.
const IDLE: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(250);

/// Whether an ordinary seed tells this story.
pub fn takes(seed: u64) -> bool {
    seed % 20 == 19
}

pub fn run(seed: u64, shortage: Shortage, injected: &[InjectedBug], trace_events: usize) -> Report {
    let options = SimOptions { trace_events, injected: injected.to_vec(), ..SimOptions::default() };
    let simulation = Simulation::new(seed, options);
    let draw = Draw::new(seed ^ 0x6275_7379);
    let shape = Rc::new(BusyShape::draw(&draw, shortage));
    let machines = (0..shape.machine_count).map(|index| {
        let mut machine = Machine::alone(&format!("n{index}"), shape.disks_each);
        let busy_percent = crate::shape::busy_percent(seed);
        machine.times = Cell::new(ServerTimes { echo_bytes: RATED_ECHO_BYTES, busy_percent, ..ServerTimes::default() });
        simulation.set_link(&machine.name, shape.link_of(index));
        machine
    });
    let site = Rc::new(Site::of(simulation.clone(), draw, machines.collect(), None));
    let story = Story { site: site.clone(), shape: shape.clone() };
    let report = play(&site, seed, async move {
        if let Err(error) = story.tell().await {
            story.site.violated(Checker::Service, format!("the cluster cannot be set up: {error}"));
        }
    });
    Report { summary: format!("{shape:?}"), ..report }
}

struct Story {
    site: Rc<Site>,
    shape: Rc<BusyShape>,
}

impl Story {
    async fn tell(&self) -> Result<(), Box<dyn Error>> {
        let loads = self.set_up().await?;
        let before_idle = self.reading();
        self.sleep(IDLE).await;
        let mut link_use = LinkUse::after_idle(&before_idle, self.reading());
        let term = self.term();
        self.begin(&loads);
        let crowding = self.watch(&loads, &mut link_use).await;
        self.site.log("all requests have their answers");
        self.sleep(IDLE).await;
        let mut complaints = Vec::from_iter(crowding.or_else(|| self.crowding()));
        if self.shape.shortage.is_only_load() {
            let verdicts = self.site.simulation.coverage().get(VERDICT_MARK).copied();
            complaints.extend(verdicts.map(|count| format!("the leader has given {count} verdicts")));
            complaints.extend((self.term() != term).then(|| "there was an election".to_owned()));
        }
        complaints.extend(self.waste(&loads, &link_use));
        complaints.into_iter().for_each(|what| self.site.violated(Checker::Load, what));
        join_all(loads.iter().map(|load| load.clients.node.platform().tasks().spawn(load.clone().read_back()))).await;
        Ok(())
    }

    async fn set_up(&self) -> Result<Vec<Rc<Load>>, Box<dyn Error>> {
        let nodes = nodes::found(
            &self.site,
            BlobConfig { append_unit: nodes::APPEND_BYTES, ..BlobConfig::new(self.shape.policy, 3) },
        )
        .await?;
        // The leader must have heard of every disk, or the first chunks would be crowded.
        self.sleep(IDLE).await;
        let prepare = async |gateway: &usize| -> Result<Rc<Load>, Box<dyn Error>> {
            let node = nodes[*gateway].clone();
            let shape = self.shape.clone();
            let preparing = async move { Clients::prepare(node, &shape).await };
            let clients = nodes[*gateway].platform().tasks().spawn(preparing).await??;
            Ok(Rc::new(Load::new(self.site.clone(), self.shape.clone(), clients)))
        };
        let loads = try_join_all(self.shape.gateways.iter().map(prepare)).await?;
        for node in nodes {
            // A node ends when it is dropped, so its own process keeps it.
            node.clone().platform().tasks().spawn(async move {
                let _running = node;
                std::future::pending::<()>().await;
            });
        }
        Ok(loads)
    }

    fn begin(&self, loads: &[Rc<Load>]) {
        let Site { simulation, machines, draw, .. } = &*self.site;
        self.site.fault("the load begins".to_owned());
        simulation.platform().cover(MARK);
        for machine in &self.shape.throttled {
            simulation.set_processor_quota(&machines[*machine].name, self.shape.quota);
        }
        for load in loads {
            load.clients.node.platform().tasks().spawn(load.clone().run());
        }
        if self.shape.shortage == Shortage::StalledGateway {
            let site = self.site.clone();
            let gateway = machines[self.shape.gateways[0]].name.clone();
            let after = draw.millis(200, 3000);
            simulation.platform().tasks().spawn(async move {
                site.simulation.platform().clock().sleep(after).await;
                let length = site.draw.millis(2000, 3000);
                site.fault(format!("the link of {gateway} stalls for {length:?}"));
                site.simulation.stall_link(&gateway, length);
            });
        }
    }

    /// Measures the links until the loads have ended. Returns the first crowded chunk, since repair may spread it later.
    async fn watch(&self, loads: &[Rc<Load>], link_use: &mut LinkUse) -> Option<String> {
        let has_work = || loads.iter().any(|load| load.waiting_bytes.get() >= self.shape.link.bytes_per_s);
        let mut crowding = None;
        while !loads.iter().all(|load| load.has_ended.get()) {
            let had_work = has_work();
            self.sleep(LOOK).await;
            link_use.record(self.reading(), had_work && has_work());
            crowding = crowding.or_else(|| self.crowding());
        }
        crowding
    }

    /// Describes a chunk that has more shards on one machine than an even spread gives. Such a spread survives the loss of
    /// any machine. After a stall only a chunk with all its shards on one machine counts.
    ///
    /// A machine that alone is short of processor time straggles until its heartbeats have said so. Chunks may go around it
    /// meanwhile, and must still survive the loss of any machine.
    fn crowding(&self) -> Option<String> {
        let leader = nodes::leader(&self.site)?;
        let disks = inspect::disks(&leader);
        inspect::chunks(&leader).into_iter().find_map(|(chunk, row)| {
            let policy = row.redundancy.policy().filter(|_| row.state() == ChunkState::Open || row.sealed_len > 0)?;
            let is_stalled = self.shape.shortage == Shortage::StalledGateway;
            let shards = row.shards.iter().filter(|shard| is_stalled || !shard.bad);
            let machines: Vec<&str> = shards.map(|shard| &*disks[&shard.disk].node).collect();
            let most = machines.iter().map(|one| machines.iter().filter(|other| *other == one).count()).max()?;
            let is_crowded = match is_stalled {
                true => most == machines.len(),
                false if machines.len() - most < policy.needed() => true,
                false => self.shape.throttled.len() != 1 && most > policy.shards().div_ceil(self.shape.machine_count),
            };
            is_crowded.then(|| format!("chunk {chunk} of {policy} has its shards on {machines:?}"))
        })
    }

    /// Says so if links of equal rate were the limit, and carried too few useful bytes.
    fn waste(&self, loads: &[Rc<Load>], link_use: &LinkUse) -> Option<String> {
        let fullness = link_use.fullness(self.shape.link.bytes_per_s)?;
        let useful = link_use.useful_part(loads.iter().map(|load| load.useful_bytes.get()).sum());
        let what =
            format!("the fullest link carried {fullness:.2} of its rate, and {useful:.2} of all bytes were useful");
        self.site.log(&what);
        (self.shape.shortage == Shortage::Links && fullness * useful < USEFUL_MIN).then_some(what)
    }

    fn reading(&self) -> Reading {
        let simulation = &self.site.simulation;
        let traffic = self.site.machines.iter().map(|machine| simulation.traffic(&machine.name));
        let bytes = traffic.flat_map(|traffic| [traffic.sent_bytes, traffic.received_bytes]).collect();
        Reading { at: simulation.now(), bytes }
    }

    fn term(&self) -> Option<u64> {
        nodes::replicas(&self.site).map(|server| server.replica().term()).max()
    }

    async fn sleep(&self, time: Duration) {
        self.site.simulation.platform().clock().sleep(time).await;
    }
}
