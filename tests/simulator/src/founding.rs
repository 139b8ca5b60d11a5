//! The first steps of every simulated cluster.

use std::rc::Rc;
use std::time::Duration;

use node::membership::heartbeat::Heartbeat;
use proto::ask;
use proto::operations::Body;

use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::nodes::client::layers;
use crate::workloads::layers::Layers;
use crate::workloads::objects::bucket_name;

/// Founds the cluster: its row, all disks, the bucket.
pub async fn found(cluster: &Rc<Cluster>) -> Option<Layers> {
    let platform = cluster.simulation.platform();
    let layers = layers(cluster, &platform, "driver", &cluster.row(), 0);
    let outcome = layers.meta.bare_command(Body::InitCluster(cluster.row())).await;
    if let Err(error) = outcome {
        cluster.violated(Checker::Service, format!("cluster cannot be founded: {error}"));
        return None;
    }
    platform.spawn_worker(Heartbeat::without_disks(layers.meta.clone()));
    for _ in 0..100 {
        let disks = layers.meta.query(ask::Disks).await.unwrap_or_default();
        if disks.iter().filter(|disk| disk.alive).count() == cluster.shape.layout.chunkservers() {
            return match layers.objects.create_bucket(&bucket_name(), "owner").await {
                Ok(_) => Some(layers),
                Err(error) => {
                    cluster.violated(Checker::Service, format!("bucket cannot be made: {error}"));
                    None
                }
            };
        }
        platform.clock().sleep(Duration::from_millis(100)).await;
    }
    cluster.violated(Checker::Service, "disks do not register");
    None
}
