//! A cluster of whole nodes, with what an operator can do to it and see of it. Machines are named by their index.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use admin_api::overview::{Finding, Overview};
use chunkserver::store::config::StoreConfig;
use metaserver::server::MetaServer;
use metaserver::server::times::ServerTimes;
use node::membership::founding::{self, NodeOptions};
use node::membership::supervisor::ReplicaSettings;
use node::startup::local_node::NodeConfig;
use node::stores::StoreSettings;
use platform::fault::DiskFault;
use platform::sim::{SimOptions, Simulation};
use proto::ask;
use proto::members::{AskSafety, Safety};
use simulator::draw::Draw;
use simulator::inspect;
use simulator::membership::machine;
use simulator::membership::site::{Machine, Site};
use simulator::sickness::TINY_ECHO_BYTES;
use types::redundancy::Redundancy;

use super::server::Server;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const COPIES: Redundancy = Redundancy::Copies(3);
pub(super) const STRIPES: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };
pub(super) const SLOW_IN_TURN: DiskFault = DiskFault::SlowInTurn(Duration::from_millis(30));
pub(super) const SLOW_IN_PARALLEL: DiskFault = DiskFault::SlowInParallel(Duration::from_millis(30));
/// 10 Mbit/s.
pub(super) const SLOW_BYTES_PER_S: u64 = 1_250_000;
pub(super) const REBUILD_DELAY: Duration = Duration::from_secs(90);
/// A sick part is named within this time.
pub(super) const NOTICE: Duration = Duration::from_secs(10);

const SICK_CODES: [&str; 6] = ["disk_slow", "disk_hanging", "machine_slow", "link_slow", "link_cut", "class_slow"];
const POLL: Duration = Duration::from_millis(250);
const LIMIT: Duration = Duration::from_secs(2 * 3600);

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) machines: usize,
    pub(super) disks_each: usize,
    pub(super) policy: Redundancy,
    /// Whether echoes have their real size, which costs processor time.
    pub(super) has_rates: bool,
    /// The least time of an operation of a healthy disk.
    pub(super) disk_time: Duration,
}

pub(super) const THREE: Setup = Setup {
    seed: 1,
    machines: 3,
    disks_each: 1,
    policy: COPIES,
    has_rates: false,
    disk_time: Duration::from_micros(200),
};
pub(super) const THREE_STRIPED: Setup = Setup { disks_each: 2, policy: STRIPES, ..THREE };

impl Setup {
    pub(super) fn with_rates(self) -> Setup {
        Setup { has_rates: true, ..self }
    }

    /// Founds the cluster and tells the story. `RUST_LOG` shows what the nodes log.
    pub(super) fn run<T: 'static>(self, story: impl AsyncFnOnce(Rc<Rig>) -> T + 'static) -> T {
        // Latencies vary little, so that the percentiles of two runs can be compared.
        let narrow = (Duration::from_micros(200), Duration::from_micros(230));
        let disk = (self.disk_time, self.disk_time + Duration::from_micros(30));
        let options = SimOptions {
            net_delay: narrow,
            disk_read: disk,
            disk_write: disk,
            disk_flush: disk,
            database_work_max: narrow.1,
            trace_events: 0,
            ..SimOptions::default()
        };
        let simulation = Simulation::new(self.seed, options);
        let machines = (0..self.machines).map(|index| self.machine(index)).collect();
        let site = Site::of(simulation.clone(), Draw::new(self.seed), machines, None);
        let rig = Rc::new(Rig { setup: self, site, servers: RefCell::new(vec![None; self.machines]) });
        simulator::clock::start_log(tracing_subscriber::EnvFilter::from_default_env());
        simulator::clock::show(&simulation);
        let telling = async move {
            rig.found().await;
            story(rig).await
        };
        let outcome = simulation.run(telling, LIMIT);
        simulator::clock::hide();
        outcome.unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }

    fn machine(self, index: usize) -> Machine {
        let usual = ServerTimes::default();
        let echo_bytes = if self.has_rates { usual.echo_bytes } else { TINY_ECHO_BYTES };
        let mut machine = Machine::alone(&format!("n{index}"), self.disks_each as u64);
        machine.times = Cell::new(ServerTimes { echo_bytes, disk_lost: REBUILD_DELAY, ..usual });
        machine
    }
}

pub(super) struct Rig {
    pub(super) setup: Setup,
    pub(super) site: Site,
    servers: RefCell<Vec<Option<Rc<Server>>>>,
}

impl Rig {
    pub(super) fn simulation(&self) -> &Simulation {
        &self.site.simulation
    }

    pub(super) fn name(&self, machine: usize) -> &str {
        &self.site.machines[machine].name
    }

    pub(super) fn server(&self, machine: usize) -> Rc<Server> {
        self.servers.borrow()[machine].clone().expect("the machine runs")
    }

    /// Runs `work` in the process of a machine.
    pub(super) async fn on<T: 'static>(&self, machine: usize, work: impl AsyncFnOnce(Rc<Server>) -> T + 'static) -> T {
        let server = self.server(machine);
        server.platform().tasks().spawn(work(server.clone())).await.expect("the process lives")
    }

    /// Returns when the machine serves.
    pub(super) async fn start(&self, machine: usize) {
        let platform = self.simulation().node(self.name(machine));
        let own = &self.site.machines[machine];
        let replicas = ReplicaSettings::new(own.clone(), own.times.get());
        // Slots have their real size, because the compaction of a large append does not fit into small ones.
        let stores = StoreSettings {
            config: StoreConfig { prewritten_slots: 2, reserve_bytes: 1 << 20, ..StoreConfig::default() },
            scrub: None,
        };
        let config = NodeConfig { redundancy: Some(self.setup.policy), replicas, stores, ..machine::config(own) };
        let server = platform.tasks().spawn(Server::start(platform.clone(), config)).await.expect("it starts");
        self.servers.borrow_mut()[machine] = Some(Rc::new(server));
        self.site.log(&format!("{} serves", self.name(machine)));
    }

    pub(super) async fn stop(&self, machine: usize) {
        self.site.log(&format!("{} stops", self.name(machine)));
        self.on(machine, async |server| server.shut_down().await).await;
        self.crash(machine);
    }

    pub(super) fn crash(&self, machine: usize) {
        self.site.cut_power(&self.site.machines[machine]);
        self.servers.borrow_mut()[machine] = None;
    }

    /// The first directory of a machine has its replica.
    pub(super) fn disk_fault(&self, machine: usize, dir: usize, fault: DiskFault) {
        self.site.log(&format!("directory {dir} of {}: {fault:?}", self.name(machine)));
        self.simulation().disk_fault(self.name(machine), &self.site.machines[machine].dirs[dir], fault);
    }

    /// The number by which the cluster knows a directory.
    pub(super) async fn disk(&self, machine: usize, dir: usize) -> u64 {
        let path = self.site.machines[machine].dirs[dir].to_string_lossy();
        let mut disks = inspect::disks(&self.metadata().await).into_iter();
        disks.find(|(_, row)| row.node == self.name(machine) && row.path == path).expect("it is registered").0
    }

    pub(super) async fn leader(&self) -> usize {
        self.leading().await.0
    }

    /// The leader's replica.
    pub(super) async fn metadata(&self) -> MetaServer {
        self.leading().await.1
    }

    /// The machines of the leader and of its two followers.
    pub(super) async fn voters(&self) -> [usize; 3] {
        let leader = self.leader().await;
        let mut voters: Vec<usize> = self.replicas().into_iter().map(|(machine, _)| machine).collect();
        voters.sort_by_key(|machine| *machine != leader);
        voters.try_into().expect("three replicas")
    }

    /// What `bixi status` shows at the leader's machine.
    pub(super) async fn overview(&self) -> Overview {
        let now_ms = self.simulation().platform().clock().unix_ms();
        self.on(self.leader().await, async move |server| server.monitor.current().await.borrow().overview(now_ms)).await
    }

    /// The findings about sick parts.
    pub(super) async fn findings(&self) -> Vec<Finding> {
        self.overview().await.findings.into_iter().filter(|finding| SICK_CODES.contains(&&*finding.code)).collect()
    }

    pub(super) async fn codes(&self) -> Vec<String> {
        self.findings().await.into_iter().map(|finding| finding.code).collect()
    }

    /// Waits for a finding of this kind, which must come within [`NOTICE`] and be the only one about a sick part.
    pub(super) async fn sole_finding(&self, code: &str) -> Finding {
        self.within(NOTICE, code, async || self.codes().await.iter().any(|found| found == code)).await;
        assert_eq!(self.codes().await, [code]);
        self.findings().await.remove(0)
    }

    /// `bixi safe-to-remove` for one machine.
    pub(super) async fn safety(&self, machine: usize) -> Safety {
        let question = ask::Safety(AskSafety { disks: Vec::new(), nodes: vec![self.name(machine).to_owned()] });
        let answer = self.on(self.leader().await, async |server| server.stack.meta.query(question).await).await;
        answer.expect("a leader").expect("an answer")
    }

    /// Waits until the condition holds, and returns how long that took.
    pub(super) async fn within(&self, limit: Duration, what: &str, holds: impl AsyncFn() -> bool) -> Duration {
        let began = self.simulation().now();
        loop {
            let is_reached = holds().await;
            let took = self.simulation().now().saturating_since(began);
            assert!(took <= limit, "{what}: not within {limit:?}; the findings are {:?}", self.codes().await);
            if is_reached {
                return took;
            }
            self.sleep(POLL).await;
        }
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.simulation().platform().clock().sleep(time).await;
    }

    async fn found(&self) {
        for machine in 0..self.setup.machines {
            self.set_up(machine).await;
            self.start(machine).await;
        }
        let all_vote = async || self.replicas().len() == 3 && self.metadata().await.replica().voters().len() == 3;
        self.within(120 * SECOND, "three voters", all_vote).await;
        self.sleep(NOTICE).await;
    }

    /// `bixi cluster init` on the first machine, and `bixi cluster join` on the others.
    async fn set_up(&self, machine: usize) {
        let Machine { name, dirs, .. } = &*self.site.machines[machine];
        let platform = self.simulation().node(name);
        let options =
            NodeOptions { name: Some(name.clone()), internal: format!("{name}:7000"), ..NodeOptions::default() };
        if machine == 0 {
            founding::init(&platform, dirs, options).await.expect("a cluster");
        } else {
            let founder = self.server(0).storage.node_service.clone().expect("a node");
            founding::join(&platform, &founder.token(1).await.expect("a token"), dirs, options)
                .await
                .expect("it joins");
        }
    }

    fn replicas(&self) -> Vec<(usize, MetaServer)> {
        let servers = self.servers.borrow().clone().into_iter().enumerate();
        servers.filter_map(|(machine, server)| Some((machine, server?.storage.replicas.servers().pop()?))).collect()
    }

    async fn leading(&self) -> (usize, MetaServer) {
        for _ in 0..100 {
            let leaders = self.replicas().into_iter().filter(|(_, meta)| meta.replica().is_leader());
            match leaders.max_by_key(|(_, meta)| meta.replica().term()) {
                Some(leader) => return leader,
                None => self.sleep(POLL).await,
            }
        }
        panic!("there is no leader");
    }
}
