//! A small store with objects, files and a volume is stopped, one sector of it is damaged, and it is started again.
//!
//! With redundancy, everything reads and heals by itself. With one copy, no read is wrong, all outside the damaged record reads, the
//! status names the damage, and it ends when the operator has done what the status says. A generated test runs every [`Case`], and
//! seeds draw them.

pub mod case;
mod data;
pub mod power_cuts;
mod server;
mod structures;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::damage::{self, Reading};
use futures_util::future::join_all;
use node::NodeError;
use node::recovery::recover::{RecoverOptions, Recovery};
use platform::sim::{SimOptions, Simulation};
use proto::ask;
use proto::damage::{AskDamagedNames, DamagedKind};
use proto::members::DrainDisks;
use proto::operations::Body;
use proto::query::StatusView;
use types::ids::Partition;
use types::range_set::RangeSet;

use self::case::{Case, Stop, Structure};
use self::data::{BLOCK, Data, Done, Name, Reads, VOLUME};
use self::server::{SCRUB_ROUND, Server};
use self::structures::{Directory, Hit};
use crate::checkers::{Checker, Report};
use crate::draw::Draw;
use crate::membership::play;
use crate::membership::site::{Machine, Site};

/// Reached by every case whose sector exists.
pub const MARK: &str = "one sector is damaged";
/// Reached by a case in which reads have failed, and the operator has made up for that.
pub const LOSS_MARK: &str = "operator ends a loss";
const PATIENCE: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_secs(1);

pub fn run_seed(seed: u64, trace_events: usize) -> Report {
    let draw = Draw::new(seed ^ 0x7365_6374);
    // Not every directory has every sector.
    loop {
        let report = run(Case::draw(&draw), seed, trace_events);
        if report.faults > 0 || !report.violations.is_empty() {
            return report;
        }
    }
}

/// The seed chooses the data, the damaged directory, random places, and what the operator does.
pub fn run(case: Case, seed: u64, trace_events: usize) -> Report {
    let simulation = Simulation::new(seed, SimOptions { trace_events, ..SimOptions::default() });
    let machines = (0..case.pool.machine_count).map(|index| Machine::alone(&format!("n{index}"), case.pool.disks_each));
    let site = Rc::new(Site::of(simulation, Draw::new(seed), machines.collect(), None));
    let story = Rc::new(Story { site: site.clone(), case, data: Data::default(), servers: RefCell::default() });
    let report = play(&site, seed, async move {
        if let Err(error) = story.tell().await {
            story.site.violated(Checker::Bytes, error.to_string());
        }
        story.servers.take();
    });
    Report { summary: case.to_string(), ..report }
}

struct Story {
    site: Rc<Site>,
    case: Case,
    data: Data,
    servers: RefCell<Vec<Rc<Server>>>,
}

impl Story {
    async fn tell(self: &Rc<Self>) -> Done {
        self.found().await?;
        self.write_and_stop().await?;
        let Some((dir, hit)) = self.damage()? else { return Ok(()) };
        if let Err(error) = self.start_all().await {
            return self.recover(error).await;
        }
        let reads = self.client(async |story, server| story.data.read(&server).await).await?;
        self.site.log(&format!("{reads:?}"));
        self.judge(&reads, &hit)?;
        if !reads.failed.is_empty() {
            self.end_loss(&reads, &dir).await?;
            self.site.simulation.platform().cover(LOSS_MARK);
        }
        // The scrub finds what no read has needed.
        self.sleep(3 * SCRUB_ROUND).await;
        self.await_health().await?;
        let last = self.client(async |story, server| story.data.read(&server).await).await?;
        match last.failed.is_empty()
            && last.missing == reads.missing
            && last.older.iter().all(|one| reads.older.contains(one))
        {
            true => Ok(()),
            false => Err(format!("in the end: {last:?}").into()),
        }
    }

    async fn found(&self) -> Done {
        for own in &self.site.machines {
            let platform = self.site.simulation.node(&own.name);
            if self.site.machines.len() > 1 {
                let founder = self.servers.borrow().first().cloned();
                platform.tasks().spawn(server::set_up(platform.clone(), own.clone(), founder)).await??;
            }
            let started = platform.tasks().spawn(Server::start(platform.clone(), own.clone(), self.case.pool.policy));
            let server = started.await??;
            self.servers.borrow_mut().push(server);
        }
        self.await_health().await
    }

    async fn write_and_stop(self: &Rc<Self>) -> Done {
        let (volume, mount) = self
            .client(async |story, server| story.data.write(&server, story.case.pool.policy, &story.site.draw).await)
            .await?;
        self.site.operations.set(1);
        if self.case.stop == Stop::InGoodOrder {
            self.client(async move |_, _| {
                mount.stop().await.map_err(|errno| format!("{errno:?}"))?;
                Ok(volume.detach().await?)
            })
            .await?;
            let servers = self.servers.borrow().clone();
            for server in servers {
                server.meta().platform().clone().tasks().spawn(async move { server.storage.settle().await }).await?;
            }
        }
        self.stop_all();
        Ok(())
    }

    fn stop_all(&self) {
        self.site.machines.iter().for_each(|machine| self.site.kill(machine));
        self.servers.take();
    }

    /// Returns the machine and the directory that were hit, or `None` if no directory has the sector.
    fn damage(&self) -> Done<Option<((String, String), Hit)>> {
        let Site { simulation, machines, draw, .. } = &*self.site;
        let dirs =
            machines.iter().flat_map(|own| own.dirs.iter().map(|dir| (own.name.clone(), dir.display().to_string())));
        let mut dirs = Vec::from_iter(dirs);
        let first = draw.below(dirs.len() as u64) as usize;
        dirs.rotate_left(first);
        for (machine, path) in dirs {
            let directory = Directory { simulation, machine: &machine, path: &path };
            if let Some(file) = directory.unknown_files().first() {
                return Err(format!("no case damages the file {file}").into());
            }
            if let Some(hit) = directory.choose(&self.case, draw) {
                self.site.fault(format!("{path} of {machine}: {hit:?}"));
                simulation.disk_fault(&machine, &path, hit.fault.clone());
                simulation.platform().cover(MARK);
                return Ok(Some(((machine, path), hit)));
            }
        }
        Ok(None)
    }

    async fn start_all(&self) -> Result<(), NodeError> {
        let starts = self.site.machines.iter().map(|own| {
            let platform = self.site.simulation.node(&own.name);
            platform.tasks().spawn(Server::start(platform.clone(), own.clone(), self.case.pool.policy))
        });
        let servers = join_all(starts)
            .await
            .into_iter()
            .map(|started| started.map_err(|error| NodeError::new(error.to_string()))?);
        self.servers.replace(servers.collect::<Result<_, _>>()?);
        self.servers.borrow()[0].watch_damage();
        Ok(())
    }

    /// Only the loss of the only copy of the metadata may stop a start. The error must name the step, and the step must work.
    async fn recover(self: &Rc<Self>, error: NodeError) -> Done {
        self.site.log(&format!("it does not start: {error}"));
        let is_only_replica = self.case.pool.machine_count == 1 && self.case.pool.disks_each < 3;
        if !is_only_replica || self.case.structure != Structure::RaftLog || !error.text.contains("bixi meta recover") {
            return Err(format!("it does not start: {error}").into());
        }
        self.stop_all();
        let own = self.site.machines[0].clone();
        let platform = self.site.simulation.node(&own.name);
        let dirs = own.dirs.clone();
        let options =
            RecoverOptions { dirs, from: None, absent: Vec::new(), up_to_damage: true, stop_before: None, engine: own };
        let inside = platform.clone();
        platform.tasks().spawn(async move { Recovery::prepare(&inside, options).await?.run(&|_| {}).await }).await??;
        self.stop_all();
        self.start_all().await?;
        // The changes behind the damage are gone, and with them perhaps the buckets and the volume.
        match self.client(async |story, server| story.data.read(&server).await).await {
            Err(error) if error.to_string().contains("wrong bytes") => Err(error),
            Ok(reads) if !reads.failed.is_empty() => Err(format!("after the recovery: {reads:?}").into()),
            _ => self.await_health().await,
        }
    }

    /// What is lost must lie in the damaged record. Only the last record before a kill can be gone without a trace.
    fn judge(&self, reads: &Reads, hit: &Hit) -> Done {
        let has_one_copy = self.case.pool.policy.parity() == 0;
        let has_one_log = self.case.pool.machine_count == 1 && self.case.pool.disks_each < 3;
        let may_vanish = |is_only: bool| is_only && hit.is_at_end && self.case.stop == Stop::Kill;
        let is_last_block = |block: &u64| Some(*block) == *self.data.last_block.borrow();
        let is_last_blob = |name: &Name| Some(name) == self.data.last_blob.borrow().as_ref();
        let failed_bytes: u64 = reads.failed.values().map(RangeSet::len_bytes).sum();
        // A record need not begin or end with a block of what it holds.
        let failed_max = if has_one_copy && hit.record_bytes > 0 { hit.record_bytes + 2 * BLOCK } else { 0 };
        let is_bounded = failed_bytes <= failed_max
            && reads.older.iter().all(|block| may_vanish(has_one_copy) && is_last_block(block))
            && reads
                .missing
                .iter()
                .all(|name| may_vanish(has_one_log) && self.case.structure == Structure::RaftLog && is_last_blob(name));
        if is_bounded { Ok(()) } else { Err(format!("the damage has cost too much: {reads:?}").into()) }
    }

    /// Checks that the status and the list name what cannot be read, and does what they say.
    async fn end_loss(self: &Rc<Self>, reads: &Reads, dir: &(String, String)) -> Done {
        self.await_status("the damage is reported", |status| status.has_damaged_data() && status.lost == 0).await?;
        let has_other_disks = self.case.pool.machine_count as u64 * self.case.pool.disks_each > 1;
        if has_other_disks && self.site.draw.chance(0.5) {
            self.drain(dir.clone()).await?;
            let after = self.client(async |story, server| story.data.read(&server).await).await?;
            if after != *reads {
                return Err(format!("after the drain: {after:?}").into());
            }
        }
        let listed = self.list_damage().await?;
        let by_blocks = |ranges: &RangeSet| {
            RangeSet::from_iter(ranges.iter().map(|one| one.start / BLOCK * BLOCK..one.end.next_multiple_of(BLOCK)))
        };
        let in_blocks = |all: &BTreeMap<Name, RangeSet>| {
            Vec::from_iter(all.iter().map(|(name, one)| (name.clone(), by_blocks(one))))
        };
        if in_blocks(&listed) != in_blocks(&reads.failed) {
            return Err(format!("{:?} cannot be read, but {listed:?} is listed", reads.failed).into());
        }
        self.client(async move |story, server| {
            let Story { data, site, .. } = &*story;
            for (name, ranges) in &listed {
                match name {
                    Name::Object(key) if site.draw.chance(0.5) => data.delete_object(&server, key).await?,
                    Name::Volume if site.draw.chance(0.5) => {
                        let accepted = damage::accept_loss_of_volume(&server.volumes, VOLUME).await?;
                        data.forget_blocks(&server, &accepted, &site.draw).await?;
                    }
                    _ => data.restore(&server, name, ranges, &site.draw).await?,
                }
            }
            Ok(())
        })
        .await
    }

    async fn drain(self: &Rc<Self>, (machine, path): (String, String)) -> Done {
        let is_standalone = self.site.machines.len() == 1;
        let disk = self.client(async move |_, server| {
            let mut disks = server.meta().query(ask::Disks).await?.into_iter();
            let found = disks.find(|one| one.row.path == path && (is_standalone || one.row.node == machine));
            let disk = found.ok_or("the disk is not listed")?.disk;
            server
                .meta()
                .command(Partition(0), Body::DrainDisks(DrainDisks { disks: vec![disk], draining: true }))
                .await?;
            Ok(disk)
        });
        let disk = disk.await?;
        self.site.log(&format!("disk {disk} is drained"));
        self.await_status("the drain ends", |status| status.loads.iter().all(|load| load.disk != disk)).await
    }

    /// What `bixi damage` lists, once it has examined everything.
    async fn list_damage(self: &Rc<Self>) -> Done<BTreeMap<Name, RangeSet>> {
        self.client(async |story, server| {
            let deadline = story.site.simulation.now() + PATIENCE;
            let mut found = damage::survey(&server.volumes, Reading::Again).await?;
            while let Some(why) = &found.unexamined {
                if story.site.simulation.now() > deadline {
                    return Err(format!("not all is examined: {why}").into());
                }
                story.sleep(POLL).await;
                found = damage::survey(&server.volumes, Reading::Again).await?;
            }
            let mut listed = BTreeMap::from_iter(found.volumes.into_iter().map(|one| (Name::Volume, one.ranges)));
            let ask = AskDamagedNames { id: story.site.draw.word(), losses: found.of_blobs, volumes: Vec::new() };
            let names = loop {
                match server.meta().query(ask::DamagedNames(ask.clone())).await? {
                    Some(report) => break report.damaged.ok_or("the names cannot be read")?,
                    None => story.sleep(POLL).await,
                }
            };
            for entry in names.entries {
                let name = if entry.kind() == DamagedKind::File { Name::File } else { Name::Object };
                listed.insert(name(entry.key), entry.ranges.set());
            }
            Ok(listed)
        })
        .await
    }

    async fn await_health(&self) -> Done {
        let pool = self.case.pool;
        let voter_count = if pool.machine_count > 1 || pool.disks_each >= 3 { 3 } else { 1 };
        self.await_status("the cluster is whole", |status| {
            let are_replicas_whole = status.voters.len() == voter_count
                && status.answering.len() == voter_count
                && self.servers.borrow().iter().all(|server| server.storage.replicas.stopped().is_empty());
            let is_data_whole = status.degraded + status.lost + status.bad_shards == 0 && !status.has_damaged_data();
            are_replicas_whole && is_data_whole && !status.is_counting
        })
        .await
    }

    async fn await_status(&self, what: &str, holds: impl Fn(&StatusView) -> bool) -> Done {
        let deadline = self.site.simulation.now() + PATIENCE;
        loop {
            let meta = self.servers.borrow()[0].meta().clone();
            let asked = meta.platform().clone().tasks().spawn(async move { server::status(&meta).await });
            match asked.await? {
                Ok(status) if holds(&status) => return Ok(()),
                last if self.site.simulation.now() > deadline => return Err(format!("never: {what}; {last:?}").into()),
                _ => self.sleep(POLL).await,
            }
        }
    }

    /// Runs `work` in the process of the first machine.
    async fn client<T: 'static>(
        self: &Rc<Self>,
        work: impl AsyncFnOnce(Rc<Story>, Rc<Server>) -> Done<T> + 'static,
    ) -> Done<T> {
        let server = self.servers.borrow()[0].clone();
        server.meta().platform().tasks().spawn(work(self.clone(), server.clone())).await?
    }

    async fn sleep(&self, time: Duration) {
        self.site.simulation.platform().clock().sleep(time).await;
    }
}
