//! Whether the cluster is fit for the next restart. Uses only routes that every released version has.

use std::time::Duration;

use admin_api::cluster::CheckRemoval;
use admin_api::status::{GetStatus, Status};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::printable;
use platform::Platform;

use crate::commands::cluster::flags::UpgradeArgs;

const POLL_PERIOD: Duration = Duration::from_millis(500);

/// Asks the cluster before and after each restart.
pub struct HealthGate<'a> {
    pub platform: &'a Platform,
    pub admin: &'a Admin,
    pub args: &'a UpgradeArgs,
}

impl HealthGate<'_> {
    /// The status, if every disk and replica answers and nothing awaits repair.
    pub async fn healthy(&self) -> Result<Status, Failure> {
        let status = self.admin.call(&GetStatus).await?.body;
        match defect(&status) {
            Some(why) => Err(Failure::conflict(format!("the cluster is not healthy: {why}; see bixi status"))),
            None => Ok(status),
        }
    }

    /// Fails unless the cluster is healthy and can serve without the node. The second condition is waived with `--yes`,
    /// and for a cluster of a single node.
    pub async fn may_restart(&self, node: &str) -> Result<(), Failure> {
        let status = self.healthy().await?;
        if self.args.yes || status.disks.iter().all(|disk| disk.node == node) {
            return Ok(());
        }
        let impact = self.admin.call(&CheckRemoval { disks: Vec::new(), nodes: vec![node.to_owned()] }).await?;
        if impact.safe {
            return Ok(());
        }
        let why = format!("requests may fail while {node} restarts: {}; --yes accepts that", impact.reason);
        Err(Failure::conflict(printable(&why)))
    }

    /// Waits until the cluster has been healthy for `--settle`, which is longer than the leader takes to notice a
    /// missing node. It ends at once if `is_up` fails, which is called whenever the cluster is not healthy, and at the
    /// end.
    pub async fn settle(&self, is_up: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
        let clock = self.platform.clock();
        let deadline = clock.now() + Duration::from_secs(self.args.health_timeout);
        let mut healthy_since = None;
        loop {
            match self.healthy().await {
                Ok(_) => {
                    let since = *healthy_since.get_or_insert(clock.now());
                    if clock.now().saturating_since(since).as_secs() >= self.args.settle {
                        return is_up();
                    }
                }
                Err(failure) if clock.now() >= deadline => return Err(failure),
                Err(_) => {
                    healthy_since = None;
                    is_up()?;
                }
            }
            clock.sleep(POLL_PERIOD).await;
        }
    }
}

fn defect(status: &Status) -> Option<String> {
    if let Some(disk) = status.disks.iter().find(|disk| !disk.state.is_served()) {
        return Some(format!("disk {} of {} is {}", disk.disk, printable(&disk.node), disk.condition()));
    }
    let meta = &status.meta;
    match &status.chunks {
        _ if meta.answering < meta.voters => {
            Some(format!("{} of {} replicas of the metadata answer", meta.answering, meta.voters))
        }
        Some(chunks) if chunks.lost > 0 => Some("some data cannot be read".to_owned()),
        Some(chunks) if chunks.degraded > 0 => Some("some data is being rebuilt".to_owned()),
        Some(chunks) if chunks.counting => Some("its chunks are being counted".to_owned()),
        Some(_) if status.ready => None,
        _ => Some("it is not ready".to_owned()),
    }
}
