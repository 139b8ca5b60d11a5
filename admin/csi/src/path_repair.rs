//! Keeps a node's volumes connected while the nodes of the cluster are added, removed or change their address. It also
//! disconnects the paths of deleted exports: the kernel would retry them forever, and their pods could never terminate.

use std::time::Duration;

use admin_api::exports::RevealExport;
use cli::nvme_host::paths;
use cli::nvme_host::sysfs::{self, Subsystem};
use platform::worker::{Next, Problem, StepResult, Worker};

use super::cluster::Cluster;
use super::ids::VolumeId;
use super::staging::drop_fenced;
use super::under_way::UnderWay;
use crate::protocol::status::Status;

const PERIOD: Duration = Duration::from_secs(15);
/// Paths that work are compared with those that the cluster offers only once in this many rounds. They differ if a node was
/// down when one of the volume's hosts connected.
const ROUNDS_FOR_ALL: u64 = 40;

pub struct PathRepair {
    cluster: Cluster,
    under_way: UnderWay,
    rounds: u64,
}

impl PathRepair {
    pub fn new(cluster: &Cluster, under_way: &UnderWay) -> PathRepair {
        PathRepair { cluster: cluster.clone(), under_way: under_way.clone(), rounds: 0 }
    }

    fn needs_repair(&self, subsystem: &Subsystem) -> bool {
        let is_broken = !subsystem.is_served() || subsystem.controllers.iter().any(|controller| !controller.is_live);
        is_broken || self.rounds.is_multiple_of(ROUNDS_FOR_ALL)
    }

    async fn repair(&self, subsystem: &Subsystem) -> Result<(), Status> {
        let Cluster { platform, access } = &self.cluster;
        let Some(id) = subsystem.controllers.iter().find_map(|path| VolumeId::of_host_nqn(&path.host_nqn)) else {
            return Ok(());
        };
        // This does not wait for a running call on the volume, since that call may be blocked by exactly these fenced
        // paths. A path that works proves that its export exists, whatever the admin API of another site may answer.
        if !subsystem.is_served() {
            drop_fenced(&self.cluster, &id).await?;
        }
        if sysfs::of_export(&subsystem.export).is_none() {
            return Ok(());
        }
        let export = self.cluster.call(&RevealExport { export: subsystem.export.clone() }).await?;
        let ports = paths::probe(platform, paths::nvme_of(&export)?, access).await?;
        // It may have been unstaged meanwhile.
        let Some(_work) =
            self.under_way.begin_repair(&id.serial()).filter(|_| sysfs::of_export(&subsystem.export).is_some())
        else {
            return Ok(());
        };
        Ok(paths::connect(platform, &export, &ports, Some(id.host_nqn())).await?)
    }
}

impl Worker for PathRepair {
    fn name(&self) -> String {
        "csi-path-repair".into()
    }

    fn state(&self) -> String {
        format!("{} rounds", self.rounds)
    }

    async fn step(&mut self) -> StepResult {
        let mut result = Ok(Next::After(PERIOD));
        for subsystem in sysfs::subsystems().iter().filter(|subsystem| self.needs_repair(subsystem)) {
            if let Err(status) = self.repair(subsystem).await {
                tracing::warn!(
                    export = subsystem.export,
                    why = status.message,
                    "the paths of a volume are not repaired"
                );
                result =
                    Err(Problem::new("the paths of a volume are not repaired", status.message, PERIOD)
                        .without_backoff());
            }
        }
        self.rounds += 1;
        result
    }
}
