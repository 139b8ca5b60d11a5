//! The cluster's process: the server, with its clients and its operator inside.

use std::rc::Rc;
use std::time::Duration;

use client::volume::{self, MaintenanceConfig, Volume};
use futures_util::future::{join, join_all};
use node::NodeError;
use node::gateways::cold_data::ColdService;
use node::gateways::reactors::ClientStack;
use node::gateways::{self, ChunkLayer, second_site};
use node::startup::local_node::LocalNode;
use node::startup::storage::Storage;
use platform::Platform;
use remotes::backup::context::BackupContext;
use remotes::leasing;
use remotes::remote::times::RetryTimes;
use remotes::tiering::cache::file::CacheDirectory;

use super::cold_files;
use super::operator::Operator;
use super::store::LATE_MAX;
use super::world::{NAMES, Phase, REMOTE_CLASS, REPLICATED, TIERED, VOLUME, World};
use crate::checkers::Checker;
use crate::distant;
use crate::membership::machine::config;
use crate::slots::{self, Fallible, SLOTS};

const PAUSE: Duration = Duration::from_millis(300);
const WRITE_MEAN: Duration = Duration::from_millis(900);
/// The number of different contents in backed-up datasets. It is small, so that backups need blobs again which a prune
/// is deleting.
const CONTENTS: u64 = 7;
const TIMES: RetryTimes = RetryTimes {
    request_lifetime: LATE_MAX.saturating_add(Duration::from_secs(5)),
    refused: Duration::from_secs(10),
    passing: Duration::from_secs(1),
    inventory: Duration::from_secs(3),
};

/// Runs the cluster's process until it dies or exits with an error.
pub async fn run(world: Rc<World>, platform: Platform) {
    if let Err(error) = Box::pin(serve(&world, &platform)).await {
        world.run.log(&format!("the cluster gives up: {error}"));
    }
    world.run.machines[0].has_exited.set(true);
}

async fn serve(world: &Rc<World>, platform: &Platform) -> Result<(), NodeError> {
    let config = config(&world.run.machines[0]);
    let (node, port) = LocalNode::open(platform, &config).await?;
    let storage = Storage::start(platform, &config, &node, port, &[]).await?;
    let registered = storage.register(&config, &node).await?;
    let [near, far] =
        [storage.meta.clone(), distant::connect(world.clone(), &storage.meta, &node.naming.stores)].map(|meta| {
            let chunks = ChunkLayer::new(&meta, 0);
            let objects = gateways::objects(&meta, &chunks, &registered.cluster, registered.policy, registered.voters);
            ClientStack { meta, chunks, objects }
        });
    near.chunks.spawn_executor(&near.meta);
    let cache = match world.cold_files {
        Some(_) => Some(CacheDirectory::open(platform, cold_files::cache_config()).await.map_err(NodeError::new)?),
        None => None,
    };
    ColdService::start(&near.objects, &[], "near", None, cache).await?;
    ColdService::start(&far.objects, &[], "far", None, None).await?;
    let site = second_site::start(&near, "near", None).await;
    let backups = BackupContext::new(&site, None);
    leasing::start(&backups, TIMES);
    // The operator's commands wake only their own server's worker, which then gets the remotes.
    let commanded = if world.has_distant_worker {
        let far = BackupContext::new(&second_site::start(&far, "far", None).await, None);
        leasing::start(&far, TIMES);
        far
    } else {
        backups
    };
    let volumes = volume::VolumeContext { owner: "client".into(), ..site.volumes().clone() };
    volume::start_idle_maintenance(volumes.clone(), MaintenanceConfig::default());
    volume::start_detach_retries(volumes.clone(), MaintenanceConfig::default());
    let operator = Operator { world, backups: &commanded, objects: &near.objects, volumes: &volumes };
    if let Some(model) = &world.cold_files {
        Box::pin(cold_files::run(&operator, model)).await;
        world.run.machines[0].has_read_all.set(true);
        return std::future::pending().await;
    }
    if world.phase.get() == Phase::SettingUp {
        if let Err(error) = Box::pin(operator.set_up(registered.policy)).await {
            world.run.violated(Checker::Remotes, format!("the cluster is not set up: {error}"));
        }
        world.phase.set(Phase::Faults);
    }
    let writers = join_all((0..NAMES.len()).map(|index| Box::pin(keep_writing(&operator, index))));
    join(writers, Box::pin(operator.operate())).await;
    while let Err(error) = Box::pin(operator.check_all()).await {
        world.waits_for.replace(error.to_string());
        platform.clock().sleep(PAUSE).await;
    }
    while let Err(error) = Box::pin(operator.check_return()).await {
        world.waits_for.replace(error.to_string());
        platform.clock().sleep(PAUSE).await;
    }
    world.run.machines[0].has_read_all.set(true);
    std::future::pending().await
}

/// Writes to a dataset until the faults have stopped and the last write is acknowledged.
async fn keep_writing(operator: &Operator<'_>, index: usize) {
    while let Err(error) = write(operator, index).await {
        tracing::trace!(%error, "a write is repeated");
        operator.sleep(PAUSE).await;
    }
}

async fn write(operator: &Operator<'_>, index: usize) -> Fallible<()> {
    let world = operator.world;
    let name = NAMES[index];
    let volume = match index {
        VOLUME => Some(Volume::attach(operator.volumes, name, true, None).await?),
        _ => None,
    };
    while let Some((slot, content)) = next_write(world, index) {
        match &volume {
            Some(volume) => slots::write_volume(volume, slot, content).await?,
            // One slot of the first dataset is in the remote storage class too, so that backups read some of their data
            // from the remote.
            None if index == TIERED || index == 0 && slot == 0 => {
                slots::write_in_class(operator.objects, name, slot, content, REMOTE_CLASS).await?
            }
            None => slots::write_bucket(operator.objects, name, slot, content).await?,
        }
        world.logs[index].borrow_mut().open_slot = None;
        world.run.operations.update(|count| count + 1);
        operator.sleep(world.run.draw.wait(WRITE_MEAN)).await;
    }
    match volume {
        Some(volume) => Ok(volume.detach().await?),
        None => Ok(()),
    }
}

fn next_write(world: &World, index: usize) -> Option<(usize, Option<u64>)> {
    let mut log = world.logs[index].borrow_mut();
    let draw = &world.run.draw;
    if log.open_slot.is_none() && world.phase.get() == Phase::Faults {
        let slot = draw.below(SLOTS as u64) as usize;
        let mut state = log.states[log.states.len() - 1].clone();
        state[slot] = draw.chance(0.75).then(|| {
            if index == TIERED {
                2 * log.states.len() as u64 + 1
            } else if index == REPLICATED {
                log.states.len() as u64
            } else {
                draw.between(1, CONTENTS)
            }
        });
        log.open_slot = Some(slot);
        log.states.push(state);
    }
    log.open_slot.map(|slot| (slot, log.states[log.states.len() - 1][slot]))
}
