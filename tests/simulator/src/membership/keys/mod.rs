//! Seeds in which the root key is wrapped by a service that fails, a node is stolen, and the secrets are rotated.
//!
//! Power is cut at the steps of founding, joining, moving to the service, both rotations and a recovery of the metadata. No key may
//! be lost or made, the thief may be handed nothing new, and in the end it must be shut out.

mod files;
mod nodes;
mod samples;
mod service;
mod thief;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::error::Error;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use metaserver::server::times::ServerTimes;
use node::membership::secret_rotation::SecretRotation;
use platform::injected::InjectedBug;
use platform::sim::{SimOptions, Simulation};
use proto::ask;
use proto::members::RemoveDisk;
use proto::operations::Body;
use types::ids::Partition;

use self::files::KeyFiles;
use self::nodes::{CHECK_EVERY, Node, Nodes, POLL};
use self::samples::Sample;
use self::service::{ASKED, Condition};
use self::thief::Thief;
use super::site::{Machine, Site};
use super::{PATIENCE, keep_running, play, recovery};
use crate::checkers::{Checker, Report};
use crate::draw::Draw;
use crate::sickness::TINY_ECHO_BYTES;

/// Reached by every seed that ends.
pub const MARK: &str = "thief is shut out";
/// The steps at which power is cut, each with how often a node reaches it in one rotation.
const ROOT_KEY_STEPS: [(&str, u64); 3] = [(ASKED, 4), ("root key is kept", 2), ("root key is named in the cluster", 1)];
const AUTHORITY_STEPS: [(&str, u64); 1] = [("authority is exchanged by a step", 3)];
const SECRET_STEPS: [(&str, u64); 4] = [
    ("rotation of secrets has exchanged the authority", 1),
    ("rotation of secrets has replaced the root key", 1),
    ("node secret is kept", 1),
    ("sealing key is replaced", 1),
];
const THIEF: &str = "thief";
/// The first machines stay, the next one is stolen, and the last may join after the rotation.
const STAYING: usize = 3;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Whether these seeds are the ones that find a bug.
pub fn expose(bug: InjectedBug) -> bool {
    use InjectedBug::{
        JoinDuringRotation, LockedKeyCountsAsMissing, NodeSecretNotSpread, OldVersionOfServiceKeyKept,
        UnwrappedKeyNotNamed, WrappedKeyNotCompared,
    };
    let of_service =
        [WrappedKeyNotCompared, UnwrappedKeyNotNamed, LockedKeyCountsAsMissing, OldVersionOfServiceKeyKept];
    of_service.contains(&bug) || matches!(bug, JoinDuringRotation | NodeSecretNotSpread)
}

pub fn run(seed: u64, trace_events: usize, injected: Vec<InjectedBug>) -> Report {
    let simulation = Simulation::new(seed, SimOptions { trace_events, injected, ..SimOptions::default() });
    let draw = Draw::new(seed ^ 0x6b65_7973);
    let machines = (0..STAYING + 2).map(|index| {
        let mut machine = Machine::alone(&format!("n{}", index + 1), draw.between(1, 2));
        machine.is_founder = index == 0;
        machine.is_off.set(index > STAYING);
        machine.times.set(ServerTimes { echo_bytes: TINY_ECHO_BYTES, ..ServerTimes::default() });
        machine
    });
    let machines = machines.collect();
    let site = Rc::new(Site::of(simulation.clone(), draw, machines, None));
    let nodes = Rc::new(Nodes::new(site.clone()));
    let story =
        Story { site: site.clone(), nodes: nodes.clone(), files: KeyFiles::default(), samples: RefCell::default() };
    let report = play(&site, seed, async move {
        if let Err(error) = story.tell().await {
            story.site.violated(Checker::Secrets, error.to_string());
        }
    });
    nodes.forget();
    report
}

struct Story {
    site: Rc<Site>,
    nodes: Rc<Nodes>,
    files: KeyFiles,
    samples: RefCell<Vec<Rc<Sample>>>,
}

impl Story {
    async fn tell(&self) -> Outcome {
        let draw = &self.site.draw;
        let begins_plain = draw.chance(0.3);
        if !begins_plain {
            self.nodes.with_service.replace(self.site.machines.iter().map(|machine| machine.name.clone()).collect());
        }
        for machine in &self.site.machines {
            let nodes = self.nodes.clone();
            let process = move |machine, platform| nodes.clone().run(machine, platform);
            self.site
                .simulation
                .platform()
                .tasks()
                .spawn(keep_running(self.site.clone(), machine.clone(), process))
                .detach();
        }
        self.shake(Duration::from_secs(8)).await?;
        self.store_sample().await?;
        if begins_plain {
            self.move_to_service().await?;
        }
        if draw.chance(0.5) {
            self.rotate_root_key().await?;
        }
        let thief = self.steal().await?;
        self.rotate_secrets().await?;
        self.check_shut_out(&thief).await?;
        self.store_sample().await?;
        match draw.below(4) {
            0 => self.join_last_machine().await?,
            1 => self.recover().await?,
            2 => self.restart_leader_without_service().await?,
            _ => self.retire_version().await?,
        }
        self.restart_all_without_service().await?;
        self.site.simulation.platform().cover(MARK);
        Ok(())
    }

    /// The machines that are to run now.
    fn members(&self) -> Vec<&Machine> {
        self.site.machines.iter().map(|machine| &**machine).filter(|machine| !machine.is_off.get()).collect()
    }

    fn any_member(&self) -> &Machine {
        let members = self.members();
        members[self.site.draw.below(members.len() as u64) as usize]
    }

    async fn sleep(&self, time: Duration) {
        self.site.simulation.platform().clock().sleep(time).await;
    }

    fn break_service(&self) {
        let condition = *self.site.draw.pick(&Condition::FAULTS);
        self.site.fault(format!("the key service is {condition:?}"));
        self.nodes.service.condition.set(condition);
    }

    /// For this long the service fails and machines lose power. Then the cluster settles.
    async fn shake(&self, duration: Duration) -> Outcome {
        let clock = self.site.simulation.platform().clock().clone();
        let end = clock.now() + duration;
        self.site.has_faults.set(true);
        while clock.now() < end {
            match self.site.draw.below(5) {
                0 | 1 => self.break_service(),
                2 => self.site.cut_power(self.any_member()),
                _ => self.nodes.service.condition.set(Condition::Working),
            }
            self.sleep(self.site.draw.millis(0, 2500)).await;
            self.files.check(&self.nodes, &self.members());
        }
        self.settle().await
    }

    /// Ends the faults, and waits until every member serves with its keys in order.
    async fn settle(&self) -> Outcome {
        self.site.has_faults.set(false);
        self.nodes.service.condition.set(Condition::Working);
        self.files.check(&self.nodes, &self.members());
        self.until(async || {
            for machine in self.members() {
                let keys = self
                    .nodes
                    .serving(machine)
                    .ok_or(format!("{} does not serve", machine.name))?
                    .service
                    .root_keys
                    .report();
                if keys.name.is_empty() || !keys.problem.is_empty() {
                    return Err(format!("{} lacks a root key: {}", machine.name, keys.problem).into());
                }
            }
            let replicas = self.members().into_iter().filter_map(|machine| machine.serving.borrow().clone());
            let voters = replicas.flat_map(|replicas| replicas.servers()).map(|server| server.replica().voters().len());
            if Vec::from_iter(voters) == [3; 3] { Ok(()) } else { Err("there are not three voters".into()) }
        })
        .await?;
        self.files.check(&self.nodes, &self.members());
        Ok(())
    }

    /// Repeats an attempt until it succeeds. The error is that of the last one.
    async fn until<T>(&self, attempt: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
        let clock = self.site.simulation.platform().clock().clone();
        let deadline = clock.now() + PATIENCE / 2;
        loop {
            match attempt().await {
                Err(_) if clock.now() < deadline => clock.sleep(5 * POLL).await,
                result => return result,
            }
        }
    }

    async fn on<T: 'static>(
        &self,
        machine: &Machine,
        work: impl AsyncFnOnce(Rc<Node>) -> Outcome<T> + 'static,
    ) -> Outcome<T> {
        self.nodes.on(machine, work).await.ok_or(format!("the process of {} has ended", machine.name))?
    }

    async fn store_sample(&self) -> Outcome {
        let sample =
            self.until(async || self.on(self.any_member(), async |node| Sample::store(&node).await).await).await?;
        self.samples.borrow_mut().push(Rc::new(sample));
        Ok(())
    }

    async fn check_samples(&self, machine: &Machine, with_data_keys: bool) -> Outcome {
        let samples = self.samples.borrow().clone();
        let check = async move |node: Rc<Node>| {
            for sample in &samples {
                sample.check_access_key(&node).await?;
                if with_data_keys {
                    sample.check_data_key(&node).await?;
                }
            }
            Ok(())
        };
        self.until(async || self.on(machine, check.clone()).await).await
    }

    async fn move_to_service(&self) -> Outcome {
        self.site.has_faults.set(true);
        for machine in &self.site.machines {
            self.nodes.with_service.borrow_mut().insert(machine.name.clone());
            self.site.kill(machine);
        }
        self.shake(Duration::from_secs(5)).await?;
        match self.members().into_iter().find(|machine| !self.reports_exposure(machine)) {
            Some(machine) => Err(format!("{} does not say that its root key has lain plain", machine.name).into()),
            None => Ok(()),
        }
    }

    fn reports_exposure(&self, machine: &Machine) -> bool {
        self.nodes.serving(machine).is_some_and(|node| node.service.root_keys.report().has_lain_plain)
    }

    /// Runs a command on a member. When some member reaches one of the steps, the service fails or power is cut.
    async fn interrupt(
        &self,
        steps: &[(&'static str, u64)],
        command: impl AsyncFnOnce(Rc<Node>) -> Outcome + 'static,
    ) -> Outcome {
        let draw = &self.site.draw;
        let coordinator = self.any_member();
        let victim = if draw.chance(0.7) { coordinator } else { self.any_member() };
        let (step, count) = *draw.pick(steps);
        let struck = Cell::new(false);
        let strike = async {
            for _ in 0..=draw.below(count) {
                self.site.simulation.trap(&victim.name, step).await;
                self.site.simulation.resume(&victim.name);
            }
            // The machine runs on for a random moment, so that the fault hits somewhere in the next step.
            self.sleep(Duration::from_micros(draw.below(3000))).await;
            self.site.log(&format!("{} is past: {step}", victim.name));
            struck.set(true);
            match draw.below(5) {
                0 => self.break_service(),
                1 => self.members().into_iter().for_each(|machine| self.site.cut_power(machine)),
                _ => self.site.cut_power(victim),
            }
        };
        self.files.rotation_count.update(|count| count + 1);
        let result = match select(pin!(strike), pin!(self.on(coordinator, command))).await {
            Either::Left(((), command)) => command.await,
            Either::Right((result, _)) => result,
        };
        if !struck.get() {
            self.site.simulation.resume(&victim.name);
        }
        self.site.log(&format!("the command on {} ends with {result:?}", coordinator.name));
        self.settle().await?;
        self.check_samples(self.any_member(), true).await
    }

    async fn rotate_root_key(&self) -> Outcome {
        self.interrupt(&ROOT_KEY_STEPS, async |node| {
            node.service.root_keys.rotate(&node.service.other_nodes().await?, false).await?;
            Ok(())
        })
        .await?;
        self.store_sample().await
    }

    /// A thief takes a machine, and the operator removes it.
    async fn steal(&self) -> Outcome<Rc<Thief>> {
        let stolen = &self.site.machines[STAYING];
        let thief = Rc::new(self.until(async || self.on(stolen, async |node| Thief::of(&node).await).await).await?);
        self.site.fault(format!("{} is stolen", stolen.name));
        stolen.is_off.set(true);
        self.site.kill(stolen);
        let platform = self.site.simulation.node(THIEF);
        platform.tasks().spawn(thief.clone().keep_asking(self.nodes.clone(), platform.clone())).detach();
        let name = stolen.name.clone();
        let remove = async move |node: Rc<Node>| remove_node(&node, &name).await;
        self.until(async || self.on(self.any_member(), remove.clone()).await).await?;
        self.settle().await?;
        Ok(thief)
    }

    async fn rotate_secrets(&self) -> Outcome {
        let names = BTreeSet::from_iter(self.members().iter().map(|machine| machine.name.clone()));
        let rotate = async move |node: Rc<Node>| {
            let accounts = node.objects.accounts().clone();
            let rotation = SecretRotation {
                root_keys: node.service.root_keys.clone(),
                node: Some(node.service.clone()),
                accounts,
            };
            let exposure = rotation.run(&names).await?.exposure;
            if exposure.old_seal_count == 0 { Ok(()) } else { Err("a stored secret is not sealed anew".into()) }
        };
        let later_steps = [&SECRET_STEPS[..], &ROOT_KEY_STEPS].concat();
        self.interrupt(if self.site.draw.chance(0.3) { &AUTHORITY_STEPS } else { &later_steps }, rotate.clone())
            .await?;
        // The thief asks while the operator reads the error.
        self.sleep(self.site.draw.millis(0, 10_000)).await;
        self.until(async || {
            self.files.rotation_count.update(|count| count + 1);
            self.on(self.any_member(), rotate.clone()).await.inspect_err(|error| self.site.log(&error.to_string()))
        })
        .await
    }

    async fn check_shut_out(&self, thief: &Rc<Thief>) -> Outcome {
        let sample_count = self.samples.borrow().len() as u64;
        for machine in self.members() {
            let own_thief = thief.clone();
            let address = format!("{}:7000", machine.name);
            let power = self.on(machine, async move |node| {
                let authorities = thief::public_authorities(&node).await?;
                for renews in [true, false] {
                    if own_thief.ask(node.meta().platform(), &address, &authorities, renews).await.is_some() {
                        return Ok(Some("it is let in"));
                    }
                }
                if node.meta().query(ask::Exposure).await?.unwrap_or_default().count < sample_count {
                    return Ok(Some("it knows an access key that is not listed"));
                }
                own_thief.remaining_power(&node).await
            });
            if let Some(power) = power.await? {
                return Err(format!("the thief is not shut out at {}: {power}", machine.name).into());
            }
        }
        self.site.simulation.kill(THIEF);
        Ok(())
    }

    async fn join_last_machine(&self) -> Outcome {
        let token = self.on(self.any_member(), async |node| Ok(node.service.token(1).await?)).await?;
        self.site.tokens.replace(vec![token]);
        self.site.machines[STAYING + 1].is_off.set(false);
        self.shake(Duration::from_secs(6)).await
    }

    /// All replicas but one are lost, and the metadata is recovered from that while the service fails.
    async fn recover(&self) -> Outcome {
        self.sleep(Duration::from_secs(2)).await;
        let rescuer = self.site.draw.pick(&self.site.machines[..STAYING]).clone();
        self.break_service();
        rescuer.is_off.set(true);
        self.site.kill(&rescuer);
        for machine in self.members() {
            self.site.cut_power(machine);
            recovery::lose_replica(&self.site, machine);
        }
        self.sleep(Duration::from_secs(10)).await;
        // The rescuer's stored state may be older than the removal, which is then only in its log.
        let absent = [self.site.machines[STAYING].name.clone()];
        recovery::recover_despite_crashes(&self.site, &rescuer, None, &absent).await?;
        rescuer.is_off.set(false);
        self.shake(Duration::from_secs(4)).await
    }

    /// The restarted node has no root key. Data keys must be unwrapped although it is made the leader.
    async fn restart_leader_without_service(&self) -> Outcome {
        self.nodes.service.condition.set(Condition::Sealed);
        let keyless = self.any_member();
        self.site.cut_power(keyless);
        let replica_of = |machine: &Machine| machine.serving.borrow().as_ref()?.servers().into_iter().next();
        self.until(async || {
            let own = replica_of(keyless).ok_or("it does not serve")?;
            let mut others = self.members().into_iter().filter_map(replica_of);
            others
                .find(|other| other.replica().is_leader())
                .ok_or("no leader")?
                .replica()
                .transfer_leadership(own.replica().raft_id());
            self.sleep(POLL).await;
            if own.replica().is_leader() { Ok(()) } else { Err("the node without a key does not lead".into()) }
        })
        .await?;
        self.check_samples(keyless, true).await?;
        self.settle().await
    }

    async fn retire_version(&self) -> Outcome {
        self.nodes.service.add_version();
        self.shake(Duration::from_secs(4)).await?;
        self.sleep(2 * CHECK_EVERY).await;
        self.nodes.service.retire_old_versions();
        self.files.check(&self.nodes, &self.members());
        Ok(())
    }

    /// Nothing is left in memory. All that is not encrypted works without the service, and the rest once that is back.
    async fn restart_all_without_service(&self) -> Outcome {
        self.settle().await?;
        self.break_service();
        self.members().into_iter().for_each(|machine| self.site.cut_power(machine));
        self.check_samples(self.any_member(), false).await?;
        self.settle().await?;
        for machine in self.members() {
            self.check_samples(machine, true).await?;
            if let Some(file) = files::plain_file(&self.nodes, machine) {
                return Err(format!("{file} of {} holds a root key plain", machine.name).into());
            }
            if self.reports_exposure(machine) {
                return Err(format!("{} calls a key exposed that has never lain plain", machine.name).into());
            }
        }
        Ok(())
    }
}

/// `bixi cluster remove NAME --lost`.
async fn remove_node(node: &Node, name: &str) -> Outcome {
    let meta = node.meta();
    let group = node::membership::discovery::ask_group(meta, &meta.addresses().into_iter().collect()).await?;
    for (raft_id, address) in group.member_ids.iter().zip(&group.members) {
        if address.starts_with(&format!("{name}:")) {
            meta.leave_replica(*raft_id).await?;
        }
    }
    for disk in meta.query(ask::Disks).await?.into_iter().filter(|disk| disk.row.node == name && !disk.row.removed) {
        meta.command(Partition(0), Body::RemoveDisk(RemoveDisk { disk: disk.disk, lost: true })).await?;
    }
    Ok(())
}
