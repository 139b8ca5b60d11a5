//! Seeds in which the metadata loses its majority while chunks are striped, and is recovered from a survivor or a backup.
//!
//! The source may be behind. The recovery loses power at its steps and is repeated. Machines that were absent return
//! with their old replicas. In the end all that is older than the source's end must read, and there must be one cluster.

use std::cell::RefCell;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use node::directories::replica_files::PREFIXES;
use node::membership::service::cluster_of;
use node::recovery::backup::{Backup, BackupConfig, BackupEvent};
use node::recovery::recover::{RecoverOptions, Recovery};
use platform::Platform;
use platform::tls::MutualTls;
use proto::operations::Body;
use proto::roles::member_name;
use rpc::incarnation::Incarnation;
use rpc::peers::Peers;

use super::disaster::Disaster;
use super::site::{Machine, Site};
use super::{POLL, inject_faults, settle, start_machines};
use crate::checkers::Checker;

/// The backup's host and directory.
const VAULT: &str = "vault";
const BACKUP: &str = "/backup";
const FAULTS: Duration = Duration::from_secs(25);
/// Longer than a replica may be behind and still be waited for.
const CALM: Duration = Duration::from_secs(12);
const STEPS: [&str; 5] = [
    "recovery has marked its directories",
    "recovery has restored the state",
    "recovery has made the new state",
    "recovery has raised the incarnation",
    "recovery has told the nodes",
];

pub(super) async fn story(site: Rc<Site>) {
    let (driver, Some(disaster)) = (site.simulation.platform(), &site.disaster) else { return };
    let clock = driver.clock();
    let draw = &site.draw;
    start_machines(&site);
    let vault = driver.tasks().spawn(keep_backing_up(site.clone()));
    inject_faults(&site, FAULTS).await;
    if !settle(&site).await {
        return;
    }
    while !disaster.has_backup.get() {
        clock.sleep(POLL).await;
    }
    clock.sleep(CALM).await;
    let has_replica =
        |machine: &&Rc<Machine>| machine.serving.borrow().as_ref().is_some_and(|its| !its.servers().is_empty());
    let voters: Vec<Rc<Machine>> = site.machines.iter().filter(has_replica).cloned().collect();
    let from_backup = draw.chance(0.6);
    let all = &site.machines;
    let rescuer = draw.pick(if from_backup { all } else { &voters }).clone();

    // The source falls behind. A backup is waited for much longer than a replica.
    let (source, behind_ms) = if from_backup { (VAULT, 20_000) } else { (rescuer.name.as_str(), 6_000) };
    site.fault(format!("{source} is cut off"));
    all.iter()
        .filter(|other| other.name != source)
        .for_each(|other| site.simulation.partition(source, &other.name, true));
    disaster.wants_removal.set(from_backup && draw.chance(0.5));
    clock.sleep(draw.millis(0, behind_ms)).await;

    let mut absent = Vec::new();
    for machine in voters.iter().filter(|machine| from_backup || machine.name != rescuer.name) {
        site.cut_power(machine);
        if machine.name != rescuer.name && draw.chance(0.6) {
            machine.is_off.set(true);
            absent.push(machine.name.clone());
        } else {
            lose_replica(&site, machine);
        }
    }
    vault.abort();
    site.simulation.crash(VAULT);
    site.simulation.heal_all();
    rescuer.is_off.set(true);
    clock.sleep(draw.millis(5_000, 10_000)).await;
    site.kill(&rescuer);
    site.simulation.restore_disk(&rescuer.name, BACKUP, &site.simulation.disk_image(VAULT, BACKUP));
    if let Err(why) = recover_despite_crashes(&site, &rescuer, from_backup.then(|| BACKUP.into()), &absent).await {
        return site.violated(Checker::Service, format!("the recovery on {} fails: {why}", rescuer.name));
    }
    rescuer.is_off.set(false);
    clock.sleep(draw.millis(0, 20_000)).await;
    site.log("the absent machines return");
    all.iter().for_each(|machine| machine.is_off.set(false));
    if settle(&site).await {
        // Long enough for the shards that were kept to be deleted.
        finish(&site).await;
        clock.sleep(CALM).await;
        super::read_all(&site).await;
    }
}

/// As if the metadata had a disk of its own, and that had died.
pub(super) fn lose_replica(site: &Site, machine: &Machine) {
    site.fault(format!("{} loses its replica", machine.name));
    let nothing = site.simulation.disk_image(&machine.name, "/nothing");
    for dir in &machine.dirs {
        site.simulation
            .restore_files(&machine.name, dir, &nothing, |name| PREFIXES.iter().any(|like| name.starts_with(like)));
    }
}

pub(super) async fn recover_despite_crashes(
    site: &Rc<Site>,
    machine: &Rc<Machine>,
    from: Option<PathBuf>,
    absent: &[String],
) -> Result<(), String> {
    let clock = site.simulation.platform().clock().clone();
    for crashes_left in (0..=site.draw.below(3)).rev() {
        let platform = site.simulation.node(&machine.name);
        let outcome = Rc::new(RefCell::new(None));
        let options = RecoverOptions {
            dirs: machine.dirs.clone(),
            from: from.clone(),
            absent: absent.to_vec(),
            up_to_damage: false,
            stop_before: None,
            engine: machine.clone(),
        };
        let own_site = site.clone();
        let own_platform = platform.clone();
        let ended = outcome.clone();
        platform
            .tasks()
            .spawn(async move { ended.replace(Some(recover(&own_site, &own_platform, options).await)) })
            .detach();
        let end = async {
            while outcome.borrow().is_none() {
                clock.sleep(POLL).await;
            }
        };
        if crashes_left == 0 {
            end.await;
        } else {
            let mark: &'static str = site.draw.pick::<&str>(&STEPS);
            let step = std::pin::pin!(site.simulation.trap(&machine.name, mark));
            futures_util::future::select(step, std::pin::pin!(end)).await;
            // The machine runs on for a random moment, so that the power cut hits somewhere in the next step.
            site.simulation.resume(&machine.name);
            clock.sleep(Duration::from_micros(site.draw.below(3000))).await;
        }
        site.cut_power(machine);
        if let Some(result) = outcome.take() {
            return result;
        }
    }
    Ok(())
}

async fn recover(site: &Site, platform: &Platform, options: RecoverOptions) -> Result<(), String> {
    let recovery = Recovery::prepare(platform, options).await.map_err(|error| error.text)?;
    site.log(&format!("{:?}", recovery.plan));
    // Only the first attempt records the time. A repeated recovery may not know it any more, but its source is just as
    // up to date.
    if let Some(disaster) = site.disaster.as_ref().filter(|disaster| disaster.source_ends_ms.get().is_none()) {
        disaster.source_ends_ms.set(recovery.plan.reach.changed_ms);
    }
    recovery.run(&|_| {}).await.map_err(|error| error.text)
}

/// `bixi meta recover --finish`, on the leader's machine.
async fn finish(site: &Site) {
    loop {
        let serving: Vec<_> = site.machines.iter().filter_map(|machine| machine.serving.borrow().clone()).collect();
        for leader in serving.iter().flat_map(|replicas| replicas.servers()).filter(|one| one.replica().is_leader()) {
            let command = proto::operations::Command {
                body: Some(Body::FinishRecovery(Default::default())),
                ..Default::default()
            };
            if leader.replica().propose(&command).await.is_ok() {
                return;
            }
        }
        site.simulation.platform().clock().sleep(POLL).await;
    }
}

/// Runs `bixi meta backup` on the vault, which loses power now and then.
async fn keep_backing_up(site: Rc<Site>) {
    let clock = site.simulation.platform().clock().clone();
    loop {
        let platform = site.simulation.node(VAULT);
        let own_site = site.clone();
        let run = async move |platform: Platform| {
            if let Some(disaster) = &own_site.disaster
                && let Err(error) = back_up(disaster, &platform).await
            {
                own_site.violated(Checker::Service, format!("the backup ends: {error}"));
            }
        };
        let own_platform = platform.clone();
        platform.tasks().spawn(async move { run(own_platform).await }).detach();
        clock.sleep(site.draw.millis(500, 15_000)).await;
        match site.draw.chance(0.5) {
            true => site.simulation.crash(VAULT),
            false => site.simulation.kill(VAULT),
        }
        clock.sleep(site.draw.millis(10, 2_000)).await;
    }
}

async fn back_up(disaster: &Disaster, platform: &Platform) -> Result<(), Box<dyn Error>> {
    let meta = loop {
        if let Some(meta) = connect(disaster, platform)? {
            break meta;
        }
        platform.clock().sleep(POLL).await;
    };
    let tell = |event| disaster.has_backup.update(|has| has || matches!(event, BackupEvent::Following(_)));
    let config = BackupConfig { file_bytes: 64 << 10, entries_bytes_min: 256 << 10 };
    let disk = platform.open_disk(Path::new(BACKUP))?;
    Err(Backup::open(&meta, &disk, VAULT, config, &tell).await?.run().await.into())
}

fn connect(disaster: &Disaster, platform: &Platform) -> Result<Option<MetaClient>, Box<dyn Error>> {
    let Some(credentials) = &*disaster.credentials.borrow() else { return Ok(None) };
    let (cluster, secret) = cluster_of(credentials)?;
    let held = &credentials.certificates;
    let authorities = held.authorities.as_bytes();
    let certificate = held.certificate.as_bytes();
    let tls = MutualTls::new(&member_name(cluster), authorities, certificate, held.key.as_bytes())?;
    let incarnation = Incarnation::new(credentials.incarnation);
    let peers = Peers::in_incarnation(platform.clone(), cluster, secret.to_vec(), Some(tls), incarnation);
    Ok(Some(MetaClient::new(peers, VAULT, credentials.addresses.clone())))
}
