//! What runs at a site: the server, with its clients and its operator inside.

use std::rc::Rc;
use std::time::Duration;

use client::object::Objects;
use client::volume::{self, MaintenanceConfig, Volume, VolumeContext};
use futures_util::future::{OptionFuture, join4, try_join};
use mirror::context::SiteContext;
use mirror::error::SiteError;
use mirror::operator::outcome::RoleOutcome;
use mirror::operator::roles::{self, FailoverOptions};
use mirror::operator::{pairing, status};
use node::NodeError;
use node::gateways::reactors::ClientStack;
use node::gateways::second_site::{self, SitePort};
use node::gateways::{self, ChunkLayer};
use node::startup::local_node::LocalNode;
use node::startup::storage::Storage;
use platform::Platform;
use platform::clock::Instant;
use proto::rows::{BucketKind, Versioning};
use proto::site::rows::{Role, SiteSettings};
use types::ids::Partition;
use types::names::BucketName;
use types::redundancy::Redundancy;

use super::datasets::{ALL, GROUP};
use super::ledger::Acknowledged;
use super::observer::{CLOCK_MARGIN, HISTORY, Observer};
use super::pair::{Pair, PairSide, Phase};
use super::tenant;
use crate::checkers::Checker;
use crate::distant;
use crate::membership::machine::config;
use crate::slots::{self, Fallible, SLOTS, STRIDE, SlotState};

const PAUSE: Duration = Duration::from_millis(300);
const WRITE_MEAN: Duration = Duration::from_millis(450);
const OPERATOR_MEAN: Duration = Duration::from_secs(4);

/// The site's process, until it dies or gives up.
pub async fn run(pair: Rc<Pair>, side: usize, platform: Platform) {
    let machine = &pair.run.machines[side];
    if let Err(error) = Box::pin(serve(&pair, side, &platform)).await {
        pair.run.log(&format!("{} gives up: {error}", machine.name));
    }
    machine.has_exited.set(true);
}

async fn serve(pair: &Rc<Pair>, side: usize, platform: &Platform) -> Result<(), NodeError> {
    let machine = &pair.run.machines[side];
    let config = config(&pair.run.machines[side]);
    let (node, port) = LocalNode::open(platform, &config).await?;
    let storage = Storage::start(platform, &config, &node, port, &[]).await?;
    let registered = storage.register(&config, &node).await?;
    let [stack, distant] = [
        storage.meta.clone(),
        distant::connect(Rc::new(PairSide(Rc::clone(pair), side)), &storage.meta, &node.naming.stores),
    ]
    .map(|meta| {
        let chunks = ChunkLayer::new(&meta, 0);
        let objects = gateways::objects(&meta, &chunks, &registered.cluster, registered.policy, registered.voters);
        ClientStack { meta, chunks, objects }
    });
    stack.chunks.spawn_executor(&stack.meta);
    let start = async |number: u64, stack: &ClientStack| {
        let address = format!("{}:{}", machine.name, 7100 + number);
        let listener = platform.net().listen(&address).await.map_err(|error| NodeError::new(error.to_string()))?;
        Ok::<_, NodeError>(
            second_site::start(stack, &format!("server{number}"), Some(SitePort { listener, address })).await,
        )
    };
    let start_distant = OptionFuture::from(pair.shape.has_distant_workers.then(|| start(1, &distant)));
    let (site, _) = try_join(start(0, &stack), async { start_distant.await.transpose() }).await?;
    let [volumes, of_log] = [&stack, if pair.shape.has_distant_owner { &distant } else { &stack }].map(|stack| {
        let shards = stack.chunks.shards.clone();
        let reader = stack.chunks.reader.clone();
        VolumeContext { meta: stack.meta.clone(), shards, reader, owner: machine.name.clone() }
    });
    volume::start_idle_maintenance(volumes.clone(), MaintenanceConfig::default());
    volume::start_detach_retries(volumes.clone(), MaintenanceConfig::default());
    pair.run.log(&format!("{} serves", machine.name));
    let server = Server { pair, side, site: &site, objects: &stack.objects, volumes, of_log };
    if pair.phase.get() == Phase::Pairing
        && let Err(error) = server.set_up(registered.policy).await
    {
        pair.run.violated(Checker::Sites, format!("{} is not set up: {error}", machine.name));
    }
    let clients = async {
        join4(server.write_bucket(0), server.write_bucket(1), server.write_volumes(), server.write_as_tenant()).await;
    };
    let observer = Observer::new(pair, side, server.site, server.objects, &server.volumes);
    let ending = async {
        clients.await;
        observer.finish().await;
    };
    join4(Box::pin(ending), Box::pin(observer.watch()), Box::pin(server.operate()), std::future::pending::<()>()).await;
    Ok(())
}

struct Server<'a> {
    pair: &'a Pair,
    side: usize,
    site: &'a SiteContext,
    objects: &'a Objects,
    volumes: VolumeContext,
    /// Attaches the second volume of the group.
    of_log: VolumeContext,
}

impl Server<'_> {
    async fn sleep(&self, time: Duration) {
        self.volumes.meta.platform().clock().sleep(time).await;
    }

    fn name(&self) -> &str {
        &self.pair.run.machines[self.side].name
    }

    fn is_writing(&self) -> bool {
        matches!(self.pair.phase.get(), Phase::Pairing | Phase::Faults)
    }

    /// East makes the datasets and writes to them, and west pairs with it a little later.
    async fn set_up(&self, policy: Redundancy) -> Fallible<()> {
        let pair = self.pair;
        let name = Some(self.name().to_owned());
        if self.side == 0 {
            for (index, kind) in [BucketKind::Flat, BucketKind::Tree].into_iter().enumerate() {
                let bucket =
                    self.objects.create_bucket_of_kind(&BucketName::new(ALL[index].name)?, "owner", kind).await?;
                if kind == BucketKind::Flat && pair.shape.has_versions {
                    self.objects.set_versioning(&bucket, Versioning::Enabled).await?;
                }
            }
            let members = GROUP.map(|index| ALL[index].name.to_owned());
            for member in &members {
                volume::create(
                    &self.volumes.meta,
                    member,
                    SLOTS as u64 * STRIDE,
                    policy,
                    Partition(0),
                    volume::VolumeOptions::default(),
                )
                .await?;
            }
            volume::set_group(&self.volumes.meta, "database", members.to_vec()).await?;
            if pair.shape.has_tenant {
                tenant::set_up(self.site).await?;
            }
            pair.token.replace(Some(pairing::token(self.site, name, Duration::from_secs(600)).await?));
            return Ok(());
        }
        let token = loop {
            let token = pair.token.borrow().clone();
            self.sleep(pair.run.draw.millis(100, 3000)).await;
            if let Some(token) = token {
                break token;
            }
        };
        let every_ms = pair.run.draw.between(300, 2000);
        let history_ms = HISTORY.as_millis() as u64;
        let settings = SiteSettings {
            every_ms,
            history_ms,
            max_lag_ms: 60_000,
            bandwidth: pair.shape.bandwidth,
            history_factor: Some(tenant::HISTORY_FACTOR),
            ..SiteSettings::default()
        };
        let paired = pairing::pair(self.site, &token, name, settings, false).await;
        pair.phase.set(Phase::Faults);
        Ok(paired.map(drop)?)
    }

    /// Issues the operator's commands. Their errors are not violations, since faults and changing roles can explain any
    /// of them.
    async fn operate(&self) {
        let pair = self.pair;
        let draw = &self.pair.run.draw;
        while pair.phase.get() != Phase::Checking {
            self.sleep(draw.wait(OPERATOR_MEAN).min(2 * OPERATOR_MEAN)).await;
            let names = if draw.chance(0.8) { Vec::new() } else { vec![draw.pick(&ALL).name.to_owned()] };
            let choice = match pair.phase.get() {
                Phase::Faults if pair.is_alarmed[self.side].take() => 2,
                Phase::Faults => draw.below(6),
                _ => u64::MAX,
            };
            if pair.shape.has_tenant
                && pair.phase.get() != Phase::Faults
                && let Err(error) = Box::pin(tenant::discard_diverged_if_told(self.site)).await
            {
                tracing::debug!(%error, "the tenant's diverged writes were not discarded");
            }
            let orphans = pair.without_primary(self.side);
            pair.is_changing_roles[self.side].set(pair.phase.get() == Phase::Faults);
            let (command, result) = match choice {
                _ if !orphans.is_empty() => {
                    ("failover", roles::failover(self.site, &orphans, FailoverOptions::default()).await)
                }
                0 | 1 => ("switchover", roles::switchover(self.site, &names, true, false).await),
                2 if pair.shape.has_failovers => {
                    let now_ms = self.volumes.meta.platform().clock().unix_ms();
                    let at_ms = draw.chance(0.3).then(|| now_ms - draw.below(HISTORY.as_millis() as u64));
                    let options = FailoverOptions { at_ms, is_forced: draw.chance(0.5), is_dry_run: false };
                    ("failover", self.fail_over(&names, options, now_ms).await)
                }
                _ => ("rejoin", roles::rejoin(self.site, &names, false).await),
            };
            pair.is_changing_roles[self.side].set(false);
            let begun = Vec::from_iter(
                result.into_iter().flatten().filter(|outcome| outcome.obstacle.is_none()).map(|outcome| outcome.name),
            );
            if !begun.is_empty() {
                pair.run.log(&format!("{command} at {}: {}", self.name(), begun.join(" ")));
                if choice < 2
                    && pair.shape.has_broken_switchovers
                    && pair.phase.get() == Phase::Faults
                    && draw.chance(0.6)
                {
                    pair.run.fault("the link breaks in the switchover".into());
                    pair.run.simulation.partition("east", "west", true);
                    pair.is_alarmed.iter().for_each(|is_alarmed| is_alarmed.set(true));
                }
            }
        }
    }

    /// Tells the ledgers which writes a failover to an earlier time takes back.
    async fn fail_over(
        &self,
        names: &[String],
        options: FailoverOptions,
        now_ms: u64,
    ) -> Result<Vec<RoleOutcome>, SiteError> {
        let Some(at_ms) = options.at_ms else { return roles::failover(self.site, names, options).await };
        let run = &self.pair.run;
        let began = run.simulation.now();
        run.log(&format!("{} is to go back by {} ms", self.name(), now_ms - at_ms));
        self.pair.ledgers.iter().for_each(|ledger| ledger.borrow_mut().begin_going_back(self.side, began));
        let result = roles::failover(self.site, names, options).await;
        let taken_back = |outcome: &RoleOutcome| {
            let age =
                Duration::from_millis(now_ms.saturating_sub(outcome.complete_before_ms.unwrap_or(0))) + CLOCK_MARGIN;
            // A command that got no answer may still be applied.
            let end = if outcome.obstacle.is_some() { Instant(u64::MAX) } else { run.simulation.now() };
            Instant(began.0.saturating_sub(u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)))..end
        };
        for (slots, ledger) in ALL.iter().zip(&self.pair.ledgers) {
            let outcome = result.iter().flatten().find(|outcome| outcome.name == slots.name);
            ledger.borrow_mut().end_going_back(self.side, outcome.map_or(began..began, taken_back));
        }
        result
    }

    async fn write_bucket(&self, index: usize) {
        while self.is_writing() {
            self.sleep(self.pair.run.draw.wait(WRITE_MEAN)).await;
            let writing = async {
                let epoch = self.epoch_as_primary(index).await?;
                let before = slots::read_bucket(self.objects, ALL[index].name).await?;
                if self.epoch_as_primary(index).await? != epoch {
                    return Ok(());
                }
                let (write, slot, after) = self.begin(index, &before);
                slots::write_bucket(self.objects, ALL[index].name, slot, after[slot]).await?;
                self.acknowledge(index, write, epoch);
                Fallible::Ok(())
            };
            if let Err(error) = Box::pin(writing).await {
                tracing::trace!(%error, "a bucket was not written");
                self.sleep(PAUSE).await;
            }
        }
    }

    async fn write_as_tenant(&self) {
        while self.pair.shape.has_tenant && self.is_writing() {
            self.sleep(self.pair.run.draw.wait(tenant::WRITE_MEAN)).await;
            if let Err(error) = Box::pin(tenant::write(&self.pair.run, self.side, self.objects)).await {
                tracing::trace!(%error, "the tenant has not written");
                self.sleep(PAUSE).await;
            }
        }
    }

    async fn write_volumes(&self) {
        while self.is_writing() {
            if let Err(error) = Box::pin(self.attach_and_write()).await {
                tracing::trace!(%error, "the volumes are attached again");
            }
            self.sleep(PAUSE).await;
        }
    }

    /// Writes to the group's volumes as a database does: each write waits for the previous one, whichever volume that
    /// went to. Some writes come in bursts.
    async fn attach_and_write(&self) -> Fallible<()> {
        let draw = &self.pair.run.draw;
        let mut attached = Vec::new();
        let mut states = [SlotState::new(), SlotState::new()];
        let mut epochs = [0; 2];
        for (member, index) in GROUP.into_iter().enumerate() {
            epochs[member] = self.epoch_as_primary(index).await?;
            attached.push(Volume::attach([&self.volumes, &self.of_log][member], ALL[index].name, true, None).await?);
            states[member] = slots::read_attached(&attached[member]).await?;
        }
        while self.is_writing() && !draw.chance(0.01) {
            let member = draw.below(2) as usize;
            let (write, slot, after) = self.begin(GROUP[member], &states[member]);
            states[member] = after;
            self.pair.group_states.borrow_mut().insert(states.clone());
            slots::write_volume(&attached[member], slot, states[member][slot]).await?;
            self.acknowledge(GROUP[member], write, epochs[member]);
            if draw.chance(0.4) {
                self.sleep(draw.wait(WRITE_MEAN)).await;
            }
        }
        for volume in attached {
            volume.detach().await?;
        }
        Ok(())
    }

    /// Returns the dataset's epoch while this site is its primary; 0 if the dataset is not mirrored yet.
    async fn epoch_as_primary(&self, index: usize) -> Fallible<u64> {
        let views = status::state(self.site).await?.datasets;
        match views.iter().find(|view| view.name == ALL[index].name) {
            None if self.side == 0 => Ok(0),
            Some(view) if view.row.role() == Role::Primary && view.row.role_change.is_none() => Ok(view.row.epoch),
            _ => Err("it takes no writes here".into()),
        }
    }

    /// Chooses the next write. Returns its number, its slot and the state after it.
    fn begin(&self, index: usize, before: &SlotState) -> (u64, usize, SlotState) {
        let run = &self.pair.run;
        let mut ledger = self.pair.ledgers[index].borrow_mut();
        if !ledger.has_had(before) {
            run.violated(
                Checker::Sites,
                format!("{} is written at {} in a state that it never had: {before:?}", ALL[index].name, self.name()),
            );
        }
        let write = run.operations.get() + 1;
        let slot = run.draw.below(SLOTS as u64) as usize;
        let mut after = before.clone();
        run.operations.set(write);
        let may_empty = before[slot].is_some() && before.iter().any(|other| *other > before[slot]);
        after[slot] = if may_empty && run.draw.chance(0.3) { None } else { Some(write) };
        tracing::debug!(dataset = ALL[index].name, write, ?after, "a write begins");
        ledger.begin(write, before, after.clone());
        (write, slot, after)
    }

    fn acknowledge(&self, index: usize, write: u64, epoch: u64) {
        tracing::debug!(dataset = ALL[index].name, write, epoch, "a write is acknowledged");
        self.pair.ledgers[index].borrow_mut().acknowledge(Acknowledged {
            write,
            at: self.pair.run.simulation.now(),
            epoch,
            side: self.side,
        });
    }
}
